//! Notices that the files for TLS were renewed.
//!
//! It compares contents, so it also follows the symbolic links that certbot and Kubernetes swap. A
//! certificate and its key are not written at once, so a change counts only when two polls in a row found the
//! same.

use crate::config::{Config, Listener, TlsFiles};
use blake3::{Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The contents of the files at the last poll, and when they were last reported.
#[derive(Default, Debug)]
pub struct FileWatch {
    polled: Option<Hash>,
    reported: Option<Hash>,
}

impl FileWatch {
    /// Time between two polls.
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Takes the files as they are now as the ones in use. `read` gives the content of a file.
    pub fn new(config: &Config, read: &dyn Fn(&Path) -> io::Result<Vec<u8>>) -> Self {
        let digest = Some(digest(config, read));
        Self { polled: digest, reported: digest }
    }

    /// Whether the files should be read again. Each change is reported once, even if the files are unusable.
    pub fn poll(&mut self, config: &Config, read: &dyn Fn(&Path) -> io::Result<Vec<u8>>) -> bool {
        let digest = digest(config, read);
        self.polled.replace(digest) == Some(digest) && self.reported.replace(digest) != Some(digest)
    }
}

fn digest(config: &Config, read: &dyn Fn(&Path) -> io::Result<Vec<u8>>) -> Hash {
    let servers = config.listeners.iter().filter_map(Listener::tls_files).chain(config.admin.tls_files());
    let relay = &config.relay;
    let of_relay = relay.tls_files().map(|(_, path)| path.as_path());
    let mut hasher = Hasher::new();
    for path in servers.flat_map(paths).chain(of_relay.into_iter().filter(|_| relay.tls)) {
        hasher.update(blake3::hash(&read(path).unwrap_or_default()).as_bytes());
    }
    hasher.finalize()
}

fn paths(files: TlsFiles<'_>) -> impl Iterator<Item = &Path> {
    let lists = [files.certificates, files.keys, files.revocations].into_iter().flatten();
    lists.map(PathBuf::as_path).chain([files.authorities]).filter(|path| !path.as_os_str().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_reported_once_when_the_files_are_at_rest() {
        let text = "[[listener]]\ntls_certificate = 'certificate'\ntls_key = 'key'";
        let config = Config::parse(text, Path::new("test.toml")).unwrap();
        let files = |certificate: u8, key: u8| {
            move |path: &Path| Ok(vec![if path == Path::new("key") { key } else { certificate }])
        };
        let mut watch = FileWatch::new(&config, &files(1, 1));
        let polls = [(1, 1), (2, 1), (2, 2), (2, 2), (2, 2)];
        let reports = polls.map(|(certificate, key)| watch.poll(&config, &files(certificate, key)));
        assert_eq!(reports, [false, false, false, true, false]);
    }
}
