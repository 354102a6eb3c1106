//! Sends messages to one client within its limits.
//!
//! ```text
//! run ─▶ nothing waits, and window and queue have room? ─ yes ─▶ the connection's queue
//!                        └─ no ─▶ backlog ─ on an acknowledgement or a send ─▲
//! ```
//! Invariants: messages leave in the order in which they came. Only those with QoS 0 are dropped for lack of
//! room; for the others the publisher is held back, and at last the connection ends.

use crate::conn::delivery::for_many;
use crate::conn::mqtt::MqttConn;
use crate::conn::mqtt::backlog::Backlog;
use crate::conn::mqtt::encoding::{Encodings, Packets};
use crate::conn::mqtt::flow::{Notice, Step};
use crate::conn::mqtt::log::Log;
use crate::conn::mqtt::window::first_ack;
use crate::conn::outbound::Outbound;
use codec::mqtt::{Hop, Publish, Qos, Version};
use identity::{ConnId, Slot};
use model::config::SlowPolicy;
use model::inbox::{Body, Delivery, Request};
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::lines::Continuation;
use router::env::pool::{Pool, Segment};
use router::mesh::Feeder;
use router::values::delivery::{Run, Short, Source};
use std::collections::BTreeSet;

/// Most bytes of a PUBLISH beside topic, payload, passed properties and identifiers.
const AROUND_BYTES_MAX: usize = 5 + 2 + 2 + 4 + 5 + 3;
const IDENTIFIER_BYTES_MAX: usize = 5;

/// How one client gets a message.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sending<'a> {
    pub qos: Qos,
    pub retain: bool,
    pub identifiers: &'a [u32],
    /// The packet id that a persistent session has given it, or 0.
    pub id: u16,
    pub dup: bool,
    /// Unless 0, [`Notice::Ended`] reports the end of the message.
    pub token: u64,
}

/// The state that the outlets of a shard share.
#[derive(Debug, Default)]
pub(crate) struct Post {
    pub notices: Vec<(ConnId, Notice)>,
    /// Slots with a new backlog, or with too long a one and a publisher that has added so many bytes.
    pub crowded: Vec<(Slot, Option<(Source, usize)>)>,
    /// Slots that have had a backlog since they were last checked.
    pub lagging: BTreeSet<Slot>,
    pub(super) encodings: Encodings,
    pub(super) log: Log,
    /// Kept for its memory.
    pub(super) identifiers: Vec<u32>,
}

/// A run and the facts about it that hold for all receivers.
pub(super) struct PreparedRun<'a> {
    pub run: &'a Run<'a>,
    /// No packet without identifiers is longer.
    longest: usize,
    /// The remaining lifetime.
    expiry_s: Option<u32>,
    /// Enough clients get it to encode it only once.
    is_shared: bool,
}

impl<'a> PreparedRun<'a> {
    #[inline]
    pub fn new(env: &ShardEnv, run: &'a Run<'a>, is_shared: bool) -> Self {
        let payload_bytes = run.payloads.iter().fold(0, |most, payload| payload.len().max(most));
        let longest = AROUND_BYTES_MAX + run.topic.len() + run.delivery.properties.len() + payload_bytes;
        let expiry_s = (run.delivery.expires_ms != 0).then(|| {
            let seconds = run.delivery.expires_ms.saturating_sub(env.unix_ms()).div_ceil(1_000);
            u32::try_from(seconds).unwrap_or(u32::MAX)
        });
        Self { run, longest, expiry_s, is_shared }
    }
}

/// A series, and its packets for the clients that share them.
pub(super) struct PreparedSeries<'a> {
    series: &'a [Short<'a>],
    /// No packet is longer.
    longest: usize,
    /// Nor are all together.
    total: usize,
    /// For MQTT 3 and 5. `None` if only one client gets the series.
    encoded: Option<[Option<Segment>; 2]>,
}

