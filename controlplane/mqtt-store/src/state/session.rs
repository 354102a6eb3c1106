//! One session: its filters, its queue, and the messages on their way to its client.
//!
//! ```text
//! queue ─ the window has room ─▶ unacknowledged ─ acknowledged ─▶ gone
//!                  ▲ to_repeat ◀─ the connection ends ─┘
//! ```
//! Every replica gives out the same packet ids. So a message can be sent as soon as it is committed.
//!
//! A group's QoS 2 message is the exception, because no other member may get it once it was sent. It waits
//! for a [confirmation](crate::command::Command::Confirm) from the client's node, which a dead node never
//! gives. So every replica knows which of these messages the client cannot have seen.

use crate::command::{GROUP_PREFIX, Line, Policy, Room, Sender};
use crate::event::{Claim, Event};
use crate::state::core::Core;
use crate::state::index::weight;
use crate::state::moves::{Arrival, Departure};
use crate::state::queue::{Fill, Item, PAGE_MESSAGES_MIN, Queue};
use base::ids::{NodeId, RealmId};
use model::inbox::{Filter, PACKET_ID_MAX, Reason};
use partitions::log::Span;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

#[derive(Serialize, Deserialize)]
pub struct Session {
    pub key: u64,
    pub realm: RealmId,
    pub name: String,
    pub user: String,
    /// Sorted by text.
    pub filters: Vec<Filter>,
    pub queue: Queue,
    /// Sent on an earlier connection.
    pub to_repeat: VecDeque<Sent>,
    /// Of all that have a packet id. Those that a shard has sent count with their bytes only.
    pub flight: Fill,
    pub holder: Option<Box<Holder>>,
    /// The client's QoS 2 ids that wait for PUBREL.
    pub held: BTreeSet<u16>,
    /// With its delay in seconds.
    pub will: Option<(u32, Span)>,
    pub expiry_s: u32,
    pub left_ms: u64,
    pub dropped: u64,
    pub packets_given: u64,
    /// The outbox's sequence of its last publication there.
    pub forwarded_last: u64,
    pub departure: Option<Box<Departure>>,
    pub arrival: Option<Box<Arrival>>,
    pub timer_ms: Option<u64>,
}

/// The connection that has the session.
#[derive(Serialize, Deserialize)]
pub struct Holder {
    pub node: NodeId,
    pub line: Line,
    /// The index of the entry that opened it.
    pub generation: u64,
    pub window: u16,
    pub was_present: bool,
    pub uses_outbox: bool,
    pub requests: Watermark,
    pub sequence_last: u64,
    /// By sequence.
    pub unacknowledged: VecDeque<Sent>,
    pub unacknowledged_bytes: u64,
    pub sent_by_shard: VecDeque<Sent>,
    pub progress_ms: u64,
    /// The node has agreed to take the deliveries up to this sequence.
    pub confirmed: u64,
    /// The packet ids of the open QoS 2 messages that the client was sent, if its shard has reported them.
    pub unfinished: Option<BTreeSet<u16>>,
    /// The sequence that the leader has last asked the node to confirm.
    #[serde(skip)]
    pub asked: u64,
    /// Whether the leader has last found the backlog long. None: the shard may not know.
    #[serde(skip)]
    pub is_behind: Option<bool>,
    /// The leader has sent the deliveries up to this sequence. None: it waits for the gateway.
    #[serde(skip)]
    pub emitted: Option<u64>,
    /// The session is in the leader's list of those with deliveries to send.
    #[serde(skip)]
    pub is_due: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Sent {
    pub item: Item,
    pub packet: u16,
    pub sequence: u64,
    /// [`Session::packets_given`] when it got its id.
    pub given: u64,
    pub is_duplicate: bool,
    /// PUBREC has arrived.
    pub is_received: bool,
}

/// The last request that was carried out, and the last that was refused.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Watermark {
    pub last: u64,
    pub refused_last: u64,
}

impl Sent {
    /// Whether it is a group's QoS 2 message that no earlier connection may have been sent.
    pub fn can_change_member(&self) -> bool {
        self.item.qos == 2 && !self.is_duplicate && !self.is_received && self.item.group().is_some()
    }
}

impl Holder {
    pub fn new((node, line): (NodeId, Line), generation: u64, window: u16, now_ms: u64) -> Box<Self> {
        Box::new(Self {
            node,
            line,
            generation,
            window,
            was_present: false,
            uses_outbox: false,
            requests: Watermark::default(),
            sequence_last: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            sent_by_shard: VecDeque::new(),
            progress_ms: now_ms,
            confirmed: 0,
            unfinished: None,
            asked: 0,
            is_behind: None,
            emitted: None,
            is_due: false,
        })
    }

