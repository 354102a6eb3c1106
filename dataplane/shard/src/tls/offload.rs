//! The shard's part of kernel TLS: the kernel encrypts what is sent, and rustls goes on decrypting.
//!
//! rustls gives out keys only by giving up the connection, which would leave no way back if the kernel
//! refuses them. So the sending key is derived from the secret that rustls reports to a [`KeyLog`].
//!
//! Invariant: the kernel continues with the sequence number after rustls's last record, and rustls sends none
//! from then on. Otherwise a nonce would repeat.

use crossbeam_channel::{Receiver, Sender, bounded};
use rustls::crypto::tls13::OkmBlock;
use rustls::{CipherSuite, KeyLog, ServerConfig, Tls13CipherSuite};
use std::sync::Arc;

/// The TLS 1.3 key of what a connection sends.
pub struct SendKey {
    pub suite: CipherSuite,
    pub key: OkmBlock,
    pub iv: OkmBlock,
    /// The sequence number of the next record.
    pub sequence: u64,
}

/// Whether the shard or the kernel encrypts a connection's output.
#[derive(Debug)]
pub(super) enum Offload {
    /// rustls does.
    Off,
    /// The kernel is offered the key after the handshake, which yields its secret.
    Wanted { secret: Receiver<OkmBlock>, records_sent: u64 },
    /// rustls has sealed the first records, such as a ticket. The offer waits until the socket has them, or
    /// the kernel would encrypt them again.
    Sending { secret: Receiver<OkmBlock>, records: u64 },
    /// The kernel does, until the key has reached its usage limit.
    On { bytes_left: u64 },
    /// The kernel was given the last record.
    Closed,
}

impl Offload {
    /// Also returns the configuration for this one connection.
    pub fn wanted(config: &ServerConfig) -> (Self, Arc<ServerConfig>) {
        let (sender, secret) = bounded(1);
        let mut config = config.clone();
        config.key_log = Arc::new(SecretSender(sender));
        (Self::Wanted { secret, records_sent: 0 }, Arc::new(config))
    }
}

impl SendKey {
    /// RFC 8446, 7.3.
    pub(super) fn derive(suite: &Tls13CipherSuite, secret: &OkmBlock, sequence: u64) -> Option<Self> {
        let expander = suite.hkdf_provider.expander_for_okm(secret);
        let expand = |label: &[u8], length: usize| {
            let mut block = [0; OkmBlock::MAX_LEN];
            let output = block.get_mut(..length)?;
            expander.expand_slice(&[&[0, length as u8, label.len() as u8], label, &[0]], output).ok()?;
            Some(OkmBlock::new(output))
        };
        let key = expand(b"tls13 key", suite.aead_alg.key_len())?;
        Some(Self { suite: suite.common.suite, key, iv: expand(b"tls13 iv", 12)?, sequence })
    }
}

#[derive(Debug)]
struct SecretSender(Sender<OkmBlock>);

impl KeyLog for SecretSender {
    fn will_log(&self, label: &str) -> bool {
        label == "SERVER_TRAFFIC_SECRET_0"
    }

    fn log(&self, label: &str, _client_random: &[u8], secret: &[u8]) {
        if self.will_log(label) {
            // Without the secret the connection stays with rustls.
            let _ = self.0.try_send(OkmBlock::new(secret));
        }
    }
}
