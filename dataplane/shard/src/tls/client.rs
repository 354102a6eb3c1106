//! TLS of a client's connection: encrypted bytes in, the client's bytes out, and back. A state machine
//! without IO around rustls.
//!
//! rustls only gets complete records. So the memory that a client can fill is known
//! ([`ClientTls::held_bytes`]), and an idle connection holds no input.

use super::offload::{Offload, SendKey};
use super::tickets;
use crossbeam_channel::Receiver;
use rustls::crypto::tls13::OkmBlock;
use rustls::pki_types::UnixTime;
use rustls::server::ServerConnection;
use rustls::{HandshakeKind, ProtocolVersion, ServerConfig, SupportedCipherSuite};
use std::io::{BufRead, IoSlice, Write};
use std::sync::Arc;

/// The TLS details of a client. Available after the handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TlsIdentity {
    /// The client's certificate and those of its authorities (DER), the client's own first. Signed by an
    /// authority of the listener's `tls_authorities`, valid during the handshake, and the client has proved
    /// that it holds the key, or the ticket of a session in which it did. Empty if it showed none.
    pub certificates: Vec<Vec<u8>>,
    /// The host name that the client asked for (RFC 6066, 3).
    pub server_name: Option<String>,
    /// The channel binding `tls-exporter` (RFC 9266). `None` with TLS 1.2, where it is safe only with an
    /// extension that a client may lack.
    pub exporter: Option<[u8; 32]>,
}

/// Why a client is refused.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub(crate) enum TlsRefusal {
    #[error("it does not speak TLS, which this listener requires")]
    NoTls,
    #[error("its TLS handshake is longer than {GREETING_BYTES_MAX} bytes")]
    TooLong,
    #[error("a TLS record is longer than allowed")]
    Record,
    #[error("TLS: {}", model::tls::explain(.0))]
    Tls(#[from] rustls::Error),
}

/// The shard's next action after a send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AfterSend {
    Nothing,
    /// Offer the key to the kernel.
    Offload,
    /// Close the connection: it has reached its record limit.
    End,
}

/// The node's end of a connection.
#[derive(Debug)]
pub(crate) struct ClientTls {
    connection: ServerConnection,
    /// The beginning of a record whose end has not come.
    record: Vec<u8>,
    /// Bytes received before the end of the handshake; 0 after it.
    greeting_bytes: usize,
    is_greeting: bool,
    /// The ticket of TLS 1.3 waits for the first output. Alone, it would arrive while the client writes its
    /// first request. That hangs Python clients that read in a second thread.
    holds_ticket: bool,
    /// Our last record was queued: nothing can be sent after it.
    is_closed: bool,
    /// The client sent its last record, or the last one that is read.
    is_ended: bool,
    /// When the handshake began.
    began: UnixTime,
    /// Records that the key may still encrypt. `None` with TLS 1.3, where rustls changes the key in time.
    records_left: Option<u64>,
    /// The connection was closed because output needed more records than were left.
    is_exhausted: bool,
    offload: Offload,
}

impl ClientTls {
    /// # Errors
    /// rustls rejects the configuration.
    pub fn new(config: &Arc<ServerConfig>) -> Result<Self, rustls::Error> {
        let mut connection = ServerConnection::new(config.clone())?;
        // Written bytes are taken at once, and the queue before it is bounded.
        connection.set_buffer_limit(None);
        Ok(Self {
            connection,
            record: Vec::new(),
            greeting_bytes: 0,
            is_greeting: true,
            holds_ticket: false,
            is_closed: false,
            is_ended: false,
            began: config.time_provider.current_time().ok_or(rustls::Error::FailedToGetCurrentTime)?,
            records_left: None,
            is_exhausted: false,
            offload: Offload::Off,
        })
    }

    /// As [`ClientTls::new`], for a connection whose sends the kernel should encrypt.
    pub fn for_kernel(config: &ServerConfig) -> Result<Self, rustls::Error> {
        let (offload, config) = Offload::wanted(config);
        Ok(Self { offload, ..Self::new(&config)? })
    }

    /// The handshake is still in progress.
    pub const fn is_greeting(&self) -> bool {
        self.is_greeting
    }

    /// The client has closed its end.
    pub const fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// The handshake has resumed an earlier session.
    pub fn is_resumed(&self) -> bool {
        self.connection.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    fn is_tls13(&self) -> bool {
        self.connection.protocol_version() == Some(ProtocolVersion::TLSv1_3)
    }

    /// The connection has reached the record limit of TLS 1.2, and is closed.
    pub const fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }

