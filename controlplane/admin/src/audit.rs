//! The audit log: a line of JSON for each change that somebody made or tried to make.
//!
//! Invariants: only names, roles and settings of known fields are written, so no secret is; a change is
//! answered after its line was written; a full disk stops the log and not the administration.

use base::time::iso_8601;
use model::config::{Audit, Config};
use model::security::order::{Order, Reply};
use procedures::{Service, table};
use serde_json::{Map, Value, json};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tracing::error;

/// Appends to the log. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AuditLog(Arc<Mutex<Writer>>);

/// A requested change, without its outcome.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    fields: Map<String, Value>,
    /// How many entries of `on` are shown if the change was refused.
    sure: usize,
}

#[derive(Debug)]
struct Writer {
    path: PathBuf,
    settings: Audit,
    file: Option<File>,
    bytes: u64,
    has_failed: bool,
}

impl AuditLog {
    pub fn new(config: &Config) -> Self {
        let settings = config.audit.clone();
        let path = if settings.file.as_os_str().is_empty() {
            config.data_dir.join(FILE)
        } else {
            settings.file.clone()
        };
        Self(Arc::new(Mutex::new(Writer { path, settings, file: None, bytes: 0, has_failed: false })))
    }

    /// Writes a line. `wall_ms`: milliseconds since 1970.
    pub async fn write(&self, wall_ms: u64, entry: Entry, outcome: Result<(), &str>) {
        let line = entry.line(wall_ms, outcome);
        let writer = Arc::clone(&self.0);
        // The disk may be slow, and the control plane has one thread.
        let written = tokio::task::spawn_blocking(move || {
            writer.lock().unwrap_or_else(PoisonError::into_inner).write(&line);
        });
        let _ = written.await;
    }
}

impl Entry {
    /// `about`: what is changed.
    pub fn new((realm, authid, origin): (&str, &str, &str), action: &str, about: Vec<Value>) -> Self {
        let who = json!({ "realm": shorten(realm), "authid": shorten(authid), "from": shorten(origin) });
        let entry = [("by", who), ("action", shorten(action).into()), ("on", about.into())];
        let fields = entry.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        Self { fields, sure: usize::MAX }
    }

    pub fn of(order: &Order) -> Self {
        let asker = &order.asker;
        let (about, sure) = about(order);
        let who = (asker.realm.as_str(), asker.authid.as_str(), asker.origin.as_str());
        Self { sure, ..Self::new(who, &order.procedure, about) }
    }

    fn line(mut self, wall_ms: u64, outcome: Result<(), &str>) -> String {
        let fields = &mut self.fields;
        fields.insert("time".to_owned(), iso_8601(wall_ms).into());
        fields.insert("result".to_owned(), if outcome.is_ok() { "done" } else { "refused" }.into());
        if let Err(reason) = outcome {
            fields.insert("reason".to_owned(), shorten(reason).into());
            if let Some(Value::Array(about)) = fields.get_mut("on") {
                about.truncate(self.sure);
            }
        }
        format!("{}\n", Value::Object(self.fields))
    }
}

/// The error URI of a reply that is none.
pub fn outcome(reply: &Reply) -> Result<(), &str> {
    match reply {
        Reply::Done { .. } => Ok(()),
        Reply::Failed { uri, .. } => Err(uri),
    }
}

