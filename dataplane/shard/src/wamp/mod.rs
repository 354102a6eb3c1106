//! The WAMP sessions of a shard, from HELLO to GOODBYE.

pub(crate) mod authenticating;
pub(crate) mod authorizing;
pub(crate) mod bursts;
pub(crate) mod clients;
pub(crate) mod coordination;
pub(crate) mod endings;
mod for_mqtt;
pub(crate) mod gates;
pub(crate) mod groups;
pub(crate) mod hosted;
pub(crate) mod leaving;
pub(crate) mod limits;
pub(crate) mod login;
pub(crate) mod messages;
mod names;
mod options;
pub(crate) mod orders;
pub(crate) mod permissions;
pub(crate) mod questions;
pub(crate) mod refused;
pub(crate) mod requests;
mod rotation;
pub(crate) mod router_calls;
pub(crate) mod rules;
mod sequence;
pub(crate) mod testaments;
pub(crate) mod users;

use crate::conn::Phase;
use crate::conn::conns::Conns;
use crate::mqtt::Mqtt;
use crate::mqtt::ending::reason_of;
use crate::pushback::Pushback;
use crate::wamp::endings::EndingProgress;
use crate::wamp::gates::Gates;
use crate::wamp::limits::Limited;
use crate::wamp::login::Wanted;
use crate::wamp::orders::Orders;
use crate::wamp::questions::Questions;
use crate::wamp::rotation::KeyRotations;
use crate::wamp::users::Users;
use base::uri::wamp;
use codec::mqtt::Reason;
use model::metrics::Counter;
use router::Router;
use router::meta::Meta;
use router::routes::realm::Realm;
use std::collections::VecDeque;

/// Turns client messages into calls of the router, and its results into messages.
#[derive(Debug)]
pub(crate) struct Sessions {
    pub router: Router<Conns>,
    pub meta: Meta,
    pub pushback: Pushback,
    pub orders: Orders,
    pub rotations: KeyRotations,
    /// Sessions being ended together, in order of arrival.
    pub endings: VecDeque<EndingProgress>,
    pub users: Users,
    pub limited: Limited,
    pub questions: Questions,
    pub gates: Gates,
    pub mqtt: Mqtt,
    /// The packed identity of the last caller; kept for its memory.
    caller: Vec<u8>,
    /// The current client has asked to resume a session.
    pub wanted: Option<Wanted>,
}

impl Sessions {
    pub fn new(router: Router<Conns>) -> Self {
        let meta = Meta::new(&router.cx.core.hasher);
        Self {
            router,
            meta,
            pushback: Pushback::default(),
            orders: Orders::default(),
            rotations: KeyRotations::default(),
            endings: VecDeque::new(),
            users: Users::default(),
            limited: Limited::default(),
            questions: Questions::default(),
            gates: Gates::default(),
            mqtt: Mqtt::default(),
            caller: Vec::new(),
            wanted: None,
        }
    }

    /// Completes the current input: publishes meta events, begins endings, frees slots.
    #[inline]
    pub(crate) fn settle(&mut self) {
        if !self.router.cx.changes.is_empty() {
            self.meta.publish_changes(&mut self.router);
        }
        if !self.meta.endings.is_empty() {
            self.begin_endings();
        }
        if !self.router.cx.left.is_empty() {
            self.free_slots();
        }
    }

    #[cold]
    fn begin_endings(&mut self) {
        for ending in std::mem::take(&mut self.meta.endings) {
            let asker = ending.asker;
            if let (Some(part), Some((shard, token))) = (self.end_sessions(ending), asker) {
                self.meta.answer_shard(&mut self.router, shard, token, part);
            }
        }
    }

    /// Ends the session, if any, removes the connection and closes its socket.
    pub(crate) fn forget(&mut self, slot: u32) {
        self.finish_held(slot);
        self.end_session(slot);
        if self.is_leaving(slot) {
            return self.forget_later(slot);
        }
        let cx = &mut self.router.cx;
        cx.clients.remove(&mut cx.core, slot);
        self.pushback.clear_congestion(cx, slot);
        self.pushback.forget(slot);
    }

