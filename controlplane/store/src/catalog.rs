//! The realms of this node, from the configuration file and from the store. Sans-IO.
//!
//! Invariants: a configured realm hides a stored one of the same name; no two names share a [`RealmId`];
//! stored realms are limited by `limits.realms_max`, configured ones are not.

use crate::realm;
use crate::record::Object;
use crate::value::Kind;
use base::binary::RecordError;
use base::ids::RealmId;
use base::labels;
use base::uri::{self, UriRule};
use model::config::RealmConfig;
use model::history::{History, HistoryError};
use model::security::order::ADMIN_REALM;
use model::snapshot::Realm;
use std::collections::BTreeMap;
use std::ops::Bound;

#[derive(Debug)]
pub struct Catalog {
    realms: BTreeMap<String, Entry>,
    names: BTreeMap<RealmId, String>,
    realms_max: usize,
    revision: u64,
}

labels! {
    /// Where a realm comes from.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Origin {
        /// The configuration file; it cannot be changed at run time.
        Config = "config",
        Store = "store",
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub config: RealmConfig,
    pub origin: Origin,
}

/// The effect of a stored object on the catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Taken {
    Put(Realm),
    Removed(RealmId),
    /// No change.
    Nothing,
}

/// Why a stored object of another node is not used here.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotTaken {
    #[error(transparent)]
    Realm(#[from] RealmError),
    #[error(transparent)]
    Value(#[from] RecordError),
}

/// Why a realm was not put or removed. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RealmError {
    #[error(
        "{name:?} is not a valid realm name: use non-empty parts without '#' or white space, joined by '.'"
    )]
    Name { name: String },
    #[error("{name:?} is reserved: names that begin with \"wamp\" belong to the router")]
    Reserved { name: String },
    #[error("realm {name:?} is defined in the configuration file; change it there")]
    Configured { name: String },
    #[error("realm {ADMIN_REALM:?} has the administrators and cannot be removed")]
    Administrators,
    #[error("there is no realm {name:?}")]
    Unknown { name: String },
    #[error("the number of realm {name:?} collides with that of realm {other:?}; choose another name")]
    Collision { name: String, other: String },
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("there are {realms} realms, limits.realms_max is {realms_max}")]
    Full { realms: usize, realms_max: usize },
}

impl Catalog {
    /// Begins with the realms of the configuration. Duplicate names or ids are an error.
    pub fn new(config: &[RealmConfig], realms_max: u32) -> Result<Self, RealmError> {
        let mut catalog = Self {
            realms: BTreeMap::new(),
            names: BTreeMap::new(),
            realms_max: realms_max as usize,
            revision: 0,
        };
        for realm in config {
            catalog.check_name(&realm.name)?;
            catalog.insert(realm.clone(), Origin::Config);
        }
        Ok(catalog)
    }

    /// Adds a realm found in the store at start. Checked like a put, but without the limit.
    pub fn load(&mut self, config: RealmConfig) -> Result<(), RealmError> {
        self.check_load(&config)?;
        self.insert(config, Origin::Store);
        Ok(())
    }

    /// Whether a stored realm can be used. The node that accepted it has checked the limit.
    pub fn check_load(&self, config: &RealmConfig) -> Result<(), RealmError> {
        self.check_change(&config.name)?;
        self.check_name(&config.name)
    }

    /// Whether the realm can be put. `pending`: puts under way, which count towards the limit.
    pub fn check_put(&self, config: &RealmConfig, pending: usize) -> Result<(), RealmError> {
        self.check_change(&config.name)?;
        self.check_name(&config.name)?;
        History::check_all(&mut config.histories.clone())?;
        if self.realms.contains_key(&config.name) || config.name == ADMIN_REALM {
            return Ok(());
        }
        let realms = self.counted();
        if realms + pending >= self.realms_max {
            return Err(RealmError::Full { realms, realms_max: self.realms_max });
        }
        Ok(())
    }

