//! Subscribers with options, who get messages of bytes instead of events.
//!
//! A client gets a message once, however many of its filters match. So the receivers of all matching topics
//! are gathered first. Where all of them have options, a run of messages is sent to them as it is.

use crate::broker::Broker;
use crate::broker::publish::Remote;
use crate::context::{Clients, Context};
use crate::values::delivery::Qos;
use crate::values::delivery::{Delivery, Receiver, Run, Wanted};
use crate::values::extra::with_delivery;
use crate::values::{Event, Published, RealmIndex};
use identity::Slot;
use model::metrics::Counter;

/// The options of a topic's subscribers, while any of them has some.
#[derive(Debug, Default)]
pub(super) struct Filtered {
    /// By place among the subscribers; `None` for those that get events.
    wanted: Vec<Option<Wanted>>,
    count: usize,
}

/// The receivers of the current message, and buffers that are kept for their memory.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    pub receivers: Vec<Receiver>,
    /// The receivers are of several topics, so a slot may be among them twice.
    may_overlap: bool,
    /// Receivers of events.
    others: Vec<Slot>,
    topic: String,
}

impl Filtered {
    /// Sets the options of the subscriber at `place`, which is one of `subscribers`.
    pub fn set(this: &mut Option<Box<Self>>, place: u32, subscribers: usize, wanted: Option<Wanted>) {
        if this.is_none() && wanted.is_none() {
            return;
        }
        let this = this.get_or_insert_default();
        this.wanted.resize(subscribers, None);
        let before = std::mem::replace(&mut this.wanted[place as usize], wanted);
        this.count += usize::from(before.is_none() && wanted.is_some());
    }

    /// Removes a subscriber; the last one takes its place.
    pub fn remove(this: &mut Option<Box<Self>>, place: u32) {
        this.take_if(|this| {
            this.count -= usize::from(this.wanted.swap_remove(place as usize).is_some());
            this.count == 0
        });
    }
}

impl Gathered {
    #[inline]
    fn add(&mut self, slot: Slot, wanted: Option<Wanted>, publisher: Slot) {
        match wanted {
            Some(wanted) if slot != publisher || !wanted.no_local => {
                self.receivers.push(Receiver { slot, wanted });
            }
            None if slot != publisher => self.others.push(slot),
            _ => {}
        }
    }

    #[inline]
    fn add_all(&mut self, slots: &[Slot], filtered: &Filtered, publisher: Slot) {
        self.may_overlap = !self.receivers.is_empty();
        slots.iter().zip(&filtered.wanted).for_each(|(slot, wanted)| self.add(*slot, *wanted, publisher));
    }

    fn send(&mut self, cx: &mut Context<impl Clients>, run: &Run<'_>, retained: bool) {
        if self.may_overlap {
            self.receivers.sort_unstable_by_key(|receiver| receiver.slot);
        }
        cx.clients.messages(&mut cx.env, run, &self.receivers, retained);
        self.receivers.clear();
    }
}

impl Broker {
    /// Whether messages on the cached route `at` need nothing but [`Broker::publish_run`].
    #[inline]
    pub fn takes_runs(&self, cx: &mut Context<impl Clients>, at: usize, qos: Qos) -> bool {
        let resolved = cx.routes.cache.at(at);
        let is_simple = |index: &u32| {
            self.topics.get(*index as usize).is_some_and(|topic| {
                let has_options = topic.filtered.as_ref().is_some_and(|it| it.count == it.wanted.len());
                has_options && topic.holding == 0 && topic.is_free(&cx.routes)
            })
        };
        let is_kept = resolved.needs_stamp || resolved.has_history;
        let is_awaited = qos != Qos::Zero && (resolved.has_persistent || !resolved.nodes.is_empty());
        !is_kept
            && !is_awaited
            && resolved.nodes_down == 0
            && resolved.groups.is_empty()
            && resolved.topics.iter().all(is_simple)
    }

    /// Publishes messages of the client in `slot` on a route that [takes runs](Broker::takes_runs).
    pub fn publish_run(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (realm, uri, at): (RealmIndex, &str, usize),
        run: &Run<'_>,
    ) {
        cx.env.metrics.add(Counter::Publishes, run.payloads.len() as u64);
        cx.env.metrics.add(Counter::RouteCacheHits, run.payloads.len() as u64 - 1);
        let resolved = cx.routes.cache.at(at);
        for topic in resolved.topics.iter().map(|index| &self.topics[*index as usize]) {
            topic
                .filtered
                .iter()
                .for_each(|filtered| self.gathered.add_all(&topic.subscribers, filtered, slot));
        }
        if !resolved.shards.is_empty() || !resolved.nodes.is_empty() {
            pass_run_on(cx, slot, (realm, uri, at), run);
        }
        if !self.gathered.receivers.is_empty() {
            self.gathered.send(cx, run, false);
        }
    }

