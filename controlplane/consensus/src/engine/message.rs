//! Converts between our messages and those of `raft`, field by field: protobuf never parses anything.

use crate::roster::{MemberId, Roster};
use crate::values::NUMBER_MAX;
use crate::wire::{Blob, Entry, Kind, Message};
use raft::eraftpb::{self, ConfState, EntryType, MessageType};

/// None for a message that no correct node sends.
pub fn import(from: MemberId, message: Message) -> Option<eraftpb::Message> {
    let Message { kind, to, term, index, log_term, commit, commit_term, rejection, context, entries } =
        message;
    let reject_hint = rejection.unwrap_or(0);
    let is_in_place =
        |(entry, index): (&Entry, u64)| entry.index == index && (log_term..=term).contains(&entry.term);
    let is_valid = [term, index, log_term, commit, reject_hint].iter().all(|number| *number < NUMBER_MAX)
        && term > 0
        && (kind != Kind::Append || log_term > 0)
        && entries.iter().zip(index + 1..).all(is_in_place);
    is_valid.then_some(eraftpb::Message {
        msg_type: KINDS.iter().find(|pair| pair.0 == kind)?.1,
        from,
        to,
        term,
        index,
        log_term,
        commit,
        commit_term,
        reject: rejection.is_some(),
        reject_hint,
        context: context.0,
        entries: entries.into_iter().map(import_entry).collect(),
        ..Default::default()
    })
}

pub fn export(message: &eraftpb::Message) -> Option<Message> {
    Some(Message {
        kind: KINDS.iter().find(|pair| pair.1 == message.msg_type)?.0,
        to: message.to,
        term: message.term,
        index: message.index,
        log_term: message.log_term,
        commit: message.commit,
        commit_term: message.commit_term,
        rejection: message.reject.then_some(message.reject_hint),
        context: Blob(message.context.clone()),
        entries: export_entries(&message.entries),
    })
}

pub fn import_entry(Entry { index, term, is_roster, data }: Entry) -> eraftpb::Entry {
    let entry_type = if is_roster { EntryType::EntryConfChange } else { EntryType::EntryNormal };
    eraftpb::Entry { entry_type, index, term, data: data.0, ..Default::default() }
}

pub fn export_entries(entries: &[eraftpb::Entry]) -> Vec<Entry> {
    let export = |entry: &eraftpb::Entry| Entry {
        index: entry.index,
        term: entry.term,
        is_roster: entry.entry_type == EntryType::EntryConfChange,
        data: Blob(entry.data.clone()),
    };
    entries.iter().map(export).collect()
}

pub fn import_roster(roster: &Roster) -> ConfState {
    let ids =
        |votes| roster.members.iter().filter(move |member| member.is_voter == votes).map(|member| member.id);
    ConfState::from((ids(true), ids(false)))
}

const KINDS: [(Kind, MessageType); 9] = [
    (Kind::Append, MessageType::MsgAppend),
    (Kind::AppendReply, MessageType::MsgAppendResponse),
    (Kind::Heartbeat, MessageType::MsgHeartbeat),
    (Kind::HeartbeatReply, MessageType::MsgHeartbeatResponse),
    (Kind::PreVote, MessageType::MsgRequestPreVote),
    (Kind::PreVoteReply, MessageType::MsgRequestPreVoteResponse),
    (Kind::Vote, MessageType::MsgRequestVote),
    (Kind::VoteReply, MessageType::MsgRequestVoteResponse),
    (Kind::TakeOver, MessageType::MsgTimeoutNow),
];
