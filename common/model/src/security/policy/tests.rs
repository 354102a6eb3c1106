//! The policy is compared with a model that looks at every grant.

use super::*;
use crate::security::{Grant, Group, Resource, Roles};
use base::pattern::testing::{pattern, policy, uri};
use base::uri::{UriRule, is_valid, is_valid_pattern, matches};
use proptest::prelude::*;

/// Users `u0` to `u2` and groups `g0` to `g4`, whose names grants use.
const NAMES: [&str; 8] = ["u0", "u1", "u2", "g0", "g1", "g2", "g3", "g4"];
const PERMISSIONS: [Permission; 3] = [Permission::Call, Permission::Publish, Permission::Subscribe];

/// The definition of what is allowed.
struct Model {
    grants: Vec<Grant>,
}

impl Model {
    fn new(security: &RealmSecurity, user: &str, groups: &[String]) -> Self {
        let mut all: BTreeSet<&str> = groups.iter().map(String::as_str).collect();
        loop {
            let known = |name: &str| security.groups.iter().find(|group| group.name == name);
            let more: Vec<&str> = all
                .iter()
                .filter_map(|name| known(name))
                .flat_map(|group| &group.groups)
                .map(|n| &**n)
                .collect();
            let before = all.len();
            all.extend(more);
            if all.len() == before {
                break;
            }
        }
        all.retain(|name| security.groups.iter().any(|group| group.name == *name));
        let is_for = |grant: &&Grant| match &grant.roles {
            Roles::All => true,
            Roles::Named(names) => names.iter().any(|name| name == user || all.contains(&**name)),
        };
        Self { grants: security.grants.iter().filter(is_for).cloned().collect() }
    }

    fn resources(&self, permission: Permission, denies: bool) -> impl Iterator<Item = &Resource> {
        let grants = self.grants.iter().filter(move |grant| grant.denies == denies);
        grants.filter(move |grant| grant.permissions.has(permission)).flat_map(|grant| &grant.resources)
    }

    fn allows(&self, permission: Permission, uri: &str) -> bool {
        self.resources(permission, false).any(|resource| resource.matches(uri))
            && !self.resources(permission, true).any(|resource| resource.matches(uri))
    }

    fn coverage(&self, permission: Permission, policy: Match, pattern: &str) -> Coverage {
        let covers = |resource: &Resource| covers((resource.policy, &resource.uri), (policy, pattern));
        let cuts = |resource: &Resource| overlap((resource.policy, &resource.uri), (policy, pattern));
        if !self.resources(permission, false).any(covers) || self.resources(permission, true).any(covers) {
            Coverage::None
        } else if self.resources(permission, true).any(cuts) {
            Coverage::Part
        } else {
            Coverage::Whole
        }
    }
}

/// Whether all URIs of a pattern match the resource: those do that continue the pattern in ways that no
/// resource names.
fn covers((policy, resource): (Match, &str), (pattern_policy, pattern): (Match, &str)) -> bool {
    let blanks: Vec<&str> =
        pattern.split('.').map(|part| if part.is_empty() { "zz" } else { part }).collect();
    let samples = match pattern_policy {
        Match::Exact => vec![pattern.to_owned()],
        Match::Wildcard => vec![blanks.join(".")],
        Match::Prefix => ["zz", "zz.zz", "zz.zz.zz"].map(|end| format!("{pattern}{end}")).to_vec(),
    };
    samples.iter().all(|uri| matches(resource, policy, uri))
}

fn names(count: usize) -> impl Strategy<Value = Vec<String>> {
    prop::collection::vec(prop::sample::select(&NAMES[3..]), 0..count)
        .prop_map(|names| names.into_iter().map(str::to_owned).collect())
}

fn resource() -> impl Strategy<Value = Resource> {
    (policy(), pattern())
        .prop_filter("valid", |(policy, uri)| is_valid_pattern(uri, *policy, UriRule::Loose))
        .prop_map(|(policy, uri)| Resource { policy, uri })
}

fn grant() -> impl Strategy<Value = Grant> {
    let roles = prop_oneof![
        1 => Just(Roles::All),
        3 => prop::collection::vec(prop::sample::select(&NAMES[..]), 1..3)
            .prop_map(|names| Roles::Named(names.into_iter().map(str::to_owned).collect())),
    ];
    let permissions = prop::collection::vec(prop::sample::select(&PERMISSIONS[..]), 1..3);
    (roles, permissions, prop::collection::vec(resource(), 1..4), prop::bool::weighted(0.25)).prop_map(
        |(roles, permissions, resources, denies)| Grant {
            roles,
            permissions: PermissionSet::of(permissions),
            resources,
            denies,
        },
    )
}

/// Groups may contain each other in a circle, and groups that do not exist.
fn security() -> impl Strategy<Value = RealmSecurity> {
    let groups = prop::collection::vec(names(3), 4);
    (groups, prop::collection::vec(grant(), 0..10)).prop_map(|(groups, grants)| {
        let groups = groups.into_iter().zip(&NAMES[3..]);
        let group =
            |(groups, name): (_, &&str)| Group { name: (*name).to_owned(), groups, ..Group::default() };
        RealmSecurity { groups: groups.map(group).collect(), grants, ..RealmSecurity::default() }
    })
}

