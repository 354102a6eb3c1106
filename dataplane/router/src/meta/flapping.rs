//! The clients that this shard has lately seen flapping, for the log and the console.

use crate::env::ShardEnv;
use crate::env::text::shown;
use crate::meta::query::Part;
use crate::routes::Routes;
use crate::values::RealmIndex;
use base::log_limiter::LogLimiter;
use codec::wamp::OwnedValue;
use identity::Origin;
use std::collections::VecDeque;
use std::time::Duration;

#[derive(Debug, Default)]
pub struct Flapping {
    /// The latest first, each client once.
    recent: VecDeque<Flapper>,
    log_limiter: LogLimiter<1>,
}

#[derive(Debug)]
pub struct Flapper {
    pub realm: RealmIndex,
    /// Empty for an anonymous client.
    pub user: String,
    pub client_id: Box<str>,
    pub address: Origin,
    /// It has connected so often within `window`, last at `at_ms`.
    pub connects: u16,
    pub window: Duration,
    pub at_ms: u64,
}

impl Flapping {
    pub fn report(&mut self, env: &ShardEnv, routes: &Routes, new: Flapper) {
        let is_same =
            |it: &Flapper| (it.realm, &it.user, &it.client_id) == (new.realm, &new.user, &new.client_id);
        let earlier = self.recent.iter().position(is_same).and_then(|at| self.recent.remove(at));
        // The count falls when a new window has begun.
        if earlier.is_none_or(|it| new.connects <= it.connects)
            && let Some(untold) = self.log_limiter.admit(env.now, 0)
        {
            tracing::warn!(
                realm = name_of(routes, new.realm),
                client = %new.address,
                user = (!new.user.is_empty()).then(|| shown(&new.user)),
                client_id = shown(&new.client_id),
                connects = new.connects,
                within = ?new.window,
                untold = (untold > 0).then_some(untold),
                "an MQTT client is flapping; look for two devices with this client id, or stop it with \
                 `signalbox ban add`"
            );
        }
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(new);
    }

    /// A page of the survey: the clients of one realm or of all that have `search` and follow `cursor`.
    pub(super) fn page(
        &self,
        (env, routes): (&ShardEnv, &Routes),
        realm: Option<RealmIndex>,
        (search, cursor): (&str, &str),
        limit: usize,
    ) -> Part {
        let mut part = Part::default();
        let recent = self.recent.iter().filter(|it| env.unix_ms() < it.at_ms + LISTED_MS);
        for it in recent.filter(|it| realm.is_none_or(|realm| realm == it.realm)) {
            let (realm, address) = (name_of(routes, it.realm), it.address.to_string());
            let key = format!("{realm} {} {}", it.client_id.len(), [&*it.client_id, &it.user].concat());
            let texts = [realm, &it.user, &it.client_id, &address];
            if key.as_str() > cursor && texts.iter().any(|text| text.contains(search)) {
                let row = OwnedValue::dict([
                    ("realm", OwnedValue::from(realm)),
                    ("user", it.user.as_str().into()),
                    ("client_id", (*it.client_id).into()),
                    ("address", address.into()),
                    ("node", format!("{:016x}", env.config.epoch.0).into()),
                    ("connects", it.connects.into()),
                    ("window_ms", (it.window.as_millis() as u64).into()),
                    ("at_ms", it.at_ms.into()),
                ]);
                part.add_row(key, row, limit);
            }
        }
        part
    }
}

fn name_of(routes: &Routes, realm: RealmIndex) -> &str {
    routes.realms[realm].settings.as_ref().map_or("", |settings| &settings.name)
}

/// Clients that a shard remembers.
const RECENT_MAX: usize = 256;
/// How long a client is listed after it has stopped.
const LISTED_MS: u64 = 5 * 60_000;
