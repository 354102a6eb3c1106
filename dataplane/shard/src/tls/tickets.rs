//! Session tickets (RFC 8446, 4.6.1, and RFC 5077), with which a client resumes TLS on any shard and node.
//!
//! The ticket holds the whole session, so shards store and share nothing that changes. A ticket that is
//! refused costs its client a full handshake, never the connection.
//!
//! Invariants:
//! - A ticket opens only on a listener with the same [`policy`].
//! - Its certificate passes the listener's verifier at the time of the resumption.
//! - It ends [`LIFETIME_SECS`] after the full handshake, however often the session was resumed since.
//! - Each ticket has a key of its own, so no nonce repeats under a key.
//!
//! ```text
//! name of the secret (8) │ random salt (24) │ encrypted session │ tag (16)
//! ```

use model::config::TlsResumption;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::hmac;
use rustls::crypto::SecureRandom;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ProducesTickets, ServerConnection};
use rustls::time_provider::TimeProvider;
use rustls::{HandshakeKind, ProtocolVersion, ServerConfig};
use std::cell::Cell;
use std::sync::Arc;

/// The inputs for deriving a node's ticket key.
pub(crate) struct TicketSecrets<'a> {
    /// Only one: each resumption brings a new ticket, so one forged with an old secret would outlive it.
    pub secret: [u8; 32],
    /// `cluster.env`: clusters may share a key.
    pub env: &'a str,
}

/// Lets the clients of a listener resume. `verifier` is the one that `server` was built with.
pub(crate) fn enable(
    server: &mut ServerConfig,
    verifier: &Arc<dyn ClientCertVerifier>,
    versions: TlsResumption,
    from: &TicketSecrets<'_>,
) {
    if versions == TlsResumption::Off {
        return;
    }
    let policy = policy(&**verifier, from.env);
    let key = TicketKey::new(&from.secret, &policy);
    let (time, random) = (server.time_provider.clone(), server.crypto_provider().secure_random);
    server.ticketer = Arc::new(Tickets { key, verifier: verifier.clone(), versions, time, random });
    // Each resumption brings the next ticket.
    server.send_tls13_tickets = 1;
}

thread_local! {
    /// rustls tries every ticket of a ClientHello, and gives the ticketer no connection to count them in.
    static MAY_VERIFY: Cell<bool> = const { Cell::new(false) };
}

/// Allows one check of a ticket's certificate. Call it before each input of a handshake.
pub(super) fn allow_verification() {
    MAY_VERIFY.set(true);
}

/// Tells rustls the time of the session's full handshake, for the ticket. Call it after each input of a
/// handshake; `began` is the start of this one.
///
/// TLS 1.2 makes the ticket of a resumed session before this can run. That ticket lacks the time and is not
/// issued, so the client keeps its old one.
pub(super) fn date_session(connection: &mut ServerConnection, began: UnixTime) {
    let time = match connection.handshake_kind() {
        None => return,
        Some(HandshakeKind::Resumed) => connection.received_resumption_data().unwrap_or_default().to_vec(),
        Some(_) => began.as_secs().to_be_bytes().to_vec(),
    };
    connection.set_resumption_data(&time);
}

/// Encodes a listener's policy for client certificates. A ticket is valid only under the same policy.
fn policy(verifier: &dyn ClientCertVerifier, env: &str) -> Vec<u8> {
    let is_asked = verifier.offer_client_auth();
    let demands = [u8::from(is_asked), u8::from(is_asked && verifier.client_auth_mandatory())];
    let authorities = if is_asked { verifier.root_hint_subjects() } else { &[] };
    let mut names: Vec<&[u8]> = authorities.iter().map(AsRef::as_ref).collect();
    names.sort_unstable();
    names.dedup();
    let mut policy = Vec::new();
    for part in [FORMAT, env.as_bytes(), &demands].into_iter().chain(names) {
        policy.extend((part.len() as u64).to_be_bytes());
        policy.extend(part);
    }
    policy
}

/// Seals and opens the tickets of one listener.
#[derive(Debug)]
struct Tickets {
    key: TicketKey,
    verifier: Arc<dyn ClientCertVerifier>,
    versions: TlsResumption,
    time: Arc<dyn TimeProvider>,
    random: &'static dyn SecureRandom,
}

