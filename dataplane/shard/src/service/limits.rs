//! Limits on the sessions and requests of an address, a user and a realm.

use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::session::errors::Cause;
use crate::session::request::{Request, Verb};
use crate::usage::{Credit, Credits, Place, Subject};
use identity::{Identity, Slot};
use model::metrics::Counter;
use router::context::Violation;
use router::env::slots::Slots;
use router::error::RouterError;
use router::rights::rechecks::Rechecks;
use router::sessions::SessionTable;
use router::values::RealmIndex;
use std::rc::Rc;

/// The sessions to which a limit applies.
#[derive(Debug, Default)]
pub(crate) struct Limited {
    sessions: Slots<Places>,
    credits: Credits,
    /// Slots whose sessions may be older than a limit.
    uncounted: Rechecks,
}

#[derive(Debug, Default)]
struct Places {
    /// In the order of [`Sessions::rates`].
    credits: [Option<Rc<Credit>>; 3],
    address: Option<Place>,
    user: Option<Place>,
    realm: Option<Place>,
}

impl Limited {
    /// Counts the sessions in so many slots again, because a limit has changed.
    pub fn recount(&mut self, slots: usize) {
        self.uncounted.add_all(slots);
    }

    pub fn forget(&mut self, slot: Slot) {
        self.remove(slot);
    }

    /// The places of a session, without its credits.
    fn remove(&mut self, slot: Slot) -> Option<Box<Places>> {
        let mut places = self.sessions.remove(slot)?;
        places.credits.iter_mut().filter_map(Option::take).for_each(|credit| self.credits.release(credit));
        Some(places)
    }

    pub fn len(&self) -> usize {
        self.sessions.len() + self.credits.len()
    }
}

impl<F: Frontends> Sessions<F> {
    /// Counts a session against each limit that is set for it, once.
    pub(super) fn count_session(&mut self, slot: Slot, realm: RealmIndex, identity: &Identity) {
        let rates = self.rates(realm);
        let cx = &mut self.router.cx;
        let (env, realm) = (&cx.env, &cx.routes.realms[realm]);
        let limits = realm.limits;
        let network = cx.clients.at(slot).origin.network();
        let by_address = network.filter(|_| env.config.limits.address_message_rate_max > 0);
        let by_user = limits.user_sessions_max | limits.user_message_rate_max > 0 && !identity.is_anonymous();
        let by_realm = limits.sessions_max | limits.message_rate_max > 0;
        let held = self.limited.remove(slot).map_or_else(Places::default, |held| *held);
        if by_address.is_none() && !by_user && !by_realm || identity.is_bridge() {
            return;
        }
        let take = |held: Option<Place>, subject| {
            held.unwrap_or_else(|| cx.clients.config.usage.take(env.now, subject))
        };
        let mut places = Places {
            credits: Default::default(),
            // A session that is resumed elsewhere stays with the address at which it began.
            address: by_address.map(|network| take(held.address, Subject::Address(network))),
            user: by_user.then(|| take(held.user, Subject::User(realm.id, identity.owner()))),
            realm: by_realm.then(|| take(held.realm, Subject::Realm(realm.id))),
        };
        let all = [&places.address, &places.user, &places.realm];
        places.credits = std::array::from_fn(|at| {
            self.limited.credits.acquire(all[at].as_ref()?, rates[at], env.config.shards)
        });
        self.limited.sessions.insert(slot, places);
    }

    /// Counts a new session. Returns false if it is one too many; its client has been refused then.
    pub(crate) fn admit_session(&mut self, slot: Slot, realm: RealmIndex, identity: &Identity) -> bool {
        self.count_session(slot, realm, identity);
        let Some(places) = self.limited.sessions.get(slot) else { return true };
        let limits = self.router.cx.routes.realms[realm].limits;
        let all = [
            (&places.user, limits.user_sessions_max, Counter::LimitedUserSessions, "user"),
            (&places.realm, limits.sessions_max, Counter::LimitedRealmSessions, "realm"),
        ];
        let exceeded =
            all.into_iter().find(|(place, max, ..)| place.as_ref().is_some_and(|it| it.exceeds(*max)));
        let Some((_, max, counter, subject)) = exceeded else { return true };
        self.limited.forget(slot);
        self.count(counter);
        let text = format!("this {subject} has reached its limit of sessions ({max})");
        self.abort(slot, Cause::SessionLimit, &text);
        false
    }

