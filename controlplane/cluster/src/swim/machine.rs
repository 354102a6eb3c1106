//! The membership protocol: filters packets, runs foca and encrypts its output.

mod calls;
pub(super) mod room;

use crate::swim::drop_reason::DropReason;
use crate::swim::fallback::Probe;
use crate::swim::health::Health;
use crate::swim::identity::{CodecError, Identity, Wire};
use crate::swim::member::{Change, Member, State};
use crate::swim::replay::Window;
use crate::swim::seal::Sealer;
use crate::swim::settings::{HINT_BYTES_MAX, Settings};
use crate::swim::timers::Timers;
use bytes::Buf;
use foca::{Codec, Foca, Header, Identity as _, Message, NoCustomBroadcast, Notification};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uuid::Uuid;

#[derive(Debug)]
pub enum Output {
    Send {
        to: SocketAddr,
        packet: Vec<u8>,
    },
    /// To be sent over the node's link, if it is up, because UDP may not reach the node.
    Fallback {
        node: Uuid,
        packet: Vec<u8>,
    },
    Change(Change),
    /// A packet was dropped; `detail` may be empty.
    Dropped {
        from: SocketAddr,
        reason: DropReason,
        detail: String,
    },
    /// The cluster had declared this node down; it rejoins under a new identity.
    Rejoined,
    /// A member that was down or had left is forgotten to make room for a new node.
    Displaced(Member),
}

/// Counters since the start.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    pub received: u64,
    pub sent: u64,
    /// By the order of [`DropReason::ALL`].
    pub dropped: [u64; DropReason::ALL.len()],
    pub probes_failed: u64,
    /// Suspicions of this node that it refuted.
    pub refuted: u64,
    /// Times this process was stalled.
    pub stalls: u64,
    /// Times this node was wrongly declared down.
    pub rejoins: u64,
    /// Packets sent over links because UDP got no answer.
    pub fallbacks: u64,
}

/// Why a node is not forgotten.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ForgetError {
    #[error("there is no such member")]
    Unknown,
    #[error("the member lives; only nodes that are down or have left can be forgotten")]
    Lives,
}

pub struct Swim {
    foca: Foca<Identity, Wire, SmallRng, NoCustomBroadcast>,
    effects: Effects,
    sealer: Sealer,
    windows: BTreeMap<Uuid, Heard>,
    known: BTreeMap<Uuid, Member>,
    /// foca's list at the last comparison, in its order. It spares a look-up of each member for each packet.
    compared: Vec<Option<(Uuid, u64, u32, foca::State)>>,
    /// Forgotten identities, newest first: other nodes may still report them as down.
    forgotten: VecDeque<Identity>,
    refusal: Option<Refusal>,
    seeds: Vec<SocketAddr>,
    /// Seeds an operator has named.
    named: Vec<SocketAddr>,
    probe: Probe,
    /// The node whose packet came over its link: the answers go the same way.
    linked: Option<Uuid>,
    join_at: Instant,
    join_retries: u32,
    alone: bool,
    left: bool,
    /// When a node other than the probed one was last heard.
    heard_at: Instant,
    silence_max: Duration,
    /// Suspicions below this incarnation are refuted already.
    refuted_to: u16,
    generation: u32,
    suspicion: Duration,
    /// When suspects are notified next.
    nudge_at: Option<Instant>,
    /// New members, each with the time of its next greeting and the number of those sent.
    ungreeted: BTreeSet<(Instant, Uuid, u8)>,
    greet_at: Option<Instant>,
    stall_min: Duration,
    stall_grace: Duration,
    forget_after: Duration,
    outputs: VecDeque<Output>,
    counts: Counts,
}

/// Effects that foca requested.
struct Effects {
    now: Instant,
    timers: Timers,
    health: Health,
    sends: Vec<(Identity, Vec<u8>)>,
    probing: Option<Uuid>,
    suspected: bool,
}

impl foca::Runtime<Identity> for &mut Effects {
    /// Not used: changes are found by comparing members, which also finds suspects.
    fn notify(&mut self, _: Notification<'_, Identity>) {}

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.sends.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, timer: foca::Timer<Identity>, after: Duration) {
        let factor = match &timer {
            foca::Timer::ProbeRandomMember(_) => self.health.probe_factor(),
            foca::Timer::SendIndirectProbe { probed_id, .. } => {
                self.probing = Some(probed_id.node);
                self.health.probe_factor()
            }
            foca::Timer::ChangeSuspectToDown { .. } => {
                self.suspected = true;
                self.health.suspicion_factor()
            }
            _ => 1,
        };
        self.timers.set(self.now + after * factor, timer);
    }
}