    /// Bytes of the handshake, or of an incomplete record, that this connection may hold.
    pub const fn held_bytes(&self) -> usize {
        if self.is_greeting { self.greeting_bytes } else { self.record.len() }
    }

    /// Decrypts received bytes and appends the result to `plain`.
    ///
    /// # Errors
    /// The connection cannot go on. There may be something to send that tells the client why.
    pub fn receive(&mut self, bytes: &[u8], plain: &mut Vec<u8>) -> Result<(), TlsRefusal> {
        if self.is_ended {
            return Ok(());
        }
        if self.greeting_bytes == 0 && self.is_greeting && bytes.first().is_some_and(|kind| *kind != HELLO) {
            return Err(TlsRefusal::NoTls);
        }
        if self.is_greeting {
            super::tickets::allow_verification();
        }
        let rest = self.finish_record(bytes, plain)?;
        let (whole, beginning) = rest.split_at(whole_records(rest)?);
        self.open(whole, plain)?;
        self.record.extend_from_slice(beginning);
        // Linux 6.1 cannot change a key, and no data may follow a request for that (RFC 8446, 4.6.3).
        if self.is_offloaded() && (self.is_closed || self.has_own_records()) {
            self.is_ended = true;
        }
        if self.is_greeting {
            self.greeting_bytes += bytes.len();
            if self.greeting_bytes > GREETING_BYTES_MAX {
                return Err(TlsRefusal::TooLong);
            }
        }
        Ok(())
    }

