//! Payloads from other replicas: for a snapshot, or in place of damaged ones.
//!
//! ```text
//! leader ─ Snapshot ▶ member ─ Fetch ▶ leader ─ Pieces ▶ member ... ─ installs, and answers as Raft does
//! ```
//! The member fetches only what it lacks, at the node's rate, so a transfer that is begun again goes on.

use crate::host::Partitions;
use crate::ids::PartitionId;
use crate::log::Span;
use crate::machine::Machine;
use crate::replica::Replica;
use crate::snapshot::State;
use crate::wire::{Note, Offer, Piece};
use base::ids::NodeId;
use consensus::engine::MemberId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tracing::warn;

pub struct Incoming<M> {
    transfers: BTreeMap<PartitionId, Transfer<M>>,
    /// The rate allows the next fetch at this time.
    fetch_at: Instant,
    /// The member ids of the replicas that this run has created. None is created twice.
    created: BTreeSet<MemberId>,
}

struct Transfer<M> {
    leader: NodeId,
    offer: Offer,
    state: State<M>,
    /// The last one is next.
    unchecked: Vec<Span>,
    asked: BTreeSet<Span>,
    /// When to ask, or to ask again.
    ask_at: Instant,
    progress_at: Instant,
}

impl<M> Incoming<M> {
    pub fn new(now: Instant) -> Self {
        Self { transfers: BTreeMap::new(), fetch_at: now, created: BTreeSet::new() }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.transfers.values().map(|transfer| transfer.ask_at).min()
    }

    pub fn cancel(&mut self, id: PartitionId) {
        self.transfers.remove(&id);
    }

    pub fn has(&self, id: PartitionId) -> bool {
        self.transfers.contains_key(&id)
    }
}

impl<M: Machine> Partitions<M> {
    pub(super) fn take_offer(&mut self, leader: NodeId, id: PartitionId, mut offer: Offer) {
        let (now, peers, placement) = (self.shared.now, &self.shared.peers, offer.placement.clone());
        let Some(member) = placement.roster.member_of(peers.node).filter(|_| placement.roster.is_valid())
        else {
            return;
        };
        let own = self.replicas.get(&id).map(|replica| &replica.state);
        let applied = own.filter(|state| state.member == member.id).map(|state| state.applied.index);
        let is_invited = !member.is_voter
            && placement.moving.is_some_and(|it| (it.to, it.run) == (Some(peers.node), peers.own.run))
            && own.is_none_or(|state| state.placement.version() < placement.version())
            && !self.incoming.created.contains(&member.id);
        if applied.is_none() && !is_invited {
            return;
        }
        let Some(machine) = M::load(id, &std::mem::take(&mut offer.state).0) else {
            return self.refuse_frame(leader);
        };
        if applied.is_none() {
            let mut log = self.shared.cx().log();
            // Payloads of an earlier try stay; an earlier replica goes.
            if log.replica(id.replica()).is_none_or(|it| it.snapshot().is_some() || it.is_suspect()) {
                log.create(id.replica());
            }
            drop(log);
            self.retire(id);
        }
        let mut unchecked = machine.live();
        unchecked.retain(|span| Some(span.index) > applied);
        unchecked.sort_unstable_by(|one, other| other.cmp(one));
        unchecked.dedup();
        self.replicas.get_mut(&id).into_iter().for_each(|replica| replica.is_receiving = true);
        let state = State { member: member.id, placement, applied: offer.last, machine };
        let transfer = Transfer {
            leader,
            offer,
            state,
            unchecked,
            asked: BTreeSet::new(),
            ask_at: now,
            progress_at: now,
        };
        self.incoming.transfers.insert(id, transfer);
    }

    pub(super) fn tend_incoming(&mut self) {
        let now = self.shared.now;
        let due = self.incoming.transfers.iter().filter(|(_, transfer)| transfer.ask_at <= now);
        let mut due: Vec<_> = due.map(|(id, transfer)| (transfer.progress_at, *id)).collect();
        due.sort_unstable();
        for (_, id) in due {
            let Some(mut transfer) = self.incoming.transfers.remove(&id) else { continue };
            if transfer.asked.is_empty() && transfer.unchecked.is_empty() {
                self.install(id, transfer);
            } else if transfer.progress_at + PATIENCE <= now && !transfer.asked.is_empty() {
                self.replicas.get_mut(&id).into_iter().for_each(|replica| replica.is_receiving = false);
            } else {
                self.fetch(id, &mut transfer);
                self.incoming.transfers.insert(id, transfer);
            }
        }
    }

