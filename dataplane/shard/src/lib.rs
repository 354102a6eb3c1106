//! All state of one core: connections, sessions, routes. Sans-IO: the driver in `io` feeds it and drains it.
//!
//! The driver's turn: hand over what was received (`receive`), accepted, sent, closed and what other shards
//! sent (`mesh_in`), then `poll` until `None`, then move the mesh batches (`mesh_ready`, `take_batch`) and
//! the feed.
//!
//! ```text
//! receive ▶ conn (framing) ▶ wamp|mqtt|gateway ▶ service ▶ broker | dealer ▶ outbound ▶ poll, take_send
//!                                                           │      ▲
//!                                                    mesh_out      mesh_in (other shards)
//! ```
//! Invariants: a slot with a session is in phase `Open`; a subscriber's place in its topic and the topic in
//! its session's table agree; what a peer sends changes only its own connection's phase.

pub(crate) mod config;
pub(crate) mod conn;
pub(crate) mod dispatch;
pub(crate) mod drain;
pub mod feed;
pub(crate) mod gateway;
pub(crate) mod http;
mod machine;
pub(crate) mod mqtt;
pub(crate) mod output;
mod protocols;
pub(crate) mod pushback;
pub(crate) mod resume;
pub mod secrets;
pub(crate) mod service;
pub(crate) mod session;
mod shedding;
pub(crate) mod tls;
pub(crate) mod upkeep;
pub mod usage;
pub(crate) mod wamp;

pub use crate::config::{HttpConfig, Renewal, ResumeConfig, ShardConfig};
use crate::conn::conns::{Conns, Polled};
use crate::conn::mqtt::outbox;
pub use crate::conn::vitals::{Acknowledged, Vitals};
use crate::conn::{Conn, Phase, encryption, vitals};
use crate::drain::Drain;
use crate::feed::{FeedDown, FeedUp};
use crate::gateway::Gateway;
use crate::http::{Serving, Transports};
pub use crate::machine::Machine;
pub use crate::output::{Flow, Output};
use crate::protocols::Protocols;
use crate::resume::{Resuming, Resumption};
use crate::service::procedures::coordination;
use crate::service::users::certificates;
use crate::service::{Sessions, authorizer, bans, endings, questions, users};
use crate::shedding::Shedding;
pub use crate::tls::offload::SendKey;
use crate::upkeep::Upkeep;
use auth::values::Request;
use base::ids::{ShardId, ShardSet};
use model::metrics::{Counter, Gauge, Metrics};
use router::Router;
use router::context::Context;
use router::jobs::{Job, JobRotation};
use router::mesh::Batch;
use std::io;
use std::time::{Duration, Instant};

pub use identity::{ConnId, Origin, Slot};
pub use router::env::pool::{Segment, SendBuf};
pub use router::relay::RelayConfig;
pub use router::relay::output::Dial;
pub use router::relay::tls::{TlsConfig, TlsError};

/// One core's state: its parts, and the dispatch between them.
#[derive(Debug)]
pub struct Shard {
    sessions: Sessions<Protocols>,
    resumption: Resumption,
    transports: Transports,
    gateway: Gateway,
    upkeep: Upkeep,
    shedding: Shedding,
    drain: Drain,
    jobs: JobRotation,
    /// The control plane knows that the shard is drained.
    drain_reported: bool,
}

impl Shard {
    pub fn new(mut config: ShardConfig, now: Instant) -> Self {
        let router = Router::new(config.for_router(), config.relay.take(), Conns::new(config), now);
        Self {
            resumption: Resumption::default(),
            sessions: Sessions::new(router, Protocols::default()),
            transports: Transports::default(),
            gateway: Gateway::default(),
            upkeep: Upkeep::default(),
            shedding: Shedding::default(),
            drain: Drain::default(),
            jobs: JobRotation::default(),
            drain_reported: false,
        }
    }

    #[inline]
    fn cx(&mut self) -> &mut Context<Conns> {
        &mut self.sessions.router.cx
    }

