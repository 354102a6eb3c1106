//! Takes [imports](crate::import) into a partition.

use crate::event::Event;
use crate::import::{self, Import, Message, Rank, Receiver};
use crate::state::queue::Item;
use crate::state::session::{Holder, Sent, Session, Watermark, flight_of};
use crate::state::{DataPlane, Partition};
use base::ids::NodeId;
use model::inbox::{PACKET_ID_MAX, client_key};
use partitions::log::Span;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Serialize, Deserialize)]
pub struct Migration {
    /// The nodes without which the partition serves nobody, each with whether its sessions are here.
    awaited: BTreeMap<NodeId, bool>,
    active: BTreeSet<NodeId>,
    /// The nodes that have named the epoch of their own data plane.
    sure: BTreeSet<NodeId>,
    /// The id of each node's last complete export.
    done: BTreeMap<NodeId, u64>,
    /// Id and rank of the imported sessions, by key.
    origins: BTreeMap<u64, (u64, Rank)>,
    /// The rank of each imported queue of a group, by its id.
    groups: BTreeMap<u64, Rank>,
    /// The last sequence of each stream of messages.
    taken: BTreeMap<(u64, u64), u64>,
    /// The shared payloads of the exports that are under way, by their numbers.
    payloads: BTreeMap<(NodeId, u64), Span>,
    imported_ms: u64,
    /// The least that the partition's messages have weighed since the last import.
    weight: u64,
}

impl Migration {
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.awaited.keys().copied()
    }

    pub fn is_running(&self) -> bool {
        !self.awaited.is_empty()
    }

    pub fn payloads(&self) -> impl Iterator<Item = Span> {
        self.payloads.values().copied()
    }

    /// No more than this is left of the imported messages.
    pub fn weight(&self) -> u64 {
        self.weight
    }

    pub fn note_weight(&mut self, weight: u64) {
        self.weight = self.weight.min(weight);
    }

    pub fn give_up(&mut self, node: NodeId) {
        self.awaited.remove(&node);
    }

    /// Whether it remembers imports, so that a node which comes late doubles nothing.
    pub fn has_memory(&self) -> bool {
        !(self.origins.is_empty()
            && self.taken.is_empty()
            && self.groups.is_empty()
            && self.payloads.is_empty())
    }

    /// After `age_max_ms`, the messages of such a node have expired anyway.
    pub fn sweep(&mut self, now_ms: u64, age_max_ms: u64) {
        if !self.is_running() && self.imported_ms.abs_diff(now_ms) >= age_max_ms {
            (self.origins, self.groups, self.taken, self.payloads) = Default::default();
        }
    }

    /// A later state of a receiver may lack messages that an earlier one had taken, and never confirmed.
    fn forget_taken(&mut self, receiver: u64) {
        let streams = self.taken.range((receiver, 0)..=(receiver, u64::MAX)).filter(|_| self.is_running());
        streams
            .map(|(it, _)| *it)
            .collect::<Vec<_>>()
            .iter()
            .for_each(|stream| _ = self.taken.remove(stream));
    }

    fn has_sessions_of(&self, node: NodeId) -> bool {
        self.done.contains_key(&node) || self.awaited.get(&node) == Some(&true)
    }

    /// Of a node that comes after the others, only the sessions that it served count. Its copies are
    /// outdated.
    fn takes(&self, node: NodeId, is_owner: bool) -> bool {
        self.active.contains(&node) && (is_owner || self.awaited.contains_key(&node))
    }
}

