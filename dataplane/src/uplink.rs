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
//! Control planes that speak only [`LINK_PROTOCOL_MIN`] refuse every other version. After such a refusal the
//! data plane offers that version.

use crate::orders::{Orders, away, told};
use crate::uplink::apis::Apis;
use crate::uplink::confirms::Confirms;
use crate::uplink::coordination::Batches;
use crate::uplink::inbox::InboxPackets;
use crate::uplink::policies::Policies;
use base::ids::{BootEpoch, ShardId, ShardSet, SnapshotVersion};
use base::limits::LINK_FRAME_BYTES_MAX;
use model::config::Logins;
use model::metrics::{Counter, Gauge};
use model::security::SecurityChange;
use model::snapshot::Delta;
use model::uplink::{Claim, Down, LINK_PROTOCOL, LINK_PROTOCOL_MIN, Up};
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
/// How much longer than `timeouts.drain` the shards may take to close their connections.
pub const DRAIN_GRACE: Duration = Duration::from_secs(1);
/// Frames that may wait for the socket. When it is full, shard reports wait in their channel.
pub const OUTBOX_FRAMES_MAX: usize = 64;
/// Longest reason sent in `Refused`, bytes.
const REASON_BYTES_MAX: usize = 1_024;
/// How a control plane of any release begins its refusal of a protocol version.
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
    pub drain_timeout: Duration,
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
    /// End the process; `clean` if every shard has drained.
    Exit { clean: bool },
}

/// An update for the login service, in the order of the frames.
#[derive(Debug)]
pub enum LoginChange {
    Security(SecurityChange),
    /// Sends [`FeedDown::Confirm`] to all shards, after the messages that earlier changes caused.
    Confirm {
        number: u64,
    },
    Limits(Logins),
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Drain {
    No,
    Until(Instant),
    Over,
}

#[derive(Debug)]
pub struct Uplink {
    identity: Identity,
    phase: Phase,
    /// The version that `Hello` offers and, after `Welcome`, the one in use.
    protocol: u32,
    drain: Drain,
    drained: ShardSet,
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
    confirms: Confirms,
    orders: Orders,
    batches: Batches,
    inbox: InboxPackets,
    outbox: VecDeque<Vec<u8>>,
    outputs: VecDeque<Output>,
}

impl Uplink {
    /// A uplink that connects at once.
    pub fn new(identity: Identity, now: Instant) -> Self {
        let shards = identity.shards;
        Self {
            identity,
            phase: Phase::Away { retry_at: now },
            protocol: LINK_PROTOCOL,
            drain: Drain::No,
            drained: ShardSet::EMPTY,
            offered: SnapshotVersion::default(),
            taken: vec![SnapshotVersion::default(); shards],
            taken_reported: SnapshotVersion::default(),
            awaiting_reset: ShardSet::EMPTY,
            policies: Policies::default(),
            apis: Apis::default(),
            confirms: Confirms::new(shards),
            orders: Orders::default(),
            batches: Batches::new(),
            inbox: InboxPackets::default(),
            outbox: VecDeque::new(),
            outputs: VecDeque::new(),
        }
    }

    pub fn connect_due(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Away { retry_at } if retry_at <= now)
    }

    /// Whether the uplink is established with this protocol version or a later one.
    pub fn speaks(&self, protocol: u32) -> bool {
        self.is_established() && self.protocol >= protocol
    }

    pub fn connect_failed(&mut self, now: Instant) {
        self.leave(now + RETRY_INTERVAL);
    }

    pub fn connected(&mut self, now: Instant) {
        self.phase = Phase::Greeting { until: now + WELCOME_TIMEOUT };
        self.outbox.clear();
        self.push(&Up::Hello {
            protocol: self.protocol,
            epoch: self.identity.epoch,
            pid: self.identity.pid,
            shards: self.identity.shards as u8,
            version: self.identity.version.clone(),
        });
        self.push(&Up::Listening { listeners: self.identity.listeners.clone() });
        if self.drain != Drain::No {
            self.push(&Up::Draining);
        }
    }

