//! Users, groups, grants, sources and settings of all realms, in memory; and what follows from them for the
//! data plane. Pure.
//!
//! Realms inherit from their prototype, and the users of an SSO realm count in the realms that are linked to
//! it.

use crate::ban::Bans;
use crate::grant::StoredGrant;
use crate::group;
use crate::index::Index;
use crate::issuer::{Issuer, KeySource, Keys};
use crate::names::{ALL, ANONYMOUS};
use crate::oauth::OAuthOptions;
use crate::password::PasswordOptions;
use crate::settings::{METHODS, Minimums, Settings};
use crate::source::StoredSource;
use crate::ticket::SigningKey;
use crate::user::StoredUser;
use base::binary::RecordError;
use model::security::order::ADMIN_REALM;
use model::security::{
    Access, AuthCallback, Authenticator, Authorizer, Certificates, Group, Method, Policy, RealmLimits,
    RealmSecurity, Resource, Rule, User, VerifyingKey, WampOptions, folded, rule,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use store::api::Apis;
use store::document::Document;
use store::record::Object;
use store::value::Kind;

#[derive(Default, Debug)]
pub struct Directory {
    realms: BTreeMap<String, Members>,
    /// The last good keys of issuers; this node has fetched them.
    fetched: BTreeMap<KeySource, Vec<VerifyingKey>>,
    apis: Apis,
    /// They are not among the [`Members`], so that a ban does not make its realm one with logins.
    bans: Bans,
}

/// The objects of one realm, by name.
#[derive(Default, Debug)]
pub struct Members {
    /// The stored realm says that it has settings. It is closed while they are missing.
    pub is_secured: bool,
    /// None: it has no security object.
    pub settings: Option<Settings>,
    pub users: BTreeMap<String, StoredUser>,
    /// To the names of their users.
    pub aliases: BTreeMap<String, String>,
    pub groups: BTreeMap<String, Group>,
    pub sources: BTreeMap<String, StoredSource>,
    pub grants: BTreeMap<String, StoredGrant>,
    pub keys: BTreeMap<String, SigningKey>,
    /// Groups by their folded names, sources by user, grants by role.
    pub group_spellings: Index,
    pub user_sources: Index,
    pub role_grants: Index,
}

/// The part of a realm that a stored object has changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Touched {
    pub realm: String,
    /// None: only a user.
    pub part: Option<Part>,
    pub user: Option<String>,
}

/// The parts of a realm to send to the data plane again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Part {
    Whole,
    /// All but the grants.
    Settings,
    /// The grant or denial of this role and resource.
    Rule(String, Resource),
}

impl Touched {
    pub fn realm(realm: String, part: Part) -> Self {
        Self { realm, part: Some(part), user: None }
    }
}

impl Directory {
    /// Takes a stored object. On error nothing was changed.
    pub fn follow(&mut self, object: &Object) -> Result<Touched, RecordError> {
        let bytes = object.resolved().and_then(|value| value.bytes);
        let document = bytes.map(|bytes| Document::decode(&bytes)).transpose()?;
        let (realm, name) = object.key.split_once(' ').unwrap_or((&object.key, ""));
        let members = self.realms.entry(realm.to_owned()).or_default();
        let was_empty = members.is_empty();
        let part = match object.kind {
            Kind::Security => Some(members.follow_settings(document.as_ref().map(Settings::read))),
            Kind::User => {
                members.follow_user(name, document.as_ref());
                None
            }
            Kind::Group => Some(members.follow_group(name, document.map(|found| group::read(name, &found)))),
            Kind::Source => {
                members.follow_source(name, document.and_then(|found| StoredSource::read(name, &found)));
                Some(Part::Settings)
            }
            Kind::Grant => members.follow_grant(name, document.and_then(|found| StoredGrant::read(&found))),
            Kind::SigningKey => {
                put(&mut members.keys, name, document.and_then(|found| SigningKey::read(name, &found)));
                Some(Part::Settings)
            }
            Kind::Realm | Kind::Retained | Kind::Api | Kind::Entry => Some(Part::Whole),
        };
        let is_empty = members.is_empty();
        if is_empty {
            self.realms.remove(realm);
        }
        let user = (object.kind == Kind::User).then(|| name.to_owned());
        let part = if was_empty == is_empty { part } else { Some(Part::Whole) };
        Ok(Touched { realm: realm.to_owned(), part, user })
    }