    fn has_room(&self) -> bool {
        self.unacknowledged.len() < usize::from(self.window).min(WINDOW_MESSAGES_MAX)
            && self.unacknowledged_bytes < WINDOW_BYTES_MAX
    }

    pub fn send(&mut self, sent: Sent) {
        self.unacknowledged_bytes += u64::from(sent.item.span.bytes);
        self.unacknowledged.push_back(sent);
    }

    /// Has the leader send the deliveries that it has not sent yet.
    pub fn wake(&mut self, key: u64, core: &mut Core) {
        let has_more =
            self.emitted.zip(self.unacknowledged.back()).is_some_and(|(at, last)| at < last.sequence);
        if has_more
            && !self.is_due
            && let Some(output) = core.effects.outputs.get_mut(&self.node)
        {
            self.is_due = true;
            output.due.push_back(key);
        }
    }
}

impl Session {
    pub fn new(key: u64, realm: RealmId, name: String, user: String) -> Box<Self> {
        let (filters, queue, to_repeat, flight, holder, held, will, timer_ms) = Default::default();
        let (expiry_s, left_ms, dropped, packets_given, forwarded_last) = Default::default();
        Box::new(Self {
            key,
            realm,
            name,
            user,
            filters,
            queue,
            to_repeat,
            flight,
            holder,
            held,
            will,
            expiry_s,
            left_ms,
            dropped,
            packets_given,
            forwarded_last,
            departure: None,
            arrival: None,
            timer_ms,
        })
    }

    /// Client ids cannot contain NUL. Other names are those of groups, their keepers, and will guards.
    pub fn is_of_client(&self) -> bool {
        !self.name.starts_with('\0')
    }

    pub fn group(&self) -> Option<&str> {
        self.name.strip_prefix(GROUP_PREFIX)
    }

    pub fn fill(&self) -> Fill {
        let mut fill = self.queue.fill();
        fill.add(self.flight);
        fill
    }

    pub fn sent(&self) -> impl Iterator<Item = &Sent> {
        let open = self.holder.iter().flat_map(|it| it.unacknowledged.iter().chain(&it.sent_by_shard));
        open.chain(&self.to_repeat)
    }

    pub fn items(&self) -> impl Iterator<Item = &Item> {
        let early = self.arrival.iter().flat_map(|arrival| arrival.items());
        self.sent().map(|sent| &sent.item).chain(self.queue.items()).chain(early)
    }

    pub fn claim(&self, core: &Core) -> Option<Claim> {
        let Holder { generation, window, uses_outbox, .. } = **self.holder.as_ref()?;
        // Generations of another partition or era do not compare.
        let id = self.key ^ core.id.0.rotate_left(8) ^ core.version.era;
        Some(Claim { key: self.key, sender: Sender { id, generation }, window, uses_outbox })
    }

    pub fn filter(&self, text: &str) -> Result<usize, usize> {
        self.filters.binary_search_by(|filter| filter.text.as_str().cmp(text))
    }

    /// False: the filters exceed a limit, and none is added.
    pub fn subscribe(&mut self, core: &mut Core, filters: Vec<Filter>) -> bool {
        let new: BTreeSet<_> = filters
            .iter()
            .filter(|it| self.filter(&it.text).is_err())
            .map(|it| (&it.text, weight(it)))
            .collect();
        let bytes = core.index.table_bytes + new.iter().map(|(_, weight)| weight).sum::<u64>();
        let fits = self.filters.len() + new.len() <= core.limits.filters_max
            && bytes <= core.limits.table_bytes_max
            && !core.limits.are_tables_full;
        let is_taken = new.is_empty() || fits;
        if is_taken {
            let joins = filters.iter().any(|filter| filter.is_shared);
            filters.into_iter().for_each(|filter| self.set_filter(core, filter));
            if joins && let Some(holder) = &mut self.holder {
                holder.is_behind = None;
                self.report_backlog(core);
            }
        }
        is_taken
    }

    pub fn set_filter(&mut self, core: &mut Core, filter: Filter) {
        let at = self.filter(&filter.text);
        core.index.replace((self.realm, self.key), at.ok().map(|at| &self.filters[at]), Some(&filter));
        match at {
            Ok(at) => self.filters[at] = filter,
            Err(at) => {
                self.filters.reserve_exact(usize::from(self.filters.is_empty()));
                self.filters.insert(at, filter);
            }
        }
    }

