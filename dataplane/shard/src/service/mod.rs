//! The session service: joins clients to realms, limits and authorises their requests, and ends sessions.
//!
//! It reads no client input and knows no front end. Front ends call it with values; it calls them back
//! through [`Frontends`], within the same call, so the order of effects is the order of the code.
//! ```text
//! wamp | mqtt | gateway ─ join, screen, publish, call, leave ─▶ Sessions ─▶ router
//!                       ◀─ Frontends: welcome, release, end ──┘
//! ```

pub(crate) mod authorizer;
pub(crate) mod bans;
mod binding;
pub(crate) mod endings;
pub(crate) mod frontends;
pub(crate) mod held;
pub(crate) mod joining;
mod leaving;
mod limits;
pub(crate) mod logins;
pub(crate) mod observing;
mod permissions;
pub(crate) mod presence;
pub(crate) mod procedures;
pub(crate) mod questions;
mod requests;
mod rotation;
mod rules;
mod spans;
pub(crate) mod users;

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::pushback::Pushback;
use crate::service::endings::EndingProgress;
use crate::service::frontends::Frontends;
use crate::service::held::HoldQueues;
use crate::service::joining::Wanted;
use crate::service::limits::Limited;
use crate::service::questions::Questions;
use crate::service::rotation::KeyRotations;
use crate::service::users::Users;
use crate::session::Session;
use identity::Slot;
use model::metrics::Counter;
use model::security::ban::Bans;
use model::uplink::Class;
use router::Router;
use router::meta::Meta;
use router::routes::realm::Realm;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The sessions of a shard. `F` is the state of the front ends, which only they can read.
#[derive(Debug)]
pub(crate) struct Sessions<F> {
    pub router: Router<Conns>,
    pub meta: Meta,
    pub pushback: Pushback,
    pub frontends: F,
    rotations: KeyRotations,
    /// Sessions being ended together, in order of arrival.
    endings: VecDeque<EndingProgress>,
    users: Users,
    bans: Bans,
    /// A session that is ending, and why.
    end_reason: Option<(u64, presence::Reason)>,
    limited: Limited,
    questions: Questions,
    holds: HoldQueues,
    /// The packed identity of the last caller; kept for its memory.
    caller: Vec<u8>,
    /// The current client has asked to resume a session.
    wanted: Option<Wanted>,
    /// See [`Self::take_unserved`].
    has_unserved_realms: bool,
}

impl<F: Frontends> Sessions<F> {
    pub(crate) fn new(router: Router<Conns>, frontends: F) -> Self {
        Self {
            meta: Meta::new(&router.cx.env.hasher),
            router,
            pushback: Pushback::default(),
            rotations: KeyRotations::default(),
            endings: VecDeque::new(),
            users: Users::default(),
            bans: Bans::default(),
            end_reason: None,
            limited: Limited::default(),
            questions: Questions::default(),
            holds: HoldQueues::default(),
            frontends,
            caller: Vec::new(),
            wanted: None,
            has_unserved_realms: false,
        }
    }

    /// The connection in an occupied slot.
    #[inline]
    pub(crate) fn conn(&mut self, slot: Slot) -> &mut Conn {
        self.router.cx.clients.at(slot)
    }

    #[inline]
    pub(crate) fn session(&mut self, slot: Slot) -> &mut Session {
        self.router.cx.clients.session(slot)
    }

    #[inline]
    pub(crate) fn now(&self) -> Instant {
        self.router.cx.env.now
    }

    #[inline]
    pub(crate) fn count(&mut self, counter: Counter) {
        self.router.cx.env.metrics.count(counter);
    }

    /// Charges estimated nanoseconds to this turn's budget.
    #[inline]
    pub(crate) fn spend(&mut self, ns: usize) {
        self.router.cx.env.budget.spend(ns);
    }

    #[inline]
    pub(crate) fn is_budget_spent(&self) -> bool {
        self.router.cx.env.budget.is_spent()
    }

    /// Sets when to check a connection next.
    pub(crate) fn set_deadline(&mut self, slot: Slot, after: Duration) {
        self.router.cx.clients.set_deadline(&self.router.cx.env, slot, after);
    }

    /// Completes the current input: publishes meta events, begins endings, frees slots.
    #[inline]
    pub(crate) fn settle(&mut self) {
        if !self.router.cx.changes.is_empty() {
            self.meta.publish_changes(&mut self.router);
        }
        if !self.meta.endings.is_empty() {
            endings::begin_endings(self);
        }
        if !self.router.cx.left.is_empty() {
            self.free_slots();
        }
    }

    /// Tables and counters for the leak check, with their sizes.
    pub(crate) fn remains(&self) -> Vec<(&'static str, usize)> {
        let Router { cx, broker, dealer } = &self.router;
        let of_realms = |count: fn(&Realm) -> usize| cx.routes.realms.iter().map(count).sum();
        let mut all = vec![
            ("sessions of realms", of_realms(|realm| realm.sessions as usize)),
            ("endings in progress", self.endings.len()),
            ("sessions with limits", self.limited.len()),
            ("calls of deciding procedures", self.questions.len()),
            ("sessions with an authoriser", self.holds.len()),
            ("clients of lasting sessions", cx.env.lines.clients()),
            ("searches", self.meta.searches.len()),
            ("calls to the control plane", cx.env.control.pending(Class::Admin).len()),
            ("topics of realms", of_realms(|realm| realm.topics.len() - realm.kept.len())),
            ("procedures of realms", of_realms(|realm| realm.procedures.len())),
            ("bytes of incomplete messages", cx.env.partial_bytes),
            ("spans of calls", cx.spans.open_calls()),
        ];
        all.extend(cx.clients.remains());
        all.extend(broker.remains());
        all.extend(dealer.remains());
        all.extend(cx.relay.remains());
        all.extend(cx.coordination.remains());
        all.extend(self.pushback.remains());
        all.extend(users::user_remains(self));
        all
    }

    /// When a query, a pause, a question or a login runs out next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let (pause, login) = (self.pushback.deadline(self.now()), users::next_expiry(self));

        [self.meta.deadline(), pause, self.questions.deadline(), login].into_iter().flatten().min()
    }

    /// Notes that output of a connection was taken, which may resume its senders and its replays.
    #[inline]
    pub(crate) fn relieve(&mut self, slot: Slot) {
        self.pushback.relieve(&mut self.router.cx, slot);
        self.router.broker.queue_drained(slot);
    }

    /// Resumes the publishers that waited for the store.
    pub(crate) fn resume_depositors(&mut self) {
        self.pushback.resume_depositors(&mut self.router.cx);
    }

    /// Lets the logins that waited for this request go on.
    pub(crate) fn key_lookup_ended(&mut self, id: u64) {
        self.rotations.release(id);
    }
}