/// The arguments of an order as far as they are known to be no secrets, and how many are none even if it was
/// refused.
fn about(order: &Order) -> (Vec<Value>, usize) {
    let mut args: Vec<Value> = serde_json::from_str(&order.args).unwrap_or_default();
    let mut sure = usize::MAX;
    let name = order.procedure.as_str();
    let (declaration, count) = (table::named(name), args.len());
    let service = declaration.map(|it| it.service);
    // Nobody knows where a password stands among arguments that the procedure does not take.
    let is_misshapen = declaration.is_some_and(|it| it.service == Service::Security && !it.takes(count))
        || TAKING_OBJECTS.contains(&name) && !args.last().is_some_and(Value::is_object);
    let names = match name {
        _ if service == Some(Service::Coordination) => 2,
        _ if is_misshapen || declaration.is_none() => 0,
        "token.revoke" => {
            // The token itself may stand in place of its name.
            if let Some(Value::String(text)) = args.last_mut() {
                text.truncate(text.find('.').unwrap_or(text.len()));
            }
            NAMES_MAX
        }
        "ticket.revoke_all" => {
            // And a ticket in place of its user.
            sure = args.len().saturating_sub(1);
            NAMES_MAX
        }
        // `realm, user, new password, old one`, where the realm and the old one may be left out.
        "user.change_password" => match args.len() {
            ..3 => 1,
            3 => {
                // Whoever leaves out the realm and not the old password is refused.
                sure = 1;
                2
            }
            _ => 2,
        },
        "user.api_key.delete" => {
            // The key itself may stand in place of its name.
            sure = args.len().saturating_sub(1);
            NAMES_MAX
        }
        "oidc.admit" => 1,
        "http_gateway.api.load" | "http_gateway.api.add" => {
            // The text of a specification may have secrets, so only its known fields are shown.
            if let Some(Value::String(text)) = args.first() {
                args[0] = serde_json::from_str::<Map<_, _>>(text).unwrap_or_default().into();
            }
            1
        }
        "http_gateway.api.delete" => 1,
        procedure if NAMING.iter().any(|prefix| procedure.starts_with(prefix)) => NAMES_MAX,
        _ => 0,
    };
    args.truncate(names);
    let mut about: Vec<Value> = args.into_iter().filter_map(show).collect();
    let kwargs: Value = serde_json::from_str(&order.kwargs).unwrap_or_default();
    about.extend(show(kwargs).filter(|_| names == NAMES_MAX));
    (about, sure)
}

fn show(value: Value) -> Option<Value> {
    Some(match value {
        Value::String(text) => shorten(&text).into(),
        Value::Number(_) | Value::Bool(_) => value,
        Value::Array(list) => list.into_iter().take(LIST_MAX).filter_map(show).collect(),
        Value::Object(fields) => {
            let known = fields.into_iter().filter(|(key, _)| SHOWN.contains(&key.as_str()));
            let known: Map<_, _> = known.filter_map(|(key, value)| Some((key, show(value)?))).collect();
            return (!known.is_empty()).then_some(Value::Object(known));
        }
        Value::Null => return None,
    })
}