impl<'a> PreparedSeries<'a> {
    pub fn new(series: &'a [Short<'a>], is_shared: bool) -> Self {
        let sizes = series.iter().map(|it| AROUND_BYTES_MAX + it.topic.len() + it.payload.len());
        let (longest, total) = sizes.fold((0, 0), |(most, sum), size| (size.max(most), sum + size));
        Self { series, longest, total, encoded: is_shared.then_some([None, None]) }
    }

    pub fn end(self, pool: &mut Pool) {
        self.encoded.into_iter().flatten().flatten().for_each(|packets| pool.put_segment_back(packets));
    }
}

fn write_series(series: &[Short<'_>], version: Version, out: &mut Vec<u8>) {
    for &Short { topic, payload } in series {
        let (topic, qos) = (topic.as_bytes(), Qos::Zero);
        let packet = Publish { topic, qos, retain: false, dup: false, id: 0, properties: &[], payload };
        packet.write_head(version, &Hop::default(), out);
        out.extend_from_slice(payload);
    }
}

pub(super) struct Outlet<'a> {
    pub env: &'a mut ShardEnv,
    pub post: &'a mut Post,
    pub overflowed: &'a mut Vec<ConnId>,
    pub id: ConnId,
    pub client: &'a mut MqttConn,
    pub out: &'a mut Outbound,
    pub packet_max: usize,
}

