//! An order as it is planned: what it reads, what it will write and what it answers. Pure.

use crate::directory::{Directory, Members};
use crate::group;
use crate::index::Index;
use crate::password::{PasswordOptions, Secrets};
use crate::refusal::Refusal;
use crate::settings::{Minimums, Settings};
use crate::user::StoredUser;
use model::security::Group;
use model::security::order::Asker;
use procedures::Call;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use store::catalog::Catalog;
use store::document::{Fields, Patch};
use store::record::KEY_BYTES_MAX;
use store::value::Kind;

/// How an order treats an object that may already exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Put {
    Add,
    Update,
    /// Either of them, as a file of realms does.
    Load,
}

/// A change of one object; no bytes delete it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub kind: Kind,
    pub key: String,
    pub bytes: Option<Vec<u8>>,
}

/// Makes the answer once everything is stored.
pub type Answer = Box<dyn FnOnce(&Directory) -> Value + Send>;

/// A result that is read from the directory once everything is stored. None: it was deleted meanwhile.
pub type Later<T> = Box<dyn FnOnce(&Directory) -> Option<T> + Send>;

/// Why an order has no plan.
pub(crate) enum Interrupt {
    Refused(Refusal),
    /// It is planned again when the jobs of its [`Secrets`] are done.
    Waiting,
}

pub struct Plan {
    pub writes: Vec<Write>,
    /// Writes that begin when the data plane has the first ones.
    pub then: Vec<Write>,
    pub answer: Answer,
}

/// An order while it is planned: its inputs, and its writes so far, layered over the stored objects.
pub(crate) struct Draft<'a> {
    pub directory: &'a Directory,
    pub catalog: &'a Catalog,
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    pub asker: &'a Asker,
    pub realm: &'a str,
    pub kwargs: &'a Map<String, Value>,
    pub secrets: &'a mut Secrets,
    /// The changes of documents; none deletes one.
    pub writes: BTreeMap<(Kind, String), Option<Patch>>,
    /// The change of an object that is no document.
    pub whole: Option<Write>,
    /// See [`Plan::then`].
    pub then: Vec<Write>,
    /// The realm whose settings it has put, and these.
    pub settings: Option<(String, Settings)>,
    /// The groups that it has put, by realm and folded name.
    pub group_names: BTreeMap<String, String>,
    /// The names and aliases of the users that it has put.
    pub user_names: BTreeSet<String>,
}

impl From<Refusal> for Interrupt {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl<'a> Draft<'a> {
    pub fn new(
        directory: &'a Directory,
        (catalog, wall_ms): (&'a Catalog, u64),
        Call { asker, realm, kwargs, .. }: &'a Call,
        secrets: &'a mut Secrets,
    ) -> Self {
        Self {
            directory,
            catalog,
            wall_ms,
            asker,
            realm,
            kwargs,
            secrets,
            writes: BTreeMap::new(),
            whole: None,
            then: Vec::new(),
            settings: None,
            group_names: BTreeMap::new(),
            user_names: BTreeSet::new(),
        }
    }

    /// Random bytes for this purpose.
    pub fn random(&mut self, purpose: &str) -> Result<[u8; 32], Interrupt> {
        self.secrets.random(purpose).ok_or(Interrupt::Waiting)
    }

    pub fn members(&self, realm: &str) -> &'a Members {
        self.directory.get(realm).unwrap_or(&NOBODY)
    }

    /// The record of a user of this realm or of its SSO realm, and the realm that has it.
    pub fn record(&self, realm: &'a str, name: &str) -> Result<(&'a str, &'a StoredUser), Refusal> {
        let mut realms = [realm].into_iter().chain(self.directory.sso_realm(realm));
        let found = realms.find_map(|realm| Some((realm, self.members(realm).users.get(name)?)));
        found.ok_or_else(|| Refusal::not_found(format!("there is no user {:?}", shown(name))))
    }

    /// The error for a user or group that the realm of the order does not have.
    pub fn missing(&self, kind: &str, name: &str) -> Refusal {
        Refusal::not_found(format!("there is no {kind} {:?} in realm {:?}", shown(name), self.realm))
    }

    pub fn check_realm(&self, realm: &str) -> Result<(), Refusal> {
        match self.catalog.get(realm) {
            Some(_) => Ok(()),
            None => Err(Refusal::not_found(format!("there is no realm {:?}", shown(realm)))),
        }
    }

    fn settings(&self, realm: &str) -> Option<&Settings> {
        match &self.settings {
            Some((of, settings)) if of == realm => Some(settings),
            _ => self.members(realm).settings.as_ref(),
        }
    }

    /// As [`Directory::prototype`], once the order is carried out.
    pub fn prototype(&self, realm: &str) -> Option<&'a Members> {
        let members = self.directory.get(&self.settings(realm)?.prototype)?;
        members.settings.as_ref()?.is_prototype.then_some(members)
    }