    /// Sets [`Members::is_secured`]. Returns whether that changed it.
    pub fn secure(&mut self, realm: &str, is_secured: bool) -> bool {
        let members = self.realms.entry(realm.to_owned()).or_default();
        let before = std::mem::replace(&mut members.is_secured, is_secured);
        if members.is_empty() {
            self.realms.remove(realm);
        }
        before != is_secured
    }

    /// Whether the realm's settings, or those of its prototype, have not arrived or were deleted.
    fn lacks_rules(&self, realm: &str) -> bool {
        match self.settings(realm).filter(|settings| !settings.has_only_limits) {
            Some(settings) => !settings.prototype.is_empty() && self.prototype(realm).is_none(),
            None => self.get(realm).is_some_and(|members| members.is_secured),
        }
    }

    pub fn clear(&mut self) {
        self.realms.clear();
        self.apis.clear();
        self.bans = Bans::default();
    }

    pub(crate) fn bans(&self) -> &Bans {
        &self.bans
    }

    pub(crate) fn bans_mut(&mut self) -> &mut Bans {
        &mut self.bans
    }

    pub fn apis(&self) -> &Apis {
        &self.apis
    }

    pub fn apis_mut(&mut self) -> &mut Apis {
        &mut self.apis
    }

    pub fn get(&self, realm: &str) -> Option<&Members> {
        self.realms.get(realm)
    }

