//! Updates from the control plane about other nodes and their routes.

use crate::context::Clients;
use crate::dispatch::Router;
use crate::routes::overlay::Source;
use base::ids::{Match, NodeId, RealmId, RouteKind};
use model::uplink::{Peer, RouteChange};

impl<C: Clients> Router<C> {
    pub fn take_peers(&mut self, peers: &[Peer]) {
        self.cx.env.nodes.replace(peers);
        self.forget_reused();
        self.cx.routes.folded.live = self.cx.env.nodes.live();
        self.cx.routes.generation += 1;
        self.review_provisional(None);
        self.cx.relay.follow_nodes(&mut self.cx.env);
        self.broker.drop_acks_of_lost_nodes(&mut self.cx);
    }

    /// Applies a new list of nodes that are down but stay connected.
    pub fn take_watched(&mut self, peers: &[Peer]) {
        self.cx.env.nodes.watch(peers);
        self.forget_reused();
        self.cx.relay.follow_nodes(&mut self.cx.env);
        self.broker.drop_acks_of_lost_nodes(&mut self.cx);
    }

    /// Applies the changes `first_seq`, `first_seq + 1`, ... of other nodes' routes.
    pub fn take_routes(&mut self, first_seq: u64, changes: &[RouteChange]) {
        self.cx.routes.changes.expect(first_seq);
        for (seq, change) in (first_seq..).zip(changes) {
            let index = self.cx.env.nodes.index(change.node);
            self.forget_reused();
            let seq = self.cx.routes.changes.number(seq);
            // A node without an index is not live.
            let Some(source) = index.map(Source::Node) else { continue };
            if !self.cx.routes.folded.lacks(source, seq) {
                continue;
            }
            let realm = self.cx.routes.realm_of(change.realm);
            let overlay = &mut self.cx.routes.realms[realm].overlay;
            let route = (change.kind, change.policy, &*change.uri);
            overlay.set_shared(route, source, (change.wanted, change.share), seq);
            if let (Some(node), RouteKind::Procedure, false) = (index, change.kind, change.wanted) {
                let provisional = &mut self.cx.routes.realms[realm].provisional;
                provisional.removal_reported(node, change.policy, &change.uri);
            }
            self.cx.routes.changed(realm, change.kind, change.policy, &change.uri);
        }
    }

    /// Discards the state of nodes whose index has been reused.
    fn forget_reused(&mut self) {
        for index in self.cx.env.nodes.take_reused() {
            self.cx.routes.folded.index_reused(index, self.cx.routes.changes.span().1);
            self.cx.routes.generation += 1;
        }
    }

    /// Revokes a local registration that another node has won. Only the shard that receives its calls acts.
    pub fn revoke(&mut self, realm: RealmId, policy: Match, uri: &str) {
        if let Some(realm) = self.cx.routes.find(realm) {
            self.dealer.lose_to_other_node(&mut self.cx, (realm, policy, uri));
        }
    }

    /// Applies change `seq`, which removes all routes of a node. Returns whether overlays need a sweep.
    pub fn take_unroute(&mut self, seq: u64, node: NodeId) -> bool {
        self.cx.routes.changes.expect(seq);
        let seq = self.cx.routes.changes.number(seq);
        let Some(node) = self.cx.env.nodes.known(node) else { return false };
        self.cx.routes.folded.end(node, seq);
        self.cx.routes.generation += 1;
        true
    }

    /// Prepares to report everything again, to a new control plane.
    pub fn restart_reports(&mut self) {
        self.cx.routes.changes.begin();
        self.cx.env.claims.start_resync();
        self.broker.retained.resend_unconfirmed();
        self.cx.relay.restart_reach_reports(&mut self.cx.env);
    }
}