fn access(security: &RealmSecurity, user: &str, groups: &[String]) -> Access {
    let policy = Policy::new(Arc::new(security.clone()));
    policy.access(user, &policy.all_groups(groups))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn answers_are_those_of_the_model(
        security in security(),
        user in prop::sample::select(&NAMES[..3]),
        groups in names(3),
        uris in prop::collection::vec(uri(), 1..8),
        patterns in prop::collection::vec(resource(), 1..8),
    ) {
        let (access, model) = (access(&security, user, &groups), Model::new(&security, user, &groups));
        for permission in PERMISSIONS {
            for uri in uris.iter().filter(|uri| is_valid(uri, UriRule::Loose)) {
                prop_assert_eq!(access.allows(permission, uri), model.allows(permission, uri), "{}", uri);
            }
            for Resource { policy, uri } in &patterns {
                let coverage = access.coverage(permission, *policy, uri);
                prop_assert_eq!(coverage, model.coverage(permission, *policy, uri), "{:?} {}", policy, uri);
                let is_match = |one: &&String| is_valid(one, UriRule::Loose) && matches(uri, *policy, one);
                for uri in uris.iter().filter(is_match) {
                    // Nothing denied gets through a pattern that is covered.
                    prop_assert!(coverage != Coverage::Whole || access.allows(permission, uri));
                }
            }
        }
    }
}

fn allow(role: &str, policy: Match, uri: &str) -> Grant {
    Grant {
        roles: Roles::Named(vec![role.to_owned()]),
        permissions: PermissionSet::of([Permission::Subscribe]),
        resources: vec![Resource { policy, uri: uri.to_owned() }],
        denies: false,
    }
}

#[test]
fn a_grant_for_one_uri_allows_no_pattern_that_covers_more() {
    let grants = vec![
        allow("u0", Match::Exact, "com.secret"),
        allow("u0", Match::Prefix, "com.open."),
        Grant { denies: true, ..allow("u0", Match::Exact, "com.open.not") },
    ];
    let access = access(&RealmSecurity { grants, ..RealmSecurity::default() }, "u0", &[]);
    let coverage = |policy, uri| access.coverage(Permission::Subscribe, policy, uri);
    assert_eq!(coverage(Match::Exact, "com.secret"), Coverage::Whole);
    for (policy, uri) in [
        (Match::Prefix, "com.secret"),
        (Match::Prefix, ""),
        (Match::Wildcard, "com."),
        (Match::Prefix, "com.o"),
    ] {
        assert_eq!(coverage(policy, uri), Coverage::None, "{uri}");
    }
    assert_eq!(coverage(Match::Prefix, "com.open.b"), Coverage::Whole);
    assert_eq!(coverage(Match::Prefix, "com.open."), Coverage::Part);
    assert_eq!(coverage(Match::Wildcard, "com.open."), Coverage::Part);
    assert_eq!(coverage(Match::Wildcard, "com.open..x"), Coverage::Whole);
    assert_eq!(coverage(Match::Exact, "com.open.not"), Coverage::None);
}

#[test]
fn users_with_equal_roles_and_no_grants_of_their_own_may_do_the_same() {
    let grants = vec![allow("g0", Match::Exact, "a"), allow("u1", Match::Exact, "b")];
    let groups = vec![Group { name: "g0".into(), ..Group::default() }];
    let security = RealmSecurity { grants, groups, ..RealmSecurity::default() };
    let roles = |user, groups: &[String]| access(&security, user, groups).roles().to_vec();
    let group = ["g0".to_owned()];
    assert_eq!(roles("u0", &group), roles("u2", &group));
    assert_ne!(roles("u0", &group), roles("u1", &group));
    assert_ne!(roles("u0", &group), roles("u0", &[]));
}

#[test]
fn the_group_of_anonymous_sessions_exists_in_every_realm() {
    let grants = vec![allow(ANONYMOUS, Match::Prefix, "")];
    let access = access(&RealmSecurity { grants, ..RealmSecurity::default() }, "", &[ANONYMOUS.to_owned()]);
    assert!(access.allows(Permission::Subscribe, "a"));
}

