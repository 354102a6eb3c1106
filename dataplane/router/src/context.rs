//! The state that broker and dealer work with, and their interface to sessions of any protocol.

use crate::coordination::Coordination;
use crate::env::ShardEnv;
use crate::mesh::CancelMode;
use crate::relay::Relay;
use crate::rights::RealmRights;
use crate::routes::spread::Waiting;
use crate::routes::{Routes, creation_topics};
use crate::spans::{Spans, Traced};
use crate::values::delivery::{Message, Receiver, Run, Short};
use crate::values::details::Details;
use crate::values::options::BadOption;
use crate::values::{Answering, Event, Events, RealmIndex};
use base::ids::{Match, RouteKind};
use codec::wamp::{Payload, Plain, Serializer};
use identity::Slot;
use model::security::{Coverage, Permission};
use std::collections::VecDeque;

pub use crate::error::RouterError;

#[derive(Debug)]
pub struct Context<C> {
    pub env: ShardEnv,
    pub clients: C,
    pub routes: Routes,
    pub relay: Relay,
    pub coordination: Coordination,
    pub spans: Spans,
    /// Changes to publish as meta events or to report to other shards and nodes.
    pub changes: VecDeque<Change>,
    /// Slots of ended sessions that have left the tables of broker or dealer.
    pub left: Vec<Slot>,
}