impl Partition {
    pub(super) fn import(&mut self, node: NodeId, import: Import<Span>) {
        let migration = &mut self.migration;
        migration.imported_ms = self.core.now_ms;
        match import {
            Import::Begin(id, nodes) if migration.done.get(&node) != Some(&id) => {
                let is_first =
                    migration.done.is_empty() && migration.active.is_empty() && self.data_planes.is_empty();
                if is_first || (migration.is_running() && !migration.active.contains(&node)) {
                    for named in nodes.into_iter().chain([node]).filter(|it| !migration.done.contains_key(it))
                    {
                        migration.awaited.entry(named).or_default();
                    }
                }
                migration.active.insert(node);
            }
            Import::Session(it) if it.absent_owner.is_some_and(|owner| migration.has_sessions_of(owner)) => {}
            Import::Session(session) if migration.takes(node, session.is_owner) => {
                self.import_session(node, *session)
            }
            Import::Message(message) if migration.takes(node, message.is_owner) => {
                self.import_message(*message)
            }
            Import::Payload(number, span) if migration.active.contains(&node) => {
                migration.payloads.insert((node, number), span);
            }
            Import::Sharer(message) if migration.takes(node, message.is_owner) => {
                match migration.payloads.get(&(node, message.payload)).copied() {
                    Some(span) => self.import_message(message.map(|_| span)),
                    // A recovery has lost its entry.
                    None => self.core.effects.count(|it| &mut it.records_damaged, 1),
                }
            }
            Import::Common(holder) if migration.awaited.contains_key(&node) => {
                if let Some(data_plane) = self.data_plane_of(&holder, holder.node == node) {
                    // A line may have had several mailboxes.
                    let known = data_plane.commons.entry(holder.line).or_default();
                    *known = if known.last < holder.request_last { watermark(&holder) } else { *known };
                }
            }
            Import::Group(id, rank, taken)
                if migration.active.contains(&node) && migration.groups.get(&id) < Some(&rank) =>
            {
                migration.groups.insert(id, rank);
                migration.forget_taken(id);
                migration.taken.extend(taken.into_iter().map(|(source, last)| ((id, source), last)));
            }
            Import::SessionsDone => {
                migration.awaited.get_mut(&node).into_iter().for_each(|is_here| *is_here = true)
            }
            Import::End(id) => {
                migration.active.remove(&node);
                migration.payloads.retain(|(sender, _), _| *sender != node);
                migration.done.insert(node, id);
                migration.give_up(node);
            }
            Import::Mark => {
                let are_sessions_here = migration.awaited.values().all(|is_here| *is_here);
                self.core.effects.emit(node, &Event::Imported(are_sessions_here));
            }
            Import::Begin(..)
            | Import::Session(_)
            | Import::Message(_)
            | Import::Payload(..)
            | Import::Sharer(_)
            | Import::Common(_)
            | Import::Group(..) => {}
        }
        self.migration.weight = self.core.usage.weight();
    }

    /// None: the holder's data plane has been replaced. `is_sure`: the holder's own node serves it, and so
    /// knows that better than one with a copy.
    fn data_plane_of(&mut self, holder: &import::Holder, is_sure: bool) -> Option<&mut DataPlane> {
        if is_sure && self.migration.sure.insert(holder.node) {
            self.set_data_plane(holder.node, Some(holder.epoch));
        }
        let new = || DataPlane { epoch: holder.epoch, ..DataPlane::default() };
        Some(self.data_planes.entry(holder.node).or_insert_with(new)).filter(|it| it.epoch == holder.epoch)
    }

