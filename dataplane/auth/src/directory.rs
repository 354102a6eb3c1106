//! The realms and users that this node knows.
//!
//! Changes take effect one by one, even during a full resend: users that it has not reached yet stay
//! unchanged until it ends. So a resend never admits or locks out a user by mistake.

use super::record::Record;
use super::standing::login_rules;
use super::values::{LoginRules, UserChanges};
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use model::security::credential::Kdf;
use model::security::object::folded;
use model::security::{RealmSecurity, SecurityChange, User};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

#[derive(Default, Debug)]
pub(super) struct Directory {
    realms: BTreeMap<String, Realm>,
    /// Marks the entries that the current full resend has included.
    generation: u8,
}

/// How a password was stored last, and how one for SCRAM alone.
pub(super) type Usual = [Option<Kdf>; 2];

#[derive(Default, Debug)]
pub(super) struct Realm {
    /// `None`: only its users are known so far.
    pub security: Option<Box<RealmSecurity>>,
    generation: u8,
    users: Users,
    pub usual: Usual,
}

#[derive(Default, Debug)]
struct Users {
    records: HashTable<Record>,
    hasher: RandomState,
    /// Alias and user.
    aliases: BTreeMap<Box<str>, Box<str>>,
    /// The beginnings of keys, and the user of each.
    keys: BTreeSet<([u8; KEY_HEAD_BYTES], Box<str>)>,
}

/// The length of the key prefix that distinguishes users.
const KEY_HEAD_BYTES: usize = 8;

impl Directory {
    /// Returns the changes that apply to live sessions.
    pub fn apply(&mut self, change: SecurityChange) -> Vec<UserChanges> {
        let generation = self.generation;
        match change {
            SecurityChange::Begin => self.generation = generation.wrapping_add(1),
            SecurityChange::Realm(security) => {
                let (name, users_of) = (security.realm.clone(), security.users_of.clone());
                let realm = self.realms.entry(name.clone()).or_default();
                realm.generation = generation;
                let rules = login_rules(&security);
                let before = realm.security.replace(security);
                let is_new = before.as_deref().is_none_or(|before| login_rules(before) != rules);
                let rules = is_new.then(|| UserChanges::of_rules(&name, LoginRules::Of(Arc::new(rules))));
                let before = before.map(|before| before.users_of).filter(|before| *before != users_of);
                let others = before.and_then(|before| self.realms.get(&before));
                let unlinked = others.and_then(|others| self.unlinked(&name, &others.users));
                return unlinked.into_iter().chain(rules).collect();
            }
            SecurityChange::RealmGone { realm } => return self.remove(&realm),
            SecurityChange::Users { realm, put, gone } => {
                let own = self.realms.entry(realm.clone()).or_default();
                own.generation = generation;
                let mut users = Vec::new();
                for user in put {
                    let name = user.name.clone();
                    if let Some(password) = &user.password {
                        own.usual[usize::from(password.is_only_scram())] = Some(password.kdf);
                    }
                    users.extend(own.users.put(user, generation).map(|user| (name, Some(user))));
                }
                let gone = gone.into_iter().filter(|name| own.users.remove(name));
                users.extend(gone.map(|name| (name, None)));
                return self.changes(&realm, users);
            }
            SecurityChange::Api { .. } | SecurityChange::Patch { .. } | SecurityChange::Bans { .. } => {}
            SecurityChange::End => {
                let gone = self.realms.iter().filter(|(_, realm)| realm.generation != generation);
                let gone: Vec<_> = gone.map(|(name, _)| name.clone()).collect();
                let mut changes: Vec<_> = gone.iter().flat_map(|realm| self.remove(realm)).collect();
                for realm in self.realms.keys().cloned().collect::<Vec<_>>() {
                    let Some(own) = self.realms.get_mut(&realm) else { continue };
                    let gone = own.users.unnamed(generation).into_iter();
                    let gone = gone.filter(|name| own.users.remove(name)).map(|name| (name, None)).collect();
                    changes.extend(self.changes(&realm, gone));
                }
                return changes;
            }
        }
        Vec::new()
    }

    fn remove(&mut self, realm: &str) -> Vec<UserChanges> {
        let Some(gone) = self.realms.remove(realm) else { return Vec::new() };
        let unlinked = self.linked(realm).filter_map(|(name, _)| self.unlinked(name, &gone.users));
        unlinked.chain([UserChanges::of_rules(realm, LoginRules::None)]).collect()
    }

    /// The changes for a realm to which these users of another one may not log in any more.
    fn unlinked(&self, realm: &str, others: &Users) -> Option<UserChanges> {
        let own = &self.realms.get(realm)?.users;
        let names = others.records.iter().map(Record::name).filter(|name| own.get(name).is_none());
        let users: Vec<_> = names.map(|name| (name.to_owned(), None)).collect();
        (!users.is_empty()).then(|| UserChanges::of_users(realm, users))
    }

