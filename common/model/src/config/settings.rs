//! The values of all keys, to find what a changed file changes.

use super::file::Config;
use super::key::{Applies, Setting};
use super::listener::Listener;
use super::node::ROOT;
use base::ids::BootEpoch;
use std::fmt;

/// A key whose value differs between two configurations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub key: String,
    pub old: String,
    pub new: String,
    pub applies: Applies,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} in use, {} configured)", self.key, self.old, self.new)
    }
}

/// The keys whose values differ. A key that only one side has belongs to another version and is ignored.
pub fn changes(old: &[Setting], new: &[Setting]) -> Vec<Change> {
    let change = |new: &Setting| {
        let old = old.iter().find(|old| old.key == new.key).filter(|old| old.value != new.value)?;
        let (key, old, new_value) = (new.key.clone(), old.value.clone(), new.value.clone());
        Some(Change { key, old, new: new_value, applies: new.applies })
    };
    new.iter().filter_map(change).collect()
}

/// The settings of a running data plane, as it records them in [`SETTINGS_FILE`].
pub fn show_settings(epoch: BootEpoch, settings: &[Setting]) -> String {
    let mut text = format!("epoch = {:016x}\n", epoch.0);
    for Setting { key, value, .. } in settings {
        text += &format!("{key} = {value}\n");
    }
    text
}

/// Reads what [`show_settings`] wrote; none when it was not for the data plane `epoch`.
pub fn read_settings(text: &str, epoch: BootEpoch) -> Option<Vec<Setting>> {
    let rest = text.strip_prefix(&format!("epoch = {:016x}\n", epoch.0))?;
    let setting = |line: &str| {
        let (key, value) = line.split_once(" = ")?;
        Some(Setting { key: key.to_owned(), value: value.to_owned(), applies: Applies::Data })
    };
    Some(rest.lines().filter_map(setting).collect())
}

/// Inside the data folder.
pub const SETTINGS_FILE: &str = "data.settings";

impl Config {
    /// Every key but those of realms and histories, whose changes apply at once.
    pub fn settings(&self) -> Vec<Setting> {
        let count = format!("{} of them", self.listeners.len());
        let mut settings = vec![
            ROOT.setting("data_dir", &self.data_dir),
            ROOT.setting("cores", &self.cores),
            ROOT.setting("roles", &self.roles),
            ROOT.setting("tags", &self.tags),
            Setting { key: Listener::TABLE.name().to_owned(), value: count, applies: Applies::Data },
        ];
        settings.extend([self.control.settings(), self.memory.settings()].into_iter().flatten());
        for (index, listener) in self.listeners.iter().enumerate() {
            let number = if index == 0 { String::new() } else { format!(" {}", index + 1) };
            let numbered = |setting: Setting| Setting { key: setting.key + &number, ..setting };
            settings.extend(listener.settings().into_iter().map(numbered));
        }
        let tables = [
            self.admin.settings(),
            self.audit.settings(),
            self.security.settings(),
            self.api.settings(),
            self.limits.settings(),
            self.timeouts.settings(),
            self.drain.settings(),
            self.http.settings(),
            self.gateway.settings(),
            self.mqtt.settings(),
            self.slow_receiver.settings(),
            self.resume.settings(),
            self.logins.settings(),
            self.io.settings(),
            self.snapshot.settings(),
            self.outbound.settings(),
            self.cluster.settings(),
            self.aae.settings(),
            self.relay.settings(),
            self.consensus.settings(),
            self.partitions.settings(),
            self.log.settings(),
        ];
        settings.extend(tables.into_iter().flatten());
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TABLES;
    use std::path::Path;

    fn settings(text: &str) -> Vec<Setting> {
        Config::parse(text, Path::new("a.toml")).expect(text).settings()
    }

    #[test]
    fn every_key_is_a_setting() {
        let settings = Config::default().settings();
        let of_realms = |name: &str| name.starts_with("realm") || name == "history";
        for table in TABLES.iter().filter(|table| !of_realms(table.name()) && !table.is_example) {
            for path in table.keys().map(|key| table.path(key.name)) {
                // The mode is told with its socket.
                assert!(
                    settings.iter().any(|setting| setting.key == path) || path == "listener.mode",
                    "{path}"
                );
            }
        }
    }

    #[test]
    fn a_change_names_its_key_with_both_values() {
        let old = settings("cores = \"0\"");
        let new = settings(
            "cores = \"0-1\"\n[timeouts]\nlogin = \"3s\"\n[[listener]]\n[[listener]]\naddress = \
             \"127.0.0.1:1\"",
        );
        let changes = changes(&old, &new);
        let shown: Vec<_> = changes.iter().map(|change| (change.to_string(), change.applies)).collect();
        let is = |text: &str, applies| (text.to_owned(), applies);
        assert!(shown.contains(&is("cores (0 in use, 0-1 configured)", Applies::Data)), "{shown:?}");
        assert!(shown.contains(&is("timeouts.login (1m in use, 3s configured)", Applies::Now)), "{shown:?}");
        let second = "listener.address 2 (127.0.0.1:18082 in use, 127.0.0.1:1 configured)";
        assert!(shown.contains(&is(second, Applies::Data)), "{shown:?}");
        assert!(super::changes(&old, &old).is_empty());
    }

    #[test]
    fn a_data_plane_notes_what_it_uses() {
        let settings = settings("cores = \"0\"\ndata_dir = \"a\\n = b\"");
        let text = show_settings(BootEpoch(7), &settings);
        assert!(text.contains("\ncores = 0\n") && text.contains("\ntimeouts.login = 1m\n"), "{text}");
        let noted = read_settings(&text, BootEpoch(7)).expect("its own");
        assert!(noted.len() > 20 && changes(&noted, &settings).is_empty());
        assert_eq!(read_settings(&text, BootEpoch(8)), None);
    }

    #[test]
    fn what_another_version_does_not_know_is_no_change() {
        let old = settings("");
        let mut new = old.clone();
        new.push(Setting { key: "io.new".into(), value: "1".into(), applies: Applies::Data });
        assert!(changes(&old, &new).is_empty());
    }
}