impl Outlet<'_> {
    /// Bytes that wait for the client.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.out.bytes() + self.client.flow.backlog_bytes()
    }

    #[inline(always)]
    pub fn send(&mut self, prepared: &PreparedRun<'_>, sending: &Sending<'_>) {
        let mut payloads = prepared.run.payloads;
        while !payloads.is_empty() {
            let room = if self.client.flow.backlog_bytes() == 0 { self.room(sending.qos) } else { 0 };
            if room == 0 {
                return self.keep(prepared.run, payloads, sending);
            }
            payloads = &payloads[self.write(prepared, &payloads[..room.min(payloads.len())], sending)..];
        }
    }

    /// Queues a whole series. False: the client needs its messages one by one, and has got none.
    #[inline]
    pub fn send_series(&mut self, prepared: &mut PreparedSeries<'_>) -> bool {
        let fits = self.out.bytes() + prepared.total <= self.env.config.slow_receiver.queue_max as usize / 2;
        let has_room = fits && self.client.flow.backlog_bytes() == 0 && self.room(Qos::Zero) > 0;
        if !has_room || prepared.longest > self.packet_max || self.client.alias_max > 0 {
            return false;
        }
        let (series, version, pool) = (prepared.series, self.client.version, &mut self.env.pool);
        let Some(encoded) = &mut prepared.encoded else {
            self.out.append(pool, |out| write_series(series, version, out));
            return true;
        };
        let packets = encoded[usize::from(version.is_v5())].get_or_insert_with(|| {
            let mut packets = pool.buffer();
            write_series(series, version, &mut packets);
            for_many(pool, packets)
        });
        self.out.append_segment(pool, packets);
        true
    }

    /// How many messages may join the connection's queue. That gets half of the client's room, so that the
    /// backlog has old messages to drop for new ones.
    #[inline]
    fn room(&mut self, qos: Qos) -> usize {
        let queue_max = self.env.config.slow_receiver.queue_max as usize;
        match qos {
            _ if self.client.flow.filters.is_some() || self.out.bytes() >= queue_max / 2 => 0,
            Qos::Zero => usize::MAX,
            Qos::One | Qos::Two => self.client.flow.busy().window.room(self.client.receive_max),
        }
    }

    /// Queues the first of these payloads, at least one. Returns how many.
    #[inline(always)]
    fn write(&mut self, prepared: &PreparedRun<'_>, payloads: &[&[u8]], sending: &Sending<'_>) -> usize {
        let (run, version) = (prepared.run, self.client.version);
        let Sending { qos, retain, identifiers, id, dup, token } = *sending;
        let (topic, properties) = (run.topic.as_bytes(), run.delivery.properties);
        let head = Publish { topic, qos, retain, dup, id, properties, payload: &[] };
        let hop = Hop { message_expiry: prepared.expiry_s, topic_alias: None, subscription_ids: identifiers };
        let mut packets = Packets { version, head, hop, payloads };
        if prepared.longest + identifiers.len() * IDENTIFIER_BYTES_MAX > self.packet_max {
            packets.payloads = &payloads[..1];
            if (Publish { payload: payloads[0], ..head }).size_with(version, &packets.hop) > self.packet_max {
                self.discard(sending, Counter::DroppedTooLarge);
                return 1;
            }
        } else if self.client.alias_max > 0 {
            self.use_alias(run.topic, &mut packets);
        }
        if qos != Qos::Zero && id == 0 && self.client.flow.is_persistent {
            packets.payloads = &payloads[..1];
            packets.head.id =
                self.store(Publish { payload: payloads[0], ..head }, prepared.expiry_s, identifiers);
        }
        let (count, id) = (packets.payloads.len(), packets.head.id);
        if qos == Qos::Zero {
            self.report_end(sending);
        } else {
            let window = &mut self.client.flow.busy().window;
            if id == 0 {
                packets.head.id = window.open(qos, count, self.post.encodings.id_of(&packets))
            } else {
                window.open_stored(id, first_ack(qos))
            }
            if token != 0 {
                window.tokens.insert(packets.head.id, token);
            }
        }
        let is_common =
            count == run.payloads.len() && identifiers.is_empty() && packets.hop.topic_alias.is_none();
        if prepared.is_shared && is_common {
            self.post.encodings.queue(&mut self.env.pool, &packets, self.out);
        } else {
            self.out.append(&mut self.env.pool, |out| packets.write(out, |_| ()));
        }
        self.env.metrics.add(Counter::MessagesSent, count as u64);
        self.env.metrics.add(SENT[qos as usize], count as u64);
        count
    }

    /// Chooses the id of a message that a persistent session gets beside its queue, such as a retained one,
    /// and has the inbox keep the packet for a later connection. The id is random, because the client may
    /// still hold one that was not kept.
    #[cold]
    fn store(&mut self, publish: Publish<'_>, message_expiry: Option<u32>, identifiers: &[u32]) -> u16 {
        let packet = self.client.flow.busy().window.spare_id(self.env.rng.u16(..));
        if self.env.lines.has_room_to_spare() {
            let (mut bytes, hop) = (Vec::new(), Hop { message_expiry, ..Hop::default() });
            Publish { id: packet, ..publish }.write_with(Version::V5, &hop, &mut bytes);
            let (qos, retain) = (publish.qos as u8, publish.retain);
            let (identifiers, body) = (identifiers.to_vec(), Body(bytes.into()));
            let sent = Delivery { sequence: 0, packet, qos, is_duplicate: false, retain, identifiers, body };
            self.env.lines.request_for(self.id.slot, Request::Sent(sent), Continuation::Nothing);
        }
        packet
    }

    fn use_alias(&mut self, topic: &str, packets: &mut Packets<'_>) {
        let aliases = &mut self.client.flow.busy().aliases;
        if let Some(alias) = aliases.given(topic) {
            (packets.hop.topic_alias, packets.head.topic) = (Some(alias), &[]);
        } else if let Some(alias) = aliases.give(topic, self.client.alias_max) {
            (packets.hop.topic_alias, packets.payloads) = (Some(alias), &packets.payloads[..1]);
        }
    }

    /// Adds messages to the backlog, as far as the rules for slow receivers allow.
    #[inline(never)]
    fn keep(&mut self, run: &Run<'_>, payloads: &[&[u8]], sending: &Sending<'_>) {
        if self.client.flow.busy().backlog.bytes() == 0 {
            self.begin_lag();
        }
        let before = self.bytes();
        for payload in payloads {
            if self.make_room(sending, payload.len()) {
                self.client.flow.busy().backlog.push(&mut self.env.pool, run, payload, sending);
            } else {
                self.env.metrics.count(Counter::DroppedSlow);
            }
        }
        if self.client.flow.busy().backlog.bytes() > self.replay_bytes_max() {
            self.close_replay();
        }
        if sending.qos != Qos::Zero && self.bytes() > self.env.replies_max() {
            let source = match self.env.feeder {
                Feeder::Nobody => run.delivery.source,
                feeder => Source::new(self.env.config.epoch.0, feeder),
            };
            let added = self.bytes().saturating_sub(before);
            match self.post.crowded.last_mut() {
                Some((slot, Some((last, bytes)))) if (*slot, *last) == (self.id.slot, source) => {
                    *bytes += added
                }
                _ => self.post.crowded.push((self.id.slot, Some((source, added)))),
            }
        }
    }

    /// Has the progress of a client watched from now on.
    pub(super) fn begin_lag(&mut self) {
        self.client.flow.busy().backlog.moved = self.env.tick;
        if self.post.lagging.insert(self.id.slot) {
            self.post.crowded.push((self.id.slot, None));
        }
    }

    /// Whether the backlog can take a message, if need be in place of older ones.
    fn make_room(&mut self, &Sending { qos, id, .. }: &Sending<'_>, bytes: usize) -> bool {
        let slow = &self.env.config.slow_receiver;
        let drops = qos == Qos::Zero && slow.policy == SlowPolicy::DropOldest;
        let bytes_max = match qos {
            Qos::Zero => slow.queue_max as usize,
            _ if slow.policy == SlowPolicy::Close && id == 0 => slow.queue_max as usize,
            Qos::One | Qos::Two => self.env.kept_bytes_max().max(2 * self.env.replies_max()),
        };
        while self.bytes() + bytes > bytes_max {
            let backlog = &mut self.client.flow.busy().backlog;
            match backlog.next().copied() {
                None => break,
                Some(oldest) if drops && oldest.qos == Qos::Zero => {
                    backlog.pop(&mut self.env.pool);
                    self.discard(&oldest, Counter::DroppedSlow);
                }
                Some(_) => {
                    if !drops && self.overflowed.last() != Some(&self.id) {
                        self.overflowed.push(self.id);
                    }
                    return false;
                }
            }
        }
        true
    }

    /// Moves messages from the backlog to the connection's queue while there is room.
    pub fn refill(&mut self) {
        if self.refill_replay() {
            let mut backlog = std::mem::take(&mut self.client.flow.busy().backlog);
            self.send_from(&mut backlog);
            self.client.flow.busy().backlog = backlog;
        }
    }

    pub(super) fn send_from(&mut self, backlog: &mut Backlog) {
        let (mut identifiers, now_ms) = (std::mem::take(&mut self.post.identifiers), self.env.unix_ms());
        while let Some((message, sending)) = backlog.front(&mut identifiers) {
            if message.delivery.has_expired(now_ms) && !sending.dup {
                self.discard(&sending, Counter::DroppedExpired);
            } else if self.room(sending.qos) > 0 {
                let run = message.as_run();
                self.write(&PreparedRun::new(self.env, &run, false), run.payloads, &sending);
                backlog.moved = self.env.tick;
            } else {
                break;
            }
            backlog.pop(&mut self.env.pool);
        }
        self.post.identifiers = identifiers;
    }

    /// Counts a message that the client does not get, and treats it as delivered.
    #[cold]
    pub fn discard(&mut self, sending: &Sending<'_>, counter: Counter) {
        self.env.metrics.count(counter);
        self.report_end(sending);
    }

    #[inline]
    fn report_end(&mut self, &Sending { id, token, .. }: &Sending<'_>) {
        if id != 0 {
            self.post.notices.push((self.id, Notice::Stored { id, step: Step::Done }));
        }
        if token != 0 {
            self.post.notices.push((self.id, Notice::Ended { token }));
        }
    }
}

/// By QoS.
const SENT: [Counter; 3] = [Counter::MqttSent0, Counter::MqttSent1, Counter::MqttSent2];
