//! The engine on TiKV's `raft`. That crate panics on input it does not expect, so none is let through.
//!
//! Only a leader is ticked: the crate's election timer takes no seed, so it would not replay.

use crate::engine::log::Log;
use crate::engine::message::{export, export_entries, import, import_entry, import_roster};
use crate::engine::{HardState, Input, Position, Start, Work};
use crate::roster::{MemberId, Roster};
use crate::values::{NUMBER_MAX, PIECE_BYTES};
use crate::wire::{Blob, Entry};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Message, MessageType};
use raft::{Config, INVALID_ID, RaftState, RawNode, ReadState, SnapshotStatus, StateRole};

/// Raft without clock, chance or disk. Inputs that do not fit its state are ignored.
pub struct Engine {
    node: RawNode<Log>,
    /// The last work that changed the log, until it is durable.
    unflushed: Option<u64>,
}

impl Engine {
    pub fn start(start: Start<'_>) -> Self {
        let base = start.snapshot_index;
        let mut initial = RaftState { conf_state: import_roster(start.roster), ..RaftState::default() };
        initial.hard_state.term = start.hard.term.max(start.snapshot_term).max(1);
        initial.hard_state.vote = start.hard.vote;
        initial.hard_state.commit = start.hard.commit.clamp(base, base + start.entries.len() as u64);
        let config = Config {
            id: start.member,
            applied: base,
            heartbeat_tick: 1,
            election_tick: start.quorum_ticks.max(2),
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: PIECE_BYTES as u64,
            max_inflight_msgs: BATCHES_IN_FLIGHT_MAX,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            ..Config::default()
        };
        let log = Log::new(
            initial,
            (base, start.snapshot_term),
            start.entries.into_iter().map(import_entry).collect(),
        );
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, log, &logger).expect("member id and roster are valid");
        Self { node, unflushed: None }
    }

    fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// A node may win an election only with its log flushed and its snapshot applied.
    fn may_win(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.node.raft.promotable()
            && self.unflushed.is_none()
            && log.persisted == log.last_index()
            && log.applied + 1 >= log.first_index()
    }

    fn step(&mut self, message: Message) {
        let raft = &self.node.raft;
        let last_index = raft.raft_log.last_index();
        let fits = match message.msg_type {
            MessageType::MsgHeartbeat => message.term < raft.term || message.commit <= last_index,
            MessageType::MsgAppendResponse => message.term != raft.term || message.index <= last_index,
            MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgTimeoutNow => self.may_win(),
            _ => true,
        };
        if fits && ![INVALID_ID, raft.id].contains(&message.from) && (1..NUMBER_MAX).contains(&message.term) {
            // The only error left is a reply from a former member.
            let _ = self.node.step(message);
        }
    }

    pub fn handle(&mut self, input: Input<'_>) {
        match input {
            Input::Message(from, message) => {
                import(from, message).into_iter().for_each(|valid| self.step(valid))
            }
            Input::Snapshot { from, term, index, log_term, roster } => {
                let mut message =
                    Message { msg_type: MessageType::MsgSnapshot, from, term, ..Message::default() };
                let metadata = message.mut_snapshot().mut_metadata();
                (metadata.index, metadata.term) = (index, log_term);
                metadata.set_conf_state(import_roster(roster));
                self.step(message);
            }
            // After a success the member's reply has already ended the wait, and this changes nothing.
            Input::SnapshotEnded(member) => self.node.report_snapshot(member, SnapshotStatus::Failure),
            Input::Tick if self.leads() => _ = self.node.tick(),
            Input::Campaign if self.may_win() => _ = self.node.campaign(),
            Input::Transfer(member) if self.leads() => self.node.transfer_leader(member),
            Input::Confirm(number) if self.leads() => self.node.read_index(number.to_le_bytes().to_vec()),
            Input::Tick | Input::Campaign | Input::Transfer(_) | Input::Confirm(_) => {}
            Input::ForgetLeader => {
                let term = self.node.raft.term;
                self.node.raft.become_follower(term, INVALID_ID);
            }
            Input::Flushed(number) => {
                self.unflushed.take_if(|last| *last <= number);
                self.node.on_persist_ready(number);
            }
            Input::Applied(index) => {
                let log = &self.node.raft.raft_log;
                if log.applied < index && index <= log.persisted {
                    self.node.advance_apply_to(index);
                }
            }
            Input::Compact { index, keep } => self.node.mut_store().compact(index, keep),
        }
    }

    /// Appends to a leader's log. False when it takes nothing now.
    pub fn append(&mut self, data: Vec<Blob>, is_roster: bool) -> bool {
        let is_open = self.leads() && self.node.raft.lead_transferee.is_none();
        let raft = &mut self.node.raft;
        let entry = |data| import_entry(Entry { index: 0, term: 0, is_roster, data });
        let mut entries: Vec<_> = data.into_iter().map(entry).collect();
        if !is_open || (is_roster && raft.has_pending_conf()) || !raft.append_entry(&mut entries) {
            return false;
        }
        if is_roster {
            raft.pending_conf_index = raft.raft_log.last_index();
        }
        raft.bcast_append();
        true
    }

    /// Puts a committed roster in force. False when it changes more than one member.
    pub fn reconfigure(&mut self, old: &Roster, new: &Roster) -> bool {
        let change = |node_id, change_type| ConfChangeSingle { node_id, change_type, ..Default::default() };
        let gone = old.members.iter().filter(|member| new.member(member.id).is_none());
        let mut changes: Vec<_> = gone.map(|member| change(member.id, ConfChangeType::RemoveNode)).collect();
        for member in new.members.iter().filter(|member| !old.members.contains(member)) {
            let kind = if member.is_voter { ConfChangeType::AddNode } else { ConfChangeType::AddLearnerNode };
            changes.push(change(member.id, kind));
        }
        if changes.len() != 1 {
            return changes.is_empty();
        }
        let change = ConfChangeV2 { changes: changes.into(), ..Default::default() };
        let is_applied = self.node.apply_conf_change(&change).is_ok();
        if !self.node.raft.promotable() && self.node.raft.state != StateRole::Follower {
            self.handle(Input::ForgetLeader);
        }
        is_applied
    }

    pub fn poll(&mut self) -> Option<Work> {
        let ready = self.node.has_ready().then(|| self.node.ready())?;
        let confirmed =
            |read: &ReadState| Some((u64::from_le_bytes(*read.request_ctx.first_chunk()?), read.index));
        let messages = ready.messages().iter().chain(ready.persisted_messages());
        let snapshots = messages.clone().filter(|message| message.msg_type == MessageType::MsgSnapshot);
        let work = Work {
            number: ready.number(),
            takes_snapshot: !ready.snapshot().is_empty(),
            entries: export_entries(ready.entries()),
            committed: export_entries(ready.committed_entries()),
            messages: messages.filter_map(export).collect(),
            snapshots_wanted: snapshots.map(|message| message.to).collect(),
            confirmed: ready.read_states().iter().filter_map(confirmed).collect(),
        };
        if work.takes_snapshot {
            let metadata = ready.snapshot().get_metadata();
            self.node.mut_store().reset((metadata.index, metadata.term));
        }
        if work.takes_snapshot || !work.entries.is_empty() {
            self.unflushed = Some(work.number);
        }
        self.node.mut_store().append(ready.entries());
        self.node.advance_append_async(ready);
        Some(work)
    }

    pub fn position(&self) -> Position {
        let raft = &self.node.raft;
        Position {
            hard: HardState { term: raft.term, vote: raft.vote, commit: raft.raft_log.committed },
            leader: Some(raft.leader_id).filter(|id| *id != INVALID_ID),
            is_candidate: matches!(raft.state, StateRole::PreCandidate | StateRole::Candidate),
            is_transferring: raft.lead_transferee.is_some(),
            last_index: raft.raft_log.last_index(),
            last_term: raft.raft_log.last_term(),
        }
    }

    /// The last index that a member has confirmed to this leader.
    pub fn matched(&self, member: MemberId) -> u64 {
        self.node.raft.prs().get(member).map_or(0, |progress| progress.matched)
    }

    /// The data of an entry that is still in memory.
    pub fn data(&self, index: u64) -> Option<&[u8]> {
        let entry = self.node.store().after(index.checked_sub(1)?).first()?;
        (entry.index == index).then_some(&entry.data)
    }

    pub fn entries_after(&self, index: u64) -> Vec<Entry> {
        export_entries(self.node.store().after(index))
    }
}

const BATCHES_IN_FLIGHT_MAX: usize = 16;
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