impl Swim {
    pub fn new(now: Instant, mut settings: Settings) -> Self {
        settings.seeds.truncate(SEEDS_MAX);
        let config = settings.foca();
        let rng = SmallRng::seed_from_u64(settings.seed);
        Self {
            foca: Foca::new(settings.identity.clone(), config, rng, Wire),
            effects: Effects {
                now,
                timers: Timers::default(),
                health: Health::default(),
                sends: vec![],
                probing: None,
                suspected: false,
            },
            sealer: Sealer::new(settings.keys, &settings.env, settings.nonce),
            windows: BTreeMap::new(),
            known: BTreeMap::new(),
            compared: vec![],
            forgotten: VecDeque::new(),
            refusal: None,
            seeds: settings.seeds,
            named: vec![],
            probe: Probe::default(),
            linked: None,
            join_at: now,
            join_retries: 0,
            alone: true,
            left: false,
            heard_at: now,
            silence_max: settings.probe_interval * SILENCE_PROBES,
            refuted_to: 0,
            generation: settings.identity.generation,
            suspicion: settings.suspicion,
            nudge_at: None,
            ungreeted: BTreeSet::new(),
            greet_at: None,
            stall_min: settings.probe_interval / 2,
            stall_grace: settings.probe_timeout,
            forget_after: settings.forget_after,
            outputs: VecDeque::new(),
            counts: Counts::default(),
        }
    }

    /// A datagram has arrived.
    pub fn datagram(&mut self, now: Instant, from: SocketAddr, packet: &[u8]) {
        self.effects.now = now;
        self.counts.received += 1;
        match self.admit(packet) {
            Ok(Some((data, suspected))) => {
                if self.foca.handle_data(&data, &mut self.effects).is_err() {
                    self.drop_packet(from, DropReason::Malformed, String::new());
                }
                if let Some(incarnation) = suspected {
                    self.refute(incarnation);
                }
            }
            Ok(None) => {}
            Err((reason, detail)) => self.drop_packet(from, reason, detail),
        }
        self.settle();
    }

    /// A packet has arrived over the link to `node`, which is at `from`.
    pub fn linked(&mut self, now: Instant, node: Uuid, from: SocketAddr, packet: &[u8]) {
        self.linked = Some(node);
        self.datagram(now, from, packet);
        self.linked = None;
    }

    pub fn timeout(&mut self, now: Instant) {
        self.effects.now = now;
        self.notice_stall();
        while let Some(timer) = self.effects.timers.pop(now) {
            let judged = matches!(timer, foca::Timer::ProbeRandomMember(_));
            let probed = if judged { self.effects.probing.take() } else { None };
            self.effects.suspected = false;
            if self.is_premature(&timer) {
                continue;
            }
            let late = match &timer {
                foca::Timer::SendIndirectProbe { probed_id, .. } => self.probe.late(probed_id.node),
                _ => None,
            };
            // A timer that foca no longer waits for is ignored by it; nothing else can fail.
            let _ = self.foca.handle_timer(timer, &mut self.effects);
            if let Some((to, data)) = late {
                self.fall_back(&to, &data);
            }
            if probed.is_some() {
                self.judge_probe();
            }
        }
        if !self.left && now >= self.join_at {
            self.sweep();
            self.join();
        }
        if self.nudge_at.is_some_and(|at| at <= now) {
            self.nudge();
        }
        if self.greet_at.is_some_and(|at| at <= now) {
            self.greet();
        }
        self.settle();
    }

    /// Takes the addresses found by discovery.
    pub fn found(&mut self, now: Instant, mut seeds: Vec<SocketAddr>) {
        self.effects.now = now;
        seeds.truncate(SEEDS_MAX);
        if seeds != self.seeds {
            self.seeds = seeds;
            self.join_at = now;
            self.join_retries = 0;
        }
    }

    /// See [`View::is_only_seed`](crate::swim::View::is_only_seed).
    pub fn is_only_seed(&self) -> bool {
        let own = self.foca.identity().address;
        let is_own = |it: &SocketAddr| *it == own || (it.ip().is_loopback() && it.port() == own.port());
        !self.seeds.is_empty() && self.seeds.iter().all(is_own)
    }

    /// Adds seeds named by an operator. False: there are too many.
    pub fn ask(&mut self, now: Instant, seeds: &[SocketAddr]) -> bool {
        self.effects.now = now;
        let mut named = self.named.clone();
        named.extend(seeds.iter().filter(|seed| !self.named.contains(seed)));
        if named.len() > SEEDS_MAX {
            return false;
        }
        self.named = named;
        self.join_at = now;
        self.join_retries = 0;
        true
    }

