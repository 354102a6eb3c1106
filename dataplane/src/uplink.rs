//! The data plane's side of the uplink: what it reports to the control plane and what it passes to the
//! shards. It does no IO; the driver is [`crate::io::uplink`].
//!
//! ```text
//! packets ─▶ received ─┐                         ┌─▶ poll: to the shards, close, exit
//! shards ──▶ reported ─┼─▶ Uplink (Away, Greeting, ├─▶ frame: to the control plane
//! signals ─▶ drain ────┘        Established)     └─▶ deadline
//! ```
//! Invariants: the versions passed to the shards only grow. Before `Welcome`, only `Hello`, `Listening` and
//! `Draining` are sent. After each `Welcome`, a shard's claims are sent only from its next `ClaimsReset` on,
//! so the control plane never receives part of a set. Rules of realms reach the shards in the order of the
//! frames, so a shard has those of a realm before the snapshot that opens it. The outbox holds at most
//! [`OUTBOX_FRAMES_MAX`] frames plus those of one report.
//!
//! Requests, replies and confirmations name the uplink that they are for, and are dropped if it is gone. The
//! shards learn of the loss, and fail their pending requests themselves.

use crate::uplink::apis::Apis;
use crate::uplink::bans::BanTable;
use crate::uplink::drain::Drain;
pub use crate::uplink::drain::{DRAIN_GRACE, DrainSettings};
use crate::uplink::policies::Policies;
use base::ids::{BootEpoch, ShardId, ShardSet, SnapshotVersion};
use base::limits::LINK_FRAME_BYTES_MAX;
use model::config::Logins;
use model::metrics::{Counter, Gauge};
use model::security::SecurityChange;
use model::security::ban::Bans;
use model::snapshot::Delta;
use model::uplink::{
    Decoder, Down, LINK_PROTOCOL, LINK_PROTOCOL_MIN, ReplyTo, ToControl, ToData, UPGRADE_ADVICE, Up, UplinkId,
};
use shard::Renewal;
use shard::feed::{FeedDown, FeedUp, SharedSnapshot};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const RETRY_INTERVAL: Duration = Duration::from_millis(75);
/// Time before the next attempt after the control plane refused the uplink or sent an invalid frame.
pub const REFUSED_INTERVAL: Duration = Duration::from_secs(1);
/// How long the control plane may take to send `Welcome` once it has accepted the connection.
pub const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);
pub const STATS_INTERVAL: Duration = Duration::from_secs(1);
/// Frames that may wait for the socket. When it is full, shard reports wait in their channel.
pub const OUTBOX_FRAMES_MAX: usize = 64;
/// Longest reason sent in `Refused`, bytes.
const REASON_BYTES_MAX: usize = 1_024;
/// How control planes that are older than release 0.1.0 begin their refusal of our protocol version.
const PROTOCOL_REFUSED: &str = "link protocol ";

