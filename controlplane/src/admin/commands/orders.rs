//! Commands that call a procedure of the node, and what they print.

use crate::admin::commands::{OperatorError, call, report, table};
use crate::security::page::PAGE_MAX;
use common::config::Config;
use serde_json::{Map, Value, json};
use std::process::ExitCode;

/// A procedure to call, and how to show its result.
#[derive(Clone, PartialEq, Debug)]
pub struct Wanted {
    pub procedure: &'static str,
    pub args: Value,
    pub kwargs: Value,
    pub show: Show,
    /// Print the result as JSON instead.
    pub json: bool,
}

/// How to show a result as text.
#[derive(Clone, PartialEq, Debug)]
pub enum Show {
    /// Only that it is done.
    Done(String),
    /// A list of objects: titles and keys.
    Table(&'static [(&'static str, &'static str)]),
    /// Such a list in a field, beside `more` and `after`.
    Page(&'static str, &'static [(&'static str, &'static str)]),
    /// An object, a line for each field.
    Fields,
    /// One field of it.
    Field(&'static str),
    /// A page with `items` and `next`.
    Sorted(&'static [(&'static str, &'static str)]),
    /// The command fails unless `flag` is set. It prints `field`, if any, for scripts: as text or JSON.
    If { flag: &'static str, field: Option<&'static str>, otherwise: &'static str },
}

pub fn order(config: &Config, wanted: &Wanted) -> ExitCode {
    report(perform_all(config, wanted).and_then(|result| match wanted.show {
        Show::If { flag, otherwise, .. } if result[flag] != true => {
            Err(OperatorError::Refused(format!("not {flag}: {otherwise}")))
        }
        _ => Ok(wanted.text(&result) + &without_effect(config, wanted)),
    }))
}

/// As [`perform`], with all pages of a list.
fn perform_all(config: &Config, wanted: &Wanted) -> Result<Value, OperatorError> {
    let mut all = perform(config, wanted)?;
    let mut next = wanted.clone();
    while let Some(rows) = all.as_array_mut().filter(|rows| rows.len().is_multiple_of(PAGE_MAX))
        && let Some(last) = rows.last().and_then(|row| PAGE_KEYS.iter().find_map(|key| row.get(key)))
        && next.kwargs["after"] != *last
    {
        next.kwargs["after"] = last.clone();
        if let Value::Array(page) = perform(config, &next)? {
            rows.extend(page);
        }
    }
    Ok(all)
}

/// What to say after a grant for a realm in which everything is allowed.
fn without_effect(config: &Config, wanted: &Wanted) -> String {
    if wanted.procedure != "grant.create" || wanted.json {
        return String::new();
    }
    let realm = &wanted.args[0];
    let question = Wanted { procedure: "realm.security.is_enabled", args: json!([realm]), ..wanted.clone() };
    if !matches!(perform(config, &question), Ok(Value::Bool(false))) {
        return String::new();
    }
    let realm = cell(realm);
    format!("not in force: realm {realm} allows everything until `signalbox realm secure {realm}`\n")
}

/// `signalbox session list`: of one realm, or of all.
pub fn session_list(
    config: &Config,
    realm: Option<String>,
    words: &Map<String, Value>,
    json: bool,
) -> ExitCode {
    let list = || {
        let (mut rows, mut notes) = (Vec::new(), String::new());
        for realm in realms(config, realm)? {
            let mut after = json!(0);
            loop {
                let mut words = words.clone();
                words.insert("after".to_owned(), after.take());
                let mut page = perform(config, &of_realm("session.list", &realm, words))?;
                if page["partial"] == true {
                    notes =
                        "some shards or nodes did not answer in time; their sessions are missing\n".into();
                }
                let Value::Array(sessions) = page["sessions"].take() else { break };
                rows.extend(sessions.into_iter().map(|mut session| {
                    session["realm"] = realm.as_str().into();
                    session["address"] = session["transport"]["peer"].clone();
                    session
                }));
                after = page["after"].take();
                if page["more"] != true {
                    break;
                }
            }
        }
        let rows = Value::from(rows);
        Ok(if json { format!("{rows:#}\n") } else { table(SESSIONS, &rows) + &notes })
    };
    report(list())
}

/// `signalbox session kill`
pub fn session_kill(config: &Config, realm: Option<String>, words: &Map<String, Value>) -> ExitCode {
    let kill = || {
        let (mut ended, mut refused) = (0, None);
        for realm in realms(config, realm)? {
            match perform(config, &of_realm("session.kill", &realm, words.clone())) {
                Ok(answer) => ended += answer["ended"].as_u64().unwrap_or(0),
                Err(OperatorError::Refused(text)) => refused = Some(text),
                Err(error) => return Err(error),
            }
        }
        match refused {
            Some(text) if ended == 0 => Err(OperatorError::Refused(text)),
            _ => Ok(format!("sessions ended: {ended}\n")),
        }
    };
    report(kill())
}

fn realms(config: &Config, realm: Option<String>) -> Result<Vec<String>, OperatorError> {
    if let Some(realm) = realm {
        return Ok(vec![realm]);
    }
    let (args, kwargs) = (json!([]), json!({}));
    let wanted = Wanted { procedure: "realm.list", args, kwargs, show: Show::Fields, json: false };
    let realms = perform_all(config, &wanted)?;
    Ok(realms.as_array().into_iter().flatten().map(|realm| cell(&realm["uri"])).collect())
}

fn of_realm(procedure: &'static str, realm: &str, words: Map<String, Value>) -> Wanted {
    Wanted { procedure, args: json!([realm]), kwargs: words.into(), show: Show::Fields, json: false }
}

pub(super) fn perform(config: &Config, wanted: &Wanted) -> Result<Value, OperatorError> {
    let procedure = format!("signalbox.{}", wanted.procedure);
    let body = json!({ "procedure": procedure, "args": wanted.args, "kwargs": wanted.kwargs });
    call(config, "POST", "/call", Some(&body))
}

impl Wanted {
    fn text(&self, result: &Value) -> String {
        if self.json {
            return format!("{result:#}\n");
        }
        match &self.show {
            Show::Done(text) => format!("{text}\n"),
            Show::Table(columns) => table(columns, result),
            Show::Page(key, columns) if result["more"] == true => {
                format!("{}more with --after {}\n", table(columns, &result[key]), result["after"])
            }
            Show::Page(key, columns) => table(columns, &result[key]),
            Show::Field(key) => format!("{}\n", cell(&result[key])),
            Show::Sorted(columns) => {
                let rows = result["items"].as_array().into_iter().flatten();
                let shown =
                    |row: &Value| Value::from_iter(columns.iter().map(|(_, key)| (*key, literal(&row[key]))));
                let page = table(columns, &rows.map(shown).collect());
                match &result["next"] {
                    Value::Null => page,
                    next => format!("{page}more with --after {next}\n"),
                }
            }
            Show::If { flag, field: None, .. } => format!("{flag}\n"),
            Show::If { field: Some(key), .. } => match &result[key] {
                Value::String(text) => format!("{text}\n"),
                value => format!("{value}\n"),
            },
            Show::Fields => {
                let fields = result.as_object().into_iter().flatten();
                fields.map(|(key, value)| format!("{key:<20} {}\n", cell(value))).collect()
            }
        }
    }
}

/// An application's value for a table: JSON, unless it is harmless text.
fn literal(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if !text.contains(char::is_control) => text.clone(),
        value => value.to_string(),
    }
}

/// A value as people read it.
pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(flag) => if *flag { "yes" } else { "no" }.to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(list) if list.is_empty() => "-".to_owned(),
        Value::Array(list) => list.iter().map(cell).collect::<Vec<_>>().join(", "),
        Value::Object(fields) => match (fields.get("uri"), fields.get("match")) {
            // A resource of a grant.
            (Some(Value::String(uri)), _) if uri.is_empty() => "any".to_owned(),
            (Some(Value::String(uri)), Some(Value::String(policy))) if policy != "exact" => {
                format!("{uri} ({policy})")
            }
            (Some(Value::String(uri)), _) => uri.clone(),
            _ if fields.is_empty() => "-".to_owned(),
            _ => value.to_string(),
        },
        Value::Number(_) => value.to_string(),
    }
}

/// A list is sorted by the first of these keys that its entries have.
const PAGE_KEYS: [&str; 4] = ["id", "username", "name", "uri"];
const SESSIONS: &[(&str, &str)] = &[
    ("SESSION", "session"),
    ("REALM", "realm"),
    ("USER", "authid"),
    ("ROLE", "authrole"),
    ("METHOD", "authmethod"),
    ("ADDRESS", "address"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_read_well() {
        let grants = json!([{ "roles": ["staff", "ann"], "deny": false, "permissions": ["wamp.call"],
            "resources": [{ "uri": "com.a.", "match": "prefix" }, { "uri": "", "match": "prefix" }] }]);
        let columns = &[("ROLES", "roles"), ("DENY", "deny"), ("ON", "resources"), ("META", "meta")];
        let wanted = Wanted {
            procedure: "a",
            args: json!([]),
            kwargs: json!({}),
            show: Show::Table(columns),
            json: false,
        };
        let expected = "ROLES       DENY  ON                    META\n\
            staff, ann  no    com.a. (prefix), any  -\n";
        assert_eq!(wanted.text(&grants), expected);
        assert_eq!(Wanted { json: true, ..wanted }.text(&json!([1])), "[\n  1\n]\n");
    }
}