    /// Leaves the cluster. Further calls repeat the announcement, because packets get lost.
    pub fn leave(&mut self, now: Instant) {
        self.effects.now = now;
        let result = if self.left {
            self.foca.gossip(&mut self.effects)
        } else {
            self.left = true;
            let own = self.foca.identity().clone();
            let identity = Identity { leaving: true, ..own.renew().unwrap_or(own) };
            self.foca
                .change_identity(identity, &mut self.effects)
                .and_then(|()| self.foca.leave_cluster(&mut self.effects))
        };
        // Nodes that miss it find out by probing.
        let _ = result;
        self.settle();
    }

    /// Forgets a node that is down or has left; others may still know it.
    pub fn forget(&mut self, now: Instant, node: Uuid) -> Result<(), ForgetError> {
        self.effects.now = now;
        let member = self.known.get(&node).ok_or(ForgetError::Unknown)?;
        if member.state.is_alive() {
            return Err(ForgetError::Lives);
        }
        self.remove(node);
        self.settle();
        Ok(())
    }

    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub fn deadline(&self) -> Option<Instant> {
        let join = (!self.left).then_some(self.join_at);
        [self.effects.timers.deadline(), join, self.nudge_at, self.greet_at].into_iter().flatten().min()
    }

    pub fn identity(&self) -> &Identity {
        self.foca.identity()
    }