/// Describes this data plane in `Hello` and `Listening`.
#[derive(Clone, Debug)]
pub struct Identity {
    pub epoch: BootEpoch,
    pub pid: u32,
    pub shards: usize,
    pub version: String,
    /// (transport name, address) of each listener.
    pub listeners: Vec<(String, String)>,
    pub drain: DrainSettings,
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output {
    /// Send this to every shard.
    Shards(FeedDown),
    /// Send this to one shard.
    Shard(ShardId, FeedDown),
    /// A change for the login thread.
    Logins(LoginChange),
    /// Close the connection. There is no need to call [`Uplink::disconnected`].
    Close { reason: String },
    /// No data plane follows this one, which ends within this time.
    Stopping { within: Duration },
    /// End the process; `clean` if every shard has drained.
    Exit { clean: bool },
}

/// An update for the login service, in the order of the frames.
#[derive(Debug)]
pub enum LoginChange {
    Security(SecurityChange),
    /// Sends [`FeedDown::Confirm`] to all shards, after the messages that earlier changes caused.
    Confirm(ReplyTo),
    Limits(Logins),
    Bans(Bans),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Not connected; the next attempt is at `retry_at`.
    Away { retry_at: Instant },
    /// `Hello` is queued or sent; `Welcome` has not arrived.
    Greeting { until: Instant },
    /// `Welcome` has arrived.
    Established { stats_at: Instant },
}

#[derive(Debug)]
pub struct Uplink {
    identity: Identity,
    phase: Phase,
    /// The current or last connection.
    link: UplinkId,
    /// The version that `Welcome` named.
    protocol: u32,
    drain: Drain,
    /// The latest version passed to the shards.
    offered: SnapshotVersion,
    /// The version that each shard uses.
    taken: Vec<SnapshotVersion>,
    /// The latest version reported in `Taken` on this connection.
    taken_reported: SnapshotVersion,
    /// Shards whose claims are dropped until their next `ClaimsReset`.
    awaiting_reset: ShardSet,
    policies: Policies,
    apis: Apis,
    bans: BanTable,
    /// The latest barrier of this connection that each shard has confirmed.
    confirmed: Vec<Option<u64>>,
    decoder: Decoder,
    outbox: VecDeque<Vec<u8>>,
    outputs: VecDeque<Output>,
}

impl Uplink {
    /// An uplink that connects at once.
    pub fn new(identity: Identity, now: Instant) -> Self {
        let shards = identity.shards;
        Self {
            drain: Drain::new(identity.drain.clone(), shards),
            identity,
            phase: Phase::Away { retry_at: now },
            link: UplinkId(0),
            protocol: LINK_PROTOCOL,
            offered: SnapshotVersion::default(),
            taken: vec![SnapshotVersion::default(); shards],
            taken_reported: SnapshotVersion::default(),
            awaiting_reset: ShardSet::EMPTY,
            policies: Policies::default(),
            apis: Apis::default(),
            bans: BanTable::default(),
            confirmed: vec![None; shards],
            decoder: Decoder::default(),
            outbox: VecDeque::new(),
            outputs: VecDeque::new(),
        }
    }

    pub fn connect_due(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Away { retry_at } if retry_at <= now)
    }

    pub fn link(&self) -> UplinkId {
        self.link
    }

    pub fn connect_failed(&mut self, now: Instant) {
        self.leave(now + RETRY_INTERVAL);
    }

    pub fn connected(&mut self, now: Instant) {
        self.phase = Phase::Greeting { until: now + WELCOME_TIMEOUT };
        self.link.0 += 1;
        let Identity { epoch, pid, shards, version, listeners, .. } = self.identity.clone();
        self.push(Up::Hello { protocol: LINK_PROTOCOL, epoch, pid, shards: shards as u8, version });
        self.push(Up::Listening { listeners });
        if self.drain.has_begun() {
            self.push(Up::Draining);
        }
    }

    /// The connection was lost. Unsent frames are dropped; the resync after the next `Welcome` repairs that.
    pub fn disconnected(&mut self, now: Instant) {
        // After a refusal, the time of the next attempt is already set.
        if !matches!(self.phase, Phase::Away { .. }) {
            self.leave(now + RETRY_INTERVAL);
        }
    }

    /// Whether a snapshot of this version is worth mapping and checking.
    pub fn wants(&self, version: SnapshotVersion) -> bool {
        self.is_established() && version > self.offered
    }

    /// Passes a checked snapshot to the shards, or reports to the control plane why it was refused. Call it
    /// only for versions that [`Uplink::wants`].
    pub fn snapshot(&mut self, version: SnapshotVersion, checked: Result<SharedSnapshot, String>) {
        let own = self.identity.epoch;
        match checked {
            Ok(snapshot) if snapshot.version() != version => {
                let built = snapshot.version().0;
                self.refuse(version, format!("the frame says version {}, the snapshot {built}", version.0));
            }
            Ok(snapshot) if snapshot.epoch() != own => {
                let epoch = snapshot.epoch().0;
                self.refuse(version, format!("built for data plane {epoch:x}, this is {:x}", own.0));
            }
            Ok(snapshot) => {
                self.offered = version;
                self.forward(FeedDown::Snapshot(snapshot));
            }
            Err(reason) => self.refuse(version, reason),
        }
    }