    pub fn unsubscribe(&mut self, core: &mut Core, text: &str) {
        if let Ok(at) = self.filter(text) {
            core.index.replace((self.realm, self.key), Some(&self.filters.remove(at)), None);
        }
    }

    pub fn set_will(&mut self, core: &mut Core, will: Option<(u32, Span)>) {
        let bytes = |will: Option<(u32, Span)>| will.map_or(0, |(_, span)| u64::from(span.bytes));
        core.index.table_bytes =
            core.index.table_bytes + bytes(will) - bytes(std::mem::replace(&mut self.will, will));
    }

    fn has_room(&self, core: &Core, bytes: u32) -> bool {
        let fill = self.fill();
        fill.messages < core.limits.queue_messages_max
            && fill.bytes + u64::from(bytes) <= core.limits.queue_bytes_max
    }

    /// Whether a publisher may be promised a place in this queue.
    pub fn admits(&self, core: &Core, bytes: u32) -> bool {
        let drains = self.holder.is_some() && self.queue.fill().messages < WINDOW_MESSAGES_MAX;
        let has_node_room = core.limits.room == Room::Plenty || (core.limits.room == Room::Reserve && drains);
        has_node_room && (core.limits.policy != Policy::Refuse || self.has_room(core, bytes))
    }

    /// Appends a message, dropping as the policy says. Under `Refuse` it was promised, and always stays.
    pub fn push(&mut self, core: &mut Core, item: Item) {
        let (policy, bytes) = (core.limits.policy, item.span.bytes);
        if item.qos == 0 && !(self.holder.is_some() && self.has_room(core, bytes)) {
            return;
        }
        while policy != Policy::Refuse && !self.has_room(core, bytes) {
            let makes_room = policy == Policy::DropOldest && u64::from(bytes) <= core.limits.queue_bytes_max;
            if makes_room && self.queue.drop_oldest(&mut core.usage).is_none() {
                break;
            }
            self.note_full(core, 1);
            if !makes_room {
                return;
            }
        }
        core.usage.add(&item);
        match &self.holder {
            Some(holder)
                if holder.has_room() && self.queue.front().is_none() && self.to_repeat.is_empty() =>
            {
                self.send(core, item);
                self.wake(core);
            }
            _ => self.enqueue(core, item),
        }
    }

    pub fn enqueue(&mut self, core: &mut Core, item: Item) {
        self.queue.push(item);
        self.deliver(core);
        self.schedule(core);
        if core.effects.is_leading && self.wants_packing() {
            core.effects.to_pack.insert(self.key);
        }
    }

    /// A queue that is being delivered would only have to unpack its pages again.
    pub fn wants_packing(&self) -> bool {
        self.queue.loose().len() >= PAGE_MESSAGES_MIN
            && (self.holder.is_none() || self.queue.fill().messages >= 4 * WINDOW_MESSAGES_MAX)
    }

    pub fn note_full(&mut self, core: &mut Core, count: u64) {
        self.dropped += count;
        core.effects.count(|it| &mut it.dropped_full, count);
        core.effects.report(
            core.now_ms,
            &self.name,
            "dropped a message: the queue of a persistent session is full",
        );
    }

    fn note_expired(&mut self, core: &mut Core, item: &Item) {
        core.usage.remove(item);
        self.dropped += item.fill().messages as u64;
        core.effects.count(|it| &mut it.dropped_expired, item.fill().messages as u64);
        core.effects.report(
            core.now_ms,
            &self.name,
            "dropped a message for a persistent session: it has expired",
        );
    }

    /// The next message, unless it is in a page.
    pub fn pop(&mut self, core: &mut Core) -> Option<Item> {
        loop {
            if self.queue.front()?.is_page() {
                core.effects.to_unpack.extend(core.effects.is_leading.then_some(self.key));
                return None;
            }
            let item = self.queue.pop()?;
            if item.expires_ms > core.now_ms {
                return Some(item);
            }
            self.note_expired(core, &item);
        }
    }