    #[inline]
    fn resumption(&mut self) -> Resuming<'_, Protocols> {
        self.resumption.on(&mut self.sessions)
    }

    #[inline]
    fn transports(&mut self) -> Serving<'_, Protocols> {
        self.transports.on(&mut self.sessions)
    }

    /// True once a drain was asked for and the last connection is gone.
    pub fn is_drained(&self) -> bool {
        let cx = &self.sessions.router.cx;
        cx.env.draining && cx.clients.is_empty() && cx.relay.is_empty() && cx.env.lines.is_settled()
    }

    /// The tables and sums that hold something for a session or a call, and how much. With no session left in
    /// the cluster, what this names has leaked.
    pub fn remains(&self) -> Vec<(&'static str, usize)> {
        let mut all = self.sessions.remains();
        all.push(("client ids", self.sessions.frontends.mqtt.connections()));
        all.extend(self.resumption.remains());
        all.extend(self.gateway.remains());
        all.retain(|(_, count)| *count > 0);
        all
    }

    /// Some work waits for a turn.
    fn has_jobs(&self) -> bool {
        JOBS.iter().any(|job| (job.waits)(self))
    }

    /// One turn's share of the work that waits.
    fn go_on(&mut self) {
        self.cx().env.budget.spare();
        for _ in 0..JOBS.len() {
            if self.cx().env.budget.is_spent() {
                return;
            }
            let job = self.jobs.next(&JOBS);
            if (job.waits)(self) {
                (job.go_on)(self);
                self.sessions.settle();
            }
        }
    }

    /// Hands the metrics to the uplink thread.
    fn report(&mut self) {
        let own = [
            (Gauge::SessionsCarried, self.resumption.tunnels() as u64),
            (Gauge::HttpTransports, self.transports.len() as u64),
            (Gauge::GatewayConnections, self.gateway.len() as u64),
            (Gauge::MqttConnections, self.sessions.frontends.mqtt.connections() as u64),
            (Gauge::SnapshotVersion, self.upkeep.version.0),
        ];
        let gauges = [&self.cx().clients.gauges()[..], &own].concat();
        self.sessions.router.report(&gauges);
    }
}

impl Machine for Shard {
    type Batch = Box<Batch>;

    /// A connection was accepted on `config.listeners[listener]`, or on the relay's if there are no so many.
    /// False: refused, the driver closes it (the shard has already counted it and holds nothing).
    fn accept(&mut self, now: Instant, conn: ConnId, listener: usize, origin: Origin) -> bool {
        let cx = self.cx();
        cx.env.set_now(now);
        if listener == cx.clients.config.listeners.len() {
            return cx.relay.accept(&mut cx.env, conn, origin);
        }
        if cx.env.draining {
            cx.env.metrics.count(Counter::ConnectionsRefused);
            return false;
        }
        if let Some(reason) = cx.clients.has_no_room(&cx.env, listener) {
            cx.env.metrics.count(Counter::ConnectionsRefused);
            cx.clients.log_refusal(&cx.env, origin, &reason);
            return false;
        }
        let mut state = Conn::new(conn, listener as u16, origin, cx.env.tick);
        if !encryption::begin_tls(&mut cx.clients, &cx.env, &mut state) {
            cx.env.metrics.count(Counter::ConnectionsRefused);
            return false;
        }
        if !cx.clients.admit_peer(&mut cx.env, &state) {
            return false;
        }
        cx.env.metrics.count(Counter::ConnectionsAccepted);
        cx.clients.insert(&cx.env, state);
        true
    }

    /// A connection that [`Output::Connect`] asked for is there. False: nobody wants it any more, the driver
    /// closes it.
    fn connected(&mut self, now: Instant, dial: Dial, conn: ConnId) -> bool {
        let cx = self.cx();
        cx.env.set_now(now);
        cx.relay.lane_connected(&mut cx.env, dial, conn)
    }

    /// A connection that [`Output::Connect`] asked for could not be made.
    fn dial_failed(&mut self, now: Instant, dial: Dial, error: &io::Error) {
        let cx = self.cx();
        cx.env.set_now(now);
        cx.relay.lane_dial_failed(&mut cx.env, dial, error);
    }

    /// Bytes came from the peer; they may be changed in place (unmasking).
    fn receive(&mut self, now: Instant, conn: ConnId, bytes: &mut [u8]) -> Flow {
        let cx = self.cx();
        cx.env.set_now(now);
        cx.env.neighbours.fed = ShardSet::EMPTY;
        let tick = cx.env.tick;
        let Some(state) = cx.clients.get(conn) else { return self.receive_from_node(conn, bytes) };
        state.heard(tick);
        let is_encrypted = state.tls.is_some();
        cx.env.metrics.add(Counter::BytesReceived, bytes.len() as u64);
        if is_encrypted {
            return self.receive_encrypted(conn, bytes);
        }
        self.receive_from_client(conn, bytes)
    }

