//! Counts the connections of each client id, to find clients that connect again and again.
//!
//! The [home shard](super::directory) of an id counts, as it hears of connections on all shards and nodes.
//! Its table has a fixed size. An id keeps its place for as long as it connects at half the rate of a
//! flapping one, so a wave of other clients cannot displace it.

use crate::mqtt::client_ids::Name;
use crate::mqtt::{WithMqtt, connect};
use crate::service::Sessions;
use identity::Slot;
use model::config::Mqtt;
use model::metrics::Counter;
use router::env::ShardEnv;
use router::env::timers::{Tick, ticks};
use router::meta::flapping::Flapper;
use std::hash::BuildHasher;

/// Empty until the first client connects.
#[derive(Debug, Default)]
pub(super) struct Connects(Vec<Place>);

#[derive(Clone, Copy, Default, Debug)]
struct Place {
    /// A part of the hash of its client id.
    tag: u32,
    /// The start of its window, and the connections since.
    since: Tick,
    count: u16,
}

impl Connects {
    /// Counts a connection. Returns those of its client id in the current window, or 0 if it has no place.
    pub fn count(&mut self, env: &ShardEnv, config: &Mqtt, name: Name) -> u16 {
        match config.flapping_connects {
            0 => 0,
            limit => self.add(env.hasher.hash_one(name.0), env.tick, (limit, ticks(config.flapping_window))),
        }
    }

    fn add(&mut self, hash: u64, now: Tick, (limit, window): (u16, Tick)) -> u16 {
        self.0.resize(PLACES, Place::default());
        let (place, tag) = (&mut self.0[hash as usize % PLACES], (hash >> 32) as u32);
        let age = now.wrapping_sub(place.since);
        let is_kept = u64::from(age) * u64::from(limit) < 2 * u64::from(place.count) * u64::from(window);
        if age >= window || place.tag != tag && !is_kept {
            *place = Place { tag, since: now, count: 0 };
        }
        if place.tag != tag {
            return 0;
        }
        place.count = place.count.saturating_add(1);
        place.count
    }
}

/// Reports the client in a slot if `connects` are too many.
pub(super) fn check(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, connects: u16) {
    let cx = &mut sessions.router.cx;
    let Mqtt { flapping_connects: limit, flapping_window: window, .. } = cx.clients.config.mqtt;
    if limit == 0 || connects < limit {
        return;
    }
    cx.env.metrics.count(Counter::MqttFlapping);
    let (realm, user) = (cx.clients.session(slot).realm, connect::user_of(cx, slot));
    let (client_id, address) = (cx.clients.mqtt(slot).client_id.clone(), cx.clients.at(slot).origin);
    let flapper = Flapper { realm, user, client_id, address, connects, window, at_ms: cx.env.unix_ms() };
    sessions.meta.flapping.report(&cx.env, &cx.routes, flapper);
}

const PLACES: usize = 8_192;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wave_of_other_clients_does_not_hide_one_that_flaps() {
        let (mut connects, mut rng) = (Connects::default(), fastrand::Rng::with_seed(1));
        let mut most = 0;
        for now in 0..600 {
            if now % 10 == 0 {
                most = connects.add(7 << 32, now, (15, 600));
            }
            assert!((0..200).all(|_| connects.add(rng.u64(..), now, (15, 600)) <= 1));
        }
        assert_eq!((most, connects.0.len()), (60, PLACES));
        assert_eq!(connects.add(7 << 32, 600, (15, 600)), 1, "the next window");
    }
}
