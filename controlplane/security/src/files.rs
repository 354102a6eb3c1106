//! The realms of security files, checked by loading them into an empty directory. Pure.

use crate::directory::Directory;
use crate::items::Item;
use crate::password::{Job, Outcome, Secrets};
use crate::plan::{Draft, Write, shown};
use crate::{administrators, realms};
use model::config::RealmConfig;
use model::security::Credential;
use model::security::credential::{CredentialError, prepared_name};
use model::security::order::{ADMIN_REALM, Asker};
use procedures::Call;
use procedures::table::RealmLoad;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use store::catalog::Catalog;
use store::document;
use store::dvvset::Actor;
use store::hlc::Hlc;
use store::record::Object;
use store::value::{self, Kind};

/// A realm as a file describes it.
pub struct Declared {
    /// File and realm, for errors.
    pub place: String,
    pub realm: Value,
    /// The objects that the files put into this realm; [`check`] fills it in.
    pub items: BTreeSet<Item>,
}

impl Declared {
    pub fn all(file: &str, realms: Vec<Value>) -> Vec<Self> {
        let declared = |(at, realm): (usize, Value)| {
            let name = realm["uri"].as_str().map_or((at + 1).to_string(), |uri| format!("{:?}", shown(uri)));
            Self { place: format!("{file}: realm {name}"), realm, items: BTreeSet::new() }
        };
        realms.into_iter().enumerate().map(declared).collect()
    }

    pub fn uri(&self) -> &str {
        self.realm["uri"].as_str().unwrap_or_default()
    }
}

/// Returns the realms in the order in which they can be loaded. They may refer only to each other.
///
/// # Errors
/// The first mistake, with its place.
pub fn check(
    declared: Vec<Declared>,
    configured: &[RealmConfig],
    realms_max: u32,
) -> Result<Vec<Declared>, String> {
    let catalog = Catalog::new(configured, realms_max).map_err(|error| error.to_string())?;
    let mut trial = Trial { catalog, directory: Directory::default(), documents: BTreeMap::new() };
    trial.load(administrators::realm()).map_err(|error| error.to_string())?;
    let built_in = trial.items(ADMIN_REALM);
    let (mut declared, mut seen) = (sorted(declared), BTreeSet::new());
    for one in &declared {
        if !seen.insert(one.uri()) {
            return Err(format!("{}: it is described twice", one.place));
        }
        trial.load(one.realm.clone()).map_err(|error| format!("{}: {error}", one.place))?;
    }
    for one in &mut declared {
        one.items = trial.items(one.uri());
        if one.uri() == ADMIN_REALM {
            one.items.retain(|item| !built_in.contains(item));
        }
    }
    Ok(declared)
}

/// Prototypes and SSO realms go before the realms that name them.
fn sorted(mut left: Vec<Declared>) -> Vec<Declared> {
    let mut sorted = Vec::with_capacity(left.len());
    for _ in 0..LEVELS_MAX {
        let names: BTreeSet<_> = left.iter().map(|one| one.uri().to_owned()).collect();
        let waits = |name: &Value| name.as_str().is_some_and(|name| names.contains(name));
        sorted.extend(left.extract_if(.., |one| {
            !waits(&one.realm["prototype_uri"]) && !waits(&one.realm["sso_realm_uri"])
        }));
    }
    sorted.append(&mut left);
    sorted
}

/// A node without a store.
struct Trial {
    catalog: Catalog,
    directory: Directory,
    documents: BTreeMap<(Kind, String), Vec<u8>>,
}

impl Trial {
    fn items(&self, realm: &str) -> BTreeSet<Item> {
        self.directory.get(realm).map(Item::all).unwrap_or_default()
    }

    fn load(&mut self, realm: Value) -> Result<(), Box<dyn Error>> {
        let asker = Asker { is_operator: true, ..Asker::default() };
        let call = Call { asker, realm: String::new(), args: Vec::new(), kwargs: Map::new() };
        let (load, mut secrets) = (RealmLoad { realm, configured: None }, Secrets::default());
        let plan = loop {
            let mut draft = Draft::new(&self.directory, (&self.catalog, 0), &call, &mut secrets);
            realms::load(&mut draft, load.clone())?;
            if !draft.secrets.is_waiting() {
                break draft.end(Box::new(|_| Value::Null));
            }
            let jobs = secrets.take_wanted();
            secrets.add(jobs.into_iter().map(|(name, job)| (name, without_hashing(job))));
        };
        for Write { kind, key, mut bytes } in plan.writes.into_iter().chain(plan.then) {
            let mut object = Object::new(kind, &key);
            if let Some(bytes) = bytes.as_mut().filter(|_| kind.is_document()) {
                let stored = self.documents.entry((kind, key)).or_default();
                *stored = document::stamped(bytes, Some(stored), Hlc(0), Hlc(0));
                bytes.clone_from(stored);
            }
            object.put(Actor { node: [0; 16], epoch: 1 }, 0, value::Value { hlc: Hlc(0), bytes })?;
            self.catalog.take(&object)?;
            if kind.is_document() {
                self.directory.follow(&object)?;
            } else {
                self.directory.secure(&object.key, true);
            }
        }
        Ok(())
    }
}

fn without_hashing(job: Job) -> Outcome {
    let Job::Derive { password, options, .. } = job else { return job.run([0; 32]) };
    let is_allowed = !options.only_scram || prepared_name(&password).is_some();
    let credential = is_allowed.then(|| Credential::made_up(options.kdf, options.only_scram, [0; 32]));
    Outcome::Derived(credential.ok_or_else(|| CredentialError::Characters.to_string()))
}

/// Longest chain of realms that name each other and may stand in any order.
const LEVELS_MAX: usize = 8;
