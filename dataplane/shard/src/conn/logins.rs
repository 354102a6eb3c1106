//! Counts and limits the connections that have not logged in yet.

use crate::conn::Phase;
use crate::conn::conns::Conns;
use base::limits::LOGIN_PLACE_BYTES;
use codec::transport::Credentials;
use identity::Slot;
use model::metrics::Counter;
use router::env::ShardEnv;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct PendingLogins {
    count: u32,
    /// The additional places taken by those that have sent a lot.
    places: u32,
    /// Headers of the HTTP requests with which they came.
    credentials: BTreeMap<Slot, Box<Credentials>>,
}

impl PendingLogins {
    pub fn is_full(&self, env: &ShardEnv) -> bool {
        self.count + self.places >= logins_max(env)
    }

    pub fn are_too_many(&self, env: &ShardEnv) -> bool {
        self.count > logins_max(env)
    }

    pub fn remains(&self) -> [(&'static str, usize); 2] {
        [("logins", self.count as usize), ("credentials of pending logins", self.credentials.len())]
    }
}

impl Conns {
    /// Counts a connection as a pending login, which may take so long.
    pub(super) fn await_login(&mut self, env: &ShardEnv, slot: Slot, time: Duration) {
        self.logins.count += 1;
        self.set_deadline(env, slot, time);
    }

    /// Lets a connection whose session has ended log in again within `time`.
    pub(crate) fn await_next_login(&mut self, env: &ShardEnv, slot: Slot, time: Duration) {
        self.bound_messages(slot);
        let conn = self.at(slot);
        (conn.phase, conn.served) = (Phase::Login, true);
        self.await_login(env, slot, time);
    }

    /// Stops counting a connection as a pending login.
    pub(crate) fn uncount_login(&mut self, slot: Slot) {
        self.logins.count -= 1;
        self.logins.credentials.remove(&slot);
        self.addresses.logged_in(slot);
    }

    /// Counts a pending login that ends without a session.
    pub(super) fn login_failed(&mut self, env: &mut ShardEnv, slot: Slot) {
        let conn = self.at(slot);
        if conn.phase.is_login() {
            env.metrics.add(Counter::HandshakesFailed, (!conn.served).into());
            self.uncount_login(slot);
        }
    }

    /// A pending login that buffers more than [`LOGIN_PLACE_BYTES`] takes up additional login places, so that
    /// clients before login never use more memory in total than the limit on logins allows. Half of the
    /// places stay reserved for the others. Returns false if not enough places are left.
    #[cold]
    pub(super) fn take_login_places(&mut self, env: &ShardEnv, slot: Slot, held: usize) -> bool {
        let conn = self.at(slot);
        let wanted = if conn.phase.is_login() { held.saturating_sub(1) / LOGIN_PLACE_BYTES } else { 0 };
        let before = std::mem::replace(&mut conn.login_places, wanted as u16);
        self.logins.places = self.logins.places + wanted as u32 - u32::from(before);
        let room = logins_max(env);
        let is_more = wanted > usize::from(before);
        !is_more || self.logins.places <= room / 2 && self.logins.count + self.logins.places <= room
    }

    /// Keeps the credentials of a request for its login, unless a foreign page made the browser send them.
    /// On a listener with trusted proxies, only they can send other headers. `via` has brought the request.
    pub(crate) fn keep_credentials(&mut self, slot: Slot, via: Slot, sent: Option<Box<Credentials>>) {
        let listener = self.listener(slot);
        if let Some(mut credentials) = sent.filter(|sent| sent.are_trusted(|origin| listener.names(origin))) {
            if !listener.trusted_proxies.is_empty() && !self.addresses.proxies.contains_key(&via) {
                credentials.drop_other_headers();
            }
            self.logins.credentials.insert(slot, credentials);
        }
    }

    pub(crate) fn take_credentials(&mut self, slot: Slot) -> Option<Box<Credentials>> {
        self.logins.credentials.remove(&slot)
    }
}

/// This shard's share of `limits.logins_pending_max`.
pub(crate) fn logins_max(env: &ShardEnv) -> u32 {
    env.config.limits.logins_pending_max.div_ceil(env.config.shards as u32)
}
