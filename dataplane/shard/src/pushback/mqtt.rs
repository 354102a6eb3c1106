//! Limits the harm that a slow MQTT subscriber does to publishers, which have other subscribers too.

use crate::conn::conns::Conns;
use crate::pushback::{FEEDERS_MAX, Pushback};
use identity::Slot;
use router::context::Context;
use router::mesh::Feeder;
use router::values::delivery::Source;

/// A publisher that adds no more to a backlog in [`super::CROWD_TIME`] is not paused.
const LITTLE_BYTES: usize = 16 << 10;

impl Pushback {
    /// Pauses the publishers that have added much to too long backlogs.
    pub(super) fn pause_publishers(&mut self, cx: &mut Context<Conns>) {
        while let Some((slot, added)) = cx.clients.post.crowded.pop() {
            self.schedule_check(cx);
            let Some((source, bytes)) = added else { continue };
            let feeder = feeder_of(cx, source).filter(|_| !self.spares(cx, slot, source, bytes));
            self.crowded(cx, slot, feeder.unwrap_or_default());
        }
    }

    /// Counts a publisher's bytes. Many small publishers are a flood too, so the room for them has an end.
    fn spares(&mut self, cx: &Context<Conns>, slot: Slot, source: Source, bytes: usize) -> bool {
        let room = self.extended_max(cx) / 4 * 5;
        if self.added.len() >= FEEDERS_MAX
            || self.queue_state(cx, slot).is_none_or(|(_, queued, _)| queued > room)
        {
            return false;
        }
        let added = self.added.entry((slot, source.epoch, source.name)).or_default();
        *added += bytes;
        *added <= LITTLE_BYTES
    }
}

/// The address under which the publisher of an MQTT message can be paused.
fn feeder_of(cx: &Context<Conns>, Source { epoch, name }: Source) -> Option<Feeder> {
    let (env, feeder) = (&cx.env, Feeder::named(name)?);
    if epoch == env.config.epoch.0 {
        return matches!(feeder, Feeder::Here { shard, .. } if shard.index() < env.config.shards)
            .then_some(feeder);
    }
    let is_source = |node: &u16| env.nodes.get(*node).is_some_and(|node| node.epoch.0 == epoch);
    let lane = cx.relay.lane_of(env.nodes.live().iter().find(is_source)?, 0) as u32;
    Some(Feeder::Publisher { lane, name })
}