    /// An empty request tells the leader that the transfer goes on.
    fn fetch(&mut self, id: PartitionId, transfer: &mut Transfer<M>) {
        let (cx, mut scratch) = (self.shared.cx(), Vec::new());
        transfer.ask_at = cx.now + ASK_PERIOD;
        if transfer.asked.is_empty() && cx.now < self.incoming.fetch_at {
            transfer.ask_at = transfer.ask_at.min(self.incoming.fetch_at);
        } else if transfer.asked.is_empty() && cx.can_write() {
            let (mut log, mut checked_bytes, mut asked_bytes) = (cx.log(), 0, 0);
            while checked_bytes < FETCH_BYTES.min(cx.settings.move_rate)
                && let Some(span) = transfer.unchecked.pop()
            {
                checked_bytes += u64::from(span.bytes) + SPAN_BYTES;
                if log.read(id.replica(), span, &mut scratch).is_err() {
                    transfer.asked.insert(span);
                    asked_bytes += u64::from(span.bytes);
                }
            }
            let pause = Duration::from_secs_f64(asked_bytes as f64 / cx.settings.move_rate as f64);
            (self.incoming.fetch_at, transfer.progress_at) = (cx.now + pause, cx.now);
            transfer.ask_at = if transfer.asked.is_empty() { cx.now } else { transfer.ask_at };
        }
        let spans = transfer.asked.iter().copied().collect();
        self.post(transfer.leader, id, Note::Fetch { spans, is_for_snapshot: true });
    }

    fn install(&mut self, id: PartitionId, Transfer { leader, offer, state, .. }: Transfer<M>) {
        let cx = self.shared.cx();
        self.counters.snapshots_installed += 1;
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.is_receiving = false;
            if replica.state.member == state.member {
                replica.install(cx, leader, &offer, Some(state));
            }
        } else if !self.damaged.contains_key(&id) && self.incoming.created.insert(state.member) {
            let written = state.prepare(id)(&mut cx.log());
            let Ok(bytes) = written else { return };
            let mut replica = Box::new(Replica::new(cx, id, (state, bytes), Vec::new(), self.rng.u64(..)));
            replica.install(cx, leader, &offer, None);
            self.replicas.insert(id, replica);
        }
    }

    pub(super) fn serve_fetch(
        &mut self,
        node: NodeId,
        id: PartitionId,
        spans: Vec<Span>,
        is_for_snapshot: bool,
    ) {
        let (cx, replica) = (self.shared.cx(), self.replicas.get_mut(&id));
        // Only the payloads of a transfer are known to be live.
        let mut sender =
            replica.and_then(|it| (is_for_snapshot && it.keep_transfer(cx.now, node)).then_some(it));
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        for span in spans {
            if bytes > 2 * FETCH_BYTES {
                break;
            }
            let mut data = Vec::new();
            let is_found = cx.log().read(id.replica(), span, &mut data).is_ok();
            bytes += data.len() as u64;
            let piece = match &mut sender {
                _ if is_found => Piece::Data(data.into()),
                Some(replica) if replica.repairs.is_lost(span) => Piece::Lost,
                Some(replica) => {
                    replica.repairs.want(cx.now, span);
                    Piece::Missing
                }
                None => Piece::Missing,
            };
            pieces.push((span, piece));
        }
        if !pieces.is_empty() {
            self.post(node, id, Note::Pieces(pieces));
        }
    }

    pub(super) fn take_pieces(&mut self, node: NodeId, id: PartitionId, pieces: Vec<(Span, Piece)>) {
        let cx = self.shared.cx();
        let mut transfer = self.incoming.transfers.get_mut(&id).filter(|transfer| transfer.leader == node);
        let replica = self.replicas.get_mut(&id).map(|replica| {
            replica.is_due = true;
            &mut replica.repairs
        });
        let mut repairs = replica.or(self.damaged.get_mut(&id).map(|damaged| &mut damaged.repairs));
        for (span, piece) in pieces {
            let asker = transfer.as_deref_mut().filter(|transfer| transfer.asked.contains(&span));
            let mender = repairs.as_deref_mut().filter(|repairs| repairs.is_wanted(span));
            let (is_wanted, is_lost) = (asker.is_some() || mender.is_some(), matches!(piece, Piece::Lost));
            let is_stored = is_wanted
                && matches!(piece, Piece::Data(data) if cx.log().put(id.replica(), span, &data.0).is_ok());
            if let Some(transfer) = asker.filter(|_| is_stored || is_lost) {
                self.counters.fetched_bytes += u64::from(span.bytes);
                transfer.asked.remove(&span);
                transfer.progress_at = cx.now;
                transfer.ask_at = if transfer.asked.is_empty() { cx.now } else { transfer.ask_at };
            }
            match mender {
                Some(repairs) if is_stored => {
                    warn!(partition = %id, from = %node, "repaired a damaged record; check this node's disk");
                    repairs.repaired(span);
                    self.counters.repaired += 1;
                }
                Some(repairs) => repairs.missing_on(node, span),
                None => {}
            }
        }
    }
}

const FETCH_BYTES: u64 = 1 << 20;
/// The cost of a span beside its bytes.
const SPAN_BYTES: u64 = 128;
const ASK_PERIOD: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(10);
