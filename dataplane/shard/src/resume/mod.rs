//! Sessions that outlive their connections ("Session Resumption", a draft of WAMP's advanced profile).
//!
//! A session stays in the shard and slot where it began, so routes remain valid and pending calls still reach
//! it when its client reconnects elsewhere. The new connection then *carries* the session through a
//! *tunnel* to that slot, the *holder*. They exchange these messages:
//!
//! ```text
//! client ══ tunnel ─ ToHolder ▶ (mesh, relay) ▶ holder
//!                  ◀ ToTunnel ─               ◀
//! ```
//! The tunnel sends the client's messages to the holder, and the holder sends frames back. Each direction has
//! a window; further bytes wait at the sender. A session without any connection is *detached*: its slot is
//! parked, its events are kept up to a limit, and it ends when the resumption window expires.
//!
//! Invariants: a tunnel has one holder and a holder at most one tunnel; a token is valid for one resumption;
//! if data is lost between tunnel and holder, the connection ends and the session is detached again.

pub(crate) mod ask;
pub(crate) mod holder;
pub(crate) mod tunnel;

use crate::conn::away::Carrier;
use crate::service::Sessions;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use identity::{ConnId, Slot};
use router::env::IdMap;
use std::collections::VecDeque;
use std::time::Duration;
pub(crate) use tunnel::Tunnel;

/// Maximum bytes of frames in flight from a holder to its tunnel; a single frame may be longer.
const FRAMES_WINDOW: usize = 128 << 10;
/// Bytes of unhandled messages at which a tunnel stops reading its connection.
const MESSAGES_WINDOW: usize = 256 << 10;
/// How long to wait for the answer to a resumption request.
const ASK_TIME: Duration = Duration::from_secs(2);
/// Maximum number of tunnels of a shard, including those for connections of other nodes.
const TUNNELS_MAX: usize = 1 << 16;

/// The holders and tunnels of a shard.
#[derive(Debug, Default)]
pub(crate) struct Resumption {
    /// Detached sessions whose window has expired.
    expired: VecDeque<ConnId>,
    /// Holders with delayed acknowledgements.
    unacked_holders: Vec<ConnId>,
    /// Slots of carried sessions, by the connection that carries them.
    holders: HashMap<Carrier, Slot, RandomState>,
    tunnels: IdMap<Tunnel>,
    /// Tunnels for connections of other nodes, by circuit and the tunnel's number on that node.
    guests: HashMap<(u64, u64), u64, RandomState>,
    /// Tunnels that have lost their holder or their connection on another node; closed in later turns.
    lost: VecDeque<u64>,
    /// Tunnels that could not be reached or could not reach their holder; closed after the current input.
    broken: Vec<u64>,
    /// The holder of the current connection has too many unhandled messages.
    stalled: bool,
}

pub(crate) struct Resuming<'r, F> {
    state: &'r mut Resumption,
    sessions: &'r mut Sessions<F>,
}

impl Resumption {
    /// The operations of resumption on these sessions.
    #[inline]
    pub const fn on<'r, F>(&'r mut self, sessions: &'r mut Sessions<F>) -> Resuming<'r, F> {
        Resuming { state: self, sessions }
    }

    pub fn tunnels(&self) -> usize {
        self.tunnels.len()
    }

    pub fn has_lost_tunnels(&self) -> bool {
        !self.lost.is_empty()
    }

    pub fn has_expired_sessions(&self) -> bool {
        !self.expired.is_empty()
    }

    /// Whether the current input has left its holder with too many unhandled messages.
    #[inline]
    pub fn take_stall(&mut self) -> bool {
        std::mem::take(&mut self.stalled)
    }

    /// Whether the holder has too many unhandled messages.
    pub(crate) fn is_stalled(&self, number: u64) -> bool {
        self.tunnels.get(&number).is_some_and(Tunnel::is_stalled)
    }

