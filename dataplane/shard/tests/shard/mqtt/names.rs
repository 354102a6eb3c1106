//! Topics as URIs, filters as patterns and bytes as arguments, with random input and no node.

use base::ids::{Match, RealmId, RouteKind};
use base::pattern::{PatternMap, literal_head, overlap};
use base::uri::{UriRule, is_reserved, is_valid, is_valid_filter, matches};
use codec::topics::{Format, Space, TopicError};
use codec::wamp::{Payload, Serializer, transcode};
use fastrand::Rng;
use model::security::{Coverage, Grant, Permission, PermissionSet, Policy, RealmSecurity, Resource, Roles};
use model::snapshot::{Route, Snapshot, Source, build};
use rig::mqtt::names::{join, random_filter, random_topic};
use std::collections::BTreeSet;
use std::sync::Arc;

fn spaces() -> [Space; 2] {
    let mut below = Space::default();
    below.set_prefix("iot").unwrap();
    [Space::default(), below]
}

fn uri(space: &Space, topic: &str) -> Result<String, TopicError> {
    space.uri(topic, &mut String::new()).map(str::to_owned)
}

fn pattern(space: &Space, filter: &str) -> Result<(Match, String), TopicError> {
    space.pattern(filter, &mut String::new()).map(|(policy, pattern)| (policy, pattern.to_owned()))
}

#[test]
fn names_map_as_the_manual_says() {
    let space = Space::default();
    for (topic, expected) in [
        ("a/b/c", "a.b.c"),
        ("v1.2/living room", "v1%2E2.living%20room"),
        ("/a//b", "%.a.%.b"),
        ("wamp/x", "%wamp.x"),
        ("a%2Fb", "a/b"),
        ("a%2Eb", "a%252Eb"),
        ("$SYS/größe/50%", "$SYS.größe.50%"),
    ] {
        assert_eq!(uri(&space, topic).as_deref(), Ok(expected));
    }
    for bad in ["", "a/#/b", "a+", "#a", "a\0", &"a".repeat(1_025), &"/".repeat(128)] {
        assert!(uri(&space, bad).is_err() && pattern(&space, bad).is_err(), "{bad}");
    }
    assert_eq!(uri(&space, "a/+"), Err(TopicError::Wildcard));
}

#[test]
fn topics_and_uris_are_one_to_one() {
    let (mut rng, mut out) = (Rng::with_seed(1), String::new());
    for space in spaces().iter().cycle().take(60_000) {
        let any = rng.char('\u{1}'..'\u{3100}').to_string();
        let parts = [
            "%", "%", "25", "2E", "2F", "2B", "2e", "20", "u00A0", "\u{a0}", ".", "/", "+", " ", "wamp", "$",
            &any,
        ];
        let name = join(&mut rng, &parts, 7, "");
        if !name.contains(['+', '#']) {
            let uri = uri(space, &name).unwrap();
            assert!(is_valid(&uri, UriRule::Loose) && !is_reserved(&uri), "{uri}");
            assert_eq!(space.topic(&uri, &mut out), Some(&*name));
        }
        let whole = format!("{}{name}", if name.starts_with('$') { "" } else { space.prefix() });
        if is_valid(&whole, UriRule::Loose) && !is_reserved(&whole) && name != "%" {
            assert_eq!(uri(space, space.topic(&whole, &mut out).unwrap()), Ok(whole));
        }
    }
}

#[test]
fn tables_and_snapshots_find_what_filters_match() {
    let (mut rng, realm, kind) = (Rng::with_seed(2), RealmId(1), RouteKind::Topic);
    for space in spaces().iter().cycle().take(40) {
        let mut map = PatternMap::default();
        for filter in (0..60).map(|_| random_filter(&mut rng)) {
            let (policy, pattern) = pattern(space, &filter).unwrap();
            assert!(is_valid_filter(&pattern, policy, UriRule::Loose), "{pattern}");
            assert!(map.insert(policy, &pattern, filter.clone()).is_none_or(|other| other == filter));
        }
        map.retain(|_, _, _| rng.bool());
        let route = |(policy, uri, _): (_, &str, _)| Route {
            realm,
            kind,
            policy,
            uri: uri.into(),
            shards: 1,
            nodes: vec![],
        };
        let source = Source { routes: map.iter().map(route).collect(), ..Source::default() };
        let snapshot = Snapshot::check(build(&source, 1)).unwrap();
        let found = |uri: &str| {
            let (mut mapped, mut archived) = (Vec::new(), Vec::new());
            map.for_each_match(uri, |policy, pattern, _| mapped.push((policy, pattern)));
            snapshot.for_each_match(realm, kind, uri, |route| archived.push((route.policy, route.uri)));
            assert_eq!(mapped, archived);
            mapped
        };
        assert_eq!(found("wamp.session.on_join"), []);
        for topic in (0..100).map(|_| random_topic(&mut rng)) {
            let uri = uri(space, &topic).unwrap();
            let found = found(&uri);
            for (policy, pattern, filter) in map.iter() {
                let fits = codec::mqtt::matches(filter, &topic);
                let count = found.iter().filter(|it| **it == (policy, pattern)).count();
                assert_eq!((count, matches(pattern, policy, &uri)), (fits.into(), fits), "{filter} {topic}");
                assert!(!fits || uri.starts_with(literal_head(policy, pattern)));
                assert!(!fits || found.iter().all(|other| overlap(*other, (policy, pattern))));
            }
        }
    }
}

