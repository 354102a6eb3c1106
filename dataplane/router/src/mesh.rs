//! Messages between the shards of a node.
//!
//! In each turn a shard sends every other shard at most one [`Batch`]: typed items, and one arena with the
//! text and payloads they refer to. A large payload for several shards is not in the arena: their batches
//! share it. Batches from one shard to another arrive whole and in order; none are dropped.

mod broker;
mod kinds;

use crate::error::RouterError;
use base::ids::{BootEpoch, Match, NodeId, RealmId, RouteKind, ShardId};
pub use broker::{Address, ReplayId, RetainTerms, RetainedItem};
use bytes::Bytes;
use codec::http::Kind;
use codec::wamp::{Payload, Serializer, utf8};
use identity::Slot;
pub use kinds::{CancelMode, Lookup, ToHolder, ToTunnel, TransportAnswer, TransportRequest};
use model::share::Invoke;

/// A session somewhere in the node. It is stale if the connection in that slot now carries another session,
/// even on the same connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Owner {
    pub shard: ShardId,
    pub slot: Slot,
    pub session: u64,
}

/// The origin of a call: the caller and its request id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Caller {
    pub owner: Owner,
    pub request: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Terms {
    pub session: u64,
    /// 0 means no timeout.
    pub timeout_ms: u32,
    pub flags: u8,
}

impl Terms {
    /// The caller accepts progressive results.
    pub const RECEIVE_PROGRESS: u8 = 1;
    /// The caller will send more arguments.
    pub const PROGRESS: u8 = 2;
    /// The caller asks to be disclosed to the callee.
    pub const DISCLOSE: u8 = 4;
    pub const KEYED: u8 = 8;
    /// Only the callee that the routing key selects may handle the call.
    pub const PARTITION: u8 = 16;
    /// The call must not leave this node.
    pub(crate) const STAYS: u8 = 32;
    /// The caller's shard stops timing the call if the callee enforces the timeout, which [`Item::TimeCeded`]
    /// reports.
    pub const CEDES_TIME: u8 = 64;
    /// The caller's shard wants to know how the call ends. The relay omits this flag.
    pub const WATCHED: u8 = 128;
    /// Flags that only matter until a callee is chosen.
    pub(crate) const CHOICE: u8 = Self::KEYED | Self::PARTITION | Self::STAYS;

    #[inline]
    pub const fn is(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// No option concerns the callee.
    #[inline]
    pub const fn is_plain(&self) -> bool {
        self.flags == 0 && self.timeout_ms == 0
    }
}

/// The connection that an answer came from, so that back-pressure can reach it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Feeder {
    /// The router itself, or another source that cannot be paused.
    #[default]
    Nobody,
    /// A connection of this node.
    Here { shard: ShardId, slot: Slot, generation: u32 },
    /// A connection of the node at the other end of this shard's lane. `name` identifies it there.
    There { shard: ShardId, lane: u32, name: u64 },
    /// The same for a publisher, whose messages do not come over that lane. Only the shard that has the lane
    /// uses it.
    Publisher { lane: u32, name: u64 },
}

const SLOT_BITS: u32 = 32;
const GENERATION_BITS: u32 = 24;

impl Feeder {
    /// Identifies a connection of this node to other nodes; 0 if it cannot be paused from there.
    pub fn name(self) -> u64 {
        match self {
            Self::Here { shard, slot, generation } if generation >> GENERATION_BITS == 0 => {
                (u64::from(shard.0) + 1) << (SLOT_BITS + GENERATION_BITS)
                    | u64::from(generation) << SLOT_BITS
                    | u64::from(slot.0)
            }
            _ => 0,
        }
    }

    /// The connection of this node that another node refers to by `name`.
    #[inline]
    pub fn named(name: u64) -> Option<Self> {
        let shard = ShardId((name >> (SLOT_BITS + GENERATION_BITS)).checked_sub(1)? as u8);
        let generation = (name >> SLOT_BITS) as u32 & ((1 << GENERATION_BITS) - 1);
        Some(Self::Here { shard, slot: Slot(name as u32), generation })
    }
}

/// Asks the home shard to register the session `owner`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GrantRequest {
    pub token: u64,
    pub owner: Owner,
    pub wish: Wish,
}