    /// Handles a frame. The driver maps and checks the snapshots of `Snapshot` frames, then calls
    /// [`Uplink::snapshot`].
    pub fn received(&mut self, now: Instant, down: Down) {
        match (down, self.phase) {
            (Down::Refuse { mut reason }, _) => {
                if reason.starts_with(PROTOCOL_REFUSED) {
                    reason = format!("{reason}; {UPGRADE_ADVICE}");
                }
                self.close(now, format!("the control plane refused the link: {reason}"));
            }
            (Down::Welcome { protocol, .. }, _) if protocol < LINK_PROTOCOL_MIN => {
                let reason = format!("the control plane speaks uplink protocol {protocol}; {UPGRADE_ADVICE}");
                self.close(now, reason);
            }
            (Down::Welcome { protocol, .. }, _) if protocol > LINK_PROTOCOL => {
                let what = format!("uplink protocol {LINK_PROTOCOL} with {protocol}");
                self.close(now, format!("the control plane answered {what}"));
            }
            (Down::Welcome { protocol, pid }, Phase::Greeting { .. }) => {
                tracing::info!(pid, protocol, "linked to the control plane");
                self.protocol = protocol;
                self.phase = Phase::Established { stats_at: now + STATS_INTERVAL };
                self.awaiting_reset = ShardSet::first(self.identity.shards);
                self.taken_reported = SnapshotVersion::default();
                self.forward(FeedDown::Linked(self.link));
                self.forward(FeedDown::Stats);
                self.report_taken();
            }
            (Down::Welcome { .. }, _) | (_, Phase::Away { .. } | Phase::Greeting { .. }) => {
                self.close(now, "the control plane sent a frame out of turn".to_owned());
            }
            (down, Phase::Established { .. }) => match self.decoder.down(down) {
                Ok(None) => {}
                Ok(Some(ToData::Frame(down))) => self.established(now, down),
                Ok(Some(ToData::Answers { shard, answers })) => {
                    self.forward_to(shard, FeedDown::Answers(answers))
                }
                Ok(Some(ToData::Order { id, order })) => {
                    self.forward_to(ShardId(0), FeedDown::Order(ReplyTo { link: self.link, id }, order));
                }
                Ok(Some(ToData::Security(change))) => self.security(change),
                Err(error) => self.close(now, error.to_string()),
            },
        }
    }

    /// Handles a frame that may only come after `Welcome`.
    fn established(&mut self, now: Instant, down: Down) {
        let down = match down {
            Down::Peers { peers } => FeedDown::Peers(peers.into()),
            Down::Watch { peers } => FeedDown::Watch(peers.into()),
            Down::Domain { nodes } => FeedDown::Domain(nodes.into()),
            Down::Routes { first_seq, changes } => FeedDown::Routes { first_seq, changes: changes.into() },
            Down::Unroute { seq, node } => FeedDown::Unroute { seq, node },
            Down::Revoke { realm, policy, uri } => FeedDown::Revoke { realm, policy, uri: uri.into() },
            Down::Retained { topics } => FeedDown::Retained(topics.into()),
            Down::Inbox { shard, packet } => return self.forward_to(shard, FeedDown::Inbox(packet)),
            Down::Delta(delta) => return self.delta(delta),
            Down::Drain => return self.drain(now),
            Down::Restart => {
                self.announce_drain();
                return self.drain.restart(now, &mut self.outputs);
            }
            Down::Confirm { number } => {
                let barrier = ReplyTo { link: self.link, id: number };
                return self.outputs.push_back(Output::Logins(LoginChange::Confirm(barrier)));
            }
            // A snapshot that is not wanted. The decoder and `received` take all other frames.
            _ => return,
        };
        self.forward(down);
    }

    /// Applies a change of rules, users, bans or API specifications.
    fn security(&mut self, change: SecurityChange) {
        let (change, policies) = self.policies.apply(change);
        if let Some(table) = self.apis.apply(&change) {
            self.forward(FeedDown::Apis(table));
        }
        if let Some(update) = self.bans.apply(&change) {
            self.outputs.push_back(Output::Logins(LoginChange::Bans(update.bans.clone())));
            self.forward(FeedDown::Bans(Arc::new(update)));
        }
        // It is known before a shard can ask.
        self.outputs.push_back(Output::Logins(LoginChange::Security(change)));
        policies.into_iter().for_each(|policy| self.forward(FeedDown::Policy(policy)));
    }

