//! `signalbox session`: live sessions of all protocols, and the stored ones of MQTT clients.

use crate::commands::orders::{cell, perform, perform_all};
use crate::commands::{Admin, OperatorError, Output, show_bytes, table};
use procedures::Procedure;
use procedures::table::{MqttSessionList, RealmList, SessionFilter, SessionKill, SessionList};
use serde_json::{Value, json};

/// `signalbox session list`: of one realm, or of all.
pub fn list(admin: &Admin, realm: Option<String>, filter: &SessionFilter) -> Output {
    let (mut rows, mut notes) = (Vec::new(), String::new());
    for realm in realms(admin, realm)? {
        let list = SessionList { filter: filter.clone(), ..SessionList::default() };
        let found = perform_all(admin, list.in_realm(&realm))?;
        if found.partial {
            notes = "some shards or nodes did not answer in time; their sessions are missing\n".into();
        }
        rows.extend(found.rows.into_iter().map(|mut session| {
            session["realm"] = realm.as_str().into();
            session["address"] = session["transport"]["peer"].clone();
            session["client_id"] = session["transport"]["client_id"].clone();
            let version = session["transport"]["version"].as_str();
            session["protocol"] = version.map_or_else(|| "wamp".to_owned(), |it| format!("mqtt-{it}")).into();
            session
        }));
    }
    Ok(if admin.json { format!("{:#}\n", Value::from(rows)) } else { table(SESSIONS, &rows.into()) + &notes })
}

/// `signalbox session list --stored`
pub fn list_stored(admin: &Admin, realm: Option<String>, filter: &SessionFilter) -> Output {
    let mut rows = Vec::new();
    for realm in realms(admin, realm)? {
        let list = MqttSessionList { user: filter.user.clone(), ..MqttSessionList::default() };
        for mut row in perform_all(admin, list.in_realm(&realm))?.rows {
            row["realm"] = realm.as_str().into();
            if !admin.json {
                row["size"] = row["queued_bytes"].as_u64().map(show_bytes).into();
            }
            rows.push(row);
        }
    }
    Ok(if admin.json { format!("{:#}\n", Value::from(rows)) } else { table(STORED, &rows.into()) })
}

/// `signalbox session kill`
pub fn kill(admin: &Admin, realm: Option<String>, kill: &SessionKill) -> Output {
    let (mut ended, mut refused) = (0, None);
    for realm in realms(admin, realm)? {
        match perform(admin, &kill.clone().in_realm(&realm)) {
            Ok(answer) => ended += answer["ended"].as_u64().unwrap_or(0),
            Err(OperatorError::Refused(text)) => refused = Some(text),
            Err(error) => return Err(error),
        }
    }
    match refused {
        Some(text) if ended == 0 => Err(OperatorError::Refused(text)),
        _ => Ok(admin.output(&json!({ "ended": ended }), || format!("sessions ended: {ended}\n"))),
    }
}

fn realms(admin: &Admin, realm: Option<String>) -> Result<Vec<String>, OperatorError> {
    if let Some(realm) = realm {
        return Ok(vec![realm]);
    }
    let realms = perform_all(admin, RealmList::default().request())?.rows;
    Ok(realms.iter().map(|realm| cell(&realm["uri"])).collect())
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
