//! Finds the users whose login a stored change revokes, so that their persistent MQTT sessions end.

use crate::directory::Directory;
use model::security::Method;
use store::record::Object;
use store::value::Kind;

/// The user of all anonymous sessions.
pub const ANONYMOUS: &str = "";

/// The accounts that a change can concern, as they are before it.
#[derive(Default)]
pub struct Accounts {
    /// A realm, a user, and the realm that has the user's credentials.
    users: Vec<(String, String, String)>,
    /// A realm, and the SSO realm whose users it admits.
    links: Vec<(String, String)>,
    /// Realms that allow the method `anonymous`.
    open: Vec<String>,
}

impl Accounts {
    pub fn before(directory: &Directory, object: &Object) -> Self {
        let (realm, name) = object.key.split_once(' ').unwrap_or((&object.key, ""));
        let settings = directory.get(realm).and_then(|members| members.settings.as_ref());
        let (is_sso_realm, is_prototype) =
            settings.map_or((false, false), |it| (it.is_sso_realm, it.is_prototype));
        let with_dependents = |has_any: bool| {
            has_any
                .then(|| directory.dependents(realm))
                .into_iter()
                .flatten()
                .map(String::as_str)
                .chain([realm])
        };
        let mut accounts = Self::default();
        if object.kind == Kind::User && directory.account(realm, name).is_some() {
            with_dependents(is_sso_realm).for_each(|realm| accounts.note(directory, realm, name));
        } else if object.kind == Kind::Security {
            for realm in with_dependents(is_sso_realm || is_prototype) {
                accounts.open.extend(allows_anonymous(directory, realm).then(|| realm.to_owned()));
                accounts.links.extend(directory.sso_realm(realm).map(|of| (realm.to_owned(), of.to_owned())));
            }
        }
        accounts
    }

    fn note(&mut self, directory: &Directory, realm: &str, name: &str) {
        if let Some((user, home)) = directory.account(realm, name).filter(|(user, _)| user.name == name) {
            self.users.push((realm.to_owned(), user.name, home.to_owned()));
        }
    }

    /// The realms and users that are gone, disabled or somebody else after the change.
    pub fn barred(mut self, directory: &Directory) -> impl Iterator<Item = (String, String)> {
        for (realm, sso_realm) in
            self.links.iter().filter(|(realm, of)| directory.sso_realm(realm) != Some(of))
        {
            let names = directory.get(sso_realm).into_iter().flat_map(|members| members.users.keys());
            let is_own =
                |name: &&String| directory.get(realm).is_some_and(|own| own.users.contains_key(*name));
            self.users.extend(
                names.filter(|it| !is_own(it)).map(|it| (realm.clone(), it.clone(), sso_realm.clone())),
            );
        }
        let users = self.users.into_iter().filter(|(realm, name, home)| {
            directory
                .account(realm, name)
                .is_none_or(|(user, now)| user.name != *name || user.is_disabled || now != home)
        });
        let closed = self.open.into_iter().filter(|realm| !allows_anonymous(directory, realm));
        users.map(|(realm, name, _)| (realm, name)).chain(closed.map(|realm| (realm, ANONYMOUS.to_owned())))
    }
}

pub fn allows_anonymous(directory: &Directory, realm: &str) -> bool {
    directory.methods(realm).contains(&Method::Anonymous)
}
