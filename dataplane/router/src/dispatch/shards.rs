//! Messages from other shards of the node.

use crate::broker::publish::Sender;
use crate::context::Clients;
use crate::dealer::Asker;
use crate::dealer::calls::Via;
use crate::dealer::cancel::Cancel;
use crate::dealer::registration::Registration;
use crate::dispatch::Router;
use crate::mesh::{Batch, CallSpan, Caller, Feeder, Item, Owner, PayloadSpan, RouteSpan, Span, Terms};
use crate::routes::overlay::Source;
use crate::values::{Answer, Answering, Calling, Published};
use base::ids::ShardId;

impl<C: Clients> Router<C> {
    /// Handles a message for broker, dealer, relay or routes.
    #[inline]
    pub fn mesh_item(&mut self, from: ShardId, batch: &Batch, item: &Item) {
        let cx = &mut self.cx;
        match *item {
            Item::Publish { realm, ref published } => {
                let (realm, published) = (cx.routes.realm_of(realm), Published::read(batch, published));
                self.broker.receive(cx, Sender::Shard, realm, &published, &mut { u32::MAX });
            }
            Item::Shared { realm, address, ref published } => {
                let realm = cx.routes.realm_of(realm);
                self.broker.receive_shared(cx, realm, address, &Published::read(batch, published));
            }
            Item::Retained(ref item) => self.broker.retained_item(cx, from, batch, item),
            Item::Call { realm, caller, terms, call, forwarded } => {
                let (realm, procedure) = (cx.routes.realm_of(realm), batch.text(call.procedure));
                let via = if forwarded { Via::Forwarded } else { Via::Shard };
                let callee = cx.routes.callee(&mut cx.env, realm, procedure).map(|(callee, _)| callee);
                with_call(batch, caller, terms, call, |calling| {
                    self.dealer.call_from_elsewhere(cx, callee, realm, procedure, calling, via);
                });
            }
            Item::Invoke { registration, callee, caller, terms, call } => {
                let (slot, session) = batch.callee(callee);
                let callee = Owner { shard: cx.env.me, slot, session };
                let index = self.dealer.registered(callee, registration, u32::MAX);
                with_call(batch, caller, terms, call, |calling| {
                    self.dealer.invoke_registered(cx, index, batch.text(call.procedure), calling);
                });
            }
            Item::CallMore { caller, terms, call } => {
                if let Some(route) = self.dealer.route_of(cx, caller) {
                    with_call(batch, caller, terms, call, |it| self.dealer.continue_on(cx, route, it));
                }
            }
            Item::Cancel { caller, mode, timeout } => {
                if let Some(route) = self.dealer.route_of(cx, caller) {
                    self.dealer.cancel_route(cx, route, Cancel { caller, mode, timeout });
                }
            }
            Item::TimeCeded { caller, to_callee } => self.dealer.cede_time(cx, caller, to_callee),
            Item::Result { caller, progress, ppt, payload, feeder } => {
                let kind = if progress { Answer::Progress } else { Answer::Result };
                self.answer_from_shard(batch, (caller, feeder), kind, ppt, payload);
            }
            Item::Error { caller, error, ppt, payload, feeder } => {
                let kind = Answer::Error(error.map(|uri| batch.text(uri)));
                self.answer_from_shard(batch, (caller, feeder), kind, ppt, payload);
            }
            Item::RouteAdd { route, seq, token } => {
                self.apply_route(from, batch, route, true, seq);
                self.cx.env.mesh(from).push(Item::RouteAck { token });
            }
            Item::RouteRemove { route, seq } => self.apply_route(from, batch, route, false, seq),
            Item::RouteAck { token } => self.acknowledged(token, from),
            Item::NodeRoute { source, realm, update, token } => {
                self.route_from_node((from, token), source, realm, batch.bytes(update));
            }
            Item::NodeRoutesVoid { source } => self.review_provisional(Some(source)),
            Item::Witness(item) => {
                cx.relay.witness_item(&mut cx.env, from, batch, item);
                self.answer_confirmed();
            }
            Item::RegisterAsk { route, request } => {
                let key = Registration::read(&mut cx.routes, batch, route);
                self.dealer.grant(cx, key, request);
            }
            Item::RegisterAnswer { token, grant } => self.dealer.granted(cx, token, grant),
            Item::Evict { callee, registration, grant, lost } => {
                self.dealer.evict_one(cx, callee, registration, grant, lost);
            }
            Item::Leaving { session, over } => self.dealer.session_leaves_elsewhere(session, over),
            Item::Unregister { route, grant, token, awaits_nodes } => {
                let key = Registration::read(&mut cx.routes, batch, route);
                self.dealer.release_for(cx, &key, grant, Asker { shard: from, token }, awaits_nodes);
            }
            Item::UnregisterAck { token, last } => self.dealer.released(cx, token, last),
            Item::Succeed { lane, attempt, token } => {
                cx.relay.succeeds(&mut cx.env, from, lane, attempt, token);
            }
            Item::Succeeded { token, barriers } => cx.relay.succeeded(&mut cx.env, token, from, barriers),
            Item::Barrier { origin, token } => {
                // All earlier messages of the sender have been handled.
                cx.env.mesh(origin).push(Item::BarrierPassed { token });
            }
            Item::BarrierPassed { token } => cx.relay.barrier_passed(&mut cx.env, token),
            // Handled by other parts of the shard.
            Item::Hold { .. }
            | Item::Ask { .. }
            | Item::Tell { .. }
            | Item::ClientId { .. }
            | Item::ClientIds { .. }
            | Item::NodeClientIds { .. }
            | Item::ToHolder { .. }
            | Item::ToTunnel { .. }
            | Item::TransportRequest { .. }
            | Item::TransportAnswer { .. } => {}
            Item::Memory { short } => {
                let shards = &mut cx.env.neighbours.short;
                *shards = if short { shards.with(from) } else { shards.without(from) };
            }
        }
    }

    fn answer_from_shard(
        &mut self,
        batch: &Batch,
        (caller, feeder): (Caller, Feeder),
        kind: Answer<'_>,
        ppt: Span,
        payload: PayloadSpan,
    ) {
        let (ppt, from, payload) = (batch.bytes(ppt), payload.serializer, &batch.payload(payload));
        self.answer(caller, feeder, &Answering { kind, ppt, from, payload });
    }

    fn apply_route(&mut self, from: ShardId, batch: &Batch, route: RouteSpan, wanted: bool, seq: u64) {
        let (index, uri) = (self.cx.routes.realm_of(route.realm), batch.text(route.uri));
        let realm = &mut self.cx.routes.realms[index];
        realm.overlay.set(route.kind, route.policy, uri, Source::Shard(from), wanted, seq);
        if !wanted && realm.overlay.needs_thinning() {
            let (id, folded) = (realm.id, &self.cx.routes.folded);
            realm.overlay.thin_out(|kind, policy, uri| folded.exactly(id, kind, policy, uri).shards);
        }
        self.cx.routes.changed(index, route.kind, route.policy, uri);
    }
}

#[inline(always)]
fn with_call(batch: &Batch, caller: Caller, terms: Terms, call: CallSpan, handle: impl FnOnce(&Calling<'_>)) {
    let ((key, ppt), who) = (batch.attributes(terms, call.ppt), batch.bytes(call.who));
    let (from, payload) = (call.payload.serializer, &batch.payload(call.payload));
    handle(&Calling { caller, terms, key, who, ppt, from, payload });
}
