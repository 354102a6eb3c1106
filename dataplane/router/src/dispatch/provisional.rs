//! Routes that nodes exchange over the relay: applies those of other nodes on all shards, and answers the
//! requests whose routes other nodes have confirmed.

use crate::context::Clients;
use crate::dispatch::Router;
use crate::mesh::{Item, RouteSource};
use crate::relay::frames::{BadFrame, Frames};
use base::ids::{RealmId, ShardId};
use model::relay::{Frame, RouteUpdate};

impl<C: Clients> Router<C> {
    /// Handles a route that the witness of another node has brought.
    #[cold]
    pub(super) fn guest_routes(&mut self, guest: &Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let packed = frame.payload.args.unwrap_or_default();
        let update = RouteUpdate::unpack(packed).ok_or(BadFrame::Extra)?;
        let cx = &mut self.cx;
        let &[shard] = frame.extra else { return Err(BadFrame::Extra) };
        let witness = cx.relay.route_source(guest.slot, frame.id).ok_or(BadFrame::Extra)?;
        let source = RouteSource { shard, ..witness };
        let token = cx.env.token();
        for shard in cx.env.others().iter() {
            let batch = cx.env.mesh(shard);
            let update = batch.put(packed);
            batch.push(Item::NodeRoute { source, realm: frame.realm, update, token });
        }
        cx.routes.take_provisional(&mut cx.env, source, frame.realm, &update);
        if update.wants_ack {
            cx.relay.confirm_route(&mut cx.env, guest, frame.id, token);
        }
        self.schedule_sweep();
        Ok(())
    }

    /// Handles a route that shard `from` has received from another node.
    #[cold]
    pub(super) fn route_from_node(
        &mut self,
        (from, token): (ShardId, u64),
        source: RouteSource,
        realm: RealmId,
        packed: &[u8],
    ) {
        let update = RouteUpdate::unpack(packed).expect("the guest's shard has checked it");
        self.cx.routes.take_provisional(&mut self.cx.env, source, realm, &update);
        if update.wants_ack {
            self.cx.env.mesh(from).push(Item::RouteAck { token });
        }
        self.schedule_sweep();
    }

    /// Has all shards drop the provisional routes of the node of `source`, since updates of it were lost.
    #[cold]
    pub fn void_routes(&mut self, source: RouteSource) {
        for shard in self.cx.env.others().iter() {
            self.cx.env.mesh(shard).push(Item::NodeRoutesVoid { source });
        }
        self.review_provisional(Some(source));
    }

    #[cold]
    pub(super) fn review_provisional(&mut self, void: Option<RouteSource>) {
        self.cx.routes.review_provisional(self.cx.env.now, void);
        self.cx.routes.sweep_provisional(&mut self.cx.env);
        self.schedule_sweep();
    }

    /// Handles the timers of the relay, which include those of these routes.
    pub fn relay_timeout(&mut self) {
        if self.cx.relay.deadline().is_some_and(|at| at <= self.cx.env.now) {
            self.cx.relay.timeout(&mut self.cx.env);
            self.answer_confirmed();
            self.cx.routes.sweep_provisional(&mut self.cx.env);
            self.schedule_sweep();
        }
    }

    /// Goes on with the subscriptions and registrations that wait for no other node any more.
    #[cold]
    pub fn answer_confirmed(&mut self) {
        self.cx.relay.report_confirmed(&mut self.cx.env);
        for _ in 0..CONFIRMED_SLICE {
            let Some(token) = self.cx.relay.next_confirmed() else { return };
            self.broker.confirmed(&mut self.cx, token);
            self.dealer.confirmed(&mut self.cx, token);
        }
        self.cx.relay.schedule(self.cx.env.now);
    }

    fn schedule_sweep(&mut self) {
        if let Some(at) = self.cx.routes.provisional_deadline(self.cx.env.now) {
            self.cx.relay.schedule(at);
        }
    }
}

/// Routes that are answered in one go: a node that is lost may leave thousands.
const CONFIRMED_SLICE: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::tests::{Shard, lane, shard_with};
    use base::ids::{BootEpoch, Match, RouteKind};
    use model::metrics::Counter;
    use std::time::{Duration, Instant};

    /// Applies an update from the node of [`lane`]. Returns whether it has left a withdrawal.
    fn update(shard: &mut Shard, number: usize, wanted: bool) -> bool {
        let (kind, policy, uri) = (RouteKind::Procedure, Match::Exact, &format!("p.n{number}"));
        let update = RouteUpdate { kind, policy, uri, wanted, share: None, wants_ack: false };
        let source = RouteSource { epoch: BootEpoch(2), shard: 0, id: 1 };
        shard.route_from_node((ShardId(1), 0), source, RealmId(1), &update.pack());
        let realm = shard.cx.routes.realm_of(RealmId(1));
        assert_eq!(shard.cx.routes.holders(realm, policy, uri).len(), usize::from(wanted));
        !shard.cx.routes.realms[realm].provisional.withdrawn(policy, uri).is_empty()
    }

    #[test]
    fn withdrawals_have_a_limit_that_spares_registrations() {
        const MAX: usize = 16_384;
        let now = Instant::now();
        let mut shard = shard_with(now, 2, 1);
        lane(&mut shard, now);
        assert!((0..MAX).all(|number| update(&mut shard, number, false)));
        update(&mut shard, MAX, true);
        assert!(!update(&mut shard, MAX, false), "the route is removed, but leaves no withdrawal");
        assert_eq!(shard.cx.env.metrics.get(Counter::LimitReached), 1);

        update(&mut shard, 0, true);
        assert!(update(&mut shard, MAX, false), "a registration has replaced a withdrawal");
        assert!(!update(&mut shard, MAX + 1, false));

        // The control plane lists none of them, so a sweep frees all places.
        shard.cx.env.set_now(now + Duration::from_secs(10));
        (0..MAX / 100).for_each(|_| shard.cx.routes.sweep_provisional(&mut shard.cx.env));
        assert!((2 * MAX..3 * MAX).all(|number| update(&mut shard, number, false)));
    }
}