impl Tickets {
    /// The session in `plain`, if its version and age allow a resumption, and the current time.
    fn resumable<'a>(&self, plain: &'a [u8]) -> Option<(Session<'a>, UnixTime)> {
        let (session, now) = (Session::read(plain)?, self.time.current_time()?);
        // Without the extension, two connections can be given the same secret (RFC 7627, 5.3).
        let is_allowed = session.version == ProtocolVersion::TLSv1_3
            || self.versions == TlsResumption::All && session.has_extended_secret;
        let valid = session.began.saturating_sub(SKEW_SECS)..session.began.saturating_add(LIFETIME_SECS);
        (is_allowed && valid.contains(&now.as_secs())).then_some((session, now))
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_SECS as u32
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        if plain.len() > SESSION_BYTES_MAX {
            return None;
        }
        self.resumable(plain)?;
        let (key, mut salt, mut sealed) = (&self.key, [0; SALT_BYTES], plain.to_vec());
        self.random.fill(&mut salt).ok()?;
        key.for_ticket(&salt)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut sealed).ok()?;
        Some([&key.name[..], &salt, &sealed].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (name, rest) = ticket.split_first_chunk()?;
        let (salt, sealed) = rest.split_first_chunk()?;
        let key = (self.key.name == *name).then(|| self.key.for_ticket(salt))??;
        let mut plain = sealed.to_vec();
        let length = key.open_in_place(nonce(), Aad::empty(), &mut plain).ok()?.len();
        plain.truncate(length);
        let (Session { chain, .. }, now) = self.resumable(&plain)?;
        let is_asked = self.verifier.offer_client_auth();
        let is_accepted = match chain.split_first() {
            Some((own, others)) => {
                is_asked && MAY_VERIFY.take() && self.verifier.verify_client_cert(own, others, now).is_ok()
            }
            None => !is_asked || !self.verifier.client_auth_mandatory(),
        };
        is_accepted.then_some(plain)
    }
}

/// One secret, bound to one policy.
#[derive(Debug)]
struct TicketKey {
    /// Public. It saves trying a ticket of another key.
    name: [u8; NAME_BYTES],
    secret: Prk,
}

impl TicketKey {
    fn new(secret: &[u8; 32], policy: &[u8]) -> Self {
        let secret = Salt::new(HKDF_SHA256, policy).extract(secret);
        let mut name = [0; 32];
        let expanded = secret.expand(&[b"name"], hmac::HMAC_SHA256).and_then(|bytes| bytes.fill(&mut name));
        expanded.expect("the output is as long as the hash");
        Self { name: std::array::from_fn(|index| name[index]), secret }
    }

    fn for_ticket(&self, salt: &[u8; SALT_BYTES]) -> Option<LessSafeKey> {
        Some(LessSafeKey::new(self.secret.expand(&[b"key", salt], &CHACHA20_POLY1305).ok()?.into()))
    }
}

/// A key encrypts one ticket only.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// The fields of a session that decide whether it may resume.
///
/// rustls shows a session's certificates only after it has accepted the ticket, which is too late for a full
/// handshake. So this reads the encoding of its `ServerSessionValue`. If that changes, nothing resumes and
/// the tests fail: adapt [`Session::read`], and change [`FORMAT`].
struct Session<'a> {
    version: ProtocolVersion,
    has_extended_secret: bool,
    /// The client's own certificate first. Empty if it showed none.
    chain: Vec<CertificateDer<'a>>,
    /// See [`date_session`].
    began: u64,
}

impl<'a> Session<'a> {
    fn read(plain: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(plain);
        let _server_name = fields.optional(1)?;
        let version = ProtocolVersion::from(fields.number(2)? as u16);
        let (_suite, _secret) = (fields.take(2)?, fields.sized(1)?);
        let has_extended_secret = fields.flag()?;
        let (mut certificates, mut chain) = (Fields(fields.optional(3)?), Vec::new());
        while !certificates.0.is_empty() {
            chain.push(certificates.sized(3)?.into());
        }
        let _alpn = fields.optional(1)?;
        let began = u64::from_be_bytes(fields.sized(2)?.try_into().ok()?);
        let (_issued, _age_offset) = (fields.take(8)?, fields.take(4)?);
        fields.0.is_empty().then_some(Self { version, has_extended_secret, chain, began })
    }
}

/// Unread bytes in the presentation language of TLS (RFC 8446, 3).
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    fn number(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
    }

    fn flag(&mut self) -> Option<bool> {
        self.number(1).filter(|flag| *flag <= 1).map(|flag| flag == 1)
    }

    /// Bytes that follow their length.
    fn sized(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }

    /// As [`Fields::sized`], after a flag. Empty if the flag is not set.
    fn optional(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        if self.flag()? { self.sized(length_bytes) } else { Some(&[]) }
    }
}

/// Builds with another layout of tickets or sessions must have another text here.
const FORMAT: &[u8] = b"signalbox tls tickets 1";
/// The most that RFC 8446 allows. Clients get a ticket only when they connect, and stay connected for days.
const LIFETIME_SECS: u64 = 7 * 24 * 60 * 60;
/// How far the clock of the node that issued a ticket may be ahead.
const SKEW_SECS: u64 = 10 * 60;
/// A longer session gets no ticket: it would take too much of the next handshake's limit.
const SESSION_BYTES_MAX: usize = 8 << 10;
const NAME_BYTES: usize = 8;
const SALT_BYTES: usize = 24;

#[cfg(test)]
mod tests;
