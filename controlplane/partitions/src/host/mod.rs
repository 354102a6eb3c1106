//! [`Partitions`]: the replicas of one node, and the node as a client of all partitions.

mod backup;
mod clients;
mod flushing;
mod incoming;
mod planning;
mod recovery;
mod statuses;
mod view;

pub use backup::{Backup, Restore};

use crate::context::{Context, SharedLog};
use crate::ids::{PartitionId, SetId};
use crate::log::{Disk, EntryId, Log, LogError, ReplicaId, Snapshot};
use crate::machine::Machine;
use crate::peers::Peers;
use crate::replica::{Damaged, Outdated, Replica};
use crate::stream::Arrival;
use crate::values::{Counters, Event, Member, Settings, Tenants};
use crate::wire::{Down, Message, Note, Status};
use base::compact::{append, decode};
use base::ids::NodeId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Mutex;
use std::time::Instant;
use tracing::{error, warn};

/// After any inputs the driver calls [`Self::turn`], takes the flush, the frames and the events, and sleeps
/// until [`Self::deadline`].
pub struct Partitions<M> {
    shared: Shared,
    /// Greater than at any earlier start.
    epoch: u64,
    sets: Sets,
    tenants: Option<Tenants>,
    replicas: BTreeMap<PartitionId, Box<Replica<M>>>,
    damaged: BTreeMap<PartitionId, Damaged>,
    incoming: incoming::Incoming<M>,
    clients: clients::Clients,
    flushing: flushing::Flushing,
    planning: planning::Planning,
    statuses: statuses::Statuses,
    /// Notes from this node to itself.
    loopback: VecDeque<(PartitionId, Note)>,
    counters: Counters,
    rng: fastrand::Rng,
}

/// Each with its tag.
type Sets = BTreeMap<SetId, String>;

/// The owner of a [`Context`].
struct Shared {
    now: Instant,
    wall_ms: u64,
    /// The median clock's lead over this node's.
    ahead_ms: i64,
    beat_at: Instant,
    settings: Settings,
    peers: Peers,
    log: Mutex<SharedLog>,
}

impl Shared {
    fn cx(&self) -> Context<'_> {
        let Self { now, wall_ms, ahead_ms, beat_at, ref settings, ref peers, ref log } = *self;
        Context { now, wall_ms: wall_ms.saturating_add_signed(ahead_ms), beat_at, settings, peers, log }
    }
}

/// The sets, the forgotten nodes and the tenants. Every node stores these, even one without replicas.
type NodeRecord = (Sets, BTreeSet<NodeId>, Option<Tenants>);
const NODE_RECORD: ReplicaId = ReplicaId(0);

