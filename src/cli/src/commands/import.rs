//! `signalbox import`: loads what the crate `import` has read into the node.

use crate::commands::orders::{cell, perform};
use crate::commands::{Admin, DEFAULT_REALM, OperatorError, Output, call, refused, send};
use crate::grammar::import::ImportCommand;
use import::{File, Note, Plan, Realm, crossbar, mosquitto};
use local::security_files::read_bounded;
use model::security::Method;
use procedures::table::{LoadSecurity, PutRealm, RealmGet, RealmGrants, ShowRealm};
use procedures::{Listing, Procedure};
use security::files::{self, Declared};
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::path::Path;

impl ImportCommand {
    pub fn run(self, admin: &Admin) -> Output {
        match self {
            Self::Mosquitto { passwords, acl, dry_run, at } => {
                let [passwords, acl] =
                    [passwords, acl].map(|path| path.as_deref().map(Source::read).transpose());
                let (passwords, acl) = (passwords?, acl?);
                let realm = match admin.realm(at.realm) {
                    Err(OperatorError::NoNode { .. }) if dry_run => DEFAULT_REALM.to_owned(),
                    realm => realm?,
                };
                let [passwords, acl] = [&passwords, &acl].map(|source| source.as_ref().map(Source::file));
                let plan = match (passwords, acl) {
                    (Some(file), None) if has_rules(admin, &realm, dry_run)? => {
                        mosquitto::read_users(file, &realm)
                    }
                    _ => mosquitto::read(passwords, acl, &realm),
                };
                load(admin, plan.map_err(refused)?, dry_run)
            }
            Self::Crossbar { file, dry_run } => {
                let plan = crossbar::read(Source::read(&file)?.file(), &|name| std::env::var(name).ok());
                load(admin, plan.map_err(refused)?, dry_run)
            }
        }
    }
}

struct Source {
    name: String,
    bytes: Vec<u8>,
}

impl Source {
    fn read(path: &Path) -> Result<Self, OperatorError> {
        let name = path.display().to_string();
        match read_bounded(path, FILE_BYTES_MAX) {
            Ok(bytes) => Ok(Self { name, bytes }),
            Err(error) => Err(OperatorError::Refused(format!("cannot read {name}: {error}"))),
        }
    }

    fn file(&self) -> File<'_> {
        File { name: &self.name, bytes: &self.bytes }
    }
}

/// Checks all realms before it changes the first.
fn load(admin: &Admin, mut plan: Plan, is_dry_run: bool) -> Output {
    let (mut rows, mut parts, mut public) = (Vec::new(), Vec::new(), Vec::new());
    for mut realm in std::mem::take(&mut plan.realms) {
        let known = known_realm(admin, &realm.name, is_dry_run)?;
        if !known.is_null() {
            keep_methods(admin, &mut realm, &mut plan)?;
        }
        if realm.is_public && known["anonymous"] != "anybody" {
            if known["origin"] == "config" {
                let text = "anonymous clients of other machines need `anonymous = \"anybody\"` in its \
                            [[realm]] of the node's configuration";
                plan.remark(format!("realm {}", realm.name), text);
            } else {
                public.push(realm.name.clone());
            }
        }
        rows.push(json!({
            "name": realm.name, "users": realm.user_count(), "groups": realm.group_count(),
            "grants": realm.grant_count(),
        }));
        parts.extend(realm.into_parts());
    }
    for part in &parts {
        files::check(Declared::all("the import", vec![part.clone()]), &[], u32::MAX)
            .map_err(OperatorError::Refused)?;
    }
    let changed = (!is_dry_run).then(|| store(admin, parts, &public)).transpose()?;
    let notes = |notes: &[Note]| {
        notes.iter().map(|it| json!({ "place": it.place, "text": it.text })).collect::<Value>()
    };
    let report = json!({
        "dry_run": is_dry_run, "realms": rows, "changed": changed,
        "skipped": notes(&plan.skipped), "remarks": notes(&plan.remarks),
    });
    Ok(admin.output(&report, || describe(&report)))
}

/// The settings of a realm, or null.
fn known_realm(admin: &Admin, realm: &str, is_dry_run: bool) -> Result<Value, OperatorError> {
    match send(admin, ShowRealm { realm: realm.to_owned() }.request()) {
        Err(OperatorError::NoNode { .. }) if is_dry_run => Ok(Value::Null),
        // It does not exist yet. If the cause is another, the load fails for it too.
        Err(OperatorError::Refused(_)) => Ok(Value::Null),
        known => known,
    }
}

/// Whether the realm is secured or has grants.
fn has_rules(admin: &Admin, realm: &str, is_dry_run: bool) -> Result<bool, OperatorError> {
    if known_realm(admin, realm, is_dry_run)?.is_null() {
        return Ok(false);
    }
    Ok(perform(admin, &RealmGet {}.in_realm(realm))?["security_status"] == "enabled"
        || !Listing::of(&perform(admin, &RealmGrants::default().in_realm(realm))?).rows.is_empty())
}

/// The users that a secured realm has already keep their ways to log in.
fn keep_methods(admin: &Admin, realm: &mut Realm, plan: &mut Plan) -> Result<(), OperatorError> {
    let security = perform(admin, &RealmGet {}.in_realm(&realm.name))?;
    if security["security_status"] == "enabled" {
        let names = security["authmethods"].as_array().into_iter().flatten();
        realm.methods.extend(names.filter_map(|name| Method::named(name.as_str()?)));
    } else {
        plan.remark(format!("realm {}", realm.name), "the import secures it, so every client needs a grant");
    }
    Ok(())
}

/// Returns the number of objects that were changed. A realm is opened only when it has its grants.
fn store(admin: &Admin, parts: Vec<Value>, public: &[String]) -> Result<u64, OperatorError> {
    let (count, mut changed) = (parts.len(), 0);
    for (done, part) in parts.into_iter().enumerate() {
        match call(admin, LoadSecurity { realms: Value::Array(vec![part]) }) {
            Ok(loaded) => changed += loaded.changed,
            Err(error) if done == 0 => return Err(error),
            Err(error) => {
                let text =
                    format!("{error}\n{done} of {count} parts are imported; it is safe to run this again");
                return Err(OperatorError::Refused(text));
            }
        }
    }
    for realm in public {
        let mut settings = send(admin, ShowRealm { realm: realm.clone() }.request())?;
        if let Some(fields) = settings.as_object_mut() {
            fields.retain(|key, _| !["name", "origin", "sessions"].contains(&key.as_str()));
            fields.insert("anonymous".to_owned(), "anybody".into());
        }
        call(admin, PutRealm { realm: realm.clone(), settings })?;
    }
    Ok(changed)
}

fn describe(report: &Value) -> String {
    let list = |key: &str| report[key].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut out = String::new();
    for realm in list("realms") {
        let [name, users, groups, grants] =
            ["name", "users", "groups", "grants"].map(|key| cell(&realm[key]));
        let _ = writeln!(out, "realm {name}: users: {users}, groups: {groups}, grants: {grants}");
    }
    for (key, title) in [("skipped", "not carried over"), ("remarks", "to check")] {
        if !list(key).is_empty() {
            let _ = writeln!(out, "{title}:");
        }
        for note in list(key) {
            let _ = writeln!(out, "  {}: {}", cell(&note["place"]), cell(&note["text"]));
        }
    }
    let _ = match &report["changed"] {
        Value::Null => writeln!(out, "dry run: nothing was changed"),
        changed => writeln!(out, "imported; objects changed: {changed}"),
    };
    out
}

/// Room for a million users of mosquitto 2.0.
const FILE_BYTES_MAX: usize = 256 << 20;
