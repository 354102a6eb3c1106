//! Connections with TLS: what is received is decrypted before anything else sees it, and what is sent is
//! encrypted when the driver takes it.

use crate::conn::conns::Conns;
use crate::conn::{Conn, Phase, handshake, mqtt};
use crate::output::Output;
use crate::tls::client::{AfterSend, ClientTls, HELLO, TlsIdentity, TlsRefusal};
use codec::transport::rawsocket;
use identity::{ConnId, Slot};
use model::metrics::Counter;
use router::context::Context;
use router::env::ShardEnv;
use router::env::pool::{Segment, SendBuf};
use std::time::Duration;

/// Output that is encrypted at once; the rest follows when this was sent.
pub(crate) const SEAL_BYTES: usize = 256 << 10;
/// Estimated cost of the answer to a client's handshake.
const GREETING_NS: usize = 200_000;
/// How long a client may take to close the connection after the end of TLS.
const END_TIME: Duration = Duration::from_secs(1);

/// Fatal alert `handshake_failure` (RFC 8446, 6.2), for clients that speak TLS where it is not spoken.
const ALERT: [u8; 7] = [21, 3, 1, 0, 2, 2, 40];
/// For clients that speak HTTP where TLS is spoken.
const NO_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 46\r\n\
    Connection: close\r\n\r\nThis port speaks TLS: use wss:// or https://.\n";

impl Conn {
    /// TLS details for the login: its certificate, the name it asked for, the channel binding.
    /// `None` without TLS, and for transports made of HTTP requests.
    pub fn tls_identity(&self) -> Option<TlsIdentity> {
        self.tls.as_ref()?.identity()
    }

    /// Whether the driver should take something to send.
    #[inline]
    pub fn wants_send(&self) -> bool {
        let has_output = !self.out.is_empty();
        self.tls.as_ref().map_or(has_output, |tls| tls.wants_send(has_output))
    }

    /// Tells the client that nothing follows. Returns true if that has yet to be sent.
    #[cold]
    pub fn end_tls(&mut self) -> bool {
        self.tls.as_mut().is_some_and(|tls| tls.close())
    }

    /// TLS has ended, and the client had time to close the connection.
    pub fn has_left_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_ended())
    }

    /// Encrypts output if the connection has TLS.
    pub fn seal(&mut self, env: &mut ShardEnv, buf: SendBuf) -> SendBuf {
        let Some(tls) = &mut self.tls else { return buf };
        let was_exhausted = tls.is_exhausted();
        let buf = seal(tls, env, buf);
        if tls.is_exhausted() && !was_exhausted {
            self.report_record_limit(env);
        }
        buf
    }

    /// Needs no rate limit: each line takes millions of records.
    #[cold]
    fn report_record_limit(&self, env: &mut ShardEnv) {
        env.metrics.count(Counter::TlsRecordLimits);
        let (client, session) = (self.origin, self.session.as_ref().map(|session| session.id));
        let remedy = "TLS 1.2 cannot change its key; let the client use TLS 1.3 or ChaCha20-Poly1305";
        tracing::warn!(%client, session, remedy, "closed a TLS 1.2 connection at its record limit");
    }
}

pub(crate) fn seal(tls: &mut ClientTls, env: &mut ShardEnv, buf: SendBuf) -> SendBuf {
    if tls.is_offloaded() && tls.passes(buf.bytes()) {
        return buf;
    }
    let mut sealed = env.pool.buffer();
    tls.seal(buf.segments.iter().map(Segment::as_slice), &mut sealed);
    env.pool.recycle(buf);
    let mut buf = env.pool.send_buf();
    buf.segments.push(Segment::Owned(sealed));
    buf
}

/// The driver has sent all that it took from a connection with TLS.
#[inline]
pub(crate) fn sent(conns: &mut Conns, env: &ShardEnv, slot: Slot) {
    let conn = conns.at(slot);
    let id = conn.id;
    match conn.tls.as_mut().map(|tls| tls.sent()) {
        Some(AfterSend::Offload) => conns.outputs.push_back(Output::OffloadTls(id)),
        Some(AfterSend::End) => conns.set_deadline(env, slot, END_TIME),
        Some(AfterSend::Nothing) | None => {}
    }
}