    pub(crate) fn count_more_sessions(&mut self) {
        while !self.is_budget_spent()
            && let Some(slot) = self.limited.uncounted.next(self.router.cx.clients.slots_len()).map(Slot)
        {
            self.spend(COUNT_NS);
            if self.router.cx.clients.has_session(slot) {
                self.renew_rules(slot);
            }
        }
    }

    /// Requests a second of each address, of each user of a realm, and of the realm; 0 is no limit.
    pub(super) fn rates(&self, realm: RealmIndex) -> [u32; 3] {
        let cx = &self.router.cx;
        let limits = &cx.routes.realms[realm].limits;
        [cx.env.config.limits.address_message_rate_max, limits.user_message_rate_max, limits.message_rate_max]
    }

    /// Counts a request. Returns false if it is one too many; it has been refused then.
    #[inline]
    pub(crate) fn admit_request(&mut self, slot: Slot, request: &Request<'_>) -> Result<bool, Violation> {
        if is_exempt(request.verb, request.uri) {
            return Ok(true);
        }
        let Some(text) = self.spend_request(slot) else { return Ok(true) };
        self.refuse(slot, request, (RouterError::RateLimited, text.to_owned())).map(|()| false)
    }

    /// Counts a request against the rates of its session. Returns the words for one too many.
    #[inline(always)]
    pub(crate) fn spend_request(&mut self, slot: Slot) -> Option<&'static str> {
        let (counter, text) = TOO_MANY[self.spend_credits(slot, 1).err()?];
        self.count(counter);
        Some(text)
    }

    /// Counts the first of `count` requests, as far as the rates allow, and returns how many these are. The
    /// others are neither counted nor refused.
    #[inline]
    pub(crate) fn admit_burst(&self, slot: Slot, (verb, uri): (Verb, &str), count: usize) -> usize {
        if is_exempt(verb, uri) || self.spend_credits(slot, count as u32).is_ok() {
            return count;
        }
        (0..count).take_while(|_| self.spend_credits(slot, 1).is_ok()).count()
    }

    /// Counts requests against all rates of their session, or against none.
    ///
    /// # Errors
    /// The index of the first rate that they exceed.
    #[inline(always)]
    fn spend_credits(&self, slot: Slot, count: u32) -> Result<(), usize> {
        let Some(Places { credits, .. }) = self.limited.sessions.get(slot) else { return Ok(()) };
        let (usage, now) = (&self.router.cx.clients.config.usage, &self.router.cx.env.now);
        for (at, credit) in credits.iter().enumerate() {
            if credit.as_ref().is_some_and(|it| !it.spend(usage, now, count)) {
                credits[..at].iter().flatten().for_each(|it| it.refund(count));
                return Err(at);
            }
        }
        Ok(())
    }

    pub(crate) fn has_uncounted(&self) -> bool {
        !self.limited.uncounted.are_done()
    }
}

/// The traffic of others must not let a session expire.
#[inline]
fn is_exempt(verb: Verb, uri: &str) -> bool {
    verb == Verb::Call && uri == "wamp.session.renew_token"
}

/// In the order of [`Sessions::rates`].
const TOO_MANY: [(Counter, &str); 3] = [
    (Counter::LimitedAddressMessages, "this address has reached its limit of requests a second"),
    (Counter::LimitedUserMessages, "this user has reached its limit of requests a second"),
    (Counter::LimitedRealmMessages, "this realm has reached its limit of requests a second"),
];
/// Estimated cost of counting a session.
const COUNT_NS: usize = 1_000;