    /// Realms that have any object, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Members)> {
        self.realms.iter()
    }

    /// The first realm after this name.
    pub fn after(&self, realm: &str) -> Option<(&String, &Members)> {
        let after = (Bound::Excluded(realm), Bound::Unbounded);
        self.realms.range::<str, _>(after).next()
    }

    /// The names of a realm's users after this one.
    pub fn users_after<'a>(&'a self, realm: &str, name: &str) -> impl Iterator<Item = &'a String> + use<'a> {
        let after = (Bound::Excluded(name), Bound::Unbounded);
        let users = self.realms.get(realm).map(|members| members.users.range::<str, _>(after));
        users.into_iter().flatten().map(|(name, _)| name)
    }

    fn settings(&self, realm: &str) -> Option<&Settings> {
        self.realms.get(realm)?.settings.as_ref()
    }

    /// The prototype of a realm and what belongs to it.
    pub fn prototype(&self, realm: &str) -> Option<(&str, &Members)> {
        let prototype = &self.settings(realm)?.prototype;
        let members = self.realms.get(prototype)?;
        // A prototype has none itself, and changes at the same time on two nodes may make one of any realm.
        let is_prototype = members.settings.as_ref().is_some_and(|settings| settings.is_prototype);
        is_prototype.then_some((prototype, members))
    }

    /// A group of the realm or of its prototype.
    pub fn group(&self, realm: &str, name: &str) -> Option<&Group> {
        let own = self.realms.get(realm).and_then(|members| members.groups.get(name));
        own.or_else(|| self.prototype(realm)?.1.groups.get(name))
    }

    /// The first answer to `look` of a realm and its prototype.
    fn inherited<T>(&self, realm: &str, look: impl Fn(&Settings) -> Option<T>) -> Option<T> {
        self.settings(realm).and_then(&look).or_else(|| look(self.prototype(realm)?.1.settings.as_ref()?))
    }

    /// The realm whose users may log in to this one.
    pub fn sso_realm(&self, realm: &str) -> Option<&str> {
        let named =
            |settings: &'_ Settings| Some(settings.sso_realm.clone()).filter(|realm| !realm.is_empty());
        let (sso_realm, members) = self.realms.get_key_value(&self.inherited(realm, named)?)?;
        members.settings.as_ref().is_some_and(|settings| settings.is_sso_realm).then_some(sso_realm)
    }

    /// How new passwords of a realm are stored.
    pub fn passwords(&self, realm: &str) -> PasswordOptions {
        self.inherited(realm, |settings| settings.passwords).unwrap_or_default()
    }

    pub fn oauth(&self, realm: &str) -> OAuthOptions {
        self.inherited(realm, |settings| settings.oauth).unwrap_or_default()
    }

    /// Whether permissions are checked in a realm.
    pub fn is_enabled(&self, realm: &str) -> bool {
        // A realm that has no settings behaves as before there were any.
        let has_settings = self.settings(realm).is_some_and(|settings| !settings.has_only_limits);
        self.inherited(realm, |settings| settings.is_enabled)
            .unwrap_or(has_settings || self.lacks_rules(realm))
    }

    /// Whether clients may join a realm at all.
    pub fn allows_connections(&self, realm: &str) -> bool {
        let is_prototype = self.settings(realm).is_some_and(|settings| settings.is_prototype);
        !is_prototype
            && !self.lacks_rules(realm)
            && self.inherited(realm, |settings| settings.allows_connections).unwrap_or(true)
    }

    pub fn methods(&self, realm: &str) -> Vec<Method> {
        self.inherited(realm, |settings| settings.methods.clone()).unwrap_or_else(|| {
            let jwt = (!self.issuers(realm).is_empty()).then_some(Method::Jwt);
            let tls = self.certificates(realm).map(|_| Method::Tls);
            tls.into_iter().chain(METHODS).chain(jwt).collect()
        })
    }

    /// The administrators' realm admits only stored users.
    pub fn certificates(&self, realm: &str) -> Option<Certificates> {
        self.inherited(realm, |settings| settings.certificates.clone()).filter(|_| realm != ADMIN_REALM)
    }

    pub fn wamp_options(&self, realm: &str) -> WampOptions {
        self.inherited(realm, |settings| settings.wamp.clone()).unwrap_or_default()
    }

    pub fn has_wide_subscriptions(&self, realm: &str) -> bool {
        self.inherited(realm, |settings| settings.wide_subscriptions).unwrap_or(false)
    }

    pub fn issuers(&self, realm: &str) -> Vec<Issuer> {
        self.inherited(realm, |settings| settings.issuers.clone()).unwrap_or_default()
    }

    /// The keys that this node has of an issuer.
    pub fn keys_of<'a>(&'a self, issuer: &'a Issuer) -> impl Iterator<Item = VerifyingKey> {
        let keys = match &issuer.keys {
            Keys::Inline(keys) => Some(keys),
            Keys::Fetched { source, .. } => self.fetched.get(source),
        };
        keys.into_iter().flatten().map(|key| issuer.verifying(key))
    }

    /// Where keys are fetched: the realm that says so, the source, and the milliseconds between fetches.
    pub fn key_sources(&self) -> impl Iterator<Item = (&String, &KeySource, u32)> {
        self.realms.iter().flat_map(|(realm, members)| {
            let issuers = members.settings.iter().flat_map(|settings| settings.issuers.iter().flatten());
            issuers.filter_map(move |issuer| match &issuer.keys {
                Keys::Inline(_) => None,
                Keys::Fetched { source, refresh_ms } => Some((realm, source, *refresh_ms)),
            })
        })
    }

    /// Takes the keys of a source, or forgets them. Returns the realms that name it.
    pub fn put_keys(&mut self, source: &KeySource, keys: Option<Vec<VerifyingKey>>) -> Vec<String> {
        match keys {
            Some(keys) => self.fetched.insert(source.clone(), keys),
            None => self.fetched.remove(source),
        };
        self.key_sources().filter(|(_, named, _)| *named == source).map(|(realm, ..)| realm.clone()).collect()
    }

    pub fn authenticator(&self, realm: &str) -> Option<Authenticator> {
        let stored = self.inherited(realm, |settings| settings.authenticator.clone())?;
        Some(Authenticator { callback: self.complete(realm, stored.callback)?, ..stored })
    }

    pub fn authorizer(&self, realm: &str) -> Option<Authorizer> {
        let stored = self.inherited(realm, |settings| settings.authorizer.clone())?;
        Some(Authorizer { callback: self.complete(realm, stored.callback)?, ..stored })
    }

    /// Completes a stored authenticator or authorizer. The administrators' realm inherits none.
    fn complete(&self, realm: &str, mut callback: AuthCallback) -> Option<AuthCallback> {
        if callback.realm.is_empty() {
            realm.clone_into(&mut callback.realm);
        }
        let prototype = self.prototype(realm).and_then(|(_, members)| members.settings.as_ref());
        let both = self.settings(realm).into_iter().chain(prototype);
        callback.generation = both.map(|settings| settings.decisions).fold(0, u64::wrapping_add);
        (realm != ADMIN_REALM).then_some(callback)
    }

    pub fn limits(&self, realm: &str) -> RealmLimits {
        let [sessions_max, user_sessions_max, message_rate_max, user_message_rate_max] =
            std::array::from_fn(|at| self.inherited(realm, |settings| settings.limits[at]).unwrap_or(0));
        RealmLimits { sessions_max, user_sessions_max, message_rate_max, user_message_rate_max }
    }

    pub fn minimums(&self, realm: &str) -> Minimums {
        Minimums::of(|at| self.inherited(realm, |settings| settings.limits[at]))
    }

    /// Other realms that this one has an effect on.
    pub fn dependents<'a>(&'a self, realm: &'a str) -> impl Iterator<Item = &'a String> {
        let names_it = move |settings: &Settings| settings.prototype == realm || settings.sso_realm == realm;
        let is_sso_realm = self.settings(realm).is_some_and(|settings| settings.is_sso_realm);
        let inherits_it =
            move |other: &str| is_sso_realm && other != realm && self.sso_realm(other) == Some(realm);
        let realms = self
            .realms
            .iter()
            .filter(move |(name, other)| other.settings.as_ref().is_some_and(names_it) || inherits_it(name));
        realms.map(|(name, _)| name)
    }

    /// The user who logs in to a realm by this folded name or alias, and the realm that has its credentials.
    pub fn account<'a>(&'a self, realm: &'a str, name: &str) -> Option<(User, &'a str)> {
        [realm].into_iter().chain(self.sso_realm(realm)).find_map(|realm| {
            let members = self.get(realm)?;
            let stored = members.users.get(members.user_named(name)?)?;
            let home = if stored.sso_realm.is_empty() { realm } else { &stored.sso_realm };
            Some((self.user(realm, &stored.user.name)?, home))
        })
    }

    /// The keys whose tickets a realm accepts: its own and those of its SSO realm.
    pub fn ticket_keys(&self, realm: &str) -> Vec<VerifyingKey> {
        let both = [realm].into_iter().chain(self.sso_realm(realm)).filter_map(|realm| self.get(realm));
        both.flat_map(|members| members.keys.values()).map(SigningKey::public).collect()
    }

    /// Realms with a user of this name whose credentials are in `realm`.
    pub fn linked<'a>(&'a self, realm: &'a str, name: &'a str) -> impl Iterator<Item = &'a String> {
        let has_users = self.settings(realm).is_none_or(|settings| settings.is_sso_realm);
        let is_linked =
            move |members: &Members| members.users.get(name).is_some_and(|user| user.sso_realm == realm);
        let realms = self.realms.iter().filter(move |_| has_users);
        realms.filter(move |(_, members)| is_linked(members)).map(|(name, _)| name)
    }

    /// A user as the data plane has to know it.
    pub fn user(&self, realm: &str, name: &str) -> Option<User> {
        let stored = self.realms.get(realm)?.users.get(name)?;
        if stored.sso_realm.is_empty() {
            return Some(stored.resolved());
        }
        let mut user = stored.resolved();
        match self
            .realms
            .get(&stored.sso_realm)
            .and_then(|members| members.users.get(name))
            .map(StoredUser::resolved)
        {
            Some(there) => {
                user.aliases.clone_from(&there.aliases);
                user.password.clone_from(&there.password);
                user.authorized_keys.clone_from(&there.authorized_keys);
                user.tickets_since_ms = user.tickets_since_ms.max(there.tickets_since_ms);
                user.revoked_tickets.extend(&there.revoked_tickets);
                user.api_keys.extend(there.api_keys);
                user.is_disabled |= there.is_disabled;
            }
            None => user.is_disabled = true,
        }
        Some(user)
    }

    /// Everything that holds in a realm, with what it inherits.
    pub fn security(&self, realm: &str) -> Option<RealmSecurity> {
        let grants = self.grants(realm, |members| members.grants.values());
        Some(RealmSecurity {
            grants: rule::join(grants.map(StoredGrant::rule)),
            ..self.without_grants(realm)?
        })
    }

    /// The rule for a role and resource in a realm, including inherited grants.
    pub fn rule(&self, realm: &str, role: String, resource: Resource) -> Rule {
        let mut key = StoredGrant::key(role, resource, true);
        let denial = key.name();
        key.denies = false;
        let names = [key.name(), denial];
        let mut sum = key.rule();
        for grant in self.grants(realm, |members| names.iter().filter_map(|name| members.grants.get(name))) {
            let side = if grant.denies { &mut sum.denied } else { &mut sum.granted };
            side.0 |= grant.permissions.0;
        }
        sum
    }

    /// A name, [`ALL`], these groups and all groups of those.
    pub fn roles(&self, realm: &str, name: &str, groups: &[String]) -> BTreeSet<String> {
        let (mut roles, mut open) = (BTreeSet::new(), groups.to_vec());
        while let Some(group) = open.pop() {
            if roles.insert(group.clone()) {
                open.extend(self.group(realm, &group).into_iter().flat_map(|group| group.groups.clone()));
            }
        }
        roles.extend([ALL, name].map(str::to_owned));
        roles
    }

    /// A user's access by the grants of a realm, even if they are not in force. Only its roles count.
    pub fn access(&self, realm: &str, user: &str, groups: &[String]) -> Access {
        let roles = self.roles(realm, user, groups);
        let known = roles.iter().filter(|role| *role != ANONYMOUS).filter_map(|role| self.group(realm, role));
        let security = RealmSecurity { groups: known.cloned().collect(), ..RealmSecurity::default() };
        let grants = self.grants(realm, |members| roles.iter().flat_map(|role| members.grants_of(role)));
        let policy = Policy::of_rules(Arc::new(security), grants.map(StoredGrant::rule));
        policy.access(user, &policy.all_groups(groups))
    }

    /// The grants that `select` finds in a realm and its prototype. A group of the realm hides that of the
    /// prototype, and so what this one is allowed.
    pub fn grants<'a, I: Iterator<Item = &'a StoredGrant>>(
        &'a self,
        realm: &str,
        select: impl Fn(&'a Members) -> I,
    ) -> impl Iterator<Item = &'a StoredGrant> {
        let own = self.get(realm);
        let is_hidden = move |role: &str| own.is_some_and(|own| own.groups.contains_key(role));
        let inherited = self.prototype(realm).map(|(_, members)| select(members)).into_iter().flatten();
        own.map(select)
            .into_iter()
            .flatten()
            .chain(inherited.filter(move |grant| grant.denies || !is_hidden(&grant.role)))
    }

    /// As [`Directory::security`].
    pub fn without_grants(&self, realm: &str) -> Option<RealmSecurity> {
        let own = self.realms.get(realm)?;
        let prototype = self.prototype(realm).map(|(_, members)| members);
        let is_hidden = |role: &str| own.groups.contains_key(role);
        let inherited = prototype.into_iter().flat_map(|members| members.groups.values());
        let groups = own.groups.values().chain(inherited.filter(|group| !is_hidden(&group.name)));
        let sources = own.sources.values();
        let sources = sources.chain(prototype.into_iter().flat_map(|members| members.sources.values()));
        let mut keys = self.ticket_keys(realm);
        keys.extend(self.issuers(realm).iter().flat_map(|issuer| self.keys_of(issuer)));
        Some(RealmSecurity {
            realm: realm.to_owned(),
            is_enabled: self.is_enabled(realm),
            allows_connections: self.allows_connections(realm),
            methods: self.methods(realm),
            users_of: self.sso_realm(realm).unwrap_or_default().to_owned(),
            groups: groups.cloned().collect(),
            sources: sources.map(Into::into).collect(),
            grants: Vec::new(),
            keys,
            authenticator: self.authenticator(realm),
            authorizer: self.authorizer(realm),
            limits: self.limits(realm),
            certificates: self.certificates(realm),
            wide_subscriptions: self.has_wide_subscriptions(realm),
            wamp: self.wamp_options(realm),
        })
    }
}

