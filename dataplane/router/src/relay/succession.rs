//! Keeps a lane's frames in order when a new connection replaces an old one.
//!
//! After a connection breaks, any shard may still have unread frames of it. Frames of the next one must not
//! overtake them. So the shard that accepts the new connection completes its handshake only after every shard
//! has closed the old one and received what that one's shard had passed on. The same holds if the old one was
//! closed long ago, since what it has passed on may still wait for a shard that has stalled.
//!
//! ```text
//! new guest ─ Succeed ▶ every shard ─ Succeeded ▶ new guest
//!                          └ the one that had it ─ Barrier ▶ the others ─ BarrierPassed ▶ new guest
//! ```

use crate::env::ShardEnv;
use crate::mesh::{Item, LaneName};
use crate::relay::Relay;
use crate::relay::circuit::Role;
use base::ids::{BootEpoch, ShardId, ShardSet};
use identity::Slot;
use model::relay::Hello;
use std::collections::BTreeMap;

/// A guest whose handshake waits for the other shards.
#[derive(Debug)]
pub(super) struct Succession {
    slot: Slot,
    circuit: u64,
    answer: Hello,
    missing: ShardSet,
    /// Barriers announced but not passed yet. It is negative if some were passed before they were announced.
    barriers: i32,
}

/// For each lane of other nodes, its latest attempt and the shard of this node that accepted it.
#[derive(Debug, Default)]
pub(super) struct Hosts(BTreeMap<(BootEpoch, u8, u8), (u64, ShardId)>);

/// Limit on the entries of [`Hosts`]. Only data planes that this node was never told of can pile up.
const HOSTS_MAX: usize = 1 << 17;

impl Hosts {
    /// Notes the host of a new connection. Returns the host of the one that it replaces.
    fn replace(&mut self, lane: LaneName, attempt: u64, host: ShardId) -> Option<ShardId> {
        if self.0.len() >= HOSTS_MAX {
            self.0.clear();
        }
        let latest = self.0.entry((lane.epoch, lane.shard, lane.lane)).or_insert((attempt, host));
        (latest.0 < attempt).then(|| std::mem::replace(latest, (attempt, host)).1)
    }

    pub fn get(&self, lane: LaneName) -> Option<ShardId> {
        self.0.get(&(lane.epoch, lane.shard, lane.lane)).map(|(_, host)| *host)
    }

    /// Forgets the lanes of a data plane that is gone.
    pub fn forget(&mut self, epoch: BootEpoch) {
        while let Some((&lane, _)) = self.0.range((epoch, 0, 0)..=(epoch, u8::MAX, u8::MAX)).next() {
            self.0.remove(&lane);
        }
    }
}

impl Relay {
    /// Handles a guest's hello. `answer` is sent once the lane's previous connection is closed everywhere.
    pub(crate) fn succeed(&mut self, env: &mut ShardEnv, slot: Slot, hello: &Hello, answer: Hello) {
        let lane = LaneName { epoch: hello.from, shard: hello.shard, lane: hello.lane };
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        circuit.lane = Some((lane, hello.attempt));
        let id = circuit.id;
        self.give_up(env, lane, hello.attempt);
        self.hosts.replace(lane, hello.attempt, env.me);
        let others = env.others();
        if others.is_empty() {
            return self.guest_answer(env, slot, &answer);
        }
        let token = env.token();
        self.successions
            .insert(token, Succession { slot, circuit: id, answer, missing: others, barriers: 0 });
        for shard in others.iter() {
            env.mesh(shard).push(Item::Succeed { lane, attempt: hello.attempt, token });
        }
    }

    /// Closes older connections of a lane on this shard. Returns whether there was one.
    fn give_up(&mut self, env: &mut ShardEnv, lane: LaneName, attempt: u64) -> bool {
        let circuits = self.circuits.iter();
        let older = circuits.filter(|(_, circuit)| {
            circuit.role == Role::Guest
                && circuit.lane.is_some_and(|(name, number)| name == lane && number < attempt)
        });
        let older: Vec<Slot> = older.map(|(slot, _)| slot).collect();
        older.iter().for_each(|slot| self.drop_circuit(env, *slot));
        !older.is_empty()
    }

    /// Shard `from` has a new connection of a lane.
    pub(crate) fn succeeds(
        &mut self,
        env: &mut ShardEnv,
        from: ShardId,
        lane: LaneName,
        attempt: u64,
        token: u64,
    ) {
        let was_host = self.hosts.replace(lane, attempt, from) == Some(env.me);
        let had = self.give_up(env, lane, attempt) || was_host;
        let barriers = if had { env.others().without(from) } else { ShardSet::EMPTY };
        barriers.iter().for_each(|shard| env.mesh(shard).push(Item::Barrier { origin: from, token }));
        env.mesh(from).push(Item::Succeeded { token, barriers: barriers.len() as u8 });
    }

    pub(crate) fn succeeded(&mut self, env: &mut ShardEnv, token: u64, from: ShardId, barriers: u8) {
        self.count_answer(env, token, ShardSet::one(from), barriers.into());
    }

    pub(crate) fn barrier_passed(&mut self, env: &mut ShardEnv, token: u64) {
        self.count_answer(env, token, ShardSet::EMPTY, -1);
    }

    fn count_answer(&mut self, env: &mut ShardEnv, token: u64, from: ShardSet, barriers: i32) {
        let Some(waits) = self.successions.get_mut(&token) else { return };
        waits.missing = waits.missing.minus(from);
        waits.barriers += barriers;
        if waits.missing.is_empty()
            && waits.barriers == 0
            && let Some(waits) = self.successions.remove(&token)
            && self.circuits.get(waits.slot).is_some_and(|circuit| circuit.id == waits.circuit)
        {
            self.guest_answer(env, waits.slot, &waits.answer);
        }
    }
}
