//! Gathers the consecutive messages without options that another shard or node has sent one by one.

use crate::broker::publish::Sender;
use crate::context::Clients;
use crate::dealer::bursts::Calls;
use crate::dispatch::Router;
use crate::mesh::{Batch, Item, Owner};
use crate::relay::frames::{Frames, split_frame};
use arrayvec::ArrayVec;
use base::ids::RealmId;
use codec::wamp::{BURST_MAX, Plain, Serializer};
use model::metrics::Counter;
use model::relay::{Frame, Kind};

/// Messages form a burst if they agree in realm or caller, in serializer, and in having args and kwargs.
type Form<T = RealmId> = (T, Serializer, bool, bool);

/// How many items at the start of a batch belong together, and how many of those were handled. The others
/// must be handled one by one.
pub struct Gathered {
    pub count: usize,
    pub done: usize,
}

const SINGLE: Gathered = Gathered { count: 1, done: 0 };

impl<C: Clients> Router<C> {
    /// Handles the burst at the start of `items`, if there is one.
    #[inline(always)]
    pub fn mesh_burst(&mut self, batch: &Batch, items: &[Item]) -> Gathered {
        match items {
            [Item::Publish { .. }, Item::Publish { .. }, ..] => self.mesh_events(batch, items),
            [Item::Call { call, .. }, Item::Call { call: next, .. }, ..]
                if call.procedure == next.procedure && !call.procedure.is_empty() =>
            {
                self.mesh_calls(batch, items)
            }
            [Item::Result { caller, .. }, Item::Result { caller: next, .. }, ..]
                if caller.owner == next.owner =>
            {
                self.mesh_results(batch, items)
            }
            _ => SINGLE,
        }
    }

    #[inline(never)]
    fn mesh_events(&mut self, batch: &Batch, items: &[Item]) -> Gathered {
        let mut events = ArrayVec::new();
        let Some((realm, from, ..)) = gather(items, &mut events, |item| read_event(batch, item)) else {
            return SINGLE;
        };
        let realm = self.cx.routes.realm_of(realm);
        self.broker.receive_events(&mut self.cx, (Sender::Shard, realm), from, &events);
        Gathered { count: events.len(), done: events.len() }
    }

    /// Only the calls of one burst have the same span for their procedure, so they agree in all else too.
    #[inline(never)]
    fn mesh_calls(&mut self, batch: &Batch, items: &[Item]) -> Gathered {
        let mut burst = ArrayVec::new();
        let read = |item: &Item| {
            let Item::Call { caller, call, .. } = item else { return None };
            Some((
                call.procedure,
                Plain { id: caller.request, uri: "", payload: batch.payload(call.payload) },
            ))
        };
        let (Some(_), &Item::Call { realm, caller, call, .. }) = (gather(items, &mut burst, read), &items[0])
        else {
            return SINGLE;
        };
        let calls = Calls {
            owner: caller.owner,
            who: batch.bytes(call.who),
            from: call.payload.serializer,
            realm: self.cx.routes.realm_of(realm),
            procedure: batch.text(call.procedure),
        };
        let is_done = self.dealer.call_burst_from_shard(&mut self.cx, &calls, &mut burst);
        Gathered { count: burst.len(), done: if is_done { burst.len() } else { 0 } }
    }

    #[inline(never)]
    fn mesh_results(&mut self, batch: &Batch, items: &[Item]) -> Gathered {
        let mut burst = ArrayVec::new();
        let Some((owner, from, ..)) = gather(items, &mut burst, |item| read_result(batch, item)) else {
            return SINGLE;
        };
        Gathered {
            count: burst.len(),
            done: self.dealer.answer_burst_from_shard(&mut self.cx, owner, from, &burst),
        }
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

/// Collects the first items, as long as they have one form. Returns it if there are several.
#[inline(always)]
fn gather<'a, F: PartialEq>(
    items: &[Item],
    burst: &mut ArrayVec<Plain<'a>, BURST_MAX>,
    read: impl Fn(&Item) -> Option<(F, Plain<'a>)>,
) -> Option<F> {
    let (form, first) = read(items.first()?)?;
    burst.push(first);
    for item in items.iter().take(BURST_MAX).skip(1) {
        let Some((_, plain)) = read(item).filter(|(own, _)| *own == form) else { break };
        burst.push(plain);
    }
    (burst.len() > 1).then_some(form)
}

#[inline(always)]
fn read_result<'a>(batch: &'a Batch, item: &Item) -> Option<(Form<Owner>, Plain<'a>)> {
    let Item::Result { caller, progress: false, ppt, payload, .. } = item else { return None };
    let result = Plain { id: caller.request, uri: "", payload: batch.payload(*payload) };
    ppt.is_empty().then(|| (form(caller.owner, payload.serializer, &result), result))
}

#[inline(always)]
fn read_event<'a>(batch: &'a Batch, item: &Item) -> Option<(Form, Plain<'a>)> {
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
fn form<T>(of: T, from: Serializer, plain: &Plain<'_>) -> Form<T> {
    (of, from, plain.payload.args.is_some(), plain.payload.kwargs.is_some())
}