/// The home shard's consent to a REGISTER.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grant {
    /// Numbers the registration.
    pub number: u64,
    /// There are no other callees.
    pub is_first: bool,
    /// The callee's shard must claim it by force.
    pub force: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Wish {
    pub invoke: Invoke,
    /// Maximum number of concurrent calls; 0 means no limit.
    pub concurrency: u32,
    pub force: bool,
    /// Callees on the caller's node are preferred if the policy allows it.
    pub prefer_local: bool,
}

impl Wish {
    /// Calls go straight to the callee: there is no choice to make and no concurrency limit.
    #[inline]
    pub fn is_direct(&self) -> bool {
        self.invoke == Invoke::Single && self.concurrency == 0
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lost {
    /// Another node's registration takes precedence.
    OtherNode,
    Replaced,
}

impl Lost {
    /// The text for people; programs use the reason [`RouterError::Unregistered`].
    #[inline]
    pub const fn message(self) -> &'static str {
        match self {
            Self::OtherNode => "another node holds the registration",
            Self::Replaced => "another callee has taken the registration",
        }
    }
}

/// A range of the arena, or of the shared payloads, which count down from the highest address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    start: u32,
    len: u32,
}

impl Span {
    pub const EMPTY: Self = Self { start: 0, len: 0 };

    #[inline]
    pub const fn is_empty(self) -> bool {
        self.len == 0
    }
}

/// The ranges of a payload, and its serializer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PayloadSpan {
    pub serializer: Serializer,
    args: Option<Span>,
    kwargs: Option<Span>,
}

/// A publication in the arena.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PublishedSpan {
    pub topic: Span,
    pub publication: u64,
    /// The event's allowed receivers and details, packed.
    pub extra: Span,
    pub payload: PayloadSpan,
    /// The event as another node encoded it, for subscribers of exactly this topic; otherwise empty.
    pub event: Span,
    pub is_acknowledged: bool,
}

/// The ranges of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallSpan {
    pub procedure: Span,
    /// Packed details that may be disclosed about the caller.
    pub who: Span,
    /// Packed payload passthru attributes, preceded by the routing key if there is one.
    pub ppt: Span,
    pub payload: PayloadSpan,
}

/// A route: realm, kind, policy and URI.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RouteSpan {
    pub realm: RealmId,
    pub kind: RouteKind,
    pub policy: Match,
    pub uri: Span,
}

/// Identifies a lane of another node: its data plane, the shard there, and the number of the lane.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LaneName {
    pub epoch: BootEpoch,
    pub shard: u8,
    pub lane: u8,
}

/// What the shard with the witness of a node knows about that node.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Sighting {
    /// The witness has no connection, and refuses frames.
    pub is_down: bool,
    /// The node's port has refused it.
    pub has_ended: bool,
}

/// A shard of another node, and the id of a frame about routes on that node's witness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RouteSource {
    pub epoch: BootEpoch,
    pub shard: u8,
    pub id: u64,
}