    fn import_session(&mut self, node: NodeId, imported: import::Session<Span>) {
        let key = client_key(imported.realm, &imported.client);
        match self.migration.origins.get(&key).copied() {
            Some((_, rank)) if rank >= imported.rank => return,
            // Later, the session may have new messages.
            Some((id, _)) if self.migration.is_running() => {
                self.discard(key);
                self.migration.forget_taken(id);
            }
            _ => {}
        }
        self.migration.origins.insert(key, (imported.id, imported.rank));
        for &(source, last) in &imported.taken {
            let known = self.migration.taken.entry((imported.id, source)).or_default();
            *known = last.max(*known);
        }
        let holder = imported.holder.filter(|holder| {
            let is_free = !self.core.holders.contains_key(&(holder.node, holder.line));
            self.migration.awaited.contains_key(&node)
                && is_free
                && self.data_plane_of(holder, imported.is_owner && holder.node == node).is_some()
        });
        let core = &mut self.core;
        if let Some(session) = self.sessions.get_mut(&key) {
            // The client has had a new session since. It gets the old filters and messages too.
            for filter in imported.filters {
                if session.filter(&filter.text).is_err() {
                    session.set_filter(core, filter);
                }
            }
            return;
        }
        let mut session = Session::new(key, imported.realm, imported.client, imported.user);
        session.filters = imported.filters;
        session.filters.sort_by(|one, other| one.text.cmp(&other.text));
        session.filters.dedup_by(|one, other| one.text == other.text);
        (session.held, session.will) = (imported.held.into_iter().collect(), imported.will);
        (session.expiry_s, session.dropped) = (imported.expiry_s, imported.dropped);
        session.left_ms = if imported.holder.is_some() { core.now_ms } else { imported.left_ms };
        session.packets_given = u64::from(PACKET_ID_MAX) + u64::from(imported.packet_last);
        session.holder = holder.map(|it| {
            let mut holder = Holder::new((it.node, it.line), 0, it.window, core.now_ms);
            // The session's own partition knows which of its publications are done.
            (holder.requests, holder.uses_outbox) = (watermark(&it), true);
            holder.sequence_last = imported.sequence_last;
            holder
        });
        session.schedule(core);
        self.insert(session);
    }

    /// Removes an outdated import without a trace.
    fn discard(&mut self, key: u64) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        session.items().for_each(|item| self.core.usage.remove(item));
        (session.queue, session.to_repeat, session.flight) = Default::default();
        session.holder.take().into_iter().for_each(|it| _ = self.core.holders.remove(&(it.node, it.line)));
        self.remove(key);
    }

    fn import_message(&mut self, message: Message<Span>) {
        let Message { stream, sequence, realm, receiver, options, is_shared, payload, .. } = message;
        let is_latest = match &receiver {
            Receiver::Own { key, rank, .. } => self.migration.origins.get(key) == Some(&(stream.0, *rank)),
            Receiver::Group { source: Some((id, rank)), .. } => self.migration.groups.get(id) == Some(rank),
            _ => true,
        };
        if !is_latest {
            return;
        }
        let last = self.migration.taken.entry(stream).or_default();
        if std::mem::replace(last, sequence.max(*last)) >= sequence {
            return;
        }
        let (key, group, sent) = match receiver {
            Receiver::Own { key, group, sent, .. } => (key, group, sent),
            Receiver::Session(key) => (key, None, None),
            Receiver::Group { name, member, .. } => {
                let item = Item::new(payload, options, None, is_shared);
                return match member {
                    Some(key) => self.give_to_member(key, (realm, &name), item),
                    None => self.give_to_group(realm, &name, item),
                };
            }
            Receiver::Will => {
                let item = Item::new(payload, options, None, is_shared);
                self.core.usage.add(&item);
                return self.core.outbox.push_will((realm, 0), None, item);
            }
        };
        let (core, item) = (&mut self.core, Item::new(payload, options, group, is_shared));
        core.usage.add(&item);
        let Some(session) = self.sessions.get_mut(&key) else { return core.give_back(realm, item, true) };
        let is_imported = session.holder.as_ref().is_none_or(|holder| holder.generation == 0);
        match sent {
            Some(sent) if is_imported && session.sent().all(|it| it.packet != sent.packet) => {
                let import::Sent { packet, is_received, is_of_shard } = sent;
                let sent = Sent { item, packet, sequence, given: 0, is_duplicate: true, is_received };
                session.flight.add(flight_of(&sent));
                match &mut session.holder {
                    Some(holder) if is_of_shard => holder.sent_by_shard.push_back(sent),
                    Some(holder) => holder.send(sent),
                    None => session.to_repeat.push_back(sent),
                }
            }
            Some(sent) if sent.is_received || sent.packet > PACKET_ID_MAX => core.usage.remove(&item),
            _ if item.group().is_some() && session.holder.is_none() => core.give_back(realm, item, true),
            // Limits apply from the next message on, so that a migration drops nothing.
            _ => session.enqueue(core, item),
        }
    }
}

fn watermark(holder: &import::Holder) -> Watermark {
    Watermark { last: holder.request_last, refused_last: holder.refused_last }
}
