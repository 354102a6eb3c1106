//! The node configuration of Crossbar.io, in JSON or YAML.

mod logins;
mod permissions;
mod place;
mod realm;

pub use logins::Environment;

use crate::plan::{Error, File, Plan, Realm, quoted};
use crate::yaml;
use model::realm::RealmConfig;
use model::security::order::ADMIN_REALM;
use model::security::{folded, json};
use place::Place;
use serde_json::Value;
use std::collections::BTreeSet;

/// # Errors
/// The file is no valid configuration, or has no realm.
pub fn read(file: File<'_>, environment: Environment<'_>) -> Result<Plan, Error> {
    let text = file.text()?;
    let is_json = file.name.to_ascii_lowercase().ends_with(".json") || text.trim_start().starts_with('{');
    let value: Value = match is_json {
        true => json::parse(text.as_bytes()).map_err(|error| Error::new(file.name, error.to_string()))?,
        false => yaml::parse(&text).map_err(|error| Error::new(file.line(error.line), error.text))?,
    };
    if value["version"].as_u64().is_some_and(|version| version != 2) {
        return Err(Error::new(file.name, "only version 2 is read; `crossbar upgrade` converts version 1"));
    }
    let mut plan = Plan::default();
    for worker in Place::root(file.name, &value).at("workers").list()? {
        match worker.at("type").required()? {
            "router" => read_router(&worker, environment, &mut plan)?,
            "guest" | "container" => {
                plan.skip(worker.path, "Signalbox starts no programs; run it as a service")
            }
            _ => plan.skip(worker.path, OTHER_WORKER),
        }
    }
    if plan.realms.is_empty() {
        if let Some(note) = plan.skipped.iter().find(|note| note.text == OTHER_WORKER) {
            return Err(Error::new(&note.place, format!("found no realm: {OTHER_WORKER}")));
        }
        return Err(Error::new(
            file.name,
            "found no realm; expected `workers` with a router and its `realms`",
        ));
    }
    // The logins of a router are read for each of its realms.
    for notes in [&mut plan.skipped, &mut plan.remarks] {
        let mut seen = BTreeSet::new();
        notes.retain(|note| seen.insert((note.place.clone(), note.text.clone())));
    }
    Ok(plan)
}

fn read_router(worker: &Place<'_>, environment: Environment<'_>, plan: &mut Plan) -> Result<(), Error> {
    worker.skip_others(&["type", "id", "options", "realms", "transports", "components"], plan)?;
    let (logins, first) = (logins::read(&worker.at("transports"), environment, plan)?, plan.realms.len());
    for place in worker.at("realms").list()? {
        let name = place.at("name").required()?;
        if !RealmConfig::is_valid_name(name) || name == ADMIN_REALM {
            plan.skip(place.path, format!("no realm can have the name {}", quoted(name)));
        } else if plan.realms.iter().any(|realm| realm.name == name) {
            plan.skip(place.path, format!("a realm {} is imported already", quoted(name)));
        } else {
            let realm = realm::read(&place, name, &logins, plan)?;
            plan.realms.push(realm);
        }
    }
    let noted: BTreeSet<_> = plan.skipped.iter().map(|note| note.place.clone()).collect();
    for user in logins.principals.iter().filter(|user| !noted.contains(&user.place)) {
        let key = folded(user.name);
        let has_it =
            |realm: &Realm| realm.users.get(&key).is_some_and(|it| it.fields.contains_key(user.credential.0));
        if !plan.realms[first..].iter().any(has_it) {
            plan.skip(&user.place, format!("no realm that it may join has the role {}", quoted(user.role)));
        }
    }
    for component in worker.at("components").list()? {
        let text = "the router runs no components; run it as a program that logs in as a user with its role";
        plan.skip(component.path, text);
    }
    if let Some(dynamic) = logins.dynamic.first() {
        let text =
            "whoever may register the authenticator decides who logs in; grant that only to your service";
        plan.remark(&dynamic.place, text);
    }
    Ok(())
}

const OTHER_WORKER: &str = "only workers of the type `router` are imported";
