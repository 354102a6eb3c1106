//! The audit log: a line of JSON for each change that somebody made or tried to make.
//!
//! Invariants: only names, roles and settings of known fields are written, so no secret is; a change is
//! answered after its line was written; a full disk stops the log and not the administration.

use base::time::iso_8601;
use local::clock::wall_us;
use model::config::{Audit, Config};
use model::security::order::{Asker, Order, Reply};
use procedures::{Audit as Shown, Service, table};
use serde_json::{Map, Value, json};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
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
    safe: usize,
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

    pub async fn write(&self, entry: Entry, outcome: Result<(), &str>) {
        let line = entry.line(wall_us() / 1_000, outcome);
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
    pub fn new(Asker { realm, authid, origin, .. }: &Asker, action: &str, about: Vec<Value>) -> Self {
        let who = json!({ "realm": shorten(realm), "authid": shorten(authid), "from": shorten(origin) });
        let entry = [("by", who), ("action", shorten(action).into()), ("on", about.into())];
        let fields = entry.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        Self { fields, safe: usize::MAX }
    }

    pub fn of(order: &Order) -> Self {
        let (about, safe) = about(order);
        Self { safe, ..Self::new(&order.asker, &order.procedure, about) }
    }

    fn line(mut self, wall_ms: u64, outcome: Result<(), &str>) -> String {
        let fields = &mut self.fields;
        fields.insert("time".to_owned(), iso_8601(wall_ms).into());
        fields.insert("result".to_owned(), if outcome.is_ok() { "done" } else { "refused" }.into());
        if let Err(reason) = outcome {
            fields.insert("reason".to_owned(), shorten(reason).into());
            if let Some(Value::Array(about)) = fields.get_mut("on") {
                about.truncate(self.safe);
            }
        }
        format!("{}\n", Value::Object(self.fields))
    }
}

/// The error URI of a refusal.
pub fn outcome(reply: &Reply) -> Result<(), &str> {
    match reply {
        Reply::Done { .. } => Ok(()),
        Reply::Failed { uri, .. } => Err(uri),
    }
}

/// The arguments of an order that are known not to be secrets, and how many of them are safe to show even if
/// it is refused.
fn about(order: &Order) -> (Vec<Value>, usize) {
    let mut args: Vec<Value> = serde_json::from_str(&order.args).unwrap_or_default();
    let Some(declaration) = table::named(&order.procedure) else { return (Vec::new(), 0) };
    let (count, mut safe) = (args.len(), usize::MAX);
    let names = match declaration.audit().unwrap_or(Shown::First(0)) {
        // Nobody knows where a password stands among arguments that the procedure does not take.
        _ if declaration.service == Service::Security && !declaration.takes(count) => 0,
        Shown::Document if !args.last().is_some_and(Value::is_object) => 0,
        Shown::First(names) => names,
        Shown::Names | Shown::Document => NAMES_MAX,
        Shown::LastIfDone => {
            safe = count.saturating_sub(1);
            NAMES_MAX
        }
        Shown::TokenName => {
            if let Some(Value::String(text)) = args.last_mut() {
                text.truncate(text.find('.').unwrap_or(text.len()));
            }
            NAMES_MAX
        }
        // `realm, user, new password, old one`, where the realm and the old one may be left out.
        Shown::BeforePasswords => {
            // A caller that leaves out the realm and not the old password is refused.
            safe = if count == 3 { 1 } else { 2 };
            if count < 3 { 1 } else { 2 }
        }
        Shown::Specification => {
            if let Some(Value::String(text)) = args.first() {
                args[0] = serde_json::from_str::<Map<_, _>>(text).unwrap_or_default().into();
            }
            1
        }
    };
    args.truncate(names);
    let mut about: Vec<Value> = args.into_iter().filter_map(show).collect();
    let kwargs: Value = serde_json::from_str(&order.kwargs).unwrap_or_default();
    about.extend(show(kwargs).filter(|_| names == NAMES_MAX));
    (about, safe)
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
        let name = |number: u32| {
            let mut name = self.path.clone().into_os_string();
            if number > 0 {
                name.push(format!(".{number}"));
            }
            name
        };
        if_exists(std::fs::remove_file(name(self.settings.files_max)))?;
        let mut numbers = (0..self.settings.files_max).rev();
        numbers.try_for_each(|number| if_exists(std::fs::rename(name(number), name(number + 1))))
    }
}

/// A missing file is no error.
pub(crate) fn if_exists(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// In the data folder.
pub const FILE: &str = "audit.log";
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
    "client_id",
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
    "seconds",
    "security_enabled",
    "session",
    "sessions_max",
    "sources",
    "sso_realm_uri",
    "target",
    "topic",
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