    /// The settings of a realm, then those of its prototype.
    fn lineage(&self, realm: &str) -> impl Iterator<Item = &Settings> {
        let inherited = self.prototype(realm).and_then(|members| members.settings.as_ref());
        self.settings(realm).into_iter().chain(inherited)
    }

    /// As [`Directory::sso_realm`], once the order is carried out.
    pub fn sso_realm(&self, realm: &str) -> Option<&str> {
        let name = self.lineage(realm).map(|settings| &settings.sso_realm).find(|name| !name.is_empty())?;
        self.settings(name)?.is_sso_realm.then_some(name)
    }

    /// As [`Directory::passwords`], once the order is carried out.
    pub fn passwords(&self, realm: &str) -> PasswordOptions {
        self.lineage(realm).find_map(|settings| settings.passwords).unwrap_or_default()
    }

    /// As [`Directory::minimums`], once the order is carried out.
    pub fn minimums(&self, realm: &str) -> Minimums {
        Minimums::of(|at| self.lineage(realm).find_map(|settings| settings.limits[at]))
    }

    /// Changes a document, or makes it if there is no `old` one.
    pub fn put(&mut self, kind: Kind, key: String, old: Option<Fields>, new: Fields) -> Result<(), Refusal> {
        if key.len() > KEY_BYTES_MAX {
            let text = format!("the names of realm and {} are too long together", kind.name());
            return Err(Refusal::property_range_limit(text));
        }
        let patch = Patch::between(old.as_ref(), new);
        if patch.is_new || !patch.is_empty() {
            self.writes.insert((kind, key), Some(patch));
        } else {
            self.writes.remove(&(kind, key));
        }
        Ok(())
    }

    pub fn put_user(&mut self, realm: &str, user: &StoredUser) -> Result<(), Refusal> {
        let before = self.members(realm).users.get(&user.user.name);
        self.put(Kind::User, key(realm, &user.user.name), before.map(StoredUser::fields), user.fields())
    }

    pub fn put_group(&mut self, realm: &str, group: &Group) -> Result<(), Refusal> {
        let before = self.members(realm).groups.get(&group.name);
        self.put(Kind::Group, key(realm, &group.name), before.map(group::fields), group::fields(group))
    }

    pub fn put_settings(&mut self, realm: &str, settings: Settings) -> Result<(), Refusal> {
        let before = self.members(realm).settings.as_ref();
        self.put(Kind::Security, realm.to_owned(), before.map(Settings::fields), settings.fields())?;
        self.settings = Some((realm.to_owned(), settings));
        Ok(())
    }

    pub fn delete(&mut self, kind: Kind, realm: &str, name: &str) {
        self.writes.insert((kind, key(realm, name)), None);
    }

    /// Writes take effect one by one, so new denials and sources go before new grants and users.
    pub fn end(self, answer: Answer) -> Plan {
        let write = |((kind, key), patch): (_, Option<Patch>)| Write {
            kind,
            key,
            bytes: patch.map(|patch| patch.encode()),
        };
        let mut writes: Vec<_> = self.writes.into_iter().collect();
        writes.sort_by_key(|((kind, _), patch)| match (kind, patch) {
            (Kind::Grant, Some(patch)) => patch.is_new && patch.elements("deny").next().is_none(),
            (Kind::User, Some(patch)) => patch.is_new,
            _ => false,
        });
        Plan { writes: writes.into_iter().map(write).chain(self.whole).collect(), then: self.then, answer }
    }
}

/// Adds to a set that has a bound.
pub fn add_to(
    names: &mut Vec<String>,
    more: Vec<String>,
    count_max: usize,
    what: &str,
) -> Result<(), Refusal> {
    names.extend(more);
    names.sort_unstable();
    names.dedup();
    if names.len() > count_max {
        return Err(Refusal::property_range_limit(format!("there can be {count_max} {what}")));
    }
    Ok(())
}

pub fn key(realm: &str, name: &str) -> String {
    if name.is_empty() { realm.to_owned() } else { format!("{realm} {name}") }
}

/// A name of any length as errors show it.
pub fn shown(name: &str) -> String {
    name.chars().take(NAME_SHOWN_CHARS_MAX).collect()
}

pub static NOBODY: Members = Members {
    is_secured: false,
    settings: None,
    users: BTreeMap::new(),
    aliases: BTreeMap::new(),
    groups: BTreeMap::new(),
    sources: BTreeMap::new(),
    grants: BTreeMap::new(),
    keys: BTreeMap::new(),
    group_spellings: Index::new(),
    user_sources: Index::new(),
    role_grants: Index::new(),
};

const NAME_SHOWN_CHARS_MAX: usize = 64;