    /// Ends the session, if any, and closes the connection after its queue has been sent.
    pub(crate) fn hang_up(&mut self, slot: u32, close_code: u16) {
        self.finish_held(slot);
        self.end_session(slot);
        self.router.cx.clients.close(&mut self.router.cx.core, slot, close_code);
    }

    /// Ends the session with GOODBYE and waits for the client's answer. The caller sets the deadline.
    pub(crate) fn leave(&mut self, slot: u32, reason: &str, message: &str) {
        if self.router.cx.clients.is_mqtt(slot) {
            return self.end_mqtt(slot, reason_of(reason), if message.is_empty() { reason } else { message });
        }
        self.end_session(slot);
        let cx = &mut self.router.cx;
        cx.clients.goodbye(&mut cx.core, slot, reason, message);
        let conn = cx.clients.at(slot);
        conn.phase = Phase::Leaving;
        if conn.has_no_client() {
            // No client is connected that could answer.
            self.hang_up(slot, 1000);
        }
    }

    /// Disconnects a client that reads too slowly.
    pub fn end_slow(&mut self, slot: u32) {
        let conn = self.router.cx.clients.at(slot);
        if matches!(conn.phase, Phase::Flushing | Phase::Lingering) {
            return;
        }
        let text =
            format!("receiver too slow: {} bytes were queued", conn.out.bytes() + conn.backlog_bytes());
        self.router.cx.core.metrics.count(Counter::KilledSlow);
        let cx = &mut self.router.cx;
        if cx.clients.is_mqtt(slot) {
            cx.clients.queued_bytes -= cx.clients.at(slot).out.clear(&mut cx.core.pool);
            return self.end_mqtt(slot, Reason::QUOTA_EXCEEDED, &text);
        }
        self.end_session(slot);
        let cx = &mut self.router.cx;
        cx.clients.queued_bytes -= cx.clients.at(slot).out.clear(&mut cx.core.pool);
        cx.clients.goodbye(&mut cx.core, slot, wamp::KILLED, &text);
        self.hang_up(slot, 1008);
    }

    /// Tables and counters for the leak check, with their sizes.
    pub fn remains(&self) -> Vec<(&'static str, usize)> {
        let Router { cx, broker, dealer } = &self.router;
        let of_realms = |count: fn(&Realm) -> usize| cx.routes.realms.iter().map(count).sum();
        let mut all = vec![
            ("sessions", cx.clients.sessions as usize),
            ("logins", cx.clients.logins as usize),
            ("sessions of realms", of_realms(|realm| realm.sessions as usize)),
            ("endings in progress", self.endings.len()),
            ("sessions with limits", self.limited.len()),
            ("connections with limits", cx.clients.addresses.len()),
            ("credentials of pending logins", cx.clients.credentials.len()),
            ("calls of deciding procedures", self.questions.len()),
            ("sessions with an authoriser", self.gates.len()),
            ("sessions with open requests", cx.clients.pipelines.len()),
            ("client ids", self.mqtt.client_ids.len()),
            ("clients of lasting sessions", cx.core.lines.clients()),
            ("searches", self.meta.searches.len()),
            ("calls to the control plane", self.orders.len()),
            ("topics of realms", of_realms(|realm| realm.topics.len() - realm.kept.len())),
            ("procedures of realms", of_realms(|realm| realm.procedures.len())),
            ("slots without a connection of their own", cx.clients.seated),
            ("detached sessions", cx.clients.detached),
            ("bytes queued", cx.clients.queued_bytes),
            ("bytes kept for detached sessions", cx.clients.kept_bytes),
            ("bytes of incomplete messages", cx.core.partial_bytes),
        ];
        all.extend(broker.remains());
        all.extend(dealer.remains());
        all.extend(cx.relay.remains());
        all.extend(cx.coordination.remains());
        all.extend(self.pushback.remains());
        all.extend(self.user_remains());
        all
    }
}
