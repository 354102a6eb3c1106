//! Frames from other nodes: requests of guests, and answers on lanes.

use crate::broker::publish::Sender;
use crate::context::Clients;
use crate::dealer::calls::{CALLEE_LEFT, Via};
use crate::dealer::cancel::Cancel;
use crate::dealer::lost::LostCalls;
use crate::dispatch::Router;
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Feeder, Owner};
use crate::relay::calls::read_call;
use crate::relay::circuit::Role;
use crate::relay::frames::{BadFrame, Frames};
use crate::routes::released::read_copy;
use crate::values::extra::Extra;
use crate::values::{Answer, Answering, Published, Route};
use identity::Slot;
use model::relay::{Frame, Kind};
use std::vec::IntoIter;

impl<C: Clients> Router<C> {
    /// Handles a frame for broker, dealer or relay.
    #[inline]
    pub fn node_frame(&mut self, circuit: &mut Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        match (frame.kind, circuit.role) {
            (Kind::Publish, Role::Guest) => self.guest_publishes(circuit, frame)?,
            (Kind::Call, Role::Guest) => self.guest_calls(circuit, frame)?,
            (Kind::CallMore, Role::Guest) => self.guest_continues(circuit, frame)?,
            (Kind::Cancel, Role::Guest) => self.guest_cancels(circuit, frame)?,
            (Kind::Result | Kind::Error, Role::Lane(at)) => self.lane_answers(at, frame)?,
            (Kind::TimeCeded, Role::Lane(at)) => {
                let &[to_callee] = frame.extra else { return Err(BadFrame::Extra) };
                if let Some(caller) = self.cx.relay.caller_of(at, frame.id) {
                    self.dealer.cede_time(&mut self.cx, caller, to_callee != 0);
                }
            }
            (Kind::PublishAck, Role::Lane(at)) => {
                if let Some(node) = self.cx.relay.node_of(at) {
                    self.broker.acknowledged_by(&mut self.cx, node, frame.id);
                }
            }
            (Kind::Route, Role::Guest) => self.guest_routes(circuit, frame)?,
            (Kind::RoutesVoid, Role::Guest) => {
                let source = self.cx.relay.route_source(circuit.slot, frame.id).ok_or(BadFrame::Extra)?;
                self.void_routes(source);
            }
            (Kind::RouteAck, Role::Lane(at)) => {
                self.cx.relay.route_confirmed(at, frame.id);
                self.answer_confirmed();
            }
            (Kind::Idle, Role::Guest) => self.cx.relay.retire(&self.cx.env, circuit.slot),
            (Kind::Ping, _) => self.cx.relay.circuit_pong(&mut self.cx.env, circuit.slot, frame.id),
            (Kind::Pong, _) => self.cx.relay.circuit_ponged(&mut self.cx.env, circuit.slot, frame.id),
            (kind, _) => return Err(BadFrame::Direction(kind)),
        }
        Ok(())
    }

    pub fn abandon_guest(&mut self, slot: Slot, circuit: u64, calls: IntoIter<Option<(u64, Route)>>) {
        let owner = Owner { shard: self.cx.env.me, slot, session: circuit };
        self.dealer.lose_calls(&mut self.cx, LostCalls::Guest(owner, calls));
    }

    #[inline]
    fn guest_publishes(&mut self, circuit: &mut Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        if !frame.extra.is_empty() && Extra::parse(frame.extra).is_none() {
            return self.guest_shares(frame);
        }
        // An unknown realm has no subscribers here.
        if let Some(realm) = circuit.guess.realm(frame.realm, || self.cx.routes.find(frame.realm)) {
            let published = Published {
                encoded: frame.event,
                is_acknowledged: frame.wants_ack,
                ..Published::new(frame.uri, frame.id, frame.extra, frame.serializer, frame.payload)
            };
            if !frame.extra.is_empty() && self.cx.env.config.spans.is_on() {
                self.broker.trace_delivery(&mut self.cx, realm, &published);
            }
            self.broker.receive(&mut self.cx, Sender::Node, realm, &published, &mut circuit.guess.topic);
        }
        if frame.wants_ack {
            self.cx.relay.acknowledge(&mut self.cx.env, circuit.slot, frame.id);
        }
        Ok(())
    }