    /// Sends an event to the plain subscribers of a topic and gathers the others. `is_for_all`: none of them
    /// needs a check.
    #[inline(never)]
    pub(super) fn gather(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        (published, event): (&Published<'_>, &Event<'_>),
        is_for_all: bool,
        publisher: Slot,
    ) {
        if !self.pages.is_empty()
            && event.extra.is_some_and(|it| it.delivery.is_some_and(|it| it.retain) && !it.is_restricted())
        {
            self.note_renewed(cx.env.now, index, published.topic);
        }
        let topic = &self.topics[index as usize];
        if let Some(filtered) = topic.filtered.as_ref().filter(|_| is_for_all) {
            self.gathered.add_all(&topic.subscribers, filtered, publisher);
        } else {
            let wants_own = self.wanted(publisher, index).is_some_and(|wanted| !wanted.no_local);
            let except = if wants_own { Slot::NONE } else { publisher };
            self.gathered.may_overlap = !self.gathered.receivers.is_empty();
            for slot in self.receivers(cx, index, published, event.extra, except) {
                self.gathered.add(slot, self.wanted(slot, index), except);
            }
        }
        if !self.gathered.others.is_empty() {
            cx.clients.event(&mut cx.env, event, &self.gathered.others, Slot::NONE);
            self.gathered.others.clear();
        }
    }

    /// Sends a publication to the gathered receivers. `retained`: they have just subscribed to it.
    #[inline(never)]
    pub(super) fn send_gathered(
        &mut self,
        cx: &mut Context<impl Clients>,
        published: &Published<'_>,
        delivery: &Delivery<'_>,
        retained: bool,
    ) {
        let Some(&Receiver { slot, .. }) = self.gathered.receivers.first() else { return };
        let space = cx.routes.realms[self.subscriber(slot).realm].rules.space();
        let (mut name, mut bytes) = (std::mem::take(&mut self.gathered.topic), cx.env.pool.buffer());
        if let Some(topic) = space.topic(published.topic, &mut name) {
            match space.format(published.topic).bytes(published.from, published.payload, &mut bytes) {
                Some(payload) => {
                    self.gathered.send(cx, &Run { topic, delivery, payloads: &[payload] }, retained)
                }
                None => cx.env.metrics.add(Counter::DroppedTranscode, self.gathered.receivers.len() as u64),
            }
        }
        self.gathered.receivers.clear();
        self.gathered.topic = name;
        cx.env.pool.put_back(bytes);
    }

    /// The filters through which the client in `slot` may get a message on `uri`.
    pub fn own_receivers(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (realm, uri): (RealmIndex, &str),
    ) -> Vec<Receiver> {
        let mut topics = Vec::new();
        cx.routes.realms[realm].topics.for_each_match(uri, |_, _, index| topics.push(*index));
        let own = |index| self.wanted(slot, index).filter(|_| self.may_get(cx, slot, index, uri));
        topics.into_iter().filter_map(own).map(|wanted| Receiver { slot, wanted }).collect()
    }

    /// The options with which the session in `slot` holds a topic, if it does and has any.
    pub(super) fn wanted(&self, slot: Slot, index: u32) -> Option<Wanted> {
        let topic = &self.topics[index as usize];
        let filtered = topic.filtered.as_ref()?;
        let held = self.subscribers.get(slot)?.subscriptions.get(&topic.id)?;
        (held.topic == index).then(|| filtered.wanted[held.place as usize])?
    }
}

/// Sends a run to the other shards and nodes of its route.
#[inline(never)]
fn pass_run_on(
    cx: &mut Context<impl Clients>,
    slot: Slot,
    (realm, topic, at): (RealmIndex, &str, usize),
    run: &Run<'_>,
) {
    let remote = Remote::of(realm, cx.routes.cache.at(at));
    let format = cx.routes.realms[realm].rules.space().format(topic);
    let (mut extra, mut args) = (cx.env.pool.buffer(), cx.env.pool.buffer());
    with_delivery(&[], run.delivery, &mut extra);
    for bytes in run.payloads {
        let ((from, payload), publication) = (format.payload(bytes, &mut args), cx.env.global_id());
        let published = Published::new(topic, publication, &extra, from, payload);
        remote.forward(cx, slot, &published, false);
    }
    cx.env.pool.put_back(args);
    cx.env.pool.put_back(extra);
}