fn shorten(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

impl Writer {
    fn write(&mut self, line: &str) {
        let result = self.append(line);
        if let Err(error) = &result
            && !self.has_failed
        {
            error!(%error, file = %self.path.display(), "changes are missing in the audit log");
        }
        self.has_failed = result.is_err();
        if self.has_failed {
            self.file = None;
        }
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        if self.file.is_some() && self.bytes + line.len() as u64 > self.settings.size_max {
            self.file = None;
            self.rotate()?;
        }
        if self.file.is_none() {
            let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)?;
            self.bytes = file.metadata()?.len();
            self.file = Some(file);
        }
        if let Some(file) = &mut self.file {
            file.write_all(line.as_bytes())?;
            self.bytes += line.len() as u64;
        }
        Ok(())
    }

    /// `audit.log` becomes `audit.log.1`, and so on; the last one goes.
    fn rotate(&self) -> io::Result<()> {
        let name = |number: u32| match number {
            0 => self.path.clone(),
            _ => {
                let mut name = self.path.clone().into_os_string();
                name.push(format!(".{number}"));
                PathBuf::from(name)
            }
        };
        let gone = |path: &Path| match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
        gone(&name(self.settings.files_max))?;
        for number in (0..self.settings.files_max).rev() {
            match std::fs::rename(name(number), name(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// In the data folder.
pub const FILE: &str = "audit.log";
/// Procedures whose arguments are names and objects. The first argument of others may be a secret.
const NAMING: [&str; 10] = [
    "backup.",
    "grant.",
    "group.",
    "mqtt_session.",
    "realm.",
    "session.",
    "source.",
    "ticket.issue",
    "token.",
    "user.",
];
/// Procedures whose last argument is an object that may have secrets.
const TAKING_OBJECTS: [&str; 6] =
    ["realm.create", "realm.load", "realm.update", "user.add", "user.api_key.add", "user.update"];
const NAMES_MAX: usize = 3;
/// Fields of objects that are no secrets.
const SHOWN: &[&str] = &[
    "address",
    "aliases",
    "allow_connections",
    "authenticator",
    "authmethod",
    "authmethods",
    "authorizer",
    "cidr",
    "deny",
    "enabled",
    "expires_in",
    "force",
    "grants",
    "groups",
    "id",
    "is_prototype",
    "is_sso_realm",
    "issuer",
    "issuers",
    "limits",
    "match",
    "message_rate_max",
    "name",
    "password_bytes_min",
    "permissions",
    "procedure",
    "prototype_uri",
    "realm",
    "realm_uri",
    "reason",
    "resources",
    "role",
    "roles",
    "security_enabled",
    "session",
    "sessions_max",
    "sources",
    "sso_realm_uri",
    "target",
    "uri",
    "user",
    "user_message_rate_max",
    "user_sessions_max",
    "username",
    "username_bytes_min",
    "usernames",
    "users",
];
const TEXT_CHARS_MAX: usize = 256;
/// Entries of a list that are shown.
const LIST_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::order::Asker;

    fn order(procedure: &str, args: Value) -> Order {
        let asker = Asker { realm: "r".into(), authid: "ann".into(), ..Asker::default() };
        Order { asker, procedure: procedure.into(), args: args.to_string(), kwargs: "{}".into() }
    }

    #[test]
    fn secrets_are_not_written() {
        let user = json!({ "username": "bob", "password": "SECRET", "groups": ["a"],
            "meta": { "name": "SECRET" }, "password_opts": { "name": "SECRET" } });
        for (procedure, args, shown) in [
            ("user.add", json!(["r", user]), json!(["r", { "groups": ["a"], "username": "bob" }])),
            (
                "realm.create",
                json!([{ "users": [user], "private_keys": ["SECRET"] }]),
                json!([{ "users": [{ "groups": ["a"], "username": "bob" }] }]),
            ),
            ("user.change_password", json!(["bob", "SECRET"]), json!(["bob"])),
            ("user.change_password", json!(["bob", "SECRET", "SECRET"]), json!(["bob"])),
            ("user.change_password", json!(["r", "bob", "SECRET", "SECRET"]), json!(["r", "bob"])),
            ("ticket.revoke", json!(["SECRET"]), json!([])),
            ("user.set_password", json!(["r", "bob", "SECRET"]), json!([])),
            ("user.add", json!(["bob", "SECRET"]), json!([])),
            ("user.update", json!(["r", "bob", "SECRET"]), json!([])),
            ("user.enable", json!(["r", "bob", "SECRET"]), json!([])),
            ("token.revoke", json!(["wall.SECRET"]), json!(["wall"])),
            ("unknown", json!(["SECRET"]), json!([])),
        ] {
            let line = Entry::of(&order(procedure, args)).line(0, Err("wamp.error.x"));
            let line: Value = serde_json::from_str(&line).unwrap();
            assert!(!line.to_string().contains("SECRET"), "{line}");
            assert_eq!(line["on"], shown, "{procedure}");
            assert_eq!((&line["by"]["authid"], &line["result"]), (&json!("ann"), &json!("refused")));
            assert_eq!(line["time"], "1970-01-01T00:00:00.000Z");
        }
        let changed = order("user.change_password", json!(["r", "bob", "SECRET"]));
        let line: Value = serde_json::from_str(&Entry::of(&changed).line(0, Ok(()))).unwrap();
        assert_eq!(line["on"], json!(["r", "bob"]));
    }

    #[test]
    fn files_are_rotated_by_size_and_bounded_in_number() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let settings = Audit { size_max: 10, files_max: 2, ..Audit::default() };
        let mut writer = Writer { path: path.clone(), settings, file: None, bytes: 0, has_failed: false };
        for line in ["one one\n", "two two\n", "three\n", "four four\n", "five\n"] {
            writer.write(line);
        }
        let text = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!([text(FILE), text("audit.log.1")], ["five\n", "four four\n"]);
        assert_eq!(text("audit.log.2"), "three\n");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3, "older ones are gone");
        assert!(!writer.has_failed);
    }
}