    /// Fills the client's window. A new connection first gets the unacknowledged messages again.
    pub fn deliver(&mut self, core: &mut Core) {
        while let Some(holder) = self.holder.as_mut().filter(|holder| holder.has_room()) {
            if let Some(sent) = self.to_repeat.pop_front() {
                holder.sequence_last += 1;
                holder.send(Sent { sequence: holder.sequence_last, is_duplicate: true, ..sent });
            } else if let Some(item) = self.pop(core) {
                self.send(core, item);
            } else {
                break;
            }
        }
        self.wake(core);
        if self.departure.is_some() {
            self.bequeath_queue(core);
        }
    }

    fn wake(&mut self, core: &mut Core) {
        self.holder.iter_mut().for_each(|holder| holder.wake(self.key, core));
        self.report_backlog(core);
    }

    /// Has the leader send the deliveries after `delivered`, if the client's node is attached. That node may
    /// have missed any earlier event.
    pub fn start_emitting(&mut self, core: &mut Core, delivered: u64) {
        if let Some(holder) = self.holder.as_mut().filter(|it| core.effects.outputs.contains_key(&it.node)) {
            (holder.emitted, holder.asked, holder.is_behind) = (Some(delivered), 0, None);
            self.wake(core);
        }
    }

    /// Tells the shard of a group's member when its backlog gets long, and when it is down to half of that.
    fn report_backlog(&mut self, core: &mut Core) {
        let (fill, limits) = (self.fill(), &core.limits);
        let Some(holder) = self.holder.as_mut().filter(|holder| holder.emitted.is_some()) else { return };
        let halves = u8::from(holder.is_behind == Some(true));
        let is_long = fill.messages > BACKLOG_MESSAGES.min(limits.queue_messages_max / 2) >> halves
            || fill.bytes > BACKLOG_BYTES.min(limits.queue_bytes_max / 2) >> halves;
        if holder.is_behind.replace(is_long) != Some(is_long) && self.filters.iter().any(|it| it.is_shared) {
            core.effects.emit(holder.node, &Event::Backlog(holder.line, is_long));
        }
    }

    fn send(&mut self, core: &Core, item: Item) {
        let Some(holder) = &mut self.holder else { return };
        let packet = loop {
            self.packets_given += 1;
            let packet = ((self.packets_given - 1) % u64::from(PACKET_ID_MAX)) as u16 + 1;
            // An id can be in use only if the oldest message has waited for a whole round of ids.
            let is_round_over = |oldest: &Sent| self.packets_given - oldest.given >= u64::from(PACKET_ID_MAX);
            let open = &holder.unacknowledged;
            if !open.front().is_some_and(is_round_over) || open.iter().all(|sent| sent.packet != packet) {
                break packet;
            }
        };
        if holder.unacknowledged.is_empty() {
            holder.progress_ms = core.now_ms;
        }
        holder.sequence_last += 1;
        self.flight.add(item.fill());
        let (sequence, given) = (holder.sequence_last, self.packets_given);
        holder.send(Sent { item, packet, sequence, given, is_duplicate: false, is_received: false });
    }

    /// Keeps a message that the shard has sent under a packet id of its own, if there is room.
    pub fn keep_sent(&mut self, core: &mut Core, packet: u16, item: Item) {
        // Retained messages that await their acknowledgement take no place from queued ones.
        let has_room = self.has_room(core, item.span.bytes) && core.limits.room != Room::None;
        if has_room && packet > PACKET_ID_MAX && self.sent().all(|sent| sent.packet != packet) {
            let (given, is_received) = (self.packets_given, false);
            let sent = Sent { item, packet, sequence: 0, given, is_duplicate: false, is_received };
            core.usage.add(&sent.item);
            self.flight.add(flight_of(&sent));
            self.holder
                .iter_mut()
                .zip([sent])
                .for_each(|(holder, sent)| holder.sent_by_shard.push_back(sent));
        }
    }

    pub fn received(&mut self, packet: u16) {
        let open =
            self.holder.iter_mut().flat_map(|it| it.unacknowledged.iter_mut().chain(&mut it.sent_by_shard));
        let found = open.chain(&mut self.to_repeat).find(|sent| sent.packet == packet);
        found.into_iter().for_each(|sent| sent.is_received = sent.item.qos == 2);
    }

    /// Removes the message with this packet id. False: there is none.
    pub fn settle(&mut self, core: &mut Core, packet: u16) -> bool {
        let Some(holder) = &mut self.holder else { return false };
        let take =
            |open: &mut VecDeque<Sent>| open.remove(open.iter().position(|sent| sent.packet == packet)?);
        let sent = take(&mut holder.unacknowledged);
        holder.unacknowledged_bytes -= sent.as_ref().map_or(0, |sent| u64::from(sent.item.span.bytes));
        let Some(sent) =
            sent.or_else(|| take(&mut holder.sent_by_shard)).or_else(|| take(&mut self.to_repeat))
        else {
            return false;
        };
        holder.progress_ms = core.now_ms;
        self.flight.subtract(flight_of(&sent));
        core.usage.remove(&sent.item);
        self.deliver(core);
        true
    }