#[test]
fn a_user_who_is_called_like_a_group_has_none_of_its_grants() {
    let groups = vec![Group { name: "staff".into(), ..Group::default() }];
    let grants = vec![
        allow("staff", Match::Exact, "a"),
        allow("anonymous", Match::Exact, "b"),
        allow("guest", Match::Exact, "c"),
    ];
    let security = RealmSecurity { groups, grants, ..RealmSecurity::default() };
    for (user, uri, is_allowed) in [("staff", "a", false), ("anonymous", "b", false), ("guest", "c", true)] {
        assert_eq!(access(&security, user, &[]).allows(Permission::Subscribe, uri), is_allowed, "{user}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// Few resources, so that rules replace each other across layers.
    #[test]
    fn a_changed_policy_answers_as_a_new_one(
        mut security in security(),
        resources in prop::collection::vec(resource(), 12),
        changes in prop::collection::vec((0..9usize, 0..12usize, 0..8u32, 0..32u32), 1..120),
        groups in names(3),
    ) {
        let mut policy = Policy::new(Arc::new(security.clone()));
        for (role, at, granted, denied) in changes {
            let rules = vec![Rule {
                role: NAMES.get(role).map(|name| (*name).to_owned()),
                resource: resources[at].clone(),
                granted: PermissionSet(granted & 1),
                denied: PermissionSet((denied < 3).into()),
            }];
            security.grants = rule::replaced(&security.grants, &rules);
            policy = policy.changed(None, rules);
            let changed = policy.access("u0", &policy.all_groups(&groups));
            let new = access(&security, "u0", &groups);
            let answers = |access: &Access, Resource { policy, uri }: &Resource| {
                let call = Permission::Call;
                (access.coverage(call, *policy, uri), access.allows(call, uri), access.denies(call, uri))
            };
            for resource in &resources {
                prop_assert_eq!(answers(&changed, resource), answers(&new, resource), "{:?}", resource);
            }
        }
    }
}

#[test]
fn changes_share_the_large_layer_and_leave_few_others() {
    let grant = |at: u32| allow(&format!("u{at}"), Match::Exact, &format!("a.{at}"));
    let grants = (0..5_000).map(grant).collect();
    let first = Policy::new(Arc::new(RealmSecurity { grants, ..RealmSecurity::default() }));
    let mut policy = first.clone();
    for at in 5_000..5_500 {
        policy = policy.changed(None, rule::split(&[grant(at)]).collect());
        assert!(
            Arc::ptr_eq(&policy.index.layers[0], &first.index.layers[0]) && policy.index.layers.len() <= 4
        );
    }
}

fn subscribing(written: &str, denies: bool) -> Rule {
    let resource = Resource::read(Match::Wildcard, written).unwrap();
    Rule::new(None, resource, PermissionSet::of([Permission::Subscribe]), denies)
}

#[test]
fn placeholders_are_filled_for_each_session_and_follow_changes() {
    let rules = vec![subscribing("d.${client_id}.#", false), subscribing("d.${user}.secret", true)];
    let mut policy = Policy::default().changed(None, rules);
    let may = |policy: &Policy, user, client_id, uri| {
        let access = policy.access_within(Names { user, client_id }, &BTreeSet::new(), &BTreeSet::new());
        access.allows(Permission::Subscribe, uri)
    };
    // Layers are merged on the way.
    for n in 0..40 {
        policy = policy.changed(None, vec![subscribing(&format!("other{n}"), false)]);
        assert!(may(&policy, "a", "a", "d.a.x") && !may(&policy, "a", "a", "d.ab.x"));
        assert!(!may(&policy, "a", "a", "d.a.secret") && may(&policy, "b", "a", "d.a.secret"));
        assert!(!may(&policy, "a/b", "a", "d.a.secret") && !may(&policy, ANONYMOUS, "a", "d.a.secret"));
        assert!(!may(&policy, "a", "", "d.a.x") && !may(&policy, "a", "", "d.#client_id.x"));
    }
    let revoked = Rule { granted: PermissionSet::default(), ..subscribing("d.${client_id}.#", false) };
    assert!(!may(&policy.changed(None, vec![revoked]), "a", "a", "d.a.x"));
}

#[test]
fn a_filter_covers_the_patterns_within_it() {
    use Match::{Prefix, Wildcard};
    for (granted, policy, pattern, is_covered) in [
        ("a.#", Wildcard, "a.#", true),
        ("a.#", Wildcard, "a..c", true),
        ("a.#", Wildcard, "a.b.#", true),
        ("a.#", Prefix, "a.b", true),
        ("a.#", Prefix, "a", false),
        ("a.#", Wildcard, "#", false),
        ("a..c.#", Wildcard, "a.b.c.", true),
        ("a..c.#", Wildcard, "a.b.#", false),
        ("a.", Wildcard, "a.#", false),
        ("#", Wildcard, "#", true),
        ("#", Wildcard, ".b.#0", true),
        ("#", Wildcard, ".b", false),
        ("#", Wildcard, "$SYS.#", false),
        ("#", Prefix, "", false),
        ("#", Prefix, "wamp.", false),
        (".b.#0", Wildcard, ".b.#0", true),
        (".b.#0", Wildcard, ".b.#", false),
    ] {
        for written in [granted.to_owned(), granted.replacen('a', "${user}", 1)] {
            let rules = vec![subscribing(&written, false)];
            let access = Policy::default().changed(None, rules).access("a", &BTreeSet::new());
            let expected = if is_covered { Coverage::Whole } else { Coverage::None };
            assert_eq!(
                access.coverage(Permission::Subscribe, policy, pattern),
                expected,
                "{written} {pattern}"
            );
        }
    }
}