    /// The other nodes, by id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.known.values()
    }

    pub fn has_left(&self) -> bool {
        self.left
    }

    /// 0 is healthy, 7 the worst.
    pub fn health_score(&self) -> u32 {
        self.effects.health.score()
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Decrypts and filters a packet for foca; none: it has nothing for foca. Also returns the incarnation of
    /// this node that the sender suspects.
    fn admit(&mut self, packet: &[u8]) -> Result<Option<Admitted>, (DropReason, String)> {
        let bare = |reason| (reason, String::new());
        let malformed = |_| bare(DropReason::Malformed);
        let (number, plain) = self.sealer.open(packet).map_err(bare)?;
        let mut rest = &*plain;
        let short = |_| bare(DropReason::Malformed);
        let (hint, refusal) = match rest.try_get_u8() {
            Ok(0) => (None, None),
            Ok(1) => (Some(rest.try_get_u16().map_err(short)?), None),
            Ok(REFUSAL) => (None, Some(rest.try_get_u16().map_err(short)?)),
            _ => return Err(bare(DropReason::Malformed)),
        };
        let mut header = Wire.decode_header(&mut rest).map_err(malformed)?;
        let own = self.foca.identity().clone();
        let source = header.src.clone();
        if source.node == own.node {
            let other_life = source.epoch != own.epoch;
            return if other_life { Err(bare(DropReason::Own)) } else { Ok(None) };
        }
        source.check_protocol().map_err(|detail| (DropReason::Incompatible, detail))?;
        if self.is_old_news(&source, foca::State::Alive) {
            return Ok(None);
        }
        self.take_number(&source, number).map_err(bare)?;
        if let Some(live) = refusal {
            if header.dst == own {
                self.refused(source.node, live);
            }
            return Ok(None);
        }
        if header.dst.node == own.node && header.dst.epoch > own.epoch {
            self.outlive(header.dst.epoch);
        }
        self.probe.heard(source.node, &header.message);
        let mut updates = self.updates(&header, rest, &own).ok_or_else(|| bare(DropReason::Malformed))?;
        let is_announce = header.message == Message::Announce;
        if header.dst.is_unknown() && is_announce {
            header.dst = own.clone();
        }
        // foca ignores packets for other nodes.
        let is_for_us = header.dst == own || (is_announce && header.dst.node == own.node);
        if is_for_us && !self.find_room(&source, &mut updates) {
            if is_announce {
                self.refuse(&source);
            }
            return Err(bare(DropReason::Full));
        }
        if self.effects.probing != Some(source.node) {
            self.heard_at = self.effects.now;
        }
        let suspicions =
            updates.iter().filter(|update| *update.id() == own && update.state() == foca::State::Suspect);
        let hint = hint.filter(|_| header.dst == own);
        self.note_suspicion(suspicions.map(foca::Member::incarnation).chain(hint).max());
        Ok(Some((encode(&header, &updates).map_err(malformed)?, hint)))
    }

    /// Other nodes know a later epoch of this node: its disk is an old copy, or its clock was set back. They
    /// would drop packets of an earlier epoch as replayed.
    fn outlive(&mut self, epoch: u64) {
        let own = self.foca.identity().clone();
        let Some(epoch) = epoch.checked_add(1).filter(|_| !own.leaving) else { return };
        let identity = Identity { epoch, generation: 0, ..own };
        if self.foca.change_identity(identity, &mut self.effects).is_ok() {
            self.outputs.push_back(Output::Rejoined);
        }
    }

    /// Reads the member updates of a packet, without incompatible members, forgotten ones and earlier epochs
    /// of this node. `None`: the packet is malformed.
    fn updates(
        &self,
        header: &Header<Identity>,
        mut rest: &[u8],
        own: &Identity,
    ) -> Option<Vec<foca::Member<Identity>>> {
        if rest.is_empty() {
            return Some(vec![]);
        }
        if matches!(header.message, Message::Announce | Message::Broadcast) {
            return None;
        }
        let count = rest.try_get_u16().ok()?;
        let mut updates = vec![];
        for _ in 0..count {
            // Bounded by the packet's length.
            let update = Wire.decode_member(&mut rest).ok()?;
            let id = update.id();
            let is_useless = (id.node == own.node && id != own) || id.check_protocol().is_err();
            if !is_useless && !self.is_old_news(id, update.state()) {
                updates.push(update);
            }
        }
        rest.is_empty().then_some(updates)
    }

    fn note_suspicion(&mut self, incarnation: Option<u16>) {
        if let Some(incarnation) = incarnation.filter(|incarnation| *incarnation >= self.refuted_to) {
            self.refuted_to = incarnation.saturating_add(1);
            self.counts.refuted += 1;
            self.effects.health.worse();
        }
    }

    /// Refutes a suspicion reported by the sender of a packet.
    fn refute(&mut self, incarnation: u16) {
        let own = self.foca.identity().clone();
        let suspected = foca::Member::new(own, incarnation, foca::State::Suspect);
        let _ = self.foca.apply_many(std::iter::once(suspected), false, &mut self.effects);
    }

    fn drop_packet(&mut self, from: SocketAddr, reason: DropReason, detail: String) {
        self.counts.dropped[reason as usize] += 1;
        self.outputs.push_back(Output::Dropped { from, reason, detail });
    }

    /// After a stall of this process, gives other nodes more time: their packets still wait in the socket.
    fn notice_stall(&mut self) {
        let late = self.effects.timers.deadline().map(|at| self.effects.now.saturating_duration_since(at));
        if let Some(late) = late.filter(|late| *late > self.stall_min) {
            self.counts.stalls += 1;
            self.effects.health.worse();
            self.effects.timers.delay(late + self.stall_grace);
        }
    }

    /// True when a suspect is not declared down yet: it has refuted the suspicion, or it was heard recently.
    /// The latter extends its time only up to a limit: a node that sends but does not receive is useless to
    /// the cluster.
    fn is_premature(&mut self, timer: &foca::Timer<Identity>) -> bool {
        let foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        let mut states = self.foca.iter_membership_state().filter(|state| state.id() == member_id);
        let waits = |state: &foca::Member<Identity>| {
            state.state() == foca::State::Suspect && state.incarnation() == *incarnation
        };
        if !states.next().is_some_and(waits) {
            return true;
        }
        let Some(window) = self.windows.get(&member_id.node) else { return false };
        let since = self.known.get(&member_id.node).map_or(self.effects.now, |known| known.since);
        let at = (window.heard_at + self.suspicion).min(since + self.suspicion * SUSPICIONS_MAX);
        if at > self.effects.now {
            self.effects.timers.set(at, timer.clone());
            return true;
        }
        false
    }

    /// Updates the health score with the result of the last probe.
    fn judge_probe(&mut self) {
        if !self.effects.suspected {
            self.effects.health.better();
            return;
        }
        self.counts.probes_failed += 1;
        self.nudge_at.get_or_insert(self.effects.now);
        // If no node was heard, the fault is probably ours. With only one other node there is no way to tell.
        let silence = self.effects.now.saturating_duration_since(self.heard_at);
        if silence > self.silence_max && self.foca.num_members() > 1 {
            self.effects.health.worse();
        }
    }

    /// Turns foca's effects into outputs.
    fn settle(&mut self) {
        self.compare();
        for (to, data) in std::mem::take(&mut self.effects.sends) {
            if self.effects.probing == Some(to.node) {
                self.probe.sent(&to, &data);
            }
            if self.linked == Some(to.node) {
                self.fall_back(&to, &data);
                continue;
            }
            let suspected = self.suspected_in(&to);
            let packet = self.seal(suspected, &data);
            self.counts.sent += 1;
            self.outputs.push_back(Output::Send { to: to.address, packet });
            // A suspect has little time, so both paths are tried.
            if suspected.is_some() {
                self.fall_back(&to, &data);
            }
        }
        let alone = self.foca.num_members() == 0;
        if alone && !self.alone {
            self.join_retries = 0;
            self.join_at = self.effects.now + JOIN_PAUSE_MIN;
        }
        self.alone = alone;
    }

    fn fall_back(&mut self, to: &Identity, data: &[u8]) {
        let packet = self.seal(self.suspected_in(to), data);
        self.counts.fallbacks += 1;
        self.outputs.push_back(Output::Fallback { node: to.node, packet });
    }

    /// The suspected incarnation of `to`, if it is suspected.
    fn suspected_in(&self, to: &Identity) -> Option<u16> {
        let known = self.known.get(&to.node)?;
        if known.state != State::Suspect || known.identity != *to {
            return None;
        }
        let mut states = self.foca.iter_membership_state().filter(|state| *state.id() == known.identity);
        states.next().map(foca::Member::incarnation)
    }

    fn seal(&mut self, suspected: Option<u16>, data: &[u8]) -> Vec<u8> {
        let mut plain = Vec::with_capacity(data.len() + HINT_BYTES_MAX);
        match suspected {
            Some(incarnation) => {
                plain.push(1);
                plain.extend_from_slice(&incarnation.to_be_bytes());
            }
            None => plain.push(0),
        }
        plain.extend_from_slice(data);
        self.sealer.seal(&plain)
    }

    /// Reports changes in foca's list of members.
    fn compare(&mut self) {
        let now = self.effects.now;
        let generation = self.foca.identity().generation;
        if generation != std::mem::replace(&mut self.generation, generation) && !self.left {
            self.refuted_to = 0;
            self.counts.rejoins += 1;
            self.outputs.push_back(Output::Rejoined);
        }
        self.compared.resize(self.foca.iter_membership_state().count(), None);
        for (seen, compared) in self.foca.iter_membership_state().zip(&mut self.compared) {
            let identity = seen.id();
            let row = (identity.node, identity.epoch, identity.generation, seen.state());
            if compared.replace(row) == Some(row) {
                continue;
            }
            let state = match seen.state() {
                _ if identity.leaving => State::Left,
                foca::State::Alive => State::Alive,
                foca::State::Suspect => State::Suspect,
                foca::State::Down => State::Down,
            };
            let known = self.known.get(&identity.node);
            let before = known.map(|known| known.state);
            let renewed = known.is_some_and(|known| known.identity != *identity);
            if before == Some(state) && !renewed {
                continue;
            }
            if state == State::Suspect {
                self.nudge_at.get_or_insert(now);
            }
            if before.is_none() && !self.windows.contains_key(&identity.node) {
                self.ungreeted.insert((now, identity.node, 0));
                let soon = now + GREETING_PAUSE;
                self.greet_at = Some(self.greet_at.map_or(now, |at| at.min(soon)));
            }
            let member = Member { identity: identity.clone(), state, since: now };
            self.known.insert(identity.node, member.clone());
            self.outputs.push_back(Output::Change(Change { member, before, renewed }));
        }
    }
}