/// Between a shard and one that has a connection that it lacks, usually the witness of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WitnessItem {
    /// The witness has connected, or is down.
    Sighted { node: NodeId, epoch: BootEpoch, sighting: Sighting },
    /// A packed route update of the sender, for all nodes whose witness the receiver has.
    Route { realm: RealmId, update: Span, token: Option<u64> },
    /// None of those nodes is waited for any more.
    RouteConfirmed { token: u64 },
    /// Client ids of the sender for a node. The answer is [`Item::NodeClientIds`].
    ClientIds { node: NodeId, token: u64, id_claims: Span },
    /// The witness had no room for them.
    ClientIdsRefused { node: NodeId },
    /// Pauses or resumes a publisher of another node, whose messages come in at the receiver.
    Hold { node: NodeId, name: u64, on: bool },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Item {
    /// The sender wants the messages of this route. `seq` is the number of its claim. The answer is
    /// `RouteAck`.
    RouteAdd { route: RouteSpan, seq: u64, token: u64 },
    /// The answer to `RouteAdd`.
    RouteAck { token: u64 },
    /// The sender no longer wants the messages of this route.
    RouteRemove { route: RouteSpan, seq: u64 },
    /// A packed route update of another node. The answer is `RouteAck`, if the update wants one.
    NodeRoute { source: RouteSource, realm: RealmId, update: Span, token: u64 },
    /// The route updates of the node of `source` up to its id may be out of date.
    NodeRoutesVoid { source: RouteSource },
    /// For the receiver's relay.
    Witness(WitnessItem),
    /// Asks the home shard to register a session of the sender.
    RegisterAsk { route: RouteSpan, request: GrantRequest },
    /// Answers [`Item::RegisterAsk`]; `None` is a refusal.
    RegisterAnswer { token: u64, grant: Option<Grant> },
    /// Tells the home shard to remove registration `grant`. It answers unless `token` is 0.
    Unregister { route: RouteSpan, grant: u64, token: u64, awaits_nodes: bool },
    /// A session has ended, but some of its registrations remain until `over`.
    Leaving { session: u64, over: bool },
    /// The home shard revokes registration `grant`.
    Evict { callee: Owner, registration: u64, grant: u64, lost: Lost },
    /// `last`: the group has no callees left.
    UnregisterAck { token: u64, last: bool },
    /// Passes an HTTP request from a connection of the sender to a transport of the receiver. `id` is the
    /// packed id of the transport.
    TransportRequest { slot: Slot, generation: u32, kind: Kind, ask: TransportRequest, id: Span, body: Span },
    /// The answer of a transport to an HTTP request.
    TransportAnswer { slot: Slot, generation: u32, tell: TransportAnswer, bytes: Span },
    /// Whether the sender is short of memory. While it is, the receiver pauses connections that send to it.
    Memory { short: bool },
    /// Another node moved its lane to a new connection of the sender. The receiver drops the old connection
    /// with its unread input, and answers once nothing more can come from it.
    Succeed { lane: LaneName, attempt: u64, token: u64 },
    /// `barriers`: how many other shards may still hold messages of the old connection. Each of them answers
    /// too.
    Succeeded { token: u64, barriers: u8 },
    /// Asks the receiver to tell shard `origin` that it has handled all earlier batches of the sender.
    Barrier { origin: ShardId, token: u64 },
    /// Tells the `origin` of a `Barrier` that it was reached.
    BarrierPassed { token: u64 },
    /// A packed query of the meta API. The answer is `Tell`.
    Ask { realm: RealmId, token: u64, query: Span },
    /// A part of the answer to `Ask`.
    Tell { token: u64, part: Span },
    /// Client ids that MQTT connections hold, or the answer to them.
    ClientIds { token: u64, is_answer: bool, id_claims: Span },
    /// Another node's answer to client ids, passed on by the shard with its witness.
    NodeClientIds { node: NodeId, token: u64, id_claims: Span },
    /// Looks up the client id of one such claim, for the round with this token.
    ClientId { token: u64, lookup: Lookup, id_claim: Span },
    /// From a connection to the session it carries or asks for. `tunnel` is the sender's number of the
    /// connection.
    ToHolder { tunnel: u64, op: ToHolder, bytes: Span },
    /// From a session to its connection.
    ToTunnel { tunnel: u64, op: ToTunnel, bytes: Span },
    /// An event for subscribers of the receiver.
    Publish { realm: RealmId, published: PublishedSpan },
    /// A group's copy of a publication, for a member on the receiver.
    Shared { realm: RealmId, address: Address, published: PublishedSpan },
    /// Stores or replays retained events.
    Retained(RetainedItem),
    /// A call for a callee of the receiver. `forwarded`: it must not be passed on again.
    Call { realm: RealmId, caller: Caller, terms: Terms, call: CallSpan, forwarded: bool },
    /// The home shard passes a call to a callee of the receiver. `callee`: its packed slot and session.
    Invoke { registration: u64, callee: Span, caller: Caller, terms: Terms, call: CallSpan },
    /// More arguments of a call in progress.
    CallMore { caller: Caller, terms: Terms, call: CallSpan },
    /// Cancels a call. `timeout`: because its time is up.
    Cancel { caller: Caller, mode: CancelMode, timeout: bool },
    /// Tells the caller's shard whether the current callee enforces the timeout of the call.
    TimeCeded { caller: Caller, to_callee: bool },
    /// `progress`: more results follow.
    Result { caller: Caller, progress: bool, ppt: Span, payload: PayloadSpan, feeder: Feeder },
    /// The call failed.
    Error { caller: Caller, error: RouterError<Span>, ppt: Span, payload: PayloadSpan, feeder: Feeder },
    /// Pauses or resumes a connection of the receiver.
    Hold { feeder: Feeder, on: bool },
}

