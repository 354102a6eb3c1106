mod channel;
mod codec;

use super::*;
use crate::history::History;
use crate::share::{Invoke, Share};
use crate::snapshot::{Anonymous, Delta, Realm};
use base::ids::{BootEpoch, Match, NodeId, RealmId, RouteKind, SHARDS_MAX, ShardId, SnapshotVersion};
use base::limits::{LINK_FRAME_BYTES_MAX, URI_BYTES_MAX};
use proptest::prelude::*;

fn id() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), Just(u64::MAX), any::<u64>()]
}

fn shard() -> impl Strategy<Value = ShardId> {
    (0..SHARDS_MAX as u8).prop_map(ShardId)
}

fn kind() -> impl Strategy<Value = RouteKind> {
    prop_oneof![Just(RouteKind::Topic), Just(RouteKind::Procedure)]
}

fn policy() -> impl Strategy<Value = Match> {
    prop_oneof![Just(Match::Exact), Just(Match::Prefix), Just(Match::Wildcard)]
}

fn share() -> impl Strategy<Value = Share> {
    (0u8..8, any::<bool>(), any::<u32>(), id(), id()).prop_map(|(invoke, forced, callees, first, last)| {
        let invoke = Invoke::from_number(invoke).expect("a number below 8");
        Share { invoke, forced, callees, first, last }
    })
}

fn claim() -> impl Strategy<Value = Claim> {
    let route = || (id().prop_map(RealmId), kind(), policy(), ".{0,40}");
    prop_oneof![
        (id(), id().prop_map(RealmId)).prop_map(|(session, realm)| Claim::Joined { session, realm }),
        id().prop_map(|session| Claim::Left { session }),
        route().prop_map(|(realm, kind, policy, uri)| Claim::Routed { realm, kind, policy, uri }),
        (route(), share()).prop_map(|((realm, _, policy, uri), share)| Claim::Shared {
            realm,
            policy,
            uri,
            share
        }),
        route().prop_map(|(realm, kind, policy, uri)| Claim::Unrouted { realm, kind, policy, uri }),
    ]
}

fn claims() -> impl Strategy<Value = Vec<Claim>> {
    prop::collection::vec(claim(), 0..20)
}

fn numbers() -> impl Strategy<Value = Vec<u64>> {
    prop::collection::vec(id(), 0..40)
}

fn up() -> impl Strategy<Value = Up> {
    prop_oneof![
        (any::<u32>(), id(), any::<u32>(), 0..=SHARDS_MAX as u8, ".{0,20}").prop_map(
            |(protocol, epoch, pid, shards, version)| {
                Up::Hello { protocol, epoch: BootEpoch(epoch), pid, shards, version }
            }
        ),
        (shard(), id(), claims()).prop_map(|(shard, first_seq, claims)| Up::Claims {
            shard,
            first_seq,
            claims
        }),
        shard().prop_map(|shard| Up::ClaimsReset { shard }),
        (shard(), claims()).prop_map(|(shard, claims)| Up::ClaimsPart { shard, claims }),
        (shard(), id()).prop_map(|(shard, seq)| Up::ClaimsEnd { shard, seq }),
        (shard(), any::<u32>(), numbers(), numbers()).prop_map(|(shard, cpu, counters, gauges)| Up::Stats {
            shard,
            cpu,
            counters,
            gauges
        }),
        id().prop_map(|version| Up::Taken { version: SnapshotVersion(version) }),
        (id(), ".{0,60}")
            .prop_map(|(version, reason)| Up::Refused { version: SnapshotVersion(version), reason }),
        prop::collection::vec(("[a-z]{0,10}", ".{0,20}"), 0..5)
            .prop_map(|listeners| Up::Listening { listeners }),
        Just(Up::Draining),
        (retained(), id()).prop_map(|(topic, ttl_ms)| Up::Retain { topic, ttl_ms }),
        (shard(), prop::collection::vec((any::<[u8; 16]>(), id()), 0..9)).prop_map(|(shard, nodes)| {
            let nodes = nodes.into_iter().map(|(node, epoch)| (NodeId(node), BootEpoch(epoch)));
            Up::Reached { shard, nodes: nodes.collect() }
        }),
        (retained(), shard(), id(), id(), id()).prop_map(|(topic, shard, id, published_ms, ttl_ms)| {
            Up::StoreAt { shard, id, published_ms, ttl_ms, topic: Box::new(topic) }
        }),
        (retained(), shard(), id(), id()).prop_map(|(topic, shard, id, ttl_ms)| Up::Store {
            shard,
            id,
            ttl_ms,
            topic: Box::new(topic)
        }),
        (shard(), id(), bytes(), any::<bool>()).prop_map(|(shard, id, bytes, more)| Up::Order {
            shard,
            id,
            bytes,
            more
        }),
        (id(), bytes(), any::<bool>()).prop_map(|(id, bytes, more)| Up::Reply { id, bytes, more }),
        (shard(), bytes()).prop_map(|(shard, packet)| Up::Inbox { shard, packet }),
        (shard(), bytes(), any::<bool>()).prop_map(|(shard, bytes, more)| Up::Batch { shard, bytes, more }),
    ]
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..60)
}

