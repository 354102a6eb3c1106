//! `signalbox session`: live sessions of all protocols, and the stored ones of MQTT clients.

use crate::commands::orders::{Show, Wanted, cell, perform, perform_all};
use crate::commands::{OperatorError, report, show_bytes, table};
use model::config::Config;
use serde_json::{Map, Value, json};
use std::process::ExitCode;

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
                    session["client_id"] = session["transport"]["client_id"].clone();
                    let version = session["transport"]["version"].as_str();
                    session["protocol"] =
                        version.map_or_else(|| "wamp".to_owned(), |it| format!("mqtt-{it}")).into();
                    session
                }));
                after = page["after"].take();
                if page["more"] != true {
                    break;
                }
            }
        }
        Ok(if json { format!("{:#}\n", Value::from(rows)) } else { table(SESSIONS, &rows.into()) + &notes })
    };
    report(list())
}

/// `signalbox session list --stored`
pub fn stored_session_list(
    config: &Config,
    realm: Option<String>,
    words: &Map<String, Value>,
    json: bool,
) -> ExitCode {
    let list = || {
        let mut rows = Vec::new();
        for realm in realms(config, realm)? {
            let mut found = perform_all(config, &of_realm("mqtt_session.list", &realm, words.clone()))?;
            for row in found.as_array_mut().into_iter().flatten() {
                row["realm"] = realm.as_str().into();
                if !json {
                    row["size"] = row["queued_bytes"].as_u64().map(show_bytes).into();
                }
                rows.push(row.take());
            }
        }
        Ok(if json { format!("{:#}\n", Value::from(rows)) } else { table(STORED, &rows.into()) })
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

const SESSIONS: &[(&str, &str)] = &[
    ("SESSION", "session"),
    ("REALM", "realm"),
    ("USER", "authid"),
    ("ROLE", "authrole"),
    ("METHOD", "authmethod"),
    ("ADDRESS", "address"),
    ("PROTOCOL", "protocol"),
    ("CLIENT ID", "client_id"),
];
const STORED: &[(&str, &str)] = &[
    ("CLIENT ID", "client_id"),
    ("REALM", "realm"),
    ("USER", "user"),
    ("STATE", "state"),
    ("FILTERS", "subscriptions"),
    ("QUEUED", "queued"),
    ("SIZE", "size"),
    ("DROPPED", "dropped"),
    ("NODE", "node"),
];