    fn forward_to(&mut self, shard: ShardId, down: FeedDown) {
        self.outputs.push_back(Output::Shard(shard, down));
    }

    fn forward(&mut self, down: FeedDown) {
        self.outputs.push_back(Output::Shards(down));
    }

    /// Whether [`Uplink::reported`] may be called.
    pub fn has_room(&self) -> bool {
        self.outbox.len() < OUTBOX_FRAMES_MAX
    }

    /// Handles a report of a shard. Reports for the control plane are dropped while there is none.
    pub fn reported(&mut self, now: Instant, up: FeedUp) {
        match up {
            FeedUp::Taken { shard, version } => {
                if let Some(taken) = self.taken.get_mut(shard.index()) {
                    *taken = (*taken).max(version);
                    self.report_taken();
                }
            }
            FeedUp::Drained { shard } => {
                self.drain.shard_has_drained(shard);
                self.finish_drain();
            }
            FeedUp::Shed { shard } => self.drain.shard_has_shed(now, shard, &mut self.outputs),
            _ if !self.is_established() => {}
            FeedUp::Send { link, .. }
            | FeedUp::Close { link, .. }
            | FeedUp::Confirmed { barrier: ReplyTo { link, .. }, .. }
                if link != self.link => {}
            FeedUp::Send { message, .. } => message.encode(self.protocol, &mut self.outbox),
            FeedUp::Close { reason, .. } => self.close(now, reason),
            FeedUp::Confirmed { shard, barrier } => self.confirm(shard, barrier.id),
            FeedUp::Stats { shard, cpu, metrics } => {
                let (counters, gauges) = (metrics.counters.to_vec(), metrics.gauges.to_vec());
                self.push(Up::Stats { shard, cpu, counters, gauges });
            }
            FeedUp::Reached { shard, nodes } => self.push(Up::Reached { shard, nodes }),
            FeedUp::ClaimsReset { shard } => {
                self.awaiting_reset = self.awaiting_reset.without(shard);
                self.push(Up::ClaimsReset { shard });
            }
            FeedUp::Claims { shard, .. }
            | FeedUp::ClaimsPart { shard, .. }
            | FeedUp::ClaimsEnd { shard, .. }
                if self.awaiting_reset.contains(shard) => {}
            FeedUp::Claims { shard, first_seq, claims } => self.push(Up::Claims { shard, first_seq, claims }),
            FeedUp::ClaimsPart { shard, claims } => self.push(Up::ClaimsPart { shard, claims }),
            FeedUp::ClaimsEnd { shard, seq } => self.push(Up::ClaimsEnd { shard, seq }),
        }
    }

    pub fn renew(&mut self, renewal: Arc<Renewal>) {
        self.drain.configure(DrainSettings::of(&renewal.config));
        self.outputs.push_back(Output::Logins(LoginChange::Limits(renewal.config.logins.clone())));
        self.forward(FeedDown::Renewal(renewal));
    }

    /// Starts the drain for a stop; later calls do nothing.
    pub fn drain(&mut self, now: Instant) {
        self.announce_drain();
        self.drain.stop(now, &mut self.outputs);
    }

    fn announce_drain(&mut self) {
        if !self.drain.has_begun() && !matches!(self.phase, Phase::Away { .. }) {
            self.push(Up::Draining);
        }
    }

    /// Whether [`Uplink::poll`] will ask to close the connection.
    pub fn is_closing(&self) -> bool {
        matches!(self.outputs.back(), Some(Output::Close { .. }))
    }

    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The next frame to send. Call [`Uplink::frame_sent`] when the socket has taken it.
    pub fn frame(&self) -> Option<&[u8]> {
        self.outbox.front().map(Vec::as_slice)
    }