pub(crate) fn tls_of(conns: &mut Conns, id: ConnId) -> Option<&mut ClientTls> {
    conns.get(id)?.tls.as_deref_mut()
}

/// Sets up TLS for a new connection if its listener has it. False: rustls refuses.
pub(crate) fn begin_tls(conns: &mut Conns, env: &ShardEnv, conn: &mut Conn) -> bool {
    let Some(config) = conns.config.tls.of(usize::from(conn.listener)) else { return true };
    let for_kernel = conns.config.listeners[usize::from(conn.listener)].tls_kernel;
    let tls = if for_kernel { ClientTls::for_kernel(config) } else { ClientTls::new(config) };
    conn.tls = tls.inspect_err(|error| conns.log_refusal(env, conn.origin, error)).ok().map(Box::new);

    conn.tls.is_some()
}

/// Decrypts received bytes and appends what the client said to `plain`. False: the connection has broken
/// after its handshake.
pub(crate) fn decrypt(cx: &mut Context<Conns>, id: ConnId, bytes: &mut [u8], plain: &mut Vec<u8>) -> bool {
    let (conns, env, slot) = (&mut cx.clients, &mut cx.env, id.slot);
    if matches!(conns.at(slot).phase, Phase::Flushing | Phase::Lingering) {
        return true;
    }
    let Some(bytes) = handshake::read_proxy_header(conns, env, slot, bytes) else { return true };
    let conn = conns.at(slot);
    let Some(tls) = &mut conn.tls else { return true };
    let (was_greeting, was_ended) = (tls.is_greeting(), tls.is_ended());
    let received = tls.receive(bytes, plain);
    let is_ended = tls.is_ended();
    let has_greeted = was_greeting && !tls.is_greeting();
    if was_greeting && tls.wants_send(false) {
        env.budget.spend(GREETING_NS);
    }
    if has_greeted {
        env.metrics.count(Counter::TlsHandshakes);
        env.metrics.add(Counter::TlsResumptions, u64::from(tls.is_resumed()));
    }
    match received {
        Ok(()) => {}
        Err(refusal) if was_greeting => {
            refuse_tls(conns, env, slot, &refusal, bytes);
            return true;
        }
        Err(_) => return false,
    }
    let wants_offload = was_greeting && tls.wants_offload();
    // Bytes after the last record must not extend the deadline.
    if is_ended && !was_ended {
        conn.end_tls();
        conns.set_deadline(env, slot, END_TIME);
    }
    if wants_offload {
        conns.outputs.push_back(Output::OffloadTls(id));
    }
    if conns.at(slot).wants_send() {
        conns.mark_dirty(slot);
    }
    true
}

#[cold]
fn refuse_tls(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, refusal: &TlsRefusal, bytes: &[u8]) {
    conns.refused(env, slot, refusal);
    if *refusal == TlsRefusal::NoTls {
        conns.at(slot).tls = None;
        if !matches!(bytes.first(), Some(&(rawsocket::MAGIC | mqtt::CONNECT))) {
            conns.push_bytes(env, slot, NO_TLS);
        }
    }
    conns.close(env, slot, 1002);
}

/// Refuses a client that speaks TLS to a listener without it. Returns false if it does not.
#[inline]
pub(crate) fn refuses_hello(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, bytes: &[u8]) -> bool {
    let conn = conns.at(slot);
    let is_hello = bytes.first() == Some(&HELLO) && conn.handshake.is_empty() && conn.tls.is_none();
    if is_hello {
        conns.refused(env, slot, &"it speaks TLS, which this listener does not: set tls_certificate");
        conns.push_bytes(env, slot, &ALERT);
        conns.close(env, slot, 1002);
    }
    is_hello
}