    /// The peer closed, or the connection broke. The shard answers with [`Output::Close`].
    fn closed(&mut self, now: Instant, conn: ConnId) {
        let cx = self.cx();
        cx.env.set_now(now);
        if cx.clients.get(conn).is_some() {
            self.resumption().lose(conn.slot);
        } else {
            cx.relay.closed(&mut cx.env, conn);
        }
        self.end_input();
    }

    /// The connection's bytes to send, after [`Output::Send`].
    fn take_send(&mut self, conn: ConnId) -> SendBuf {
        let Sessions { router: Router { cx, .. }, pushback, meta, .. } = &mut self.sessions;
        let rest = if pushback.has_crowds() { pushback.split(cx, conn) } else { None };
        if meta.is_observing() && cx.clients.get(conn).is_some_and(|it| it.away.is_none()) {
            service::observing::output(&mut self.sessions, conn.slot, None);
        }
        let cx = &mut self.sessions.router.cx;
        let buf = cx.clients.take_queue(&mut cx.env, conn);
        let buf = buf.unwrap_or_else(|| cx.relay.take_send(&mut cx.env, conn));
        if let Some(rest) = rest {
            cx.clients.at(conn.slot).out.append_all(rest);
        }
        self.sessions.relieve(conn.slot);
        self.wake_transports();
        buf
    }

    /// A `SendBuf` went out whole (`ok`), or the connection broke.
    fn sent(&mut self, now: Instant, conn: ConnId, buf: SendBuf, ok: bool) {
        let cx = &mut self.sessions.router.cx;
        cx.env.set_now(now);
        cx.env.pool.recycle(buf);
        let Some(state) = cx.clients.get(conn) else {
            cx.relay.sent(&mut cx.env, conn, ok);
            self.sessions.relieve(conn.slot);
            return self.end_input();
        };
        if state.away.is_some() {
            return cx.clients.last_sent(&mut cx.env, conn, ok);
        }
        let (speaks_http, carries) = (state.http.is_some(), state.phase == Phase::Carrying);
        let awaits_room = state.mqtt.as_ref().is_some_and(|client| client.flow.awaits_room());
        cx.clients.sent(&cx.env, conn.slot, ok);
        if !ok {
            self.resumption().lose(conn.slot);
            return self.end_input();
        }
        if speaks_http {
            self.sent_http(conn.slot);
            self.hold_partial(conn, 0);
            return self.end_input();
        }
        if awaits_room {
            outbox::refill(&mut cx.clients, &mut cx.env, conn.slot);
            return self.end_input();
        }
        if carries {
            self.resumption().tunnel_drained(conn.slot);
        }
        self.resume();
    }

    /// MQTT devices may publish, disconnect and close without reading their answers.
    fn hears_out(&mut self, conn: ConnId) -> bool {
        let clients = &mut self.cx().clients;
        clients.is_read(conn) && clients.is_mqtt(conn.slot)
    }

    /// Takes the kernel's view of a connection, after [`Output::Examine`].
    fn examined(&mut self, now: Instant, conn: ConnId, vitals: Vitals) {
        let cx = &mut self.sessions.router.cx;
        cx.env.set_now(now);
        if !cx.clients.get(conn).is_some_and(|state| state.has_vitals()) {
            return;
        }
        self.sessions.pushback.crowd_examined(cx, conn, vitals);
        if cx.clients.is_mqtt(conn.slot) {
            mqtt::keep_alive::examined(&mut self.sessions, conn, vitals);
            self.end_input();
        } else if vitals::is_dead(&mut cx.clients, &mut cx.env, conn, vitals) {
            self.resumption().lose(conn.slot);
            self.end_input();
        }
    }

    /// The key with which the kernel may encrypt a connection's sends, after [`Output::OffloadTls`].
    fn take_tls_key(&mut self, conn: ConnId) -> Option<SendKey> {
        encryption::tls_of(&mut self.cx().clients, conn)?.take_key()
    }

