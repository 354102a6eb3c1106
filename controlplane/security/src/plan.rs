//! An order as it is planned: what it reads, what it will write and what it answers. Pure.

use crate::directory::{Directory, Members};
use crate::index::Index;
use crate::password::PasswordOptions;
use crate::refusal::Refusal;
use crate::settings::{Minimums, Settings};
use crate::user::StoredUser;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use store::catalog::Catalog;
use store::document::{Fields, Patch};
use store::record::KEY_BYTES_MAX;
use store::value::Kind;

pub use procedures::Call;

/// How an order treats an object that may already exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Put {
    Add,
    Update,
    /// Either of them, as a file of realms does.
    Load,
}

/// The inputs for planning an order.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    pub directory: &'a Directory,
    pub catalog: &'a Catalog,
    /// Milliseconds since 1970.
    pub wall_ms: u64,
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

pub struct Plan {
    pub writes: Vec<Write>,
    /// Writes that begin when the data plane has the first ones.
    pub then: Vec<Write>,
    pub answer: Answer,
}

/// An order's writes so far, layered over the stored objects.
pub struct Draft<'a> {
    pub context: Context<'a>,
    pub writes: BTreeMap<(Kind, String), Option<Patch>>,
    /// The realm whose settings it has put, and these.
    pub settings: Option<(String, Settings)>,
    /// The groups that it has put, by realm and folded name.
    pub group_names: BTreeMap<String, String>,
    /// The names and aliases of the users that it has put.
    pub user_names: BTreeSet<String>,
}

impl Plan {
    /// It writes nothing.
    pub fn answer(value: Value) -> Self {
        Self { writes: Vec::new(), then: Vec::new(), answer: Box::new(|_| value) }
    }

    pub fn write(draft: Draft<'_>, answer: impl FnOnce(&Directory) -> Value + Send + 'static) -> Self {
        Self { writes: draft.end(), then: Vec::new(), answer: Box::new(answer) }
    }
}

impl<'a> Context<'a> {
    pub fn members(&self, realm: &str) -> &'a Members {
        self.directory.get(realm).unwrap_or(&NOBODY)
    }

    /// The record of a user of this realm or of its SSO realm, and the realm that has it.
    pub fn record(&self, realm: &'a str, name: &str) -> Result<(&'a str, &'a StoredUser), Refusal> {
        let mut realms = [realm].into_iter().chain(self.directory.sso_realm(realm));
        let found = realms.find_map(|realm| Some((realm, self.members(realm).users.get(name)?)));
        found.ok_or_else(|| Refusal::not_found(format!("there is no user {:?}", shown(name))))
    }

    pub fn check_realm(&self, realm: &str) -> Result<(), Refusal> {
        match self.catalog.get(realm) {
            Some(_) => Ok(()),
            None => Err(Refusal::not_found(format!("there is no realm {:?}", shown(realm)))),
        }
    }
}

impl<'a> Draft<'a> {
    pub fn new(context: Context<'a>) -> Self {
        let (writes, group_names, user_names) = Default::default();
        Self { context, writes, settings: None, group_names, user_names }
    }

    fn settings(&self, realm: &str) -> Option<&Settings> {
        match &self.settings {
            Some((of, settings)) if of == realm => Some(settings),
            _ => self.context.members(realm).settings.as_ref(),
        }
    }

    /// As [`Directory::prototype`], once the order is carried out.
    pub fn prototype(&self, realm: &str) -> Option<&'a Members> {
        let members = self.context.directory.get(&self.settings(realm)?.prototype)?;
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

    /// Changes an object from `before`, none: it is new, to `after`. `name`: empty for the realm's settings.
    pub fn put(
        &mut self,
        kind: Kind,
        (realm, name): (&str, &str),
        before: Option<Fields>,
        after: Fields,
    ) -> Result<(), Refusal> {
        let key = key(realm, name);
        if key.len() > KEY_BYTES_MAX {
            let text = format!("the names of realm and {} are too long together", kind.name());
            return Err(Refusal::property_range_limit(text));
        }
        let patch = Patch::between(before.as_ref(), after);
        if patch.is_new || !patch.is_empty() {
            self.writes.insert((kind, key), Some(patch));
        } else {
            self.writes.remove(&(kind, key));
        }
        Ok(())
    }

    pub fn change_user(
        &mut self,
        realm: &str,
        before: &StoredUser,
        change: impl FnOnce(&mut StoredUser),
    ) -> Result<(), Refusal> {
        let mut after = before.clone();
        change(&mut after);
        self.put(Kind::User, (realm, &before.user.name), Some(before.fields()), after.fields())
    }

    pub fn delete(&mut self, kind: Kind, (realm, name): (&str, &str)) {
        self.writes.insert((kind, key(realm, name)), None);
    }

    /// Writes take effect one by one, so new denials and sources go before new grants and users.
    pub fn end(self) -> Vec<Write> {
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
        writes.into_iter().map(write).collect()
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
