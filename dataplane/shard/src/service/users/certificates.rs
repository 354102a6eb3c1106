//! Checks connected clients again when their listener's authorities or revocation lists change.

use crate::config::Renewal;
use crate::conn::{Conn, Phase};
use crate::service::Sessions;
use crate::service::frontends::Frontends;
use crate::service::users::revoking;
use identity::{Revocation, Slot};
use router::sessions::SessionTable;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Estimated cost of looking at a connection, and of checking a certificate.
const LOOK_NS: usize = 100;
const VERIFY_NS: usize = 200_000;

#[derive(Debug, Default)]
pub(super) struct Certificates {
    /// The listeners whose clients are being checked.
    listeners: BTreeSet<u16>,
    next_slot: Slot,
    /// The chains of sessions that can outlive their connections.
    resumable: BTreeMap<u64, Vec<Vec<u8>>>,
}

impl Certificates {
    pub fn is_checking(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// Notes a new session.
    pub fn joined(&mut self, conn: &Conn) {
        if let Some(session) = conn.session.as_ref().filter(|session| session.token.is_some())
            && let Some(tls) = conn.tls_identity().filter(|tls| !tls.certificates.is_empty())
        {
            self.resumable.insert(session.id, tls.certificates);
        }
    }

    pub fn left(&mut self, session: u64) {
        self.resumable.remove(&session);
    }
}

/// Applies a reloaded configuration.
pub(crate) fn renew(sessions: &mut Sessions<impl Frontends>, renewal: &Renewal) {
    let before = sessions.router.cx.clients.config.tls.clone();
    let config = &mut sessions.router.cx.clients.config;
    let has_new_tags = config.tags != renewal.config.tags;
    config.renew(renewal);
    let config = config.for_router();
    sessions.router.renew(config, renewal.secrets.as_ref().map(|it| (&it.keys, it.tls.as_ref())));
    if has_new_tags {
        sessions.follow_tags();
    }
    let (config, check) = (&sessions.router.cx.clients.config, &mut sessions.users.certificates);
    for listener in 0..config.listeners.len() {
        let [old, new] = [&before, &config.tls].map(|tls| tls.clients(listener).map(|it| it.digest));
        if new.is_some() && old != new {
            check.listeners.insert(listener as u16);
            check.next_slot = Slot(0);
        }
    }
}

/// Ends sessions whose certificate is refused, as far as this turn's budget allows. Returns a connection
/// without a session of its own that the caller must close.
pub(crate) fn recheck_certificates(sessions: &mut Sessions<impl Frontends>) -> Option<Slot> {
    while sessions.users.certificates.is_checking() && !sessions.is_budget_spent() {
        let (cx, check) = (&mut sessions.router.cx, &mut sessions.users.certificates);
        let slot = check.next_slot;
        check.next_slot.0 += 1;
        cx.env.budget.spend(LOOK_NS);
        if slot.index() >= cx.clients.slots_len() {
            check.listeners.clear();
            break;
        }
        let is_meant = |conn: &&Conn| {
            check.listeners.contains(&conn.listener)
                && !matches!(conn.phase, Phase::Flushing | Phase::Lingering)
        };
        let Some(conn) = cx.clients.find(slot).filter(is_meant) else { continue };
        let Some(clients) = cx.clients.config.tls.clients(conn.listener.into()) else { continue };
        let kept = || check.resumable.get(&conn.session.as_ref()?.id).cloned();
        let is_accepted = match conn.tls_identity().map(|tls| tls.certificates).or_else(kept) {
            Some(chain) => {
                cx.env.budget.spend(chain.len() * VERIFY_NS);
                accepts(&*clients.verifier, &chain, cx.env.unix_ms())
            }
            // A handshake under way would end by the earlier lists.
            None => conn.tls.is_none(),
        };
        match (is_accepted, conn.session.is_some()) {
            (true, _) => {}
            (false, true) => revoking::revoke(sessions, slot, Revocation::Certificate),
            (false, false) => {
                let reason = "the listener's authorities or revocation lists have changed";
                cx.clients.refused(&cx.env, slot, &reason);
                return Some(slot);
            }
        }
    }
    None
}

fn accepts(verifier: &dyn ClientCertVerifier, chain: &[Vec<u8>], unix_ms: u64) -> bool {
    let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(&der[..])).collect();
    let now = UnixTime::since_unix_epoch(Duration::from_millis(unix_ms));
    match chain.split_first() {
        _ if !verifier.offer_client_auth() => true,
        Some((own, others)) => verifier.verify_client_cert(own, others, now).is_ok(),
        None => !verifier.client_auth_mandatory(),
    }
}