/// The interface through which broker and dealer reach sessions, addressed by slot.
pub trait Clients {
    /// Sends an event to each of these sessions except the one in slot `except`.
    fn event(&mut self, env: &mut ShardEnv, event: &Event<'_>, slots: &[Slot], except: Slot);

    /// Sends messages to subscribers with options, each once: the receivers of one slot are neighbours.
    /// `retained`: they have just subscribed.
    fn messages(&mut self, _env: &mut ShardEnv, _run: &Run<'_>, _receivers: &[Receiver], _retained: bool) {}

    /// Sets whether more pages of retained messages follow for a session. Its live messages wait for them.
    fn expect_pages(&mut self, _env: &mut ShardEnv, _slot: Slot, _more: bool) {}

    /// Whether a session can take a page of retained events. If not, it tells the broker when it can.
    fn has_room(&mut self, _env: &ShardEnv, _slot: Slot) -> bool {
        true
    }

    /// Sends a member of a shared subscription its message, whose end is reported under `token` unless 0.
    fn shared_message(
        &mut self,
        _env: &mut ShardEnv,
        _message: &Message<'_>,
        _member: Receiver,
        _token: u64,
    ) {
    }

    /// Sends a call or a further part of one.
    fn invocation(&mut self, env: &mut ShardEnv, slot: Slot, invocation: &Invocation<'_>) -> Sent;

    /// Sends the answer to a call.
    fn answer(&mut self, env: &mut ShardEnv, slot: Slot, request: u64, answering: &Answering<'_>) -> Sent;

    /// As [`Clients::event`], for a series.
    fn events(&mut self, env: &mut ShardEnv, events: &Events<'_>, slots: &[Slot], except: Slot) {
        events.each().for_each(|event| self.event(env, &event, slots, except));
    }

    /// As [`Clients::messages`], for a series.
    fn series(&mut self, _env: &mut ShardEnv, _series: &[Short<'_>], _receivers: &[Receiver]) {}

    /// Whether [`Clients::send_burst`] can send all of these to a session.
    fn takes_burst(&mut self, _env: &ShardEnv, _slot: Slot, _from: Serializer, _burst: &[Plain<'_>]) -> bool {
        false
    }

    /// Sends calls for a registration, or without one results.
    fn send_burst(
        &mut self,
        _env: &mut ShardEnv,
        _slot: Slot,
        _registration: Option<u64>,
        _burst: &[Plain<'_>],
    ) {
    }

    /// Sends any other message.
    fn tell(&mut self, env: &mut ShardEnv, slot: Slot, message: Tell<'_>);

    /// Whether the success of a SUBSCRIBE or REGISTER must wait for the answers to earlier requests. If so,
    /// the broker or dealer gets `handle` back in its turn.
    fn defers(&mut self, _slot: Slot, _request: u64, _handle: u64) -> bool {
        false
    }

    /// Whether the session in a slot may do this with all URIs of a pattern.
    fn coverage(
        &mut self,
        realm: &mut RealmRights,
        slot: Slot,
        permission: Permission,
        pattern: (Match, &str),
    ) -> Coverage;
}

/// The result of sending a call or an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sent {
    Yes,
    /// The message exceeds the client's limit, given in bytes.
    TooLong(u32),
    /// The client's queue is full.
    Full,
    /// The client's serializer cannot express the payload.
    Untranslatable,
}

/// A call for a callee.
#[derive(Clone, Copy, Debug)]
pub struct Invocation<'a> {
    pub request: u64,
    pub registration: u64,
    /// `None` if there are no details.
    pub details: Option<Details<'a>>,
    /// Further parts follow.
    pub more: bool,
    pub from: Serializer,
    pub payload: &'a Payload<'a>,
}

/// Requests that can be answered with an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Request {
    Publish,
    Subscribe,
    Unsubscribe,
    Register,
    Unregister,
    Call,
}

/// Answers to requests, and messages that sessions get without a request.
#[derive(Clone, Copy, Debug)]
pub enum Tell<'a> {
    Subscribed {
        request: u64,
        subscription: u64,
    },
    Registered {
        request: u64,
        registration: u64,
    },
    /// A subscription or registration has ended at the client's request.
    Ended {
        kind: RouteKind,
        request: u64,
    },
    Published {
        request: u64,
        publication: u64,
    },
    Refused {
        what: Request,
        request: u64,
        error: RouterError<&'a str>,
        text: &'a str,
    },
    /// The router has ended a subscription.
    Unsubscribed {
        subscription: u64,
        reason: RouterError<&'a str>,
    },
    /// The router has ended a registration.
    Unregistered {
        registration: u64,
        reason: RouterError<&'a str>,
        message: &'a str,
    },
    /// The caller has cancelled a call, or its time is over.
    Interrupt {
        request: u64,
        mode: CancelMode,
        timeout: bool,
    },
}

/// A protocol violation by a client.
#[derive(Debug)]
pub struct Violation {
    pub text: String,
    /// Ignored in compatible realms.
    pub is_tolerated: bool,
}

impl Violation {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_tolerated: false }
    }

    pub fn tolerated(text: impl Into<String>) -> Self {
        Self { text: text.into(), is_tolerated: true }
    }
}

impl From<BadOption> for Violation {
    fn from(bad: BadOption) -> Self {
        Self::new(bad.0)
    }
}

/// A subscription or registration that a meta event may describe.
#[derive(Clone, Debug)]
pub struct About {
    pub kind: RouteKind,
    pub realm: RealmIndex,
    pub id: u64,
    pub policy: Match,
    pub uri: Box<str>,
}

/// A subscription or registration that a session no longer holds.
#[derive(Clone, Debug)]
pub struct Gone {
    pub(crate) about: About,
    pub session: u64,
    /// Slot of the session. It selects the lane, so that all meta events about a session stay in order.
    pub slot: Slot,
}

/// A change of subscriptions or registrations, recorded only while there are subscribers to such meta events.
#[derive(Debug)]
pub enum Change {
    /// A session has subscribed or registered. `created`: it is the first; time and invocation policy.
    Held { about: About, session: u64, slot: Slot, created: Option<(u64, &'static str)> },
    /// A session has lost it. `sole`: it could not be shared.
    Lost { gone: Gone, sole: bool },
    /// The end of a subscription, or of a registration at its home shard, is recorded. `last`: no session of
    /// this shard, or of this node for shared registrations, holds it any more. `waiting`: the request to
    /// answer.
    GivenUp { gone: Gone, last: bool, waiting: Option<Waiting> },
    /// It is new on this shard; others may hold it. The result also acknowledges `token` for this shard.
    Begun { about: About, token: u64 },
    /// A subscription matches statistics. `newcomer`: a subscriber that wants their current values.
    Reading { realm: RealmIndex, subscription: u64, newcomer: Option<Slot> },
    /// The caller of a router procedure has cancelled the call.
    QueryCancelled(u64),
}

impl<C: Clients> Context<C> {
    pub fn tell(&mut self, slot: Slot, message: Tell<'_>) {
        self.clients.tell(&mut self.env, slot, message);
    }

    /// Whether the next such message starts a trace, unless it has a context.
    #[inline(always)]
    pub fn is_due(&self, traced: Traced) -> bool {
        self.spans.is_due(&self.env, traced)
    }

    /// Answers a request with an error.
    pub fn refuse(&mut self, slot: Slot, what: Request, request: u64, error: RouterError<&str>, text: &str) {
        self.tell(slot, Tell::Refused { what, request, error, text });
    }

    /// Whether the session in a slot may do this with all URIs of a pattern.
    #[inline]
    pub fn coverage(
        &mut self,
        slot: Slot,
        realm: RealmIndex,
        permission: Permission,
        pattern: (Match, &str),
    ) -> Coverage {
        let rights = &mut self.routes.realms[realm].rights;
        if rights.are_open() {
            return Coverage::Whole;
        }
        self.clients.coverage(rights, slot, permission, pattern)
    }

    /// Whether to ask all shards and nodes if they hold a new subscription or registration: there are others,
    /// and there are subscribers to its meta event.
    pub(crate) fn must_ask_holders(&mut self, realm: RealmIndex, kind: RouteKind) -> bool {
        let is_alone = self.env.others().is_empty() && self.routes.folded.live.is_empty();
        !is_alone && self.routes.subscribed_router_topic(realm, creation_topics(kind)[0]).is_some()
    }
}
