//! Shards without a kernel, and the messages of their clients.
#![allow(dead_code, reason = "each bench uses its own part")]

use base::ids::{BootEpoch, ShardId, SnapshotVersion};
use codec::transport::{FrameKind, Framing, rawsocket, upgrade, write_client_frame};
use codec::wamp::encode::{self, Field};
use codec::wamp::message::code;
use codec::wamp::{OwnedValue, Serializer};
use model::config::{Config, Listener, Transport};
use model::snapshot::{Anonymous, Realm, Snapshot, Source, build};
use shard::feed::{FeedDown, SharedSnapshot};
use shard::{ConnId, Machine, Output, Shard, ShardConfig};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Instant;

/// The default serializer of clients. Their default framing is RawSocket.
pub const SERIALIZER: Serializer = Serializer::MsgPack;
const REALM: &str = "realm1";
/// Length of the text in a payload.
pub const PAYLOAD_BYTES: usize = 128;

/// If false, each case runs once with a small size, as criterion does without `--bench` or with `--test`.
pub fn is_measured() -> bool {
    let has = |name: &str| std::env::args().any(|arg| arg == name);
    has("--bench") && !has("--test")
}

/// The default configuration of a shard with two listeners: RawSocket (0) and WebSocket (1).
pub fn config(shard: usize, shards: usize, epoch: BootEpoch) -> ShardConfig {
    let listeners = vec![Listener::of(Transport::RawSocket), Listener::of(Transport::WebSocket)];
    let config = Config { listeners, ..Config::default() };
    ShardConfig::new(&config, ShardId(shard as u8), shards, epoch, [shard as u8; 32], epoch.0)
}

/// A shard whose snapshot has one realm and no routes.
pub fn shard(config: ShardConfig, now: Instant) -> Shard {
    let snapshot = snapshot(config.epoch, config.shards);
    let mut shard = Shard::new(config, now);
    shard.feed(now, FeedDown::Snapshot(snapshot));
    shard
}

fn snapshot(epoch: BootEpoch, shards: usize) -> SharedSnapshot {
    let source = Source {
        version: SnapshotVersion(1),
        epoch,
        claims_folded: vec![0; shards],
        realms: vec![Realm::new(REALM, Anonymous::Loopback)],
        ..Source::default()
    };
    let bytes = bytes::Bytes::from_owner(build(&source, 1));
    Arc::new(Snapshot::check(bytes).expect("a built snapshot is valid"))
}

/// Opens a connection and joins a session. `more`: details of HELLO in addition to roles.
pub fn connect(shard: &mut Shard, now: Instant, conn: ConnId, more: &[(&str, Field<'_>)]) -> Vec<u8> {
    connect_with(shard, now, conn, (Framing::RawSocket, SERIALIZER), more)
}

/// Like [`connect`], with a choice of framing and serializer.
pub fn connect_with(
    shard: &mut Shard,
    now: Instant,
    conn: ConnId,
    (framing, serializer): (Framing, Serializer),
    more: &[(&str, Field<'_>)],
) -> Vec<u8> {
    assert!(shard.accept(now, conn, framing as usize, IpAddr::V4(Ipv4Addr::LOCALHOST).into()));
    let mut bytes = Vec::new();
    match framing {
        Framing::RawSocket => {
            let hello = rawsocket::Handshake { serializer, message_bytes_max: 1 << 24 };
            bytes.extend_from_slice(&rawsocket::write(hello));
        }
        _ => upgrade::write_request("node", "/ws", serializer, [1; 16], &mut bytes),
    }
    let roles = ["publisher", "subscriber", "caller", "callee"];
    let roles = OwnedValue::dict(roles.map(|role| (role, OwnedValue::Dict(vec![]))));
    let details: Vec<_> = [("roles", Field::Value(&roles))].iter().chain(more).copied().collect();
    bytes.extend(frame_with((framing, serializer), |out| {
        encode::uri_dict(serializer, out, code::HELLO, REALM, &details);
    }));
    bytes
}

/// Passes received bytes to the shard and handles its sends. Returns the connection that was sent to last.
#[inline]
pub fn receive(shard: &mut Shard, now: Instant, conn: ConnId, bytes: &mut [u8]) -> Option<ConnId> {
    shard.receive(now, conn, bytes);
    let mut last = None;
    while let Some(output) = shard.poll() {
        let Output::Send(conn) = output else { panic!("expected a send, got {output:?}") };
        let buf = shard.take_send(conn);
        shard.sent(now, conn, buf, true);
        last = Some(conn);
    }
    while shard.take_feed().is_some() {}
    last
}

/// A client's message as a frame.
pub fn frame(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    frame_with((Framing::RawSocket, SERIALIZER), write)
}

pub fn frame_with((framing, serializer): (Framing, Serializer), write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let (mut message, mut out) = (Vec::new(), Vec::new());
    write(&mut message);
    write_client_frame(framing, serializer, FrameKind::Message, &message, [0; 4], &mut out);
    out
}

/// Encoded arguments: one text.
pub fn args() -> Vec<u8> {
    OwnedValue::list(["x".repeat(PAYLOAD_BYTES)]).to_bytes(SERIALIZER)
}

/// Placeholder for an id, with the maximum length so that it can be overwritten.
pub const ID_PLACEHOLDER: u64 = (1 << 53) - 1;
const PLACE_BYTES: [u8; 9] = [0xcf, 0, 0x1f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];

/// A chunk of identical client messages whose ids can be replaced.
pub struct Numbered {
    bytes: Vec<u8>,
    ids: Vec<usize>,
}

impl Numbered {
    /// Repeats the message that `write` writes, which must have [`ID_PLACEHOLDER`] in place of its id.
    pub fn new(messages: usize, write: impl FnOnce(&mut Vec<u8>)) -> Self {
        let one = frame(write);
        let place = one.windows(PLACE_BYTES.len()).position(|bytes| bytes == PLACE_BYTES).expect("an id") + 1;
        let ids = (0..messages).map(|at| at * one.len() + place).collect();
        Self { bytes: one.repeat(messages), ids }
    }

    pub fn messages(&self) -> usize {
        self.ids.len()
    }

    /// The messages, numbered from `first`.
    #[inline]
    pub fn number(&mut self, first: u64) -> &mut [u8] {
        for (id, at) in (first..).zip(&self.ids) {
            self.bytes[*at..at + 8].copy_from_slice(&id.to_be_bytes());
        }
        &mut self.bytes
    }
}

pub fn median(mut of: Vec<f64>) -> f64 {
    of.sort_by(f64::total_cmp);
    of[of.len() / 2]
}