fn retained() -> impl Strategy<Value = RetainedTopic> {
    (id(), ".{0,40}", id(), prop::collection::vec(any::<u8>(), 0..60)).prop_map(
        |(realm, topic, age_ms, bytes)| RetainedTopic { realm: RealmId(realm), topic, age_ms, bytes },
    )
}

fn realm() -> impl Strategy<Value = Realm> {
    let anonymous = prop_oneof![Just(Anonymous::Nobody), Just(Anonymous::Loopback), Just(Anonymous::Anybody)];
    (".{0,30}", any::<bool>(), any::<bool>(), anonymous).prop_map(|(name, strict, uri_strict, anonymous)| {
        Realm {
            id: RealmId::of(&name),
            name,
            strict,
            uri_strict,
            anonymous,
            rules: vec![],
            histories: vec![History::of(Match::Prefix, "a.")],
        }
    })
}

fn down() -> impl Strategy<Value = Down> {
    let delta = (id(), id(), prop::collection::vec(realm(), 0..5), prop::collection::vec(id(), 0..5))
        .prop_map(|(version, follows, realms_put, removed)| Delta {
            version: SnapshotVersion(version),
            follows: SnapshotVersion(follows),
            realms_put,
            realms_removed: removed.into_iter().map(RealmId).collect(),
        });
    prop_oneof![
        (any::<u32>(), any::<u32>()).prop_map(|(protocol, pid)| Down::Welcome { protocol, pid }),
        (id(), id()).prop_map(|(version, bytes)| Down::Snapshot { version: SnapshotVersion(version), bytes }),
        delta.prop_map(Down::Delta),
        prop::collection::vec((any::<[u8; 16]>(), id(), ".{0,20}"), 0..4).prop_map(|peers| {
            let peer = |(node, epoch, relay)| Peer { node: NodeId(node), epoch: BootEpoch(epoch), relay };
            Down::Peers { peers: peers.into_iter().map(peer).collect() }
        }),
        id().prop_map(|epoch| {
            let peer = Peer { node: NodeId([7; 16]), epoch: BootEpoch(epoch), relay: "10.0.0.1:1".into() };
            Down::Watch { peers: vec![peer] }
        }),
        (
            id(),
            prop::collection::vec(
                (any::<[u8; 16]>(), kind(), policy(), ".{0,40}", (any::<bool>(), prop::option::of(share()))),
                0..9
            )
        )
            .prop_map(|(first_seq, changes)| {
                let change = |(node, kind, policy, uri, (wanted, share))| RouteChange {
                    node: NodeId(node),
                    realm: RealmId(7),
                    kind,
                    policy,
                    uri,
                    wanted,
                    share,
                };
                Down::Routes { first_seq, changes: changes.into_iter().map(change).collect() }
            }),
        (id(), any::<[u8; 16]>()).prop_map(|(seq, node)| Down::Unroute { seq, node: NodeId(node) }),
        (policy(), ".{0,40}").prop_map(|(policy, uri)| Down::Revoke { realm: RealmId(7), policy, uri }),
        prop::collection::vec(retained(), 0..4).prop_map(|topics| Down::Retained { topics }),
        prop_oneof![
            Just(Down::Drain),
            Just(Down::Restart),
            Just(Down::Domain { nodes: vec![NodeId([7; 16])] })
        ],
        ".{0,60}".prop_map(|reason| Down::Refuse { reason }),
        (shard(), numbers(), prop::option::of(".{0,60}"))
            .prop_map(|(shard, numbers, refusal)| Down::Stored { shard, numbers, refusal }),
        (bytes(), any::<bool>()).prop_map(|(bytes, more)| Down::Security { bytes, more }),
        (shard(), id(), bytes(), any::<bool>()).prop_map(|(shard, id, bytes, more)| Down::Reply {
            shard,
            id,
            bytes,
            more
        }),
        (id(), bytes(), any::<bool>()).prop_map(|(id, bytes, more)| Down::Order { id, bytes, more }),
        (shard(), bytes()).prop_map(|(shard, packet)| Down::Inbox { shard, packet }),
        (shard(), bytes(), any::<bool>()).prop_map(|(shard, bytes, more)| Down::Batch { shard, bytes, more }),
    ]
}

