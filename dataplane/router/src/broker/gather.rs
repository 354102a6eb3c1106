//! Subscribers with options, who get messages of bytes instead of events.
//!
//! A client gets a message once, however many of its filters match. So the receivers of all matching topics
//! are gathered first. Where all of them have options, a run of messages is sent to them as it is.

use crate::broker::{Broker, Table, Topic};
use crate::context::{Clients, Context};
use crate::values::delivery::{Delivery, Receiver, Run, Short, Wanted};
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
    pub topic: String,
    /// The topics of a series.
    pub names: String,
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

impl Topic {
    /// Whether any subscriber has options, as MQTT clients do.
    pub(crate) const fn has_options(&self) -> bool {
        self.filtered.is_some()
    }

    /// Whether all subscribers have options.
    #[inline]
    pub(super) fn takes_messages(&self) -> bool {
        self.filtered.as_ref().is_some_and(|it| it.count == it.wanted.len())
    }
}

impl Table {
    /// The options with which the session in `slot` holds a topic, if it does and has any.
    pub(super) fn wanted(&self, slot: Slot, index: u32) -> Option<Wanted> {
        let topic = &self.topics[index as usize];
        let filtered = topic.filtered.as_ref()?;
        let held = self.subscribers.get(slot)?.subscriptions.get(&topic.id)?;
        (held.topic == index).then(|| filtered.wanted[held.place as usize])?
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

    #[inline(always)]
    pub fn add_all(&mut self, topic: &Topic, publisher: Slot) {
        let Some(filtered) = &topic.filtered else { return };
        self.may_overlap = !self.receivers.is_empty();
        let subscribers = topic.subscribers.iter().zip(&filtered.wanted);
        subscribers.for_each(|(slot, wanted)| self.add(*slot, *wanted, publisher));
    }

    /// Sends messages to the gathered receivers. `retained`: they have just subscribed.
    #[inline(always)]
    pub fn send(&mut self, cx: &mut Context<impl Clients>, run: &Run<'_>, retained: bool) {
        self.hand_over(|receivers| cx.clients.messages(&mut cx.env, run, receivers, retained));
    }

    pub fn send_series(&mut self, cx: &mut Context<impl Clients>, series: &[Short<'_>]) {
        self.hand_over(|receivers| cx.clients.series(&mut cx.env, series, receivers));
    }

    #[inline(always)]
    fn hand_over(&mut self, take: impl FnOnce(&[Receiver])) {
        if self.receivers.is_empty() {
            return;
        }
        if self.may_overlap {
            self.receivers.sort_unstable_by_key(|receiver| receiver.slot);
        }
        take(&self.receivers);
        self.receivers.clear();
    }

    /// As [`Gathered::send`], for an event.
    #[inline(never)]
    pub fn send_event(
        &mut self,
        cx: &mut Context<impl Clients>,
        realm: RealmIndex,
        published: &Published<'_>,
        delivery: &Delivery<'_>,
        retained: bool,
    ) {
        let space = cx.routes.realms[realm].rules.space();
        let (mut name, mut bytes) = (std::mem::take(&mut self.topic), cx.env.pool.buffer());
        if let Some(topic) = space.topic(published.topic, &mut name) {
            match space.format(published.topic).bytes(published.from, published.payload, &mut bytes) {
                Some(payload) => self.send(cx, &Run { topic, delivery, payloads: &[payload] }, retained),
                None => cx.env.metrics.add(Counter::DroppedTranscode, self.receivers.len() as u64),
            }
        }
        self.receivers.clear();
        self.topic = name;
        cx.env.pool.put_back(bytes);
    }
}

impl Broker {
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
        if !self.replays.is_empty()
            && event.extra.is_some_and(|it| it.delivery.is_some_and(|it| it.retain) && !it.is_restricted())
        {
            self.replays.note_renewed(cx, index, published.topic);
        }
        if is_for_all {
            self.gathered.add_all(&self.table.topics[index as usize], publisher);
        } else {
            let wants_own = self.table.wanted(publisher, index).is_some_and(|wanted| !wanted.no_local);
            let except = if wants_own { Slot::NONE } else { publisher };
            self.gathered.may_overlap = !self.gathered.receivers.is_empty();
            for slot in self.receivers(cx, index, published, event.extra, except) {
                self.gathered.add(slot, self.table.wanted(slot, index), except);
            }
        }
        if !self.gathered.others.is_empty() {
            cx.clients.event(&mut cx.env, event, &self.gathered.others, Slot::NONE);
            self.gathered.others.clear();
        }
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
        let own = |index| self.table.wanted(slot, index).filter(|_| self.table.may_get(cx, slot, index, uri));
        topics.into_iter().filter_map(own).map(|wanted| Receiver { slot, wanted }).collect()
    }
}