    /// The kernel has accepted the key, so `take_send` returns plain bytes from now on.
    fn tls_offloaded(&mut self, conn: ConnId) {
        if let Some(tls) = encryption::tls_of(&mut self.cx().clients, conn) {
            tls.offloaded();
        }
    }

    /// Whether the last `take_send` returned the alert that ends TLS.
    fn sends_tls_alert(&mut self, conn: ConnId) -> bool {
        encryption::tls_of(&mut self.cx().clients, conn).is_some_and(|tls| tls.sends_alert())
    }

    /// A batch from another shard; it is emptied and may be kept for reuse.
    fn mesh_in(&mut self, now: Instant, from: ShardId, batch: Box<Batch>) {
        let cx = self.cx();
        cx.env.set_now(now);
        cx.env.metrics.count(Counter::MeshBatches);
        cx.env.neighbours.fed = ShardSet::EMPTY;
        self.mesh_batch(from, &batch);
        self.cx().env.neighbours.keep(batch);
        self.end_input();
    }

    /// The shards something is to be sent to.
    fn mesh_ready(&self) -> ShardSet {
        self.sessions.router.cx.env.neighbours.ready
    }

    /// Takes all that waits for `to`. Only called when the queue to it has room.
    fn take_batch(&mut self, to: ShardId) -> Box<Batch> {
        let batch = self.cx().env.neighbours.take(to);
        self.resume();
        batch
    }

    fn surplus_batch(&mut self) -> Option<Box<Batch>> {
        self.cx().env.neighbours.take_surplus()
    }

    fn refill_batches(&mut self, returned: impl FnOnce() -> Option<Box<Batch>>) {
        let neighbours = &mut self.cx().env.neighbours;
        (!neighbours.has_spare()).then(returned).flatten().into_iter().for_each(|it| neighbours.keep(it));
    }

    fn batch_bytes(batch: &Box<Batch>) -> usize {
        batch.bytes_len()
    }

    /// The queues to these shards are full. Connections that feed them are paused until a later call leaves
    /// them out.
    fn mesh_full(&mut self, now: Instant, full: ShardSet) {
        let env = &mut self.cx().env;
        env.set_now(now);
        env.neighbours.full = full;
        self.resume();
    }

    /// Something from the uplink thread.
    fn feed(&mut self, now: Instant, down: FeedDown) {
        let router = &mut self.sessions.router;
        router.cx.env.set_now(now);
        match down {
            FeedDown::Snapshot(snapshot) => self.upkeep.take_snapshot(&mut self.sessions, &snapshot),
            FeedDown::Delta(delta) => self.upkeep.take_delta(&mut self.sessions, &delta),
            FeedDown::Peers(peers) => self.sessions.meta.take_peers(router, &peers),
            FeedDown::Watch(peers) => router.take_watched(&peers),
            FeedDown::Domain(nodes) => router.cx.env.nodes.set_domain(&nodes),
            FeedDown::Routes { first_seq, changes } => router.take_routes(first_seq, &changes),
            FeedDown::Revoke { realm, policy, uri } => router.revoke(realm, policy, &uri),
            FeedDown::Unroute { seq, node } => {
                if router.take_unroute(seq, node) {
                    self.upkeep.start_sweep();
                }
            }
            FeedDown::Retained(topics) => router.broker.take_retained(&mut router.cx, topics),
            FeedDown::Policy(policy) => self.sessions.take_policy(&policy),
            FeedDown::Bans(update) => bans::take(&mut self.sessions, &update),
            FeedDown::Apis(table) => self.gateway.set_apis(&mut router.cx.clients, table),
            FeedDown::Login(answer) if self.gateway.checks_password_of(answer.conn) => {
                self.gateway.password_checked(&mut self.sessions, *answer);
            }
            FeedDown::Login(answer) => {
                let id = answer.conn;
                match router.cx.clients.get(id).is_some_and(|conn| conn.mqtt.is_some()) {
                    true => mqtt::authenticating::take_login(&mut self.sessions, id.slot, answer.outcome),
                    false => self.sessions.take_login(*answer),
                }
                self.look_for_session();
            }
            FeedDown::Users(changes) => {
                self.resumption().follow_users(&changes);
                users::follow_users(&mut self.sessions, changes);
            }
            FeedDown::Confirm(barrier) => {
                let shard = router.cx.env.me;
                router.cx.env.reports.push_back(FeedUp::Confirmed { shard, barrier });
            }
            FeedDown::Answers(answers) => self.take_answers(&answers),
            FeedDown::Order(to, order) => self.sessions.meta.asked_by_control(router, to, &order),
            FeedDown::Inbox(packet) => mqtt::persistent::take_inbox_packet(&mut self.sessions, &packet),
            FeedDown::Linked(link) => self.set_link(Some(link)),
            FeedDown::LinkLost => self.set_link(None),
            FeedDown::Renewal(renewal) => certificates::renew(&mut self.sessions, &renewal),
            FeedDown::Stats => self.report(),
            FeedDown::Stopping => router.cx.env.is_stopping = true,
            FeedDown::Shed { interval } => self.shedding.begin_stop(now, interval),
            FeedDown::Drain => {
                self.drain.begin(&mut router.cx.env, router.cx.clients.config.timeouts.drain);
                self.continue_drain();
            }
        }
        self.resumption().follow_binding();
        self.end_input();
    }