proptest! {
    #[test]
    fn frames_come_back_from_any_address(up in up(), down in down(), shift in 0usize..16) {
        let moved = |packet: Vec<u8>| [vec![0; shift], packet].concat();
        prop_assert_eq!(&Up::decode(&moved(up.encode())[shift..]).unwrap(), &up);
        prop_assert_eq!(&Down::decode(&moved(down.encode())[shift..]).unwrap(), &down);
    }

    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = Up::decode(&bytes);
        let _ = Down::decode(&bytes);
    }

    #[test]
    fn changed_frames_never_panic(up in up(), down in down(), at in any::<prop::sample::Index>(), to: u8) {
        let changed = |mut packet: Vec<u8>| {
            let at = at.index(packet.len());
            packet[at] = to;
            packet
        };
        let _ = Up::decode(&changed(up.encode()));
        let _ = Down::decode(&changed(down.encode()));
    }
}

#[test]
fn frames_of_changes_that_fit_are_within_their_bounds() {
    for uri_bytes in [0, 60, 300, URI_BYTES_MAX] {
        let change = RouteChange {
            node: NodeId([7; 16]),
            realm: RealmId(1),
            kind: RouteKind::Topic,
            policy: Match::Prefix,
            uri: "x".repeat(uri_bytes),
            wanted: true,
            share: Some(Share::SINGLE),
        };
        let changes = vec![change; 1_000];
        let count = count_in_one_frame(changes.iter().map(RouteChange::frame_bytes_max));
        let frame = Down::Routes { first_seq: 1, changes: changes[..count].to_vec() }.encode();
        assert!(frame.len() <= LINK_FRAME_BYTES_MAX && count <= ROUTES_FRAME_MAX);
        assert!(count == ROUTES_FRAME_MAX || frame.len() > LINK_FRAME_BYTES_MAX - 2_000);
    }
    assert_eq!(count_in_one_frame(std::iter::empty()), 0);
}

fn routed(uri_bytes: usize) -> Claim {
    Claim::Routed {
        realm: RealmId(1),
        kind: RouteKind::Topic,
        policy: Match::Exact,
        uri: "x".repeat(uri_bytes),
    }
}

#[test]
fn packets_out_of_bounds_are_refused() {
    assert!(Up::decode(&[]).is_err());
    assert!(Down::decode(&vec![0; LINK_FRAME_BYTES_MAX + 1]).is_err());
    let long = Up::Refused { version: SnapshotVersion(1), reason: "x".repeat(LINK_FRAME_BYTES_MAX) };
    assert!(Up::decode(&long.encode()).is_err());
}

#[test]
fn shards_and_uris_out_of_bounds_are_refused() {
    let shard = ShardId(SHARDS_MAX as u8);
    assert!(Up::decode(&Up::ClaimsReset { shard }.encode()).is_err());
    let frame = |claim| Up::ClaimsPart { shard: ShardId(0), claims: vec![claim] };
    assert!(Up::decode(&frame(routed(URI_BYTES_MAX)).encode()).is_ok());
    assert!(Up::decode(&frame(routed(URI_BYTES_MAX + 1)).encode()).is_err());
}
