//! From where a user may use a method.

use super::values::{Ban, Refusal};
use model::security::{Method, RealmSecurity, Roles, Source};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Whether a user with these groups may use a method from this address. If sources match the user, only their
/// methods are allowed; otherwise those of the realm are. `trust` always needs a source.
pub(super) fn allows(
    security: &RealmSecurity,
    method: Method,
    (user, groups): (&str, &[String]),
    ip: Option<IpAddr>,
) -> bool {
    if !security.methods.contains(&method) {
        return false;
    }
    let groups = all_groups(security, groups);
    let is_for = |source: &&Source| match &source.users {
        Roles::All => true,
        Roles::Named(names) => names.iter().any(|name| name == user || groups.contains(name.as_str())),
    };
    let mut own = security.sources.iter().filter(is_for).peekable();
    if own.peek().is_none() {
        return method != Method::Trust;
    }
    own.any(|source| source.method == method && is_from(source, ip))
}

/// The refusal for a method that [`allows`] has denied.
pub(super) fn refusal(security: &RealmSecurity, method: Method) -> Refusal {
    Refusal::Disallowed(if security.methods.contains(&method) {
        Ban::Sources(method)
    } else {
        Ban::Realm(method)
    })
}

/// The methods for a client that names none, those of the most specific network first.
pub(super) fn preferred(security: &RealmSecurity, ip: Option<IpAddr>) -> Vec<Method> {
    let mut sources: Vec<_> = security.sources.iter().filter(|source| is_from(source, ip)).collect();
    sources.sort_by_key(|source| std::cmp::Reverse(source.network.bits()));
    let mut methods: Vec<_> = sources.into_iter().map(|source| source.method).collect();
    methods.extend(&security.methods);
    methods
}

/// An unknown address matches only /0.
fn is_from(source: &Source, ip: Option<IpAddr>) -> bool {
    ip.map_or(source.network.bits() == 0, |ip| source.network.contains(ip))
}

fn all_groups<'a>(security: &'a RealmSecurity, groups: &'a [String]) -> BTreeSet<&'a str> {
    let (mut all, mut open) = (BTreeSet::new(), groups.iter().collect::<Vec<_>>());
    while let Some(name) = open.pop() {
        if all.insert(name.as_str()) {
            let group = security.groups.iter().find(|group| group.name == *name);
            open.extend(group.into_iter().flat_map(|group| &group.groups));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::Group;

    fn source(users: Roles, network: &str, method: Method) -> Source {
        Source { users, network: network.parse().unwrap(), method }
    }

    #[test]
    fn sources_narrow_what_a_user_may_do() {
        let named = |name: &str| Roles::Named(vec![name.to_owned()]);
        let mut security = RealmSecurity {
            methods: vec![Method::Password, Method::Trust, Method::Ticket],
            groups: vec![Group { name: "inner".into(), groups: vec!["admins".into()], ..Group::default() }],
            ..RealmSecurity::default()
        };
        let ip = |text: &str| Some(text.parse().unwrap());
        let joe = ("joe", &[][..]);
        assert!(allows(&security, Method::Password, joe, None));
        assert!(!allows(&security, Method::WampCra, joe, None), "not a method of the realm");
        assert!(!allows(&security, Method::Trust, joe, ip("10.0.0.1")), "it takes a source");
        security.sources = vec![source(named("admins"), "10.0.0.0/8", Method::Password)];
        assert!(allows(&security, Method::Ticket, joe, ip("192.0.2.1")));
        let admin = ("anna", &["inner".to_owned()][..]);
        assert!(allows(&security, Method::Password, admin, ip("10.0.0.1")));
        assert!(!allows(&security, Method::Password, admin, ip("192.0.2.1")));
        assert!(!allows(&security, Method::Password, admin, None));
        assert!(!allows(&security, Method::Ticket, admin, ip("10.0.0.1")));
        security.sources.push(source(Roles::All, "127.0.0.0/8", Method::Trust));
        assert!(allows(&security, Method::Trust, joe, ip("127.0.0.1")));
        assert!(!allows(&security, Method::Password, joe, ip("127.0.0.1")));
        assert_eq!(preferred(&security, ip("127.0.0.1"))[..2], [Method::Trust, Method::Password]);
    }
}