/// The messages from one shard to another in one turn. A cleared batch keeps up to [`KEEP_BYTES_MAX`] of its
/// memory.
#[derive(Debug, Default)]
pub struct Batch {
    items: Vec<Item>,
    arena: Vec<u8>,
    /// Payloads that other batches hold too, each with its start.
    shared: Vec<(u32, Bytes)>,
    shared_bytes: usize,
}

/// Size of a packed slot and session.
const CALLEE_BYTES: usize = 12;
const KEY_BYTES: usize = 8;

/// Arena capacity that a cleared batch keeps for reuse.
const KEEP_BYTES_MAX: usize = 1 << 20;

impl Batch {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// The size of the batch, for backlog accounting.
    #[inline]
    pub fn bytes_len(&self) -> usize {
        self.arena.len() + self.shared_bytes + self.items.len() * size_of::<Item>()
    }

    #[inline]
    pub fn clear(&mut self) {
        self.items.clear();
        self.arena.clear();
        self.shared.clear();
        self.shared_bytes = 0;
        self.shrink_to(KEEP_BYTES_MAX);
    }

    /// Frees the capacity of the arena and of the items beyond so many bytes each.
    #[inline]
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.arena.shrink_to(bytes);
        self.items.shrink_to(bytes / size_of::<Item>());
    }

    #[inline]
    pub fn push(&mut self, item: Item) {
        self.items.push(item);
    }

    #[inline]
    pub fn items(&self) -> &[Item] {
        &self.items
    }

    #[inline]
    pub fn put(&mut self, bytes: &[u8]) -> Span {
        let start = u32::try_from(self.arena.len()).expect("the backlog limit bounds a batch");
        self.arena.extend_from_slice(bytes);
        Span { start, len: bytes.len() as u32 }
    }

    #[inline]
    pub(crate) fn put_payload(&mut self, serializer: Serializer, payload: Payload<'_>) -> PayloadSpan {
        let args = payload.args.map(|bytes| self.put(bytes));
        let kwargs = payload.kwargs.map(|bytes| self.put(bytes));
        PayloadSpan { serializer, args, kwargs }
    }

    /// Holds `shared`, which has the parts of `payload` one after the other.
    pub(crate) fn hold_payload(
        &mut self,
        serializer: Serializer,
        payload: Payload<'_>,
        shared: &Bytes,
    ) -> PayloadSpan {
        self.shared_bytes += shared.len();
        let mut start =
            u32::MAX - u32::try_from(self.shared_bytes).expect("the backlog limit bounds a batch");
        self.shared.push((start, shared.clone()));
        let [args, kwargs] = [payload.args, payload.kwargs].map(|part| {
            let span = Span { start, len: part?.len() as u32 };
            start += span.len;
            Some(span)
        });
        PayloadSpan { serializer, args, kwargs }
    }

    /// Stores a message together with the payload inside it.
    pub(crate) fn put_event(
        &mut self,
        serializer: Serializer,
        event: &[u8],
        payload: Payload<'_>,
    ) -> (Span, PayloadSpan) {
        let whole = self.put(event);
        let part = |part: &[u8]| {
            let at = part.as_ptr().addr() - event.as_ptr().addr();
            debug_assert!(at + part.len() <= event.len(), "the payload must be inside the event");
            Span { start: whole.start + at as u32, len: part.len() as u32 }
        };
        let (args, kwargs) = (payload.args.map(part), payload.kwargs.map(part));
        (whole, PayloadSpan { serializer, args, kwargs })
    }

    /// Stores a reference to a session of the receiving shard.
    #[inline]
    pub(crate) fn put_callee(&mut self, slot: Slot, session: u64) -> Span {
        let span = self.put(&slot.0.to_le_bytes());
        self.put(&session.to_le_bytes());
        Span { len: CALLEE_BYTES as u32, ..span }
    }

    /// Reads the span that [`Batch::put_callee`] returned.
    #[inline]
    pub fn callee(&self, span: Span) -> (Slot, u64) {
        let (slot, session) = self.bytes(span).split_first_chunk().expect("put_callee wrote the span");
        let session = session.try_into().expect("put_callee wrote the span");
        (Slot(u32::from_le_bytes(*slot)), u64::from_le_bytes(session))
    }

    /// Stores payload passthru attributes, preceded by the routing key if the call has one.
    #[inline]
    pub(crate) fn put_attributes(&mut self, terms: Terms, key: u64, ppt: &[u8]) -> Span {
        if !terms.is(Terms::KEYED) {
            return self.put(ppt);
        }
        let span = self.put(&key.to_le_bytes());
        self.put(ppt);
        Span { len: KEY_BYTES as u32 + ppt.len() as u32, ..span }
    }

    /// Reads the span that [`Batch::put_attributes`] returned.
    #[inline]
    pub(crate) fn attributes(&self, terms: Terms, span: Span) -> (u64, &[u8]) {
        let bytes = self.bytes(span);
        if !terms.is(Terms::KEYED) {
            return (0, bytes);
        }
        let (key, ppt) = bytes.split_first_chunk::<KEY_BYTES>().expect("put_attributes wrote the span");
        (u64::from_le_bytes(*key), ppt)
    }

    pub(crate) fn put_route(
        &mut self,
        realm: RealmId,
        kind: RouteKind,
        policy: Match,
        uri: &str,
    ) -> RouteSpan {
        let uri = self.put(uri.as_bytes());
        RouteSpan { realm, kind, policy, uri }
    }

    #[inline]
    pub fn bytes(&self, span: Span) -> &[u8] {
        let start = span.start as usize;
        self.arena.get(start..start + span.len as usize).unwrap_or_else(|| self.shared_part(span))
    }

    #[cold]
    fn shared_part(&self, span: Span) -> &[u8] {
        let (start, shared) = &self.shared[self.shared.partition_point(|(start, _)| *start > span.start)];
        &shared[(span.start - start) as usize..][..span.len as usize]
    }

    /// Reads text; the span must have been stored as text.
    #[inline]
    pub fn text(&self, span: Span) -> &str {
        utf8::text(self.bytes(span)).expect("the span was written as text")
    }

    #[inline]
    pub fn payload(&self, span: PayloadSpan) -> Payload<'_> {
        Payload {
            args: span.args.map(|span| self.bytes(span)),
            kwargs: span.kwargs.map(|span| self.bytes(span)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_read_back_what_was_put() {
        let mut batch = Batch::default();
        let payload = Payload { args: Some(b"\x91\x01"), kwargs: None };
        let topic = batch.put(b"a.b");
        let span = batch.put_payload(Serializer::MsgPack, payload);
        let (realm, extra) = (RealmId(1), batch.put(&[]));
        let published = PublishedSpan {
            topic,
            publication: 9,
            extra,
            payload: span,
            event: Span::EMPTY,
            is_acknowledged: false,
        };
        batch.push(Item::Publish { realm, published });
        assert_eq!(batch.text(topic), "a.b");
        assert_eq!(batch.payload(span), payload);
        let event = b"..\x91\x01..";
        let inside = Payload { args: Some(&event[2..4]), kwargs: Some(&event[4..4]) };
        let (whole, span) = batch.put_event(Serializer::MsgPack, event, inside);
        assert_eq!((batch.bytes(whole), batch.payload(span)), (&event[..], inside));
        assert_eq!(batch.len(), 1);
        let callee = batch.put_callee(Slot(7), 1 << 52);
        assert_eq!(batch.callee(callee), (Slot(7), 1 << 52));
        for flags in [0, Terms::KEYED] {
            let terms = Terms { flags, ..Terms::default() };
            let span = batch.put_attributes(terms, u64::from(flags), b"ppt");
            assert_eq!(batch.attributes(terms, span), (u64::from(flags), &b"ppt"[..]));
        }
        let parts = [(Some(&b"ab"[..]), Some(&b"c"[..])), (None, Some(b"de")), (Some(b"fgh"), None)];
        let held = parts.map(|(args, kwargs)| {
            let shared = [args.unwrap_or_default(), kwargs.unwrap_or_default()].concat().into();
            batch.hold_payload(Serializer::Json, Payload { args, kwargs }, &shared)
        });
        assert_eq!(
            held.map(|span| batch.payload(span)),
            parts.map(|(args, kwargs)| Payload { args, kwargs })
        );
        batch.clear();
        assert!(batch.is_empty() && batch.bytes_len() == 0);
    }
}
