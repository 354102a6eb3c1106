//! TLS of a connection, by rustls. It does no IO.

use crate::options::OptionsError;
use model::tls::{self, Trusted};
use rustls::ClientConfig;
use rustls::client::{ClientConnection, Resumption};
use rustls::pki_types::ServerName;
use std::io::{BufRead, Write};
use std::path::Path;
use std::sync::Arc;

/// The TLS settings of connections.
#[derive(Clone, Debug)]
pub struct TlsTarget {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

/// One connection.
pub struct Tls {
    connection: ClientConnection,
    /// Encrypted bytes, the first `sent` of which the socket has taken.
    sealed: Vec<u8>,
    sent: usize,
}

/// Bytes encrypted at once.
const SEAL_BYTES: usize = 64 * 1_024;

impl TlsTarget {
    /// `host`: with a port. `authorities`: a PEM file; none: any certificate is accepted.
    ///
    /// # Errors
    /// The file cannot be used, or the host has no valid name.
    pub fn new(host: &str, authorities: Option<&Path>) -> Result<Self, OptionsError> {
        let mut config = match authorities {
            Some(path) => {
                let wrong = |error: &dyn std::error::Error| OptionsError(format!("{path:?}: {error}"));
                let pem = std::fs::read(path).map_err(|error| wrong(&error))?;
                let roots = tls::authorities(&pem).map_err(|error| wrong(&error))?;
                ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()
            }
            None => Trusted::Any.client_config(),
        };
        config.resumption = Resumption::disabled();
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']']);
        let name = ServerName::try_from(name.to_owned());
        let name = name.map_err(|error| OptionsError(format!("{host}: {error}")))?;
        Ok(Self { config: Arc::new(config), name })
    }

    /// # Errors
    /// rustls rejects the configuration.
    pub fn connect(&self) -> Result<Tls, rustls::Error> {
        let mut connection = ClientConnection::new(self.config.clone(), self.name.clone())?;
        connection.set_buffer_limit(None);
        Ok(Tls { connection, sealed: Vec::new(), sent: 0 })
    }
}

impl Tls {
    /// Decrypts received bytes and appends the result to `plain`.
    ///
    /// # Errors
    /// The router's certificate is not accepted, or the bytes are no TLS.
    pub fn open(&mut self, mut bytes: &[u8], plain: &mut Vec<u8>) -> Result<(), rustls::Error> {
        while !bytes.is_empty() {
            let read = self.connection.read_tls(&mut bytes);
            if read.map_err(|error| rustls::Error::General(error.to_string()))? == 0 {
                break;
            }
            self.connection.process_new_packets()?;
            let mut reader = self.connection.reader();
            // An error means that no more data is available.
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                plain.extend_from_slice(chunk);
                let bytes = chunk.len();
                reader.consume(bytes);
            }
        }
        Ok(())
    }

    /// Encrypts the beginning of `plain`, once everything before it was sent. Returns how much it took.
    pub fn seal(&mut self, plain: &[u8]) -> usize {
        if self.sent < self.sealed.len() {
            return 0;
        }
        self.sealed.clear();
        self.sent = 0;
        let taken = if self.connection.is_handshaking() { 0 } else { plain.len().min(SEAL_BYTES) };
        self.connection.writer().write_all(&plain[..taken]).expect("the buffer has no limit");
        while self.connection.wants_write() {
            self.connection.write_tls(&mut self.sealed).expect("writing to a vector cannot fail");
        }
        taken
    }

    /// Encrypted bytes for the socket.
    pub fn unsent(&self) -> &[u8] {
        &self.sealed[self.sent..]
    }

    pub fn advance(&mut self, count: usize) {
        self.sent += count;
    }
}