    /// Handles a publication for one member of a shared subscription.
    #[inline(never)]
    fn guest_shares(&mut self, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let (address, published) = read_copy(frame).ok_or(BadFrame::Extra)?;
        if let Some(realm) = self.cx.routes.find(frame.realm) {
            self.broker.receive_shared(&mut self.cx, realm, address, &published);
        }
        Ok(())
    }

    fn guest_caller(&self, circuit: &Frames, request: u64) -> Caller {
        Caller { owner: Owner { shard: self.cx.env.me, slot: circuit.slot, session: circuit.id }, request }
    }

    #[inline]
    fn guest_calls(&mut self, circuit: &mut Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let caller = self.guest_caller(circuit, frame.id);
        let calling = read_call(caller, frame)?;
        if let Some((given_up, route)) = self.cx.relay.guest_calls(caller)? {
            let caller = Caller { request: given_up, ..caller };
            self.dealer.cancel_lost(&mut self.cx, route, caller);
        }
        let Some(realm) = circuit.guess.realm(frame.realm, || self.cx.routes.find(frame.realm)) else {
            self.dealer.answer_error(&mut self.cx, caller, RouterError::NoSuchProcedure, CALLEE_LEFT);
            return Ok(());
        };
        let guess = &mut circuit.guess.procedure;
        let callee = self.cx.routes.callee_near(&mut self.cx.env, realm, frame.uri, guess);
        if let Some(route) =
            self.dealer.call_from_elsewhere(&mut self.cx, callee, realm, frame.uri, &calling, Via::Node)
            && let Some(known) = self.cx.relay.route_mut(caller)
        {
            *known = route;
        }
        Ok(())
    }

    fn guest_continues(&mut self, circuit: &Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let calling = read_call(self.guest_caller(circuit, frame.id), frame)?;
        if let Some(&mut route) = self.cx.relay.route_mut(calling.caller) {
            self.dealer.continue_on(&mut self.cx, route, &calling);
        }
        Ok(())
    }

    fn guest_cancels(&mut self, circuit: &Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let &[mode, timeout] = frame.extra else { return Err(BadFrame::Extra) };
        let mode = CancelMode::from_number(mode).ok_or(BadFrame::Extra)?;
        let caller = self.guest_caller(circuit, frame.id);
        let Some(&mut route) = self.cx.relay.route_mut(caller) else { return Ok(()) };
        if mode != CancelMode::Kill {
            self.cx.relay.forget_call(caller);
        }
        self.dealer.cancel_route(&mut self.cx, route, Cancel { caller, mode, timeout: timeout != 0 });
        Ok(())
    }

    /// Handles an answer from another node. Drops it if the call was canceled.
    fn lane_answers(&mut self, at: usize, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let Some(caller) = self.cx.relay.answered(at, frame)? else { return Ok(()) };
        let kind = match frame.kind {
            Kind::Result if frame.progress => Answer::Progress,
            Kind::Result => Answer::Result,
            _ => Answer::Error(RouterError::from_uri(frame.uri)),
        };
        let (ppt, from, payload) = (frame.extra, frame.serializer, &frame.payload);
        let feeder = match frame.realm.0 {
            0 => self.cx.env.feeder,
            name => Feeder::There { shard: self.cx.env.me, lane: at as u32, name },
        };
        self.answer(caller, feeder, &Answering { kind, ppt, from, payload });
        Ok(())
    }

    /// Answers a call with what `feeder` sent, which is held back if the caller is too slow.
    #[inline]
    pub(super) fn answer(&mut self, caller: Caller, feeder: Feeder, answering: &Answering<'_>) {
        self.cx.env.feeder = feeder;
        self.dealer.answer_here(&mut self.cx, caller, answering);
        self.cx.env.feeder = Feeder::Nobody;
    }
}