    /// The next thing for the uplink thread, at most one claims frame's worth. When the channel is full the
    /// driver keeps what it took and calls again only after that was sent; claims wait in the shard up to a
    /// bound and are then replaced by a whole resync.
    fn take_feed(&mut self) -> Option<FeedUp> {
        if let Some(up) = self.sessions.router.take_feed() {
            return Some(up);
        }
        let is_storing = self.sessions.router.broker.retained.is_writing();
        if !self.is_drained() || is_storing || std::mem::replace(&mut self.drain_reported, true) {
            return None;
        }
        self.sessions.router.broker.acks.clear();
        let mut remains = self.remains();
        // Other shards give these back, some after this one is done.
        remains.retain(|(name, _)| !["registrations given", "calls of other shards"].contains(name));
        let shard = self.cx().env.me;
        if !remains.is_empty() {
            tracing::warn!(shard = shard.0, ?remains, "the shard is drained and still holds something");
        }
        Some(FeedUp::Drained { shard })
    }

    fn take_login(&mut self) -> Option<Request> {
        self.sessions.take_login_request()
    }

    /// The next thing to do. Cheap when there is none.
    #[inline]
    fn poll(&mut self) -> Option<Output> {
        loop {
            let cx = &mut self.sessions.router.cx;
            if let Some(output) = cx.clients.take_output() {
                return Some(output);
            }
            if let Some(output) = cx.relay.poll(&mut cx.env) {
                return Some(output.into());
            }
            if !cx.relay.losses.is_empty() {
                self.end_input();
                continue;
            }
            match cx.clients.poll_ready(&cx.env)? {
                Polled::Nothing => {}
                Polled::Output(output) => return Some(output),
                Polled::Http(slot) => self.queued_http(slot),
                Polled::Carried(slot) => self.resumption().carry_on(slot),
            }
        }
    }

