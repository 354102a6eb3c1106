//! TLS for circuits between nodes, with certificates on both sides. A state machine without IO.
//!
//! Only TLS 1.3 is supported. Both ends accept any certificate issued by a configured authority, for any name
//! and with the extended key usage of servers or clients: a node is both, and many authorities issue
//! certificates for servers only. The handshake inside the channel identifies the node and is bound to the
//! channel (exported keying material, RFC 8446, 7.5), so neither a certificate nor a cluster key is
//! sufficient alone. rustls uses its own random numbers, and the wall clock to check the validity of
//! certificates.

use model::tls::{TlsFault, explain, private_key};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientConnection, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, ServerConnection, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, Connection, DigitallySignedStruct, DistinguishedName, PeerIncompatible,
    RootCertStore, ServerConfig, SignatureScheme, version,
};
use std::io::{Read, Write};
use std::sync::Arc;

/// TLS configuration for both ends.
#[derive(Clone, Debug)]
pub struct TlsConfig {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

/// Errors in certificates or keys.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("not a PEM file of certificates: {0}")]
    Pem(rustls::pki_types::pem::Error),
    #[error("the file contains no certificates")]
    NoCertificate,
    #[error("the file of the key cannot be used")]
    Key(#[source] TlsFault),
    #[error("the certificate and the key do not match, or cannot be used: {}", explain(.0))]
    Pair(rustls::Error),
    #[error("the authorities cannot be used")]
    Authorities(#[source] rustls::Error),
    #[error("the authorities cannot be used")]
    Verifier(#[from] VerifierBuilderError),
}

impl TlsConfig {
    /// Reads the contents of three PEM files.
    ///
    /// # Errors
    /// A file is invalid, or certificate and key do not match.
    pub fn new(certificate: &[u8], key: &[u8], authorities: &[u8]) -> Result<Self, TlsError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let chain = certificates(certificate)?;
        let key = private_key(key).map_err(TlsError::Key)?;
        let mut roots = RootCertStore::empty();
        for authority in certificates(authorities)? {
            roots.add(authority).map_err(TlsError::Authorities)?;
        }
        let roots = Arc::new(roots);
        let versions = &[&version::TLS13];
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let verifier = Arc::new(AnyNode { roots, provider: provider.clone(), clients });
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)
            .map_err(TlsError::Pair)?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(TlsError::Pair)?;
        // Connections are long-lived, so there is nothing to resume.
        server.send_tls13_tickets = 0;
        server.alpn_protocols = vec![PROTOCOL.to_vec()];
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(TlsError::Pair)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(chain, key)
            .map_err(TlsError::Pair)?;
        client.resumption = rustls::client::Resumption::disabled();
        client.enable_sni = false;
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(TlsError::Pem)?;
    if all.is_empty() { Err(TlsError::NoCertificate) } else { Ok(all) }
}

/// One end of a TLS connection.
#[derive(Debug)]
pub(super) struct Tls(Connection);

impl Tls {
    /// Creates the end that accepted the connection, or the one that opened it.
    ///
    /// # Errors
    /// rustls rejects the configuration.
    pub fn new(config: &TlsConfig, has_accepted: bool) -> Result<Self, rustls::Error> {
        let mut connection = if has_accepted {
            Connection::Server(ServerConnection::new(config.server.clone())?)
        } else {
            let name = ServerName::try_from("node").expect("the name is valid");
            Connection::Client(ClientConnection::new(config.client.clone(), name)?)
        };
        // Written data is sent immediately, and the queue before it is bounded.
        connection.set_buffer_limit(None);
        Ok(Self(connection))
    }

    /// Whether the handshake is still in progress.
    pub fn is_greeting(&self) -> bool {
        self.0.is_handshaking()
    }

    /// Whether TLS itself has data to send, besides the circuit's queue.
    pub fn wants_send(&self) -> bool {
        self.0.wants_write()
    }

    /// Decrypts all of `bytes` and appends the result to `plain`.
    ///
    /// # Errors
    /// The peer has no accepted certificate, or the data was modified.
    pub fn open(&mut self, mut bytes: &[u8], plain: &mut Vec<u8>) -> Result<(), rustls::Error> {
        let other = |error: std::io::Error| rustls::Error::General(error.to_string());
        while !bytes.is_empty() {
            self.0.read_tls(&mut bytes).map_err(other)?;
            let state = self.0.process_new_packets()?;
            let start = plain.len();
            plain.resize(start + state.plaintext_bytes_to_read(), 0);
            self.0.reader().read_exact(&mut plain[start..]).map_err(other)?;
            if state.peer_has_closed() {
                break;
            }
        }
        Ok(())
    }

    /// Encrypts data to send.
    pub fn write(&mut self, plain: &[u8]) {
        self.0.writer().write_all(plain).expect("the buffer has no limit");
    }

    /// Takes all encrypted output.
    pub fn take(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        while self.0.wants_write() {
            self.0.write_tls(&mut out).expect("writing to a vector cannot fail");
        }
        out
    }

    /// A value that identifies this channel, equal at both ends; available after the handshake.
    ///
    /// # Errors
    /// The handshake is incomplete.
    pub(crate) fn binding(&self) -> Result<[u8; 32], rustls::Error> {
        self.0.export_keying_material([0; 32], BINDING_LABEL, None)
    }
}

/// Accepts a certificate for any name, for servers or for clients.
#[derive(Debug)]
struct AnyNode {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    /// Checks certificates for clients, and signatures.
    clients: Arc<dyn ClientCertVerifier>,
}

type Der<'a> = CertificateDer<'a>;
type Checked<T = HandshakeSignatureValid> = Result<T, rustls::Error>;

impl AnyNode {
    fn check(&self, own: &Der<'_>, chain: &[Der<'_>], now: UnixTime) -> Checked<()> {
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, algorithms) {
            Err(rustls::Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
            )) => self.clients.verify_client_cert(own, chain, now).map(drop),
            checked => checked,
        }
    }
}

// rustls has one trait for each end, and both require the methods for signatures.
impl ClientCertVerifier for AnyNode {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(&self, own: &Der, chain: &[Der], now: UnixTime) -> Checked<ClientCertVerified> {
        self.check(own, chain, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, _: &[u8], _: &Der<'_>, _: &DigitallySignedStruct) -> Checked {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(&self, message: &[u8], own: &Der<'_>, sig: &DigitallySignedStruct) -> Checked {
        self.clients.verify_tls13_signature(message, own, sig)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        own: &Der<'_>,
        chain: &[Der<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Checked<ServerCertVerified> {
        self.check(own, chain, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(&self, _: &[u8], _: &Der<'_>, _: &DigitallySignedStruct) -> Checked {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(&self, message: &[u8], own: &Der<'_>, sig: &DigitallySignedStruct) -> Checked {
        self.clients.verify_tls13_signature(message, own, sig)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}

/// ALPN protocol (RFC 7301). Keeps circuits from other services with certificates of the same authority.
const PROTOCOL: &[u8] = b"signalbox-relay";
const BINDING_LABEL: &[u8] = b"EXPORTER-signalbox-relay";