impl<M: Machine> Partitions<M> {
    /// Opens the log and its replicas. `seed` must differ at each start.
    pub fn open(
        (now, wall_ms): (Instant, u64),
        (node, epoch): (NodeId, u64),
        settings: Settings,
        (disk, segment_bytes): (Box<dyn Disk + Send>, u64),
        seed: u64,
    ) -> io::Result<Self> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut log = Log::open(disk, segment_bytes, rng.u32(..))?;
        let (sets, forgotten, tenants) = read_node_record(&mut log)?;
        let stored: Vec<_> =
            log.replicas().map(|(id, it)| (id, it.snapshot().is_some() || it.is_suspect())).collect();
        let own = Status {
            run: rng.u64(1..),
            failure_domain: settings.failure_domain.clone(),
            stores: settings.stores,
            tags: settings.tags.clone(),
            ..Status::default()
        };
        let peers = Peers::new(node, own, now, forgotten);
        let mut this = Self {
            shared: Shared { now, wall_ms, ahead_ms: 0, beat_at: now, settings, peers, log: Mutex::new(log) },
            epoch,
            sets,
            tenants,
            replicas: BTreeMap::new(),
            damaged: BTreeMap::new(),
            incoming: incoming::Incoming::new(now),
            clients: Default::default(),
            flushing: Default::default(),
            planning: Default::default(),
            statuses: statuses::Statuses::new(now),
            loopback: VecDeque::new(),
            counters: Counters::default(),
            rng,
        };
        for (id, is_installed) in stored.into_iter().filter(|(id, _)| *id != NODE_RECORD) {
            if is_installed {
                this.sets.entry(PartitionId(id.0).set()).or_default();
                this.open_replica(PartitionId(id.0))?;
            } else {
                this.shared.cx().log().remove(id);
            }
        }
        this.announce();
        Ok(this)
    }

    /// The time of the next inputs.
    pub fn set_time(&mut self, now: Instant, wall_ms: u64) {
        let expected_ms =
            self.shared.wall_ms + now.saturating_duration_since(self.shared.now).as_millis() as u64;
        (self.shared.now, self.shared.wall_ms) = (now, wall_ms);
        if wall_ms.abs_diff(expected_ms) > CLOCK_STEP_MS_MIN {
            let (step_ms, peers) = (wall_ms.wrapping_sub(expected_ms).cast_signed(), &mut self.shared.peers);
            peers
                .others
                .values_mut()
                .flat_map(|peer| &mut peer.ahead_ms)
                .for_each(|it| *it = it.wrapping_sub(step_ms));
            self.shared.ahead_ms = peers.cluster_ahead_ms();
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    pub fn configure(&mut self, settings: Settings) {
        self.shared.peers.own.tags.clone_from(&settings.tags);
        self.shared.peers.own.stores = settings.stores;
        self.shared.settings = settings;
        self.statuses.has_news = true;
    }

    pub fn set_members(&mut self, members: Vec<Member>) {
        let replaced: Vec<_> = members.iter().filter(|it| it.is_replaced).map(|it| it.node).collect();
        let peers = &mut self.shared.peers;
        // Only the balancer needs them, and each partition that it can help has a replica that tells it.
        self.statuses.has_news |= replaced != peers.own.replaced && !peers.own.reports.is_empty();
        (peers.members, peers.own.replaced) = (members, replaced);
        peers.drop_strangers();
        self.statuses.revision += 1;
        self.plan_soon();
    }

    /// Frames to and from a node begin or cease to arrive.
    pub fn set_reachable(&mut self, node: NodeId, is_reachable: bool) {
        let now = self.shared.now;
        let peer = self.shared.peers.entry(now, node);
        peer.stream.discard_frames();
        peer.stream.forget_sender();
        (peer.is_reachable, peer.heard, peer.is_silent, peer.pause) = (is_reachable, now, false, 1);
        self.frames_lost(node, !is_reachable);
        if is_reachable && self.shared.peers.forgotten.remove(&node) {
            self.store_node_record();
        }
    }

    pub fn frame(&mut self, from: NodeId, frame: &[u8]) {
        let Some(peer) = self.shared.peers.others.get_mut(&from).filter(|peer| peer.is_reachable) else {
            return;
        };
        match peer.stream.receive(frame) {
            Ok(Arrival::Late) => return,
            Ok(arrival) => {
                peer.heard = self.shared.now;
                if std::mem::take(&mut peer.is_silent) {
                    self.follow_peer(from);
                }
                if arrival == Arrival::AfterGap {
                    self.frames_lost(from, false);
                }
            }
            Err(_) => return self.refuse_frame(from),
        }
        while let Some(message) =
            self.shared.peers.others.get_mut(&from).and_then(|it| it.stream.next_message())
        {
            match message {
                Ok(message) => self.message(from, message),
                Err(_) => self.refuse_frame(from),
            }
        }
    }

    fn refuse_frame(&mut self, node: NodeId) {
        self.counters.frames_refused += 1;
        if self.counters.frames_refused.is_power_of_two() {
            warn!(%node, "refused an unreadable frame about partitions");
        }
        self.end_attachments(node, false);
    }

    fn frames_lost(&mut self, node: NodeId, is_unreachable: bool) {
        self.shared.peers.others.get_mut(&node).into_iter().for_each(|peer| peer.is_status_current = false);
        self.shared.peers.send(node, &Message::Lost);
        self.follow_peer(node);
        self.end_attachments(node, is_unreachable);
    }

    fn end_attachments(&mut self, node: NodeId, is_unreachable: bool) {
        self.replicas
            .values_mut()
            .for_each(|replica| replica.peer_lost(self.shared.cx(), node, is_unreachable));
        self.clients.detach_from(node);
        self.send_status(node);
    }

    fn message(&mut self, from: NodeId, message: Message) {
        match message {
            Message::Status(status) if status.is_valid() => self.take_status(from, *status),
            Message::Status(_) => self.refuse_frame(from),
            Message::Beat { wall_ms, pause } => {
                let ahead_ms = wall_ms.wrapping_sub(self.shared.wall_ms).cast_signed();
                self.shared
                    .peers
                    .others
                    .get_mut(&from)
                    .into_iter()
                    .for_each(|it| (it.ahead_ms, it.pause) = (Some(ahead_ms), pause.max(1)));
            }
            Message::Lost => self.end_attachments(from, false),
            Message::Forget(node) => self.note_forgotten(node),
            Message::About(id, note) => self.note(from, id, note),
        }
    }

    fn note(&mut self, node: NodeId, id: PartitionId, note: Note) {
        let (cx, replica) = (self.shared.cx(), self.replicas.get_mut(&id));
        match (note, replica) {
            (Note::Raft { generation, from, message }, Some(it))
                if it.state.placement.generation == generation =>
            {
                if let Err(Outdated) = it.message(cx, (from, node), message) {
                    error!(partition = %id, "this node's log was set back; fetching the replica anew");
                    self.retire(id);
                    self.damaged.insert(id, Damaged::default());
                }
            }
            (Note::Up(number, up), Some(replica)) => replica.up(cx, node, number, up),
            (Note::Order(order), Some(replica)) => replica.order(order),
            (Note::Up(number, _), None) => self.post(node, id, Note::Down(number, Down::Detached)),
            (Note::Down(number, down), _) => self.clients.down(cx.now, id, (node, number), down),
            (Note::Snapshot(offer), _) => self.take_offer(node, id, *offer),
            (Note::Fetch { spans, is_for_snapshot }, _) => self.serve_fetch(node, id, spans, is_for_snapshot),
            (Note::Pieces(pieces), _) => self.take_pieces(node, id, pieces),
            (Note::Recover, _) => self.recover_if_lost(id),
            (Note::Raft { .. } | Note::Order(_), _) => {}
        }
    }

    fn post(&mut self, to: NodeId, id: PartitionId, note: Note) {
        if to == self.shared.peers.node {
            self.loopback.push_back((id, note));
        } else {
            self.shared.peers.send(to, &Message::About(id, note));
        }
    }

    /// Takes a replica out of service. Its log stays.
    fn retire(&mut self, id: PartitionId) {
        self.damaged.remove(&id);
        self.replicas.remove(&id);
        self.statuses.has_news = true;
    }

    /// Has all leading machines served at the next turn, because their facts have changed.
    pub fn wake_leaders(&mut self) {
        self.replicas.values_mut().for_each(|replica| replica.is_due |= replica.leads());
    }

    /// Does the work of the timers and the inputs so far, up to a bound.
    pub fn turn(&mut self, facts: &M::Facts) {
        let is_beat_due = self.beat();
        self.tend_incoming();
        self.tend_damaged();
        self.plan();
        self.attach_clients();
        self.take_loopback();
        self.step_replicas(facts);
        // A node must know of a replica before it gets that replica's messages.
        self.announce();
        let outboxes = self.replicas.iter_mut().filter(|(_, replica)| !replica.outbox.is_empty());
        for (id, notes) in outboxes.map(|(id, it)| (*id, std::mem::take(&mut it.outbox))).collect::<Vec<_>>()
        {
            notes.into_iter().for_each(|(to, note)| self.post(to, id, note));
        }
        self.take_loopback();
        if is_beat_due {
            self.send_beats();
        }
        self.tend_log();
    }

    fn take_loopback(&mut self) {
        while let Some((id, note)) = self.loopback.pop_front() {
            self.note(self.shared.peers.node, id, note);
        }
    }

    /// Threads are started only for work that takes much longer than starting them.
    fn step_replicas(&mut self, facts: &M::Facts) {
        let cx = self.shared.cx();
        let flushed = cx.log().flushed();
        let mut due: Vec<_> =
            self.replicas.values_mut().filter(|it| it.needs_step(cx.now, flushed)).collect();
        // One command can be long, so the replicas take turns at coming first.
        let first = self.rng.usize(..due.len().max(1));
        due.rotate_left(first);
        let step = |share: &mut [&mut Box<Replica<M>>]| {
            share.iter_mut().fold(0, |work, replica| work + replica.step(cx, facts, work < TURN_WORK_MAX));
        };
        let threads = match cx.settings.threads {
            1 => 1,
            most => {
                (due.iter().map(|replica| replica.load()).sum::<usize>() / THREAD_LOAD_MIN).clamp(1, most)
            }
        };
        if threads == 1 || due.len() < 2 {
            step(&mut due);
        } else {
            let share = due.len().div_ceil(threads);
            let (own, others) = due.split_at_mut(share);
            std::thread::scope(|scope| {
                others.chunks_mut(share).for_each(|share| _ = scope.spawn(|| step(share)));
                step(own);
            });
        }
        for replica in due {
            self.statuses.has_news |= std::mem::take(&mut replica.has_news);
            self.counters.elections_won += std::mem::take(&mut replica.elections_won);
            self.counters.damaged += std::mem::take(&mut replica.repairs.found);
            self.statuses.has_figures = true;
        }
    }

    /// Offers each node's frames to `send` until it refuses one. Returns whether any are left.
    pub fn transmit(&mut self, send: impl FnMut(NodeId, Bytes) -> bool) -> bool {
        self.shared.peers.transmit(self.epoch, send)
    }

    /// Events that are not taken hold back the later ones of their partition.
    pub fn poll_event(&mut self) -> Option<(PartitionId, Event)> {
        let (id, event, receipt) = self.clients.poll()?;
        receipt.into_iter().for_each(|(to, note)| self.post(to, id, note));
        Some((id, event))
    }

    pub fn has_events(&self) -> bool {
        self.clients.has_events()
    }

    pub fn deadline(&self) -> Option<Instant> {
        let (now, flushed) = (self.shared.now, self.shared.cx().log().flushed());
        if !self.loopback.is_empty()
            || self.statuses.has_news
            || self.replicas.values().any(|replica| replica.needs_step(now, flushed))
        {
            return Some(now);
        }
        let replicas = self.replicas.values().filter_map(|replica| replica.deadline());
        let repairs = self.damaged.values().filter_map(|damaged| damaged.repairs.deadline());
        let parts = [
            self.statuses_deadline(),
            self.incoming.deadline(),
            self.clients.deadline(),
            self.flushing_deadline(),
            self.planning.at,
        ];
        replicas.chain(repairs).chain(parts.into_iter().flatten()).min()
    }

    fn store_node_record(&mut self) {
        let record = (self.sets.clone(), self.shared.peers.forgotten.clone(), self.tenants.clone());
        write_node_record(&mut self.shared.cx().log(), &record);
        self.statuses.has_news = true;
    }
}

fn write_node_record(log: &mut SharedLog, record: &NodeRecord) {
    let mut state = Vec::new();
    append(&mut state, record);
    log.create(NODE_RECORD);
    let snapshot =
        Snapshot { last: EntryId { index: 1, term: 1 }, state: &state, live: Vec::new(), keep_from: 2 };
    log.compact(NODE_RECORD, snapshot).expect("the record is new and small");
}

/// A damaged record reads as empty: the replicas name the sets too, and other nodes their tags.
fn read_node_record(log: &mut SharedLog) -> io::Result<NodeRecord> {
    let Some((_, span)) = log.replica(NODE_RECORD).and_then(|it| it.snapshot()) else {
        return Ok(Default::default());
    };
    let mut bytes = Vec::new();
    match log.read(NODE_RECORD, span, &mut bytes) {
        Ok(()) => Ok(decode(&mut &bytes[..]).unwrap_or_default()),
        Err(LogError::Disk(error)) => Err(error),
        Err(_) => Ok(Default::default()),
    }
}

/// About 20 ms.
const TURN_WORK_MAX: usize = 200_000;
const CLOCK_STEP_MS_MIN: u64 = 1_000;
/// Bytes of entries that are worth a thread.
const THREAD_LOAD_MIN: usize = 64 << 10;
