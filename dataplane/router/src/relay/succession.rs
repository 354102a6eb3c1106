//! Keeps a lane's frames in order when a new connection replaces an old one.
//!
//! After a connection breaks, any shard may still have unread frames of it. Frames of the next one must not
//! overtake them. So the shard that accepts the new connection completes its handshake only after every shard
//! has closed the old one and received what that one's shard had passed on.
//!
//! ```text
//! new guest ─ Succeed ▶ every shard ─ Succeeded ▶ new guest
//!                          └ the one that had it ─ Barrier ▶ the others ─ BarrierPassed ▶ new guest
//! ```

use crate::env::ShardEnv;
use crate::mesh::{Item, LaneName};
use crate::relay::Relay;
use crate::relay::circuit::Role;
use base::ids::{ShardId, ShardSet};
use identity::Slot;
use model::relay::Hello;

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

impl Relay {
    /// Handles a guest's hello. `answer` is sent once the lane's previous connection is closed everywhere.
    pub(crate) fn succeed(&mut self, env: &mut ShardEnv, slot: Slot, hello: &Hello, answer: Hello) {
        let lane = LaneName { epoch: hello.from, shard: hello.shard, lane: hello.lane };
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        circuit.lane = Some((lane, hello.attempt));
        let id = circuit.id;
        self.give_up(env, lane, hello.attempt);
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
        let had = self.give_up(env, lane, attempt);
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