    pub fn frame_sent(&mut self) {
        self.outbox.pop_front();
        self.finish_drain();
    }

    /// When to call [`Uplink::timeout`] or connect.
    pub fn deadline(&self) -> Instant {
        let at = match self.phase {
            Phase::Away { retry_at } => retry_at,
            Phase::Greeting { until } => until,
            Phase::Established { stats_at } => stats_at,
        };
        self.drain.deadline().map_or(at, |until| at.min(until))
    }

    /// Handles expired timers.
    pub fn timeout(&mut self, now: Instant) {
        match self.phase {
            Phase::Greeting { until } if until <= now => {
                self.close(now, "the control plane did not send Welcome".to_owned());
            }
            Phase::Established { stats_at } if stats_at <= now => {
                self.phase = Phase::Established { stats_at: now + STATS_INTERVAL };
                self.forward(FeedDown::Stats);
            }
            _ => {}
        }
        self.drain.timeout(now, &mut self.outputs);
    }

    fn is_established(&self) -> bool {
        matches!(self.phase, Phase::Established { .. })
    }

    fn delta(&mut self, delta: Delta) {
        if delta.version <= self.offered {
            return;
        }
        if delta.follows != self.offered {
            let reason = format!("follows version {}, in use is {}", delta.follows.0, self.offered.0);
            return self.refuse(delta.version, reason);
        }
        self.offered = delta.version;
        self.forward(FeedDown::Delta(Arc::new(delta)));
    }

    fn refuse(&mut self, version: SnapshotVersion, mut reason: String) {
        let end = (0..=REASON_BYTES_MAX.min(reason.len())).rev().find(|&end| reason.is_char_boundary(end));
        reason.truncate(end.unwrap_or(0));
        tracing::warn!(version = version.0, reason, "refused a snapshot; the last good one stays in use");
        self.push(Up::Refused { version, reason });
    }

    fn report_taken(&mut self) {
        let version = self.taken.iter().copied().min().unwrap_or_default();
        if self.is_established() && version > self.taken_reported {
            self.taken_reported = version;
            self.push(Up::Taken { version });
        }
    }

    /// Confirms a barrier once all shards have passed it.
    fn confirm(&mut self, shard: ShardId, number: u64) {
        let by_all = |confirmed: &[Option<u64>]| confirmed.iter().copied().min().flatten();
        let before = by_all(&self.confirmed);
        if let Some(confirmed) = self.confirmed.get_mut(shard.index()) {
            *confirmed = Some(number);
        }
        if let Some(number) = by_all(&self.confirmed).filter(|number| Some(*number) > before) {
            self.push(Up::Confirmed { number });
        }
    }

    fn push(&mut self, frame: Up) {
        ToControl::Frame(frame).encode(self.protocol, &mut self.outbox);
    }

    fn finish_drain(&mut self) {
        // The outbox may hold retained events that are stored nowhere else.
        if self.outbox.is_empty() || !self.is_established() {
            self.drain.finish(&mut self.outputs);
        }
    }

    /// Closes the connection, for example after a packet that is not a valid frame.
    pub fn close(&mut self, now: Instant, reason: String) {
        self.leave(now + REFUSED_INTERVAL);
        self.outputs.push_back(Output::Close { reason });
    }

    fn leave(&mut self, retry_at: Instant) {
        if self.is_established() {
            self.forward(FeedDown::LinkLost);
        }
        self.phase = Phase::Away { retry_at };
        self.decoder = Decoder::default();
        self.confirmed.fill(None);
        self.outbox.clear();
        self.finish_drain();
    }
}

const _: () = assert!(REASON_BYTES_MAX < LINK_FRAME_BYTES_MAX / 2);
const _: () = assert!(
    (Counter::ALL.len() + Gauge::ALL.len()) * 8 < LINK_FRAME_BYTES_MAX / 2,
    "the metrics of a shard fit in one frame"
);
const _: () = assert!(base::ids::SHARDS_MAX <= u8::MAX as usize, "Hello counts shards in one byte");

mod apis;
mod bans;
mod drain;
mod policies;
#[cfg(test)]
mod tests;