    /// Table sizes for the leak check.
    pub fn remains(&self) -> [(&'static str, usize); 3] {
        [
            ("holders", self.holders.len()),
            ("tunnels", self.tunnels.len()),
            ("tunnels of other nodes", self.guests.len()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::ask::Ask;
    use super::tunnel::Far;
    use super::*;
    use crate::config::ShardConfig;
    use crate::feed::FeedDown;
    use crate::output::Output;
    use crate::{Machine, Shard};
    use base::ids::{BootEpoch, NodeId, RealmId, ShardId, SnapshotVersion};
    use codec::transport::{FrameKind, Framing, rawsocket, write_client_frame};
    use codec::wamp::Serializer;
    use fastrand::Rng;
    use model::config::{Config, Listener, Transport};
    use model::metrics::Counter;
    use model::resume::{ResumeToken, TOKEN_BYTES};
    use model::snapshot::{Anonymous, Realm, Snapshot, Source, build};
    use model::uplink::Peer;
    use router::mesh::{ToHolder, ToTunnel};
    use std::net::Ipv4Addr;
    use std::sync::Arc;
    use std::time::Instant;

    const CONN: ConnId = ConnId { slot: Slot(0), generation: 1 };

    fn shard(now: Instant) -> Shard {
        let config = Config { listeners: vec![Listener::of(Transport::RawSocket)], ..Config::default() };
        let config = ShardConfig::new(&config, ShardId(0), 1, BootEpoch(1), [1; 32], 1);
        let source = Source {
            version: SnapshotVersion(1),
            epoch: BootEpoch(1),
            claims_folded: vec![0],
            realms: vec![Realm::new("realm1", Anonymous::Loopback)],
            ..Source::default()
        };
        let bytes = bytes::Bytes::from_owner(build(&source, 1));
        let mut shard = Shard::new(config, now);
        let snapshot = Snapshot::check(bytes).expect("a built snapshot is valid");
        shard.feed(now, FeedDown::Snapshot(Arc::new(snapshot)));
        shard
    }

    /// A session that can be resumed, and its id.
    fn join(shard: &mut Shard, now: Instant) -> u64 {
        assert!(shard.accept(now, CONN, 0, std::net::IpAddr::V4(Ipv4Addr::LOCALHOST).into()));
        let serializer = Serializer::Json;
        let mut bytes =
            rawsocket::write(rawsocket::Handshake { serializer, message_bytes_max: 1 << 24 }).to_vec();
        let hello = br#"[1,"realm1",{"roles":{"caller":{}},"resumable":true}]"#;
        write_client_frame(Framing::RawSocket, serializer, FrameKind::Message, hello, [0; 4], &mut bytes);
        shard.receive(now, CONN, &mut bytes);
        run(shard, now);
        let session = shard
            .sessions
            .router
            .cx
            .clients
            .find(Slot(0))
            .and_then(|conn| conn.session.as_ref())
            .expect("a session");
        assert!(session.token.is_some());
        session.id
    }

    fn run(shard: &mut Shard, now: Instant) {
        while let Some(output) = shard.poll() {
            if let Output::Send(conn) = output {
                let buf = shard.take_send(conn);
                shard.sent(now, conn, buf, true);
            }
        }
        while shard.take_feed().is_some() {}
    }

    #[test]
    fn arbitrary_messages_from_shards_and_nodes_leak_nothing() {
        let mut rng = Rng::with_seed(1);
        let mut resumed = 0;
        for _ in 0..300 {
            let mut now = Instant::now();
            let mut shard = shard(now);
            let session = join(&mut shard, now);
            if rng.bool() {
                shard.closed(now, CONN);
            }
            for _ in 0..60 {
                let carrier = Carrier { shard: ShardId(0), tunnel: rng.u64(1..5) };
                let mut bytes: Vec<u8> = (0..rng.usize(..90)).map(|_| rng.u8(..)).collect();
                let held =
                    shard.sessions.router.cx.clients.find(Slot(0)).and_then(|conn| conn.session.as_ref());
                if rng.bool()
                    && let Some(token) = held.and_then(|session| session.token)
                {
                    let token =
                        if rng.u8(..4) > 0 { token } else { ResumeToken::from_bytes([7; TOKEN_BYTES]) };
                    let ask = Ask {
                        session,
                        token,
                        realm: RealmId::of("realm1"),
                        peer_message_max: rng.u32(..),
                        serializer: Serializer::Json,
                        framing: Framing::WebSocket,
                        origin: crate::Origin::Hidden,
                        who: &[],
                    };
                    bytes = ask.pack();
                }
                let to_holder = ToHolder::from_number(rng.u8(..5)).expect("a kind");
                let to_tunnel = ToTunnel::from_number(rng.u8(..5)).expect("a kind");
                match rng.u8(..5) {
                    0 | 1 => shard.resumption().handle_for_holder(carrier, to_holder, &bytes),
                    2 => shard.resumption().handle_tunnel_message(
                        Far::Shard(ShardId(0)),
                        carrier.tunnel,
                        to_tunnel,
                        &bytes,
                    ),
                    3 => shard.resumption().handle_tunnel_message(
                        Far::Lane(0),
                        carrier.tunnel,
                        to_tunnel,
                        &bytes,
                    ),
                    _ => {
                        _ = shard.resumption().guest_to_holder(
                            (Slot(9), 1 << 60, carrier.tunnel),
                            to_holder,
                            &bytes,
                        )
                    }
                }
                shard.end_input();
                run(&mut shard, now);
            }
            resumed += shard.metrics_mut().get(Counter::SessionsResumed);
            shard.resumption().guest_tunnels_lost(1 << 60);
            (1..5).for_each(|tunnel| {
                shard.resumption().handle_for_holder(
                    Carrier { shard: ShardId(0), tunnel },
                    ToHolder::Gone,
                    &[],
                )
            });
            shard.closed(now, CONN);
            for _ in 0..40 {
                now += Duration::from_secs(5);
                shard.timeout(now);
                run(&mut shard, now);
            }
            assert_eq!(shard.remains(), []);
        }
        assert!(resumed > 300, "{resumed} resumptions");
    }

    /// The valid resumption request for a session.
    fn ask(shard: &Shard, session: u64) -> Ask<'static> {
        let token = shard
            .sessions
            .router
            .cx
            .clients
            .find(Slot(0))
            .and_then(|conn| conn.session.as_ref())
            .and_then(|held| held.token);
        Ask {
            session,
            token: token.expect("it can be resumed"),
            realm: RealmId::of("realm1"),
            peer_message_max: 1 << 24,
            serializer: Serializer::Json,
            framing: Framing::RawSocket,
            origin: crate::Origin::Hidden,
            who: &[],
        }
    }

    #[test]
    fn only_its_own_client_can_resume_a_session() {
        let now = Instant::now();
        let mut shard = shard(now);
        let session = join(&mut shard, now);
        shard.closed(now, CONN);
        run(&mut shard, now);
        let right = ask(&shard, session);
        let token = ResumeToken::from_bytes([7; TOKEN_BYTES]);
        for wrong in [
            Ask { session: session + 1, ..right },
            Ask { token, ..right },
            Ask { realm: RealmId::of("realm2"), ..right },
            Ask { serializer: Serializer::Cbor, ..right },
            Ask { who: b"somebody else", ..right },
        ] {
            shard.resumption().handle_for_holder(
                Carrier { shard: ShardId(0), tunnel: 1 },
                ToHolder::Ask,
                &wrong.pack(),
            );
            assert_eq!(shard.sessions.router.cx.env.metrics.get(Counter::SessionsResumed), 0, "{wrong:?}");
        }
        shard.resumption().handle_for_holder(
            Carrier { shard: ShardId(0), tunnel: 1 },
            ToHolder::Ask,
            &right.pack(),
        );
        assert_eq!(shard.sessions.router.cx.env.metrics.get(Counter::SessionsResumed), 1);
    }

    #[test]
    fn requests_of_other_nodes_are_not_forwarded() {
        let now = Instant::now();
        let mut shard = shard(now);
        let session = join(&mut shard, now);
        let epoch = BootEpoch(2);
        let third = Peer { node: NodeId([3; 16]), epoch, relay: "127.0.0.1:1".to_owned() };
        shard.feed(now, FeedDown::Peers([third].into()));
        let token = ResumeToken::new(&[5; 32], ShardId(0), epoch);
        let ask = Ask { token, ..ask(&shard, session) };
        assert!(
            shard.resumption().holder_of(session, &token).is_some(),
            "a client of this node would be served"
        );
        assert!(shard.resumption().guest_to_holder((Slot(9), 1 << 60, 1), ToHolder::Ask, &ask.pack()));
        assert!(shard.resumption.guests.is_empty() && shard.resumption.tunnels.is_empty());
    }
}