    /// Whether [`Catalog::remove`] may follow.
    pub fn check_remove(&self, name: &str) -> Result<(), RealmError> {
        if name == ADMIN_REALM {
            return Err(RealmError::Administrators);
        }
        self.check_change(name)?;
        if !self.realms.contains_key(name) {
            return Err(RealmError::Unknown { name: name.into() });
        }
        Ok(())
    }

    /// Puts a realm that [`Catalog::check_put`] has accepted and that is stored.
    pub fn put(&mut self, config: RealmConfig) -> Realm {
        let realm = Realm::from(&config);
        self.insert(config, Origin::Store);
        realm
    }

    pub fn remove(&mut self, name: &str) -> Option<RealmId> {
        self.realms.remove(name)?;
        let id = RealmId::of(name);
        self.names.remove(&id);
        self.revision += 1;
        Some(id)
    }

    /// Applies a stored object that changed through another node or by settling competing values. The limit
    /// is not checked, so that all nodes have the same realms.
    pub fn take(&mut self, object: &Object) -> Result<Taken, NotTaken> {
        if object.kind != Kind::Realm {
            return Ok(Taken::Nothing);
        }
        let name = &object.key;
        self.check_change(name)?;
        let Some(bytes) = object.resolved().and_then(|value| value.bytes) else {
            return Ok(self.remove(name).map_or(Taken::Nothing, Taken::Removed));
        };
        let config = realm::decode(name, &bytes)?;
        self.check_name(name)?;
        if self.realms.get(name).is_some_and(|entry| entry.config == config) {
            return Ok(Taken::Nothing);
        }
        Ok(Taken::Put(self.put(config)))
    }

    /// Applies a reloaded configuration and returns the changes. A stored realm that the old configuration
    /// hid comes back if it is among `stored`.
    ///
    /// # Errors
    /// The configuration has an invalid realm; nothing was changed.
    pub fn configure(
        &mut self,
        config: &[RealmConfig],
        realms_max: u32,
        stored: &[Object],
    ) -> Result<Vec<Taken>, RealmError> {
        let mut next = Self::new(config, realms_max)?;
        let of_store = self.realms.values().filter(|entry| entry.origin == Origin::Store);
        for Entry { config, .. } in of_store {
            // Drops realms that are hidden now or collide with configured ones.
            let _ = next.load(config.clone());
        }
        for object in
            stored.iter().filter(|object| !next.realms.contains_key(&object.key)).collect::<Vec<_>>()
        {
            // Unusable ones were reported when they were stored.
            let _ = next.take(object);
        }
        let is_gone = |name: &&String| !next.realms.contains_key(*name);
        let mut changes: Vec<_> =
            self.realms.keys().filter(is_gone).map(|name| Taken::Removed(RealmId::of(name))).collect();
        let is_new = |entry: &&Entry| {
            self.realms.get(&entry.config.name).map(|old| &old.config) != Some(&entry.config)
        };
        changes
            .extend(next.realms.values().filter(is_new).map(|entry| Taken::Put(Realm::from(&entry.config))));
        *self = Self { revision: self.revision + 1, ..next };
        Ok(changes)
    }

    /// The number of realms without that of the administrators, which the router makes itself.
    pub fn counted(&self) -> usize {
        self.realms.len() - usize::from(self.realms.contains_key(ADMIN_REALM))
    }