    /// The realms where the users of this one may log in too.
    fn linked(&self, realm: &str) -> impl Iterator<Item = (&String, &Realm)> {
        let is_linked =
            move |other: &Realm| other.security.as_ref().is_some_and(|security| security.users_of == realm);
        self.realms.iter().filter(move |(_, other)| is_linked(other))
    }

    /// The changes for a realm and for those where its users may log in too.
    fn changes(&self, realm: &str, users: Vec<(String, Option<Arc<User>>)>) -> Vec<UserChanges> {
        if users.is_empty() {
            return Vec::new();
        }
        let of_linked = self.linked(realm).map(|(name, other)| {
            let users = users.iter().filter(|(user, _)| other.users.get(user).is_none());
            UserChanges::of_users(name, users.cloned().collect())
        });
        let mut all: Vec<_> = of_linked.collect();
        all.push(UserChanges::of_users(realm, users));
        all
    }

    pub fn realm(&self, name: &str) -> Option<(&Realm, &RealmSecurity)> {
        let realm = self.realms.get(name)?;
        Some((realm, realm.security.as_deref()?))
    }

    /// The user with this name or alias, of the realm itself or of the one whose users may log in too.
    pub fn user(&self, security: &RealmSecurity, authid: &str) -> Option<User> {
        let name = folded(authid);
        self.realms_of(security).find_map(|realm| realm.users.find(&name))
    }

    pub fn user_with_key(&self, security: &RealmSecurity, key: &[u8; 32]) -> Option<User> {
        self.realms_of(security).find_map(|realm| realm.users.with_key(key))
    }

    /// How passwords are stored here, for users that do not exist.
    pub fn usual(&self, security: &RealmSecurity) -> Usual {
        let mut known = self.realms_of(security).map(|realm| realm.usual);
        known.find(|usual| *usual != Usual::default()).unwrap_or_default()
    }

    fn realms_of(&self, security: &RealmSecurity) -> impl Iterator<Item = &Realm> {
        [&security.realm, &security.users_of].into_iter().filter_map(|name| self.realms.get(name))
    }
}

impl Users {
    fn hash(&self, name: &str) -> u64 {
        self.hasher.hash_one(name)
    }

    fn get(&self, name: &str) -> Option<&Record> {
        self.records.find(self.hash(name), |record| record.name() == name)
    }

    fn find(&self, name: &str) -> Option<User> {
        let name = self.aliases.get(name).map_or(name, |name| name);
        self.get(name).map(Record::user)
    }

    fn with_key(&self, key: &[u8; 32]) -> Option<User> {
        let head = head(key);
        let near = self.keys.range((head, Box::default())..).take_while(|(other, _)| *other == head);
        let mut users = near.filter_map(|(_, name)| self.find(name));
        users.find(|user| user.authorized_keys.contains(key))
    }

    /// Returns the user if it is new or has changed.
    fn put(&mut self, user: User, generation: u8) -> Option<Arc<User>> {
        let hash = self.hash(&user.name);
        let record = Record::new(&user, generation);
        if let Some(old) = self.records.find_mut(hash, |old| old.name() == user.name)
            && old.is_same(&record)
        {
            *old = record;
            return None;
        }
        self.remove(&user.name);
        let name = || Box::<str>::from(&*user.name);
        self.aliases.extend(user.aliases.iter().map(|alias| (alias.as_str().into(), name())));
        self.keys.extend(user.authorized_keys.iter().map(|key| (head(key), name())));
        let hasher = &self.hasher;
        self.records.insert_unique(hash, record, |record| hasher.hash_one(record.name()));
        Some(Arc::new(user))
    }

    /// Returns false if there was none.
    fn remove(&mut self, name: &str) -> bool {
        let hash = self.hash(name);
        let Ok(entry) = self.records.find_entry(hash, |record| record.name() == name) else { return false };
        let user = entry.remove().0.user();
        for alias in &user.aliases {
            if self.aliases.get(&**alias).is_some_and(|of| **of == *name) {
                self.aliases.remove(&**alias);
            }
        }
        for key in &user.authorized_keys {
            self.keys.remove(&(head(key), name.into()));
        }
        true
    }

    /// The users that the complete set has not named.
    fn unnamed(&self, generation: u8) -> Vec<String> {
        let unnamed = self.records.iter().filter(|record| record.generation() != generation);
        unnamed.map(|record| record.name().to_owned()).collect()
    }
}

