//! Routes that nodes exchange over the relay: applies those of other nodes on all shards, and answers the
//! requests whose routes other nodes have confirmed.

use crate::context::Clients;
use crate::dispatch::Router;
use crate::mesh::{Item, RouteSource};
use crate::relay::frames::{BadFrame, Frames};
use base::ids::{RealmId, ShardId};
use model::relay::{Frame, RouteUpdate};

impl<C: Clients> Router<C> {
    /// Handles a route of a guest's shard.
    #[cold]
    pub(super) fn guest_routes(&mut self, guest: &Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let packed = frame.payload.args.unwrap_or_default();
        let update = RouteUpdate::unpack(packed).ok_or(BadFrame::Extra)?;
        let cx = &mut self.cx;
        let source = cx.relay.route_source(guest.slot, frame.id).ok_or(BadFrame::Extra)?;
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

    /// Has all shards drop the provisional routes of `source`, since updates of it were lost.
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
