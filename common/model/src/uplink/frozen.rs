//! The frames of protocol 4 as released. Both planes must stay compatible with them in both directions.

use super::*;
use crate::history::History;
use crate::share::{Invoke, Share};
use crate::snapshot::{Anonymous, Delta, Realm};
use base::ids::{BootEpoch, Match, NodeId, RealmId, RouteKind, ShardId, SnapshotVersion};

const REALM: RealmId = RealmId(0x1122_3344_5566_7788);
const SHARD: ShardId = ShardId(3);
const VERSION: SnapshotVersion = SnapshotVersion(0x0102);
const SHARE: Share = Share { invoke: Invoke::RoundRobin, forced: true, callees: 5, first: 6, last: 7 };

fn uri() -> String {
    "com.example.topic".into()
}

fn claims() -> Vec<Claim> {
    let (realm, kind, policy) = (REALM, RouteKind::Procedure, Match::Wildcard);
    vec![
        Claim::Joined { session: 8, realm },
        Claim::Left { session: 9 },
        Claim::Routed { realm, kind, policy, uri: uri() },
        Claim::Shared { realm, policy, uri: uri(), share: SHARE },
        Claim::Unrouted { realm, kind, policy, uri: "short".into() },
    ]
}

fn topic() -> RetainedTopic {
    RetainedTopic { realm: REALM, topic: uri(), age_ms: 10, bytes: vec![1, 2, 3] }
}

fn ups() -> Vec<Up> {
    let version = "0.1.0".into();
    vec![
        Up::Hello { protocol: 4, epoch: BootEpoch(11), pid: 12, shards: 2, version },
        Up::Claims { shard: SHARD, first_seq: 13, claims: claims() },
        Up::ClaimsReset { shard: SHARD },
        Up::ClaimsPart { shard: SHARD, claims: claims() },
        Up::ClaimsEnd { shard: SHARD, seq: 14 },
        Up::Stats { shard: SHARD, cpu: 15, counters: vec![16, 17], gauges: vec![18] },
        Up::Taken { version: VERSION },
        Up::Refused { version: VERSION, reason: "a longer reason".into() },
        Up::Listening { listeners: vec![("websocket".into(), "127.0.0.1:8080".into())] },
        Up::Draining,
        Up::Retain { topic: topic(), ttl_ms: 19 },
    ]
}

fn downs() -> Vec<Down> {
    let realm = Realm {
        id: REALM,
        name: "com.example.realm".into(),
        strict: true,
        uri_strict: false,
        anonymous: Anonymous::Loopback,
        rules: vec![],
        histories: vec![History::of(Match::Prefix, "com.example.")],
    };
    let (node, follows) = (NodeId([0xab; 16]), SnapshotVersion(0x0101));
    let change = |wanted, share| RouteChange {
        node,
        realm: REALM,
        kind: RouteKind::Topic,
        policy: Match::Prefix,
        uri: uri(),
        wanted,
        share,
    };
    vec![
        Down::Welcome { protocol: 4, pid: 20 },
        Down::Snapshot { version: VERSION, bytes: 21 },
        Down::Delta(Delta {
            version: VERSION,
            follows,
            realms_put: vec![realm],
            realms_removed: vec![RealmId(22)],
        }),
        Down::Peers { peers: vec![Peer { node, epoch: BootEpoch(23), relay: "127.0.0.1:9000".into() }] },
        Down::Routes { first_seq: 24, changes: vec![change(true, Some(SHARE)), change(false, None)] },
        Down::Unroute { seq: 25, node },
        Down::Revoke { realm: REALM, policy: Match::Exact, uri: uri() },
        Down::Retained { topics: vec![topic(), topic()] },
        Down::Drain,
        Down::Refuse { reason: "link protocol 5, this control plane speaks 4".into() },
    ]
}

/// Each frame as hexadecimal digits, those of the data plane first.
const RELEASED: &str = include_str!("../../testdata/link-protocol-4.txt");

fn hex(packet: &[u8]) -> String {
    packet.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn packet(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("digits")).collect()
}

#[test]
fn frames_of_protocol_4_have_kept_their_form() {
    let now: Vec<_> = ups().iter().map(Up::encode).chain(downs().iter().map(Down::encode)).collect();
    let now: Vec<_> = now.iter().map(|packet| hex(packet)).collect();
    let released: Vec<_> = RELEASED.lines().collect();
    assert_eq!(now, released);
    let (up, down) = released.split_at(ups().len());
    let up: Vec<_> = up.iter().map(|line| Up::decode(&packet(line)).expect("a frame")).collect();
    let down: Vec<_> = down.iter().map(|line| Down::decode(&packet(line)).expect("a frame")).collect();
    assert_eq!((up, down), (ups(), downs()));
}

/// Frames that came with protocol 5, as above.
const NEWER: &str = include_str!("../../testdata/link-protocol-5.txt");

#[test]
fn frames_of_protocol_5_have_kept_their_form() {
    let (node, epoch) = (NodeId([0xab; 16]), BootEpoch(23));
    let reached = Up::Reached { shard: SHARD, nodes: vec![(node, epoch)] };
    let watch = Down::Watch { peers: vec![Peer { node, epoch, relay: "127.0.0.1:9000".into() }] };
    let now = [hex(&reached.encode()), hex(&watch.encode())];
    assert_eq!(now[..], NEWER.lines().collect::<Vec<_>>()[..]);
    assert_eq!(Up::decode(&packet(&now[0])), Ok(reached));
    assert_eq!(Down::decode(&packet(&now[1])), Ok(watch));
}
