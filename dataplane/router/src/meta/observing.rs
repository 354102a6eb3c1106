//! Begins and ends the observation of a shard: traces, and the sampling of traffic.
//!
//! While there is any, a timer checks once a second whose time is over. Otherwise there is no timer.

use crate::dispatch::Router;
use crate::env::traffic::Sampler;
use crate::meta::Meta;
use crate::meta::query::Part;
use crate::meta::survey::Survey;
use crate::sessions::SessionTable;
use crate::values::RealmIndex;
use codec::wamp::OwnedValue;
use std::time::Duration;

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// Limit on the time for which one request shows payloads.
const VALUES_SECONDS_MAX: u64 = 600;

impl Meta {
    /// Whether a session is traced or a realm is sampled.
    #[inline]
    pub const fn is_observing(&self) -> bool {
        self.is_observing
    }

    pub(super) fn begin_observing(&mut self, router: &Router<impl SessionTable>) {
        if !std::mem::replace(&mut self.is_observing, true) {
            self.queries.review_at(router.cx.env.now + REVIEW_INTERVAL);
        }
    }

    /// Begins or renews sampling. With the option `seconds`, the option `reader` sees payloads for so long.
    pub(super) fn watch(
        &mut self,
        router: &mut Router<impl SessionTable>,
        realm: RealmIndex,
        survey: Survey<'_>,
    ) -> Part {
        self.begin_observing(router);
        let (env, realms) = (&mut router.cx.env, &mut router.cx.routes.realms);
        let (now, new) = (env.now, || Box::new(Sampler::new(env.now, env.hasher.clone(), env.rng.u64(..))));
        let sampler = env.sampler.get_or_insert_with(new);
        let realms =
            if survey.spans_realms() { &mut realms[..] } else { std::slice::from_mut(&mut realms[realm]) };
        let (reader, mut since, mut left) = (survey.text("reader"), None, Duration::ZERO);
        for realm in realms.iter_mut().filter(|realm| realm.settings.is_some()) {
            if sampler.watch(now, realm.id) {
                // Each session leaves the fast path with its next message.
                realm.rules.renew();
            }
            if let Some(seconds) = survey.option("seconds").and_then(OwnedValue::as_whole) {
                let until = now + Duration::from_secs(seconds.min(VALUES_SECONDS_MAX));
                sampler.show_values(realm.id, reader, until);
            }
            if let Some(watch) = sampler.watched(realm.id) {
                (since, left) = (since.max(Some(watch.since)), watch.values_left(now, reader));
            }
        }
        let times = [("watched_ms", now - since.unwrap_or(now)), ("values_left_ms", left)];
        let mut part = Part::default();
        let state = OwnedValue::dict(times.map(|(name, time)| (name, time.as_millis() as u64)));
        part.add_row("state".to_owned(), state, 1);
        part
    }

    /// Ends the traces and leases whose time is over, so that their sessions return to the fast path.
    pub(super) fn review(&mut self, router: &mut Router<impl SessionTable>) {
        let cx = &mut router.cx;
        if let Some(sampler) = &mut cx.env.sampler {
            for realm in sampler.expire(cx.env.now, |session| cx.clients.ids().contains_key(&session)) {
                if let Some(realm) = cx.routes.find(realm) {
                    cx.routes.realms[realm].rules.renew();
                }
            }
        }
        cx.env.sampler.take_if(|sampler| sampler.is_idle());
        self.is_observing = false;
        if self.traces.expire(router) || router.cx.env.sampler.is_some() {
            self.begin_observing(router);
        }
    }
}