/// Packets received from one node.
struct Heard {
    window: Window,
    heard_at: Instant,
}

/// Another node has no room for this one.
struct Refusal {
    by: Uuid,
    /// The number of its live members.
    live: usize,
    at: Instant,
}

type Admitted = (Vec<u8>, Option<u16>);

fn encode(header: &Header<Identity>, updates: &[foca::Member<Identity>]) -> Result<Vec<u8>, CodecError> {
    let mut data = vec![];
    Wire.encode_header(header, &mut data)?;
    if !updates.is_empty() {
        data.extend_from_slice(&(updates.len() as u16).to_be_bytes());
        updates.iter().try_for_each(|update| Wire.encode_member(update, &mut data))?;
    }
    Ok(data)
}

/// The first byte of a packet that refuses a node; 0 and 1 begin those for foca.
const REFUSAL: u8 = 2;
/// Most addresses of discovery that are used.
pub const SEEDS_MAX: usize = 64;
/// Probe intervals without any packet before the fault counts as ours.
const SILENCE_PROBES: u32 = 4;
/// Maximum extension of the suspicion time for a suspect that still sends.
const SUSPICIONS_MAX: u32 = 4;
/// A node that is alone asks its seeds this often at first, then less and less often ...
const JOIN_PAUSE_MIN: Duration = Duration::from_millis(500);
/// ... down to this.
const JOIN_PAUSE_MAX: Duration = Duration::from_secs(5);
const GREETING_PAUSE: Duration = Duration::from_millis(50);