    /// The connection was lost. Unsent frames are dropped; the resync after the next `Welcome` repairs that.
    pub fn disconnected(&mut self, now: Instant) {
        // After a refusal, the time and protocol of the next attempt are already set.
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
            (Down::Refuse { reason }, Phase::Greeting { .. })
                if self.protocol > LINK_PROTOCOL_MIN && reason.starts_with(PROTOCOL_REFUSED) =>
            {
                self.close(now, format!("trying link protocol {LINK_PROTOCOL_MIN} next: {reason}"));
                self.phase = Phase::Away { retry_at: now };
                self.protocol = LINK_PROTOCOL_MIN;
            }
            (Down::Refuse { reason }, _) => {
                self.close(now, format!("the control plane refused the link: {reason}"))
            }
            (Down::Welcome { protocol, .. }, _)
                if !(LINK_PROTOCOL_MIN..=self.protocol).contains(&protocol) =>
            {
                let text = format!(
                    "the control plane answered uplink protocol {} with {protocol}, this data plane speaks \
                     {LINK_PROTOCOL_MIN} to {LINK_PROTOCOL}",
                    self.protocol
                );
                self.close(now, text);
            }
            (Down::Welcome { protocol, pid }, Phase::Greeting { .. }) => {
                tracing::info!(pid, protocol, "linked to the control plane");
                self.protocol = protocol;
                self.phase = Phase::Established { stats_at: now + STATS_INTERVAL };
                self.awaiting_reset = ShardSet::first(self.identity.shards);
                self.taken_reported = SnapshotVersion::default();
                self.forward(FeedDown::Resync);
                self.forward(FeedDown::Stats);
                self.report_taken();
            }
            (Down::Welcome { .. }, _) | (_, Phase::Away { .. } | Phase::Greeting { .. }) => {
                self.close(now, "the control plane sent a frame out of turn".to_owned());
            }
            (down, Phase::Established { .. }) => self.established(now, down),
        }
    }

    /// Handles a frame that may only come after `Welcome`.
    fn established(&mut self, now: Instant, down: Down) {
        let down = match down {
            Down::Peers { peers } => FeedDown::Peers(peers.into()),
            Down::Watch { peers } => FeedDown::Watch(peers.into()),
            Down::Routes { first_seq, changes } => FeedDown::Routes { first_seq, changes: changes.into() },
            Down::Unroute { seq, node } => FeedDown::Unroute { seq, node },
            Down::Revoke { realm, policy, uri } => FeedDown::Revoke { realm, policy, uri: uri.into() },
            Down::Retained { topics } => FeedDown::Retained(topics.into()),
            Down::Stored { shard, numbers, refusal } => {
                let (numbers, refusal) = (numbers.into(), refusal.map(Into::into));
                return self.outputs.push_back(Output::Shard(shard, FeedDown::Stored { numbers, refusal }));
            }
            Down::Answer { shard, number, bytes, more } => {
                return match self.orders.answer(shard, number, bytes, more) {
                    Ok(down) => self.outputs.extend(down.map(|down| Output::Shard(shard, down))),
                    Err(reason) => self.close(now, reason),
                };
            }
            Down::Ask { number, bytes, more } => {
                return match self.orders.ask(number, bytes, more) {
                    Ok(down) => self.outputs.extend(down.map(|down| Output::Shard(ShardId(0), down))),
                    Err(reason) => self.close(now, reason),
                };
            }
            Down::Coordination { shard, bytes, more } => {
                return match self.batches.take(shard, bytes, more) {
                    Ok(output) => self.outputs.extend(output),
                    Err(reason) => self.close(now, reason),
                };
            }
            Down::Inbox { shard, packet } => return self.outputs.push_back(self.inbox.take(shard, packet)),
            Down::Delta(delta) => return self.delta(delta),
            Down::Drain => return self.drain(now),
            Down::Confirm { number } => {
                let number = self.confirms.ask(number);
                return self.outputs.push_back(Output::Logins(LoginChange::Confirm { number }));
            }
            Down::Security { bytes, more } => return self.security(now, bytes, more),
            Down::Snapshot { .. } | Down::Welcome { .. } | Down::Refuse { .. } => return,
        };
        self.forward(down);
    }

    /// Takes a part of a change of rules, users or API specifications.
    fn security(&mut self, now: Instant, bytes: Vec<u8>, more: bool) {
        match self.policies.take(bytes, more) {
            Ok(Some((change, policies))) => {
                if let Some(table) = self.apis.apply(&change) {
                    self.forward(FeedDown::Apis(table));
                }
                // It is known before a shard can ask.
                self.outputs.push_back(Output::Logins(LoginChange::Security(change)));
                policies.into_iter().for_each(|policy| self.forward(FeedDown::Policy(policy)));
            }
            Ok(None) => {}
            Err(reason) => self.close(now, reason),
        }
    }

    fn forward(&mut self, down: FeedDown) {
        self.outputs.push_back(Output::Shards(down));
    }

    /// Whether [`Uplink::reported`] may be called.
    pub fn has_room(&self) -> bool {
        self.outbox.len() < OUTBOX_FRAMES_MAX
    }

    /// Handles a report of a shard. Reports for the control plane are dropped while there is none.
    pub fn reported(&mut self, up: FeedUp) {
        match up {
            FeedUp::Taken { shard, version } => {
                if let Some(taken) = self.taken.get_mut(shard.index()) {
                    *taken = (*taken).max(version);
                    self.report_taken();
                }
            }
            FeedUp::Confirmed { shard, number } => {
                for number in self.confirms.confirmed(shard, number) {
                    self.push(&Up::Confirmed { number });
                }
            }
            FeedUp::Drained { shard } => {
                self.drained = self.drained.with(shard);
                self.finish_drain();
            }
            FeedUp::Order { shard, number, order } => {
                if self.speaks(6) {
                    self.orders.send(shard, number, &order).iter().for_each(|up| self.push(up));
                } else {
                    self.outputs.push_back(Output::Shard(shard, away(number)));
                }
            }
            FeedUp::Told { number, reply } => {
                if self.speaks(6) {
                    told(number, &reply).iter().for_each(|up| self.push(up));
                }
            }
            _ if !self.is_established() => {}
            FeedUp::Coordination { shard, link, requests } => {
                self.batches.frames(shard, link, &requests).iter().for_each(|up| self.push(up));
            }
            FeedUp::Inbox { link, .. } if link != self.inbox.link => {}
            FeedUp::Inbox { shard, packet: Ok(packet), .. } => self.push(&Up::Inbox { shard, packet }),
            FeedUp::Inbox { packet: Err(reason), .. } => self.inbox.fault = Some(reason),
            FeedUp::Stats { shard, cpu, metrics } => {
                let (counters, gauges) = (metrics.counters.to_vec(), metrics.gauges.to_vec());
                self.push(&Up::Stats { shard, cpu, counters, gauges });
            }
            FeedUp::Reached { shard, nodes } => {
                if self.speaks(5) {
                    self.push(&Up::Reached { shard, nodes });
                }
            }
            FeedUp::Retain { shard, number, topic, published_ms, ttl_ms } if self.speaks(9) => {
                self.push(&Up::StoreAt { shard, number, published_ms, ttl_ms, topic: Box::new(topic) });
            }
            FeedUp::Retain { shard, number, topic, ttl_ms, .. } if number != 0 && self.speaks(5) => {
                self.push(&Up::Store { shard, number, ttl_ms, topic: Box::new(topic) });
            }
            FeedUp::Retain { shard, number, topic, ttl_ms, .. } => {
                self.push(&Up::Retain { topic, ttl_ms });
                if number != 0 {
                    // This control plane does not confirm storage, so the request counts as stored once it is
                    // sent.
                    let down = FeedDown::Stored { numbers: [number].into(), refusal: None };
                    self.outputs.push_back(Output::Shard(shard, down));
                }
            }
            FeedUp::ClaimsReset { shard } => {
                self.awaiting_reset = self.awaiting_reset.without(shard);
                self.push(&Up::ClaimsReset { shard });
                if self.speaks(7) {
                    self.outputs.extend(self.batches.open(shard));
                }
            }
            FeedUp::Claims { shard, .. }
            | FeedUp::ClaimsPart { shard, .. }
            | FeedUp::ClaimsEnd { shard, .. }
                if self.awaiting_reset.contains(shard) => {}
            FeedUp::Claims { shard, first_seq, claims } => self.push_claims(shard, Some(first_seq), claims),
            FeedUp::ClaimsPart { shard, claims } => self.push_claims(shard, None, claims),
            FeedUp::ClaimsEnd { shard, seq } => self.push(&Up::ClaimsEnd { shard, seq }),
        }
    }

    pub fn renew(&mut self, renewal: Arc<Renewal>) {
        self.identity.drain_timeout = renewal.config.timeouts.drain;
        self.outputs.push_back(Output::Logins(LoginChange::Limits(renewal.config.logins.clone())));
        self.forward(FeedDown::Renewal(renewal));
    }

    /// Starts the drain; later calls do nothing.
    pub fn drain(&mut self, now: Instant) {
        if self.drain != Drain::No {
            return;
        }
        tracing::info!("draining: sending GOODBYE to all sessions");
        self.drain = Drain::Until(now + self.identity.drain_timeout + DRAIN_GRACE);
        self.forward(FeedDown::Drain);
        if !matches!(self.phase, Phase::Away { .. }) {
            self.push(&Up::Draining);
        }
        self.finish_drain();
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
        if let Drain::Until(until) = self.drain { at.min(until) } else { at }
    }

    /// Handles expired timers.
    pub fn timeout(&mut self, now: Instant) {
        if let Some(reason) = self.inbox.fault.take() {
            self.close(now, reason);
        }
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
        if matches!(self.drain, Drain::Until(until) if until <= now) {
            self.drain = Drain::Over;
            self.outputs.push_back(Output::Exit { clean: false });
        }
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
        self.push(&Up::Refused { version, reason });
    }

    fn report_taken(&mut self) {
        let version = self.taken.iter().copied().min().unwrap_or_default();
        if self.is_established() && version > self.taken_reported {
            self.taken_reported = version;
            self.push(&Up::Taken { version });
        }
    }

    /// Splits the claims into as many frames as they need. A single claim always fits, because its URI is
    /// bounded.
    fn push_claims(&mut self, shard: ShardId, first_seq: Option<u64>, claims: Vec<Claim>) {
        let count = claims.len();
        let up = match first_seq {
            Some(first_seq) => Up::Claims { shard, first_seq, claims },
            None => Up::ClaimsPart { shard, claims },
        };
        let frame = up.encode();
        if frame.len() <= LINK_FRAME_BYTES_MAX || count <= 1 {
            return self.outbox.push_back(frame);
        }
        let (Up::Claims { mut claims, .. } | Up::ClaimsPart { mut claims, .. }) = up else { return };
        let half = claims.split_off(count / 2);
        self.push_claims(shard, first_seq, claims);
        self.push_claims(shard, first_seq.map(|seq| seq + (count / 2) as u64), half);
    }

    fn push(&mut self, up: &Up) {
        self.outbox.push_back(up.encode());
    }

    fn finish_drain(&mut self) {
        let all = ShardSet::first(self.identity.shards);
        // The outbox may hold retained events that are stored nowhere else.
        let is_told = self.outbox.is_empty() || !self.is_established();
        if matches!(self.drain, Drain::Until(_)) && is_told && all.minus(self.drained).is_empty() {
            self.drain = Drain::Over;
            self.outputs.push_back(Output::Exit { clean: true });
        }
    }

    /// Closes the connection, for example after a packet that is not a valid frame.
    pub fn close(&mut self, now: Instant, reason: String) {
        self.leave(now + REFUSED_INTERVAL);
        self.outputs.push_back(Output::Close { reason });
    }

    fn leave(&mut self, retry_at: Instant) {
        self.phase = Phase::Away { retry_at };
        // The next control plane may be of another release.
        self.protocol = LINK_PROTOCOL;
        self.policies.disconnected();
        self.confirms.clear();
        self.outputs.extend(self.batches.close());
        self.outputs.extend(self.inbox.close());
        self.outbox.clear();
        self.outputs.extend(self.orders.lose().map(|(shard, down)| Output::Shard(shard, down)));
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
mod confirms;
mod coordination;
mod inbox;
mod policies;
#[cfg(test)]
mod tests;