    /// Completes the record that has begun, if there is one. Returns the bytes after it.
    fn finish_record<'b>(&mut self, bytes: &'b [u8], plain: &mut Vec<u8>) -> Result<&'b [u8], TlsRefusal> {
        if self.record.is_empty() {
            return Ok(bytes);
        }
        // First the header, which says how much is missing.
        let (header, bytes) = bytes.split_at(HEADER_BYTES.saturating_sub(self.record.len()).min(bytes.len()));
        self.record.extend_from_slice(header);
        let missing = record_bytes(&self.record)?.map(|length| length - self.record.len());
        let Some((end, rest)) = missing.and_then(|missing| bytes.split_at_checked(missing)) else {
            self.record.extend_from_slice(bytes);
            return Ok(&[]);
        };
        let beginning = std::mem::take(&mut self.record);
        self.open(&beginning, plain)?;
        self.open(end, plain)?;
        Ok(rest)
    }

    /// Decrypts records that have arrived completely; one may be split over two calls.
    fn open(&mut self, mut records: &[u8], plain: &mut Vec<u8>) -> Result<(), TlsRefusal> {
        while !records.is_empty() && !self.is_ended {
            let read = self.connection.read_tls(&mut records);
            read.map_err(|error| rustls::Error::General(error.to_string()))?;
            let state = self.connection.process_new_packets()?;
            let mut left = state.plaintext_bytes_to_read();
            let mut reader = self.connection.reader();
            while left > 0 {
                let Ok(chunk) = reader.fill_buf() else { break };
                let bytes = chunk.len();
                plain.extend_from_slice(chunk);
                reader.consume(bytes);
                left = left.saturating_sub(bytes.max(1));
            }
            self.is_ended = state.peer_has_closed();
        }
        if self.is_greeting {
            self.follow_greeting();
        }
        Ok(())
    }

    #[cold]
    fn follow_greeting(&mut self) {
        if self.connection.is_handshaking() {
            return tickets::date_session(&mut self.connection, self.began);
        }
        (self.is_greeting, self.greeting_bytes) = (false, 0);
        self.holds_ticket = self.is_tls13() && self.connection.wants_write();
        if let Some(SupportedCipherSuite::Tls12(suite)) = self.connection.negotiated_cipher_suite() {
            // At the limit itself, rustls would discard all output without telling us.
            self.records_left = Some(suite.common.confidentiality_limit.saturating_sub(OWN_RECORDS_MAX));
            self.offload = Offload::Off;
        }
    }

    /// Whether there is something to send. `has_output`: the client's queue is not empty.
    #[inline]
    pub fn wants_send(&self, has_output: bool) -> bool {
        match self.offload {
            Offload::On { .. } => has_output || self.is_closed,
            Offload::Closed => false,
            _ if has_output && !self.is_greeting && !self.is_closed => true,
            _ => self.connection.wants_write() && !self.holds_ticket,
        }
    }

    /// Encrypts output into as few records as possible and appends them to `out`, after what TLS itself has
    /// to say. Output after the last record is dropped.
    pub fn seal<'b>(&mut self, mut pieces: impl Iterator<Item = &'b [u8]>, out: &mut Vec<u8>) {
        if self.is_offloaded() {
            // `passes` has refused the output, so only the last record is left.
            if let Offload::On { .. } = std::mem::replace(&mut self.offload, Offload::Closed) {
                out.extend_from_slice(&CLOSE_NOTIFY);
            }
            self.is_closed = true;
            return;
        }
        let is_before_offload = !self.is_greeting && !matches!(self.offload, Offload::Off);
        let secret = if is_before_offload { self.secret_for_later() } else { None };
        if !self.is_closed && !self.is_greeting {
            let first = pieces.next().unwrap_or_default();
            let mut all = vec![];
            if let Some(second) = pieces.next() {
                all.extend([first, second].into_iter().chain(pieces).map(IoSlice::new));
            }
            let bytes = all.iter().map(|piece| piece.len()).sum::<usize>().max(first.len());
            if self.spend_records(bytes) {
                out.reserve(sealed_bytes_max(bytes));
                let mut writer = self.connection.writer();
                // After an error the connection has failed, and its alert is all there is to send.
                let _ = if all.is_empty() { writer.write(first) } else { writer.write_vectored(&all) };
            }
        }
        let start = out.len();
        self.holds_ticket = false;
        while self.connection.wants_write() {
            self.connection.write_tls(out).expect("writing to a vector cannot fail");
        }
        if let Some(secret) = secret.filter(|_| out.len() - start <= FIRST_SEND_BYTES_MAX) {
            self.offload = Offload::Sending { secret, records: count_records(&out[start..]) };
        }
    }

    /// Counts the records for so much output. If too few are left, closes the connection and returns false.
    #[inline]
    fn spend_records(&mut self, bytes: usize) -> bool {
        let Some(left) = self.records_left else { return true };
        self.records_left = left.checked_sub(bytes.div_ceil(RECORD_PLAIN_BYTES) as u64);
        if self.records_left.is_none() {
            (self.is_exhausted, self.is_ended) = (true, true);
            self.close();
        }
        !self.is_exhausted
    }

    /// The socket has taken the result of the last [`ClientTls::seal`].
    #[inline]
    pub fn sent(&mut self) -> AfterSend {
        if !matches!(self.offload, Offload::Sending { .. }) {
            return if self.is_exhausted { AfterSend::End } else { AfterSend::Nothing };
        }
        if let Offload::Sending { secret, records } = std::mem::replace(&mut self.offload, Offload::Off) {
            self.offload = Offload::Wanted { secret, records_sent: records };
        }
        AfterSend::Offload
    }

    /// Queues the last record (`close_notify`). Returns false if it was queued before.
    pub fn close(&mut self) -> bool {
        if std::mem::replace(&mut self.is_closed, true) {
            return false;
        }
        self.connection.send_close_notify();
        self.holds_ticket = false;
        self.wants_send(false)
    }

    /// The TLS details of the client. `None` before the end of the handshake.
    pub fn identity(&self) -> Option<TlsIdentity> {
        if self.is_greeting {
            return None;
        }
        let certificates = self.connection.peer_certificates().unwrap_or_default();
        let export = || self.connection.export_keying_material([0; 32], EXPORTER_LABEL, None).ok();
        Some(TlsIdentity {
            certificates: certificates.iter().map(|certificate| certificate.to_vec()).collect(),
            server_name: self.connection.server_name().map(str::to_owned),
            exporter: if self.is_tls13() { export() } else { None },
        })
    }
}

/// Kernel TLS.
impl ClientTls {
    /// The kernel can be offered the key now: the handshake is over, and no ticket waits to be sent.
    pub fn wants_offload(&self) -> bool {
        !self.is_greeting && matches!(self.offload, Offload::Wanted { .. }) && !self.connection.wants_write()
    }

    /// The key for the kernel, once. `None` with TLS 1.2, if rustls has changed it, or if records of rustls
    /// are not in the socket yet. The client's last handshake message proves that it got all of ours.
    pub fn take_key(&mut self) -> Option<SendKey> {
        if !self.wants_offload() {
            return None;
        }
        let offload = std::mem::replace(&mut self.offload, Offload::Off);
        let Offload::Wanted { secret, records_sent } = offload else { return None };
        if self.is_closed || self.has_own_records() {
            return None;
        }
        let suite = self.connection.negotiated_cipher_suite()?.tls13()?;
        SendKey::derive(suite, &secret.try_recv().ok()?, records_sent)
    }