    /// When [`Shard::timeout`] must be called at the latest.
    fn deadline(&self) -> Option<Instant> {
        let Router { cx, broker, dealer } = &self.sessions.router;
        let deadlines = [
            self.has_jobs().then_some(cx.env.now),
            cx.clients.postponed.deadline(&cx.env),
            cx.clients.timers.deadline().map(|tick| cx.env.instant_of(tick)),
            cx.relay.deadline(),
            broker.acks.deadline(),
            broker.replay_deadline(),
            dealer.deadline(),
            cx.env.control.deadline(),
            cx.coordination.deadline(),
            self.sessions.deadline(),
            self.shedding.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Time has passed; due timers act.
    fn timeout(&mut self, now: Instant) {
        self.cx().env.set_now(now);
        self.go_on();
        let router = &mut self.sessions.router;
        self.sessions.pushback.end_holds(router);
        self.sessions.meta.end_late_queries(router);
        router.relay_timeout();
        router.broker.end_late_acks(&mut router.cx);
        router.broker.replay_timeout(&mut router.cx);
        self.expire_requests();
        mqtt::takeover::repeat_claims(&mut self.sessions);
        mqtt::takeover::lift_barriers(&mut self.sessions);
        coordination::check_coordination(&mut self.sessions.router);
        self.end_input();
    }

    /// Sets the time of day, since 1970-01-01 UTC. A shard that is not told lives in 1970.
    fn set_clock(&mut self, now: Instant, unix: Duration) {
        self.cx().env.set_clock(now, unix);
    }

    /// Counters of the driver are added here.
    fn metrics_mut(&mut self) -> &mut Metrics {
        &mut self.cx().env.metrics
    }
}

/// The kinds of work that can wait for a later turn.
const JOBS: [Job<Shard>; 27] = [
    Job { waits: Shard::has_due, go_on: Shard::check_due_connections },
    Job {
        waits: |it| it.sessions.router.has_late_calls(),
        go_on: |it| it.sessions.router.dealer.end_late_calls(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.upkeep.taking.is_some(),
        go_on: |it| {
            it.upkeep.take_realms(&mut it.sessions);
            it.resumption().follow_binding();
        },
    },
    Job { waits: |it| it.upkeep.sweep.is_some(), go_on: |it| it.upkeep.sweep_overlays(&mut it.sessions) },
    Job {
        waits: |it| it.sessions.router.broker.retained.has_arrivals(),
        go_on: |it| it.sessions.router.broker.take_arrivals(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.sessions.router.broker.has_replays(),
        go_on: |it| it.sessions.router.broker.continue_replays(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.sessions.router.broker.histories.has_discarded(),
        go_on: |it| it.sessions.router.broker.histories.free_discarded(&mut it.sessions.router.cx.env),
    },
    Job {
        waits: |it| !it.sessions.router.broker.leaving.is_empty(),
        go_on: |it| it.sessions.router.broker.continue_leaving(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.sessions.router.broker.acks.has_ended(),
        go_on: |it| it.sessions.router.broker.answer_ended_acks(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.sessions.router.dealer.has_leaving(),
        go_on: |it| it.sessions.router.dealer.continue_leaving(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| !it.sessions.router.dealer.lost.is_empty(),
        go_on: |it| it.sessions.router.dealer.end_lost_calls(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.sessions.router.broker.has_rechecks(),
        go_on: |it| it.sessions.router.broker.continue_rechecks(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| it.sessions.router.dealer.has_rechecks(),
        go_on: |it| it.sessions.router.dealer.continue_rechecks(&mut it.sessions.router.cx),
    },
    Job {
        waits: |it| endings::has_endings(&it.sessions),
        go_on: |it| endings::end_more_sessions(&mut it.sessions),
    },
    Job {
        waits: |it| users::has_users_to_follow(&it.sessions),
        go_on: |it| {
            users::follow_more_users(&mut it.sessions);
            while let Some(slot) = certificates::recheck_certificates(&mut it.sessions) {
                it.resumption().forget(slot);
            }
        },
    },
    Job {
        waits: |it| users::has_expired_logins(&it.sessions),
        go_on: |it| users::end_expired_logins(&mut it.sessions),
    },
    Job { waits: |it| it.sessions.has_uncounted(), go_on: |it| it.sessions.count_more_sessions() },
    Job {
        waits: |it| !it.sessions.router.dealer.own.bridge_answers.is_empty(),
        go_on: |it| it.gateway.take_forwarded(&mut it.sessions),
    },
    Job {
        waits: |it| questions::has_decisions(&it.sessions),
        go_on: |it| questions::take_decisions(&mut it.sessions),
    },
    Job {
        waits: |it| authorizer::has_ready_queues(&it.sessions),
        go_on: |it| authorizer::release_ready(&mut it.sessions),
    },
    Job { waits: Shard::has_sessions_to_shed, go_on: Shard::shed_sessions },
    Job { waits: |it| it.drain.is_under_way(), go_on: Shard::continue_drain },
    Job { waits: |it| it.resumption.has_lost_tunnels(), go_on: |it| it.resumption().give_up_tunnels() },
    Job { waits: |it| it.resumption.has_expired_sessions(), go_on: |it| it.resumption().end_expired() },
    Job {
        waits: |it| {
            let cx = &it.sessions.router.cx;
            cx.clients.postponed.deadline(&cx.env).is_some_and(|at| at <= cx.env.now)
        },
        go_on: Shard::handle_postponed,
    },
    Job {
        waits: |it| !it.sessions.meta.searches.is_empty(),
        go_on: |it| it.sessions.meta.continue_searches(&mut it.sessions.router),
    },
    Job { waits: |it| !it.sessions.router.cx.left.is_empty(), go_on: |it| it.sessions.free_slots() },
];