fn head(key: &[u8; 32]) -> [u8; KEY_HEAD_BYTES] {
    std::array::from_fn(|at| key[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::Credential;

    fn user(name: &str, groups: &[&str]) -> User {
        User {
            name: name.into(),
            aliases: vec![format!("{name}.alias")],
            groups: groups.iter().map(|&group| group.into()).collect(),
            authorized_keys: vec![[name.len() as u8; 32]],
            ..User::default()
        }
    }

    fn realm(name: &str, users_of: &str) -> SecurityChange {
        let (realm, users_of) = (name.into(), users_of.into());
        SecurityChange::Realm(Box::new(RealmSecurity { realm, users_of, ..RealmSecurity::default() }))
    }

    fn put(realm: &str, put: Vec<User>) -> SecurityChange {
        SecurityChange::Users { realm: realm.into(), put, gone: vec![] }
    }

    fn finds(directory: &Directory, realm: &str, authid: &str) -> bool {
        directory.realm(realm).is_some_and(|(_, security)| directory.user(security, authid).is_some())
    }

    #[test]
    fn users_are_found_by_name_alias_and_key() {
        let mut directory = Directory::default();
        directory.apply(realm("a", "b"));
        directory.apply(realm("b", ""));
        directory.apply(put("a", vec![user("joe", &[])]));
        directory.apply(put("b", vec![user("joe", &["there"]), user("anna", &[])]));
        let (_, security) = directory.realm("a").unwrap();
        for authid in ["joe", "JOE", "joe.alias"] {
            assert!(
                directory.user(security, authid).unwrap().groups.is_empty(),
                "the realm's own comes first"
            );
        }
        assert_eq!(directory.user(security, "anna").unwrap(), user("anna", &[]));
        assert_eq!(directory.user_with_key(security, &[4; 32]).unwrap().name, "anna");
        assert!(!finds(&directory, "a", "nobody") && directory.user_with_key(security, &[9; 32]).is_none());
        directory.apply(SecurityChange::Users { realm: "a".into(), put: vec![], gone: vec!["joe".into()] });
        let (_, security) = directory.realm("a").unwrap();
        assert_eq!(directory.user(security, "joe.alias").unwrap().groups, ["there"]);
    }

    #[test]
    fn sessions_follow_what_changes_for_them() {
        let mut directory = Directory::default();
        directory.apply(realm("a", ""));
        directory.apply(realm("b", "a"));
        directory.apply(put("a", vec![user("joe", &["x"])]));
        assert_eq!(directory.apply(put("a", vec![user("joe", &["x"])])), []);
        let joe = user("joe", &["y"]);
        let change = |realm| UserChanges::of_users(realm, vec![("joe".into(), Some(Arc::new(joe.clone())))]);
        assert_eq!(directory.apply(put("a", vec![joe.clone()])), [change("b"), change("a")]);
    }

    #[test]
    fn sessions_end_where_their_users_may_log_in_no_more() {
        let mut directory = Directory::default();
        let all = [realm("a", "b"), realm("b", ""), put("a", vec![user("joe", &[])])];
        all.into_iter().for_each(|change| _ = directory.apply(change));
        directory.apply(put("b", vec![user("joe", &[]), user("anna", &[])]));
        assert_eq!(directory.apply(realm("a", "b")), []);
        let ended = [UserChanges::of_users("a", vec![("anna".into(), None)])];
        assert_eq!(directory.apply(realm("a", "")), ended, "no longer linked");
        directory.apply(realm("a", "b"));
        assert_eq!(directory.apply(SecurityChange::RealmGone { realm: "b".into() })[..1], ended);
    }

    #[test]
    fn a_complete_set_replaces_everything_at_its_end() {
        let mut directory = Directory::default();
        directory.apply(SecurityChange::Begin);
        for name in ["a", "b"] {
            directory.apply(realm(name, ""));
            directory.apply(put(name, vec![user("joe", &[]), user("anna", &[])]));
        }
        assert_eq!(directory.apply(SecurityChange::End), []);
        directory.apply(SecurityChange::Begin);
        directory.apply(realm("a", ""));
        directory.apply(put("a", vec![user("anna", &[])]));
        for (realm, name) in [("a", "joe"), ("a", "anna"), ("b", "joe")] {
            assert!(finds(&directory, realm, name), "until the end");
        }
        let changes = directory.apply(SecurityChange::End);
        let joe = UserChanges::of_users("a", vec![("joe".into(), None)]);
        assert_eq!(changes, [UserChanges::of_rules("b", LoginRules::None), joe]);
        assert!(
            finds(&directory, "a", "anna")
                && !finds(&directory, "a", "joe")
                && !finds(&directory, "b", "joe")
        );
    }

    #[test]
    fn a_user_takes_few_bytes() {
        let password = Credential::made_up(Kdf::Pbkdf2 { iterations: 10_000 }, false, [0xff; 32]);
        let user = User {
            name: "user-000001@example.com".into(),
            groups: vec!["customers".into()],
            password: Some(password),
            ..User::default()
        };
        // A table is at least seven sixteenths full and has a byte beside each entry.
        let table = (size_of::<Record>() + 1) * 16 / 7;
        let bytes = Record::new(&user, 0).bytes_len() + table;
        assert!(bytes <= 300, "{bytes}");
    }
}
