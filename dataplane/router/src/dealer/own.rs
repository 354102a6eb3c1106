//! Calls that the router itself makes. They reach callees on any shard or node as those of sessions do.

use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::error::RouterError;
use crate::mesh::{Caller, Owner, Terms};
use crate::values::{Answer, Answering, Calling, RealmIndex, Route};
use codec::wamp::{OwnedValue, Payload, Serializer};
use identity::{Disclosed, Slot};
use model::config::Outbound;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Debug, Default)]
pub struct OwnCalls {
    /// The route of each open call, by its token.
    pub(super) routes: BTreeMap<u64, Route>,
    answers: VecDeque<(u64, OwnAnswer)>,
    /// The open calls that go to the bridge.
    to_bridge: BTreeSet<u64>,
    pub bridge_answers: VecDeque<BridgeAnswer>,
    /// The open calls that export spans, and those that were answered, each with its number of spans.
    pub(super) exports: BTreeMap<u64, u64>,
    pub(super) exported: Vec<(u64, BridgeAnswer)>,
}

#[derive(Debug)]
pub struct BridgeAnswer {
    pub token: u64,
    pub error: Option<RouterError<String>>,
    /// The first argument of the result or error.
    pub value: OwnedValue,
}

/// The first argument of the result, or the error.
pub type OwnAnswer = Result<OwnedValue, RouterError<String>>;

impl OwnCalls {
    pub fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    pub fn take_answer(&mut self) -> Option<(u64, OwnAnswer)> {
        self.answers.pop_front()
    }

    #[cold]
    pub(super) fn answered(&mut self, token: u64, answering: &Answering<'_>) {
        if answering.kind == Answer::Progress || self.routes.remove(&token).is_none() {
            return;
        }
        let args = answering.payload.args.unwrap_or_default();
        let first = || match OwnedValue::decode(answering.from, args) {
            Ok(OwnedValue::List(args)) => args.into_iter().next().unwrap_or(OwnedValue::Null),
            _ => OwnedValue::Null,
        };
        let of_bridge = || {
            let error =
                if let Answer::Error(error) = answering.kind { Some(error.map(str::to_owned)) } else { None };
            BridgeAnswer { token, error, value: first() }
        };
        if self.to_bridge.remove(&token) {
            return self.bridge_answers.push_back(of_bridge());
        }
        if let Some(count) = self.exports.remove(&token) {
            return self.exported.push((count, of_bridge()));
        }
        let answer = match answering.kind {
            Answer::Error(error) => Err(error.map(str::to_owned)),
            _ if args.len() > RESULT_BYTES_MAX => Err(RouterError::PayloadTooLarge),
            _ => Ok(first()),
        };
        self.answers.push_back((token, answer));
    }
}

impl Dealer {
    /// Calls a procedure with a list in MessagePack. [`OwnCalls::take_answer`] has the answer later.
    pub fn call_own(
        &mut self,
        cx: &mut Context<impl Clients>,
        token: u64,
        realm: RealmIndex,
        procedure: &str,
        args: &[u8],
    ) {
        let caller = own_caller(cx, token);
        let mut who = Vec::new();
        Disclosed { session: OWN_SESSION, authid: "signalbox".into(), authrole: "trusted" }.pack(&mut who);
        let terms = Terms { session: OWN_SESSION, ..Terms::default() };
        let payload = &Payload { args: Some(args), kwargs: None };
        let calling =
            Calling { caller, terms, key: 0, who: &who, ppt: &[], from: Serializer::MsgPack, payload };
        self.own.routes.insert(token, Route::Nowhere);
        if let Some(route) = self.route_again(cx, realm, procedure, &calling) {
            self.set_route(cx, caller, route);
        }
    }

    /// Has the bridge forward a request. [`OwnCalls::bridge_answers`] has the answer later.
    pub fn call_bridge(
        &mut self,
        cx: &mut Context<impl Clients>,
        token: u64,
        realm: RealmIndex,
        args: &[u8],
    ) {
        self.own.to_bridge.insert(token);
        self.call_own(cx, token, realm, Outbound::FORWARD, args);
    }

    pub fn cancel_own(&mut self, cx: &mut Context<impl Clients>, token: u64) {
        self.own.to_bridge.remove(&token);
        if let Some(route) = self.own.routes.remove(&token) {
            self.cancel_lost(cx, route, own_caller(cx, token));
        }
    }
}

fn own_caller(cx: &Context<impl Clients>, token: u64) -> Caller {
    Caller { owner: Owner { shard: cx.env.me, slot: OWN_SLOT, session: OWN_SESSION }, request: token }
}

pub(super) fn is_own(caller: Caller) -> bool {
    caller.owner.slot == OWN_SLOT
}

/// Marks the router as the caller; the last slot marks shared calls.
const OWN_SLOT: Slot = Slot(u32::MAX - 1);
/// The caller id that is disclosed to callees.
const OWN_SESSION: u64 = 1;
const RESULT_BYTES_MAX: usize = 16 << 10;