fn access(rules: &[(Match, &str, bool)]) -> model::security::Access {
    let grant = |&(policy, uri, denies): &(Match, &str, bool)| Grant {
        roles: Roles::All,
        permissions: PermissionSet::of([Permission::Subscribe]),
        resources: vec![Resource { policy, uri: uri.into() }],
        denies,
    };
    let security = RealmSecurity { grants: rules.iter().map(grant).collect(), ..RealmSecurity::default() };
    Policy::new(Arc::new(security)).access("user", &BTreeSet::new())
}

#[test]
fn grants_cover_filters_and_denials_cut_them() {
    let all = (Match::Prefix, "", false);
    for (rules, filter, expected) in [
        (&[all][..], "#", Coverage::Whole),
        (&[(Match::Prefix, "a.", false)], "a/#", Coverage::Part),
        (&[(Match::Prefix, "a.", false), (Match::Exact, "a", false)], "a/#", Coverage::Whole),
        (&[(Match::Wildcard, "a.", false)], "a/#", Coverage::None),
        (&[(Match::Wildcard, ".b", false)], "+/b", Coverage::Whole),
        (&[all, (Match::Exact, "a.b.c", true)], "#", Coverage::Part),
        (&[all, (Match::Prefix, "a.", true)], "a/#", Coverage::None),
    ] {
        let (policy, pattern) = pattern(&Space::default(), filter).unwrap();
        assert_eq!(access(rules).coverage(Permission::Subscribe, policy, &pattern), expected, "{rules:?}");
    }
}

#[test]
fn a_filter_that_is_wholly_covered_matches_nothing_forbidden() {
    let (mut rng, space) = (Rng::with_seed(3), Space::default());
    let uris: BTreeSet<_> = (0..400).map(|_| uri(&space, &random_topic(&mut rng)).unwrap()).collect();
    for _ in 0..3_000 {
        let [one, other] = [(); 2].map(|()| join(&mut rng, &["a", "b", ""], 3, "."));
        let [first, second] = [(); 2].map(|()| rng.choice(Match::ALL).unwrap());
        let grant = if rng.bool() { (Match::Prefix, "", false) } else { (first, &*one, false) };
        let access = access(&[grant, (second, &other, true)]);
        let (policy, pattern) = pattern(&space, &random_filter(&mut rng)).unwrap();
        if access.coverage(Permission::Subscribe, policy, &pattern) == Coverage::Whole {
            for uri in uris.iter().filter(|uri| matches(&pattern, policy, uri)) {
                assert!(access.allows(Permission::Subscribe, uri), "{pattern} {uri} {grant:?} {other}");
            }
        }
    }
}

#[test]
fn bytes_come_back_unchanged_in_every_format() {
    let mut rng = Rng::with_seed(4);
    let parts =
        ["[", "]", "{", "}", "[]", "{}", "\"a\":", "\"a\"", "\"\\u0000QQ==\"", "1.0", "null", ",", " ", "\n"];
    for _ in 0..20_000 {
        let binary = (0..rng.usize(..4)).map(|_| rng.u8(..)).collect();
        for bytes in [join(&mut rng, &parts, 4, "").into_bytes(), binary] {
            for format in Format::ALL {
                let (mut wrapped, mut out) = (Vec::new(), Vec::new());
                let (from, payload) = format.payload(&bytes, &mut wrapped);
                assert!(payload.is_well_formed(from));
                assert_eq!(format.bytes(from, payload, &mut out), Some(&*bytes), "{format:?}");
            }
        }
    }
}

#[test]
fn text_that_wamp_clients_would_take_for_broken_binary_data_passes_as_bytes() {
    for (format, bytes, is_decoded) in [
        (Format::Json, &br#"{"a":["\u0000abc"]}"#[..], false),
        (Format::Json, br#"{"a":"\u0000a \"b"}"#, false),
        (Format::Json, br#"{"a":"\u0000QQ==","b":"\u0000\/w=="}"#, true),
        (Format::Json, br#"{"a":"b\u0000","c":"\"\u0000d"}"#, true),
        (Format::Arguments, br#"[1,"\u0000!"]"#, false),
        (Format::Cbor, b"\x81\x62\0a", false),
        (Format::Cbor, b"\x82\0\x62a\0", true),
    ] {
        let from = format.payload(bytes, &mut Vec::new()).0;
        assert_eq!(from != Serializer::MsgPack, is_decoded, "{}", bytes.escape_ascii());
    }
}

#[test]
fn any_arguments_become_sensible_bytes() {
    for (format, args, kwargs, expected) in [
        (Format::Bytes, "[]", "{}", &b""[..]),
        (Format::Bytes, r#"["on"]"#, "{}", b"on"),
        (Format::Bytes, r#"["\u0000QQ=="]"#, "{}", b"A"),
        (Format::Bytes, "[21.5]", "{}", b"21.5"),
        (Format::Bytes, "[1,2]", "{}", b"[1,2]"),
        (Format::Bytes, "[]", r#"{"a":1}"#, br#"{"a":1}"#),
        (Format::Bytes, "[1]", r#"{"a":1}"#, br#"{"args":[1],"kwargs":{"a":1}}"#),
        (Format::Json, r#"["on"]"#, "{}", br#""on""#),
        (Format::Cbor, r#"["on"]"#, "{}", b"\x62on"),
        (Format::Arguments, "[1]", "{}", b"[1]"),
    ] {
        for from in Serializer::ALL {
            let json = Payload { args: Some(args.as_bytes()), kwargs: Some(kwargs.as_bytes()) };
            let (mut encoded, mut out) = (Vec::new(), Vec::new());
            let payload = transcode::payload(Serializer::Json, json, from, &mut encoded).unwrap();
            assert_eq!(format.bytes(from, payload, &mut out), Some(expected), "{args} {from:?}");
        }
    }
}