    /// Rises with each change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub fn len(&self) -> usize {
        self.realms.len()
    }

    pub fn is_empty(&self) -> bool {
        self.realms.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&Entry> {
        self.realms.get(name)
    }

    /// By name.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.realms.values()
    }

    /// Those after this name.
    pub fn after(&self, name: &str) -> impl Iterator<Item = &Entry> {
        self.realms.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).map(|(_, entry)| entry)
    }

    /// In the form that snapshots use.
    pub fn realms(&self) -> Vec<Realm> {
        self.realms.values().map(|entry| Realm::from(&entry.config)).collect()
    }

    fn check_change(&self, name: &str) -> Result<(), RealmError> {
        match self.realms.get(name) {
            Some(Entry { origin: Origin::Config, .. }) => Err(RealmError::Configured { name: name.into() }),
            _ => Ok(()),
        }
    }

    pub fn check_name(&self, name: &str) -> Result<(), RealmError> {
        if !uri::is_valid(name, UriRule::Loose) {
            return Err(RealmError::Name { name: name.chars().take(NAME_SHOWN_CHARS_MAX).collect() });
        }
        if uri::is_reserved(name) {
            return Err(RealmError::Reserved { name: name.into() });
        }
        match self.names.get(&RealmId::of(name)) {
            Some(other) if other != name => {
                Err(RealmError::Collision { name: name.into(), other: other.clone() })
            }
            _ => Ok(()),
        }
    }

    fn insert(&mut self, config: RealmConfig, origin: Origin) {
        self.names.insert(RealmId::of(&config.name), config.name.clone());
        self.realms.insert(config.name.clone(), Entry { config, origin });
        self.revision += 1;
    }
}