impl Members {
    fn is_empty(&self) -> bool {
        let is_bare =
            !self.is_secured && self.settings.is_none() && self.users.is_empty() && self.groups.is_empty();
        is_bare && self.sources.is_empty() && self.grants.is_empty() && self.keys.is_empty()
    }

    /// The name of the user with this name or alias.
    pub fn user_named(&self, name: &str) -> Option<&str> {
        let user = self.users.get_key_value(name).map(|(name, _)| name);
        user.or_else(|| self.aliases.get(name)).map(String::as_str)
    }

    pub fn grants_of<'a>(&'a self, role: &str) -> impl Iterator<Item = &'a StoredGrant> + use<'a> {
        self.role_grants.get(role).filter_map(|name| self.grants.get(name))
    }

    fn follow_settings(&mut self, after: Option<Settings>) -> Part {
        let lineage = |settings: &Settings| (settings.is_prototype, settings.prototype.clone());
        let before = std::mem::replace(&mut self.settings, after);
        let is_same = before.as_ref().map(lineage) == self.settings.as_ref().map(lineage);
        if is_same { Part::Settings } else { Part::Whole }
    }

    fn follow_group(&mut self, name: &str, after: Option<Group>) -> Part {
        let (key, is_there) = (folded(name), after.is_some());
        self.group_spellings.update(name, Some(&key), is_there.then_some(&key));
        let was_there = put(&mut self.groups, name, after).is_some();
        // It may hide grants of the prototype.
        let inherits = self.settings.as_ref().is_some_and(|settings| !settings.prototype.is_empty());
        if inherits && was_there != is_there { Part::Whole } else { Part::Settings }
    }

    fn follow_source(&mut self, name: &str, after: Option<StoredSource>) {
        let before = put(&mut self.sources, name, after);
        let [before, after] = [before.as_ref(), self.sources.get(name)].map(|it| it.map(|it| &*it.user));
        self.user_sources.update(name, before, after);
    }

    fn follow_grant(&mut self, name: &str, after: Option<StoredGrant>) -> Option<Part> {
        let before = put(&mut self.grants, name, after);
        let (before, after) = (before.as_ref(), self.grants.get(name));
        self.role_grants.update(name, before.map(|it| &*it.role), after.map(|it| &*it.role));
        // The name follows from role and resource, so both have the same.
        after.or(before).map(|grant| Part::Rule(grant.role.clone(), grant.resource.clone()))
    }

    fn follow_user(&mut self, name: &str, document: Option<&Document>) {
        if let Some(before) = self.users.remove(name) {
            for alias in &before.user.aliases {
                if self.aliases.get(alias).is_some_and(|user| user == name) {
                    self.aliases.remove(alias);
                }
            }
        }
        if let Some(document) = document {
            let stored = StoredUser::read(name, document);
            let aliases = stored.user.aliases.iter().map(|alias| (alias.clone(), name.to_owned()));
            self.aliases.extend(aliases);
            self.users.insert(name.to_owned(), stored);
        }
    }
}

/// Returns the value before.
fn put<T>(table: &mut BTreeMap<String, T>, name: &str, value: Option<T>) -> Option<T> {
    match value {
        Some(value) => table.insert(name.to_owned(), value),
        None => table.remove(name),
    }
}
