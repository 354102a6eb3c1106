//! The retained events of a shard as administrators see and remove them.

use crate::broker::Broker;
use crate::broker::kept::{Kept, NO_BYTES};
use crate::broker::retained::{Bounds, Origin, Retained};
use crate::context::{Clients, Context};
use crate::uplink::Waiting;
use crate::values::delivery::Delivery;
use crate::values::extra::with_delivery;
use crate::values::{Published, RealmIndex};
use base::ids::Match;
use base::pattern::literal_head;
use codec::wamp::Serializer;
use std::time::Instant;

pub(crate) enum Listed<'a> {
    /// The topic does not match, or its events have expired.
    Nothing,
    /// Its most recent event, whomever that is for.
    Event(&'a Kept),
    /// It was cleared, and the store has not confirmed that yet.
    Clearing,
}

impl Retained {
    /// Iterates over candidate topics after `after`, in order.
    pub(crate) fn list<'a>(
        &'a self,
        pattern: (RealmIndex, Match, &'a str),
        after: &str,
        now: Instant,
    ) -> impl Iterator<Item = (&'a str, Listed<'a>)> + use<'a> {
        let after = Some(after).filter(|after| *after >= literal_head(pattern.1, pattern.2));
        self.candidates(pattern, after).map(move |(topic, held)| {
            let Some(held) = held else { return (topic, Listed::Nothing) };
            let listed = match held.events.iter().rfind(|kept| kept.is_live(now)) {
                Some(kept) => Listed::Event(kept),
                None if held.unconfirmed.is_some() && held.events.iter().any(Kept::clears) => {
                    Listed::Clearing
                }
                None => Listed::Nothing,
            };
            (topic, listed)
        })
    }
}

impl Broker {
    /// Clears a topic of this shard as an empty MQTT message does, but without publishing one. Returns false
    /// if a limit forbids it.
    pub(crate) fn clear_retained(
        &mut self,
        cx: &mut Context<impl Clients>,
        topic: (RealmIndex, &str),
    ) -> bool {
        let (mut extra, publication, env) = (Vec::new(), cx.env.global_id(), &cx.env);
        with_delivery(&[], &Delivery { retain: true, ..Delivery::default() }, &mut extra);
        let published = Published::new(topic.1, publication, &extra, Serializer::MsgPack, NO_BYTES);
        let origin = Origin { shard: env.me, published_ms: env.unix_ms(), backdated_ticks: 0 };
        // An update that is waited for is not held back for the flush interval.
        let waiting = self.retained.storing.has_room().then_some(Waiting { shard: env.me, publication });
        let mark = Kept::of(&published, 0, Some(env.now));
        self.retained.put(topic, (mark, origin), waiting, env.now, Bounds::of(env)).is_ok()
    }
}