/// How much of an invalid name an error shows.
const NAME_SHOWN_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dvvset::Actor;
    use crate::hlc::Hlc;
    use crate::value::Value;
    use model::snapshot::Anonymous;

    fn realm(name: &str) -> RealmConfig {
        RealmConfig { anonymous: Anonymous::Nobody, ..RealmConfig::named(name) }
    }

    fn catalog() -> Catalog {
        Catalog::new(&[realm("realm1")], 3).unwrap()
    }

    #[test]
    fn realms_of_the_configuration_cannot_be_changed() {
        let mut catalog = catalog();
        let configured = || RealmError::Configured { name: "realm1".into() };
        assert_eq!(catalog.check_put(&realm("realm1"), 0), Err(configured()));
        assert_eq!(catalog.check_remove("realm1"), Err(configured()));
        assert_eq!(catalog.load(RealmConfig { strict: true, ..realm("realm1") }), Err(configured()));
        assert!(!catalog.realms()[0].strict);
    }

    #[test]
    fn a_realm_comes_and_goes() {
        let mut catalog = catalog();
        assert_eq!(catalog.check_put(&realm("a.b"), 0), Ok(()));
        assert_eq!(catalog.put(realm("a.b")).id, RealmId::of("a.b"));
        assert!(catalog.realms.contains_key("a.b"));
        assert_eq!(catalog.check_remove("a.b"), Ok(()));
        assert_eq!(catalog.remove("a.b"), Some(RealmId::of("a.b")));
        assert_eq!(catalog.check_remove("a.b"), Err(RealmError::Unknown { name: "a.b".into() }));
        catalog.put(realm(ADMIN_REALM));
        assert_eq!(catalog.check_remove(ADMIN_REALM), Err(RealmError::Administrators));
        assert!(!catalog.realms.contains_key("a.b"));
    }

    #[test]
    fn the_limit_counts_new_names_only() {
        let mut catalog = catalog();
        catalog.put(realm("a"));
        catalog.put(realm("b"));
        assert_eq!(catalog.check_put(&realm("a"), 0), Ok(()));
        let full = |realms| Err(RealmError::Full { realms, realms_max: 3 });
        assert_eq!(catalog.check_put(&realm("c"), 0), full(3));
        catalog.remove("b");
        assert_eq!(catalog.check_put(&realm("c"), 0), Ok(()));
        assert_eq!(catalog.check_put(&realm("c"), 1), full(2), "one that is under way takes the last place");
        assert_eq!(catalog.check_put(&realm("a"), 1), Ok(()), "this one has its place");
        catalog.put(realm("b"));
        assert_eq!(catalog.check_put(&realm(ADMIN_REALM), 0), Ok(()), "it needs no place");
        catalog.put(realm(ADMIN_REALM));
        assert_eq!(catalog.check_put(&realm("c"), 0), full(3));
        catalog.remove("b");
        assert_eq!(catalog.check_put(&realm("c"), 0), Ok(()), "and takes none");
    }

    fn object(name: &str, stamp: u64, config: Option<&RealmConfig>) -> Object {
        let mut object = Object::new(Kind::Realm, name);
        let bytes = config.map(realm::encode);
        let actor = Actor { node: [stamp as u8; 16], epoch: 1 };
        object.put(actor, 0, Value { hlc: Hlc(stamp), bytes }).unwrap();
        object
    }

    #[test]
    fn realms_of_other_nodes_are_followed_but_not_over_the_configuration() {
        let mut catalog = catalog();
        let strict = RealmConfig { strict: true, ..realm("a") };
        assert!(matches!(catalog.take(&object("a", 1, Some(&realm("a")))), Ok(Taken::Put(_))));
        assert_eq!(catalog.take(&object("a", 2, Some(&realm("a")))), Ok(Taken::Nothing));
        let Ok(Taken::Put(taken)) = catalog.take(&object("a", 3, Some(&strict))) else { panic!("not taken") };
        assert!(taken.strict);
        // A deletion that competes with a change loses, whatever the stamps.
        let mut both = object("a", 4, Some(&strict));
        both.merge(&object("a", 5, None)).unwrap();
        assert_eq!(catalog.take(&both), Ok(Taken::Nothing));
        assert_eq!(catalog.take(&object("a", 6, None)), Ok(Taken::Removed(RealmId::of("a"))));
        assert_eq!(catalog.take(&object("a", 6, None)), Ok(Taken::Nothing));
        assert!(catalog.take(&object("realm1", 7, None)).is_err());
        assert!(catalog.take(&object("wamp.x", 8, Some(&realm("wamp.x")))).is_err());
        // Beyond the limit: it was asked where they were put.
        for name in ["b", "c", "d", "e"] {
            assert!(matches!(catalog.take(&object(name, 9, Some(&realm(name)))), Ok(Taken::Put(_))));
        }
    }

    #[test]
    fn a_configuration_that_is_read_again_is_followed() {
        let mut catalog = catalog();
        catalog.put(realm("a"));
        let hidden = object("realm1", 1, Some(&realm("realm1")));
        let strict = RealmConfig { strict: true, ..realm("b") };
        let changes = catalog.configure(&[realm("realm1"), strict.clone()], 3, &[]);
        assert!(matches!(&changes.unwrap()[..], [Taken::Put(put)] if put.name == "b" && put.strict));
        // One that goes from the configuration closes, unless the store has one of that name.
        let changes = catalog.configure(std::slice::from_ref(&strict), 3, &[]).unwrap();
        assert_eq!(changes, [Taken::Removed(RealmId::of("realm1"))]);
        catalog.configure(&[realm("realm1")], 3, &[]).unwrap();
        let changes = catalog.configure(&[], 3, std::slice::from_ref(&hidden)).unwrap();
        assert_eq!(changes, [], "it is used as the store has it, which is the same");
        assert_eq!(catalog.check_remove("realm1"), Ok(()));
        assert!(catalog.realms.contains_key("a"));
        // All or nothing.
        assert!(catalog.configure(&[strict, realm("a..b")], 3, &[]).is_err());
        assert!(catalog.realms.contains_key("realm1") && !catalog.realms.contains_key("b"));
    }

    #[test]
    fn bad_names_are_refused() {
        let catalog = catalog();
        for name in ["", "a..b", "a b", "#", ".", "a.\u{0}\n"] {
            assert!(matches!(catalog.check_put(&realm(name), 0), Err(RealmError::Name { .. })), "{name:?}");
        }
        assert!(matches!(catalog.check_put(&realm("wamp.x"), 0), Err(RealmError::Reserved { .. })));
    }
}
