//! Gathers the consecutive events without options that another shard or node has sent one by one.

use crate::broker::publish::Sender;
use crate::context::Clients;
use crate::dispatch::Router;
use crate::mesh::{Batch, Item};
use crate::relay::frames::{Frames, split_frame};
use arrayvec::ArrayVec;
use base::ids::RealmId;
use codec::wamp::{BURST_MAX, Plain, Serializer};
use model::metrics::Counter;
use model::relay::{Frame, Kind};

/// All that the events of one burst have in common: realm, serializer, and which parts their payloads have.
type Form = (RealmId, Serializer, bool, bool);

impl<C: Clients> Router<C> {
    /// Handles the plain events at the start of `items`, if there are several. Returns how many.
    #[inline(never)]
    pub fn mesh_events(&mut self, batch: &Batch, items: &[Item]) -> usize {
        let Some((form @ (realm, from, ..), first)) = read_item(batch, &items[0]) else { return 0 };
        let mut events = ArrayVec::<_, BURST_MAX>::new();
        events.push(first);
        for item in items.iter().take(BURST_MAX).skip(1) {
            let Some((_, event)) = read_item(batch, item).filter(|(own, _)| *own == form) else { break };
            events.push(event);
        }
        if events.len() == 1 {
            return 0;
        }
        let realm = self.cx.routes.realm_of(realm);
        self.broker.receive_events(&mut self.cx, (Sender::Shard, realm), from, &events);
        events.len()
    }

    /// Handles a guest's frame with those at the start of `rest`, if they are plain events. False: they are
    /// not, and nothing was done.
    #[inline(never)]
    pub fn guest_events<'a>(&mut self, circuit: &mut Frames, first: &Frame<'a>, rest: &mut &'a [u8]) -> bool {
        let Some((form @ (realm, from, ..), first)) = read_frame(first) else { return false };
        let Some(realm) = circuit.guess.realm(realm, || self.cx.routes.find(realm)) else { return false };
        let mut events = ArrayVec::<_, BURST_MAX>::new();
        events.push(first);
        while !events.is_full()
            && let Ok(Some((bytes, after))) = split_frame(rest)
            && let Ok(frame) = Frame::check(bytes)
            && let Some((_, event)) = read_frame(&frame).filter(|(own, _)| *own == form)
        {
            events.push(event);
            *rest = after;
        }
        if events.len() == 1 {
            return false;
        }
        self.cx.env.metrics.add(Counter::RelayFramesReceived, events.len() as u64 - 1);
        self.broker.receive_events(&mut self.cx, (Sender::Node, realm), from, &events);
        true
    }
}

#[inline(always)]
fn read_item<'a>(batch: &'a Batch, item: &Item) -> Option<(Form, Plain<'a>)> {
    let Item::Publish { realm, published: span } = item else { return None };
    if span.is_acknowledged || !span.extra.is_empty() {
        return None;
    }
    let event =
        Plain { id: span.publication, uri: batch.text(span.topic), payload: batch.payload(span.payload) };
    Some((form(*realm, span.payload.serializer, &event), event))
}

#[inline(always)]
fn read_frame<'a>(frame: &Frame<'a>) -> Option<(Form, Plain<'a>)> {
    let event = Plain { id: frame.id, uri: frame.uri, payload: frame.payload };
    let is_plain = frame.kind == Kind::Publish && frame.extra.is_empty() && !frame.wants_ack;
    is_plain.then(|| (form(frame.realm, frame.serializer, &event), event))
}

#[inline(always)]
fn form(realm: RealmId, from: Serializer, event: &Plain<'_>) -> Form {
    (realm, from, event.payload.args.is_some(), event.payload.kwargs.is_some())
}