    /// rustls is about to seal records. Returns the secret if the kernel can take over after them: they are
    /// the first under the key, and rustls has no key update to answer.
    #[cold]
    fn secret_for_later(&mut self) -> Option<Receiver<OkmBlock>> {
        let offload = std::mem::replace(&mut self.offload, Offload::Off);
        let Offload::Wanted { secret, records_sent: 0 } = offload else { return None };
        let before = self.connection.process_new_packets().ok()?.tls_bytes_to_write();
        // Queues the answer to a key update, if there is one.
        let _nothing = self.connection.writer().write(&[]).ok()?;
        let after = self.connection.process_new_packets().ok()?.tls_bytes_to_write();
        (before == after && !self.is_closed).then_some(secret)
    }

    /// The kernel has taken the key. Its usage limit is stated in full records, but bounds the blocks that
    /// are encrypted (RFC 9001, B.1.1), so short records count by their length.
    pub fn offloaded(&mut self) {
        let suite = self.connection.negotiated_cipher_suite().and_then(|suite| suite.tls13());
        let records = suite.map_or(0, |suite| suite.common.confidentiality_limit);
        let bytes_max = records.saturating_mul(RECORD_PLAIN_BYTES as u64);
        self.offload = Offload::On { bytes_left: bytes_max.saturating_sub(FIRST_SEND_BYTES_MAX as u64) };
    }

    pub const fn is_offloaded(&self) -> bool {
        matches!(self.offload, Offload::On { .. } | Offload::Closed)
    }

    /// Whether the kernel may encrypt so many bytes, which are then counted. If not, call
    /// [`ClientTls::seal`].
    pub fn passes(&mut self, bytes: usize) -> bool {
        let Offload::On { bytes_left } = &mut self.offload else { return false };
        *bytes_left = bytes_left.saturating_sub(sealed_bytes_max(bytes) as u64);
        *bytes_left > 0 && !self.is_closed
    }

    /// Whether the kernel must send the result of [`ClientTls::seal`] as an alert.
    pub const fn sends_alert(&self) -> bool {
        matches!(self.offload, Offload::Closed)
    }

    /// Whether rustls has made records by itself. It holds its answer to a key update back until a write.
    fn has_own_records(&mut self) -> bool {
        self.connection.writer().write(&[]).is_err() || self.connection.wants_write()
    }
}

const fn sealed_bytes_max(plain_bytes: usize) -> usize {
    plain_bytes + (plain_bytes / RECORD_PLAIN_BYTES + 1) * RECORD_EXCESS
}

/// Length of the record that begins here, once its header is there.
fn record_bytes(bytes: &[u8]) -> Result<Option<usize>, TlsRefusal> {
    let Some([_, _, _, high, low]) = bytes.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let payload = usize::from(u16::from_be_bytes([*high, *low]));
    if payload > RECORD_PAYLOAD_MAX { Err(TlsRefusal::Record) } else { Ok(Some(HEADER_BYTES + payload)) }
}

/// Length of the complete records at the beginning.
fn whole_records(bytes: &[u8]) -> Result<usize, TlsRefusal> {
    let mut end = 0;
    while let Some(length) = record_bytes(&bytes[end..])?
        && length <= bytes.len() - end
    {
        end += length;
    }
    Ok(end)
}

fn count_records(mut sealed: &[u8]) -> u64 {
    let mut records = 0;
    while let Some(length) = record_bytes(sealed).expect("rustls makes valid records") {
        (records, sealed) = (records + 1, &sealed[length..]);
    }
    records
}

/// The first byte of a client that speaks TLS: a record of the handshake (RFC 8446, 5.1).
pub(crate) const HELLO: u8 = 22;
/// The content of the last record (RFC 8446, 6.1).
const CLOSE_NOTIFY: [u8; 2] = [1, 0];
const HEADER_BYTES: usize = 5;
const RECORD_PLAIN_BYTES: usize = 1 << 14;
/// Longest encrypted payload of TLS 1.2 (RFC 5246, 6.2.3); that of TLS 1.3 is shorter.
const RECORD_PAYLOAD_MAX: usize = RECORD_PLAIN_BYTES + 2_048;
/// More than any cipher suite adds to a record.
const RECORD_EXCESS: usize = 64;
/// More records than rustls makes by itself under a key of TLS 1.2: Finished and alerts.
const OWN_RECORDS_MAX: u64 = 16;
/// Most bytes that rustls may send under a key that the kernel gets afterwards.
const FIRST_SEND_BYTES_MAX: usize = 32 << 20;
/// Most bytes of a client's handshake. A chain of certificates has a few KiB.
const GREETING_BYTES_MAX: usize = 32 << 10;
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

#[cfg(test)]
mod tests;