    /// Ends the connection, if there is one.
    pub fn dismiss(&mut self, core: &mut Core, reason: Reason) {
        let Some(holder) = self.holder.take() else { return };
        let Holder { node, line, unacknowledged, sent_by_shard, confirmed, unfinished, .. } = *holder;
        core.holders.remove(&(node, line));
        core.effects.release(node, line);
        core.effects.emit(node, &Event::Closed(line, reason));
        core.effects.greetings.remove(&self.key);
        self.left_ms = core.now_ms;
        let earlier = std::mem::take(&mut self.to_repeat);
        let is_unsent = |sent: &Sent| {
            sent.sequence > confirmed || unfinished.as_ref().is_some_and(|it| !it.contains(&sent.packet))
        };
        let open =
            unacknowledged.into_iter().map(|sent| (sent.can_change_member() && is_unsent(&sent), sent));
        for (is_free, sent) in open.chain(earlier.into_iter().chain(sent_by_shard).map(|it| (false, it))) {
            // A QoS 2 message that a member may have seen stays with it [MQTT-4.8.2-4].
            if is_free || sent.item.qos == 0 || (sent.item.qos == 1 && sent.item.group().is_some()) {
                self.flight.subtract(flight_of(&sent));
                core.give_back(self.realm, sent.item, true);
            } else {
                self.to_repeat.push_back(sent);
            }
        }
        if self.queue.items().any(|item| item.qos == 0 || item.group().is_some()) {
            let gone = self.queue.remove_if(|item| item.qos == 0 || item.group().is_some());
            gone.into_iter().for_each(|item| core.give_back(self.realm, item, true));
        }
    }

    /// The end of the session, unless it is connected.
    pub fn expires_ms(&self) -> Option<u64> {
        self.after_leaving(self.expiry_s).filter(|_| self.group().is_none() && !self.is_moving())
    }

    fn after_leaving(&self, seconds: u32) -> Option<u64> {
        self.holder.is_none().then(|| self.left_ms.saturating_add(u64::from(seconds) * 1_000))
    }

    pub fn will_ms(&self) -> Option<u64> {
        self.after_leaving(self.will?.0)
    }

    pub fn expire_items(&mut self, core: &mut Core) {
        if self.queue.expires_ms().is_some_and(|due| due <= core.now_ms) {
            let now_ms = core.now_ms;
            self.queue
                .remove_if(|item| item.expires_ms <= now_ms)
                .iter()
                .for_each(|it| self.note_expired(core, it));
        }
    }

    /// Makes sure that the session is looked at when something is due. A queue is swept once a second at
    /// most.
    pub fn schedule(&mut self, core: &mut Core) {
        let sweep = self.queue.expires_ms().map(|due| due.max(core.now_ms + SWEEP_PAUSE_MS));
        let arrival = self.arrival.as_ref().map(|arrival| arrival.until_ms);
        let due = [self.expires_ms(), self.will_ms(), sweep, arrival].into_iter().flatten().min();
        if let Some(due) = due.filter(|due| self.timer_ms.is_none_or(|set| *due < set)) {
            self.timer_ms.replace(due).into_iter().for_each(|set| _ = core.timers.remove(&(set, self.key)));
            core.timers.insert((due, self.key));
        }
    }
}

pub fn flight_of(sent: &Sent) -> Fill {
    Fill { messages: usize::from(sent.packet <= PACKET_ID_MAX), ..sent.item.fill() }
}

/// The most that is unacknowledged towards one client. The last message may exceed the bytes.
pub const WINDOW_MESSAGES_MAX: usize = 1_024;
const WINDOW_BYTES_MAX: u64 = 1 << 20;
/// A member with more stored messages or bytes is busy. So is one with half of a limit of its queue.
const BACKLOG_MESSAGES: usize = WINDOW_MESSAGES_MAX;
const BACKLOG_BYTES: u64 = 2 * WINDOW_BYTES_MAX;
const SWEEP_PAUSE_MS: u64 = 1_000;
const _: () = assert!(WINDOW_MESSAGES_MAX < PACKET_ID_MAX as usize);
