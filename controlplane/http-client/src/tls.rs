//! TLS towards a server that authorities vouch for, or whose certificate is known.

use blake3::Hash;
use model::tls::{Trusted, authorities};
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, Error, RootCertStore};

#[derive(Clone)]
pub struct Tls(TlsConnector);

impl Tls {
    /// Trusts the usable authorities of a PEM file. `None`: it has none.
    pub fn with_bundle(pem: &[u8]) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).map_while(Result::ok));
        Self::with_roots(roots)
    }

    /// Trusts the authorities of a PEM file. `None`: it has none, or one that is not usable.
    pub fn with_authorities(pem: &[u8]) -> Option<Self> {
        Self::with_roots(authorities(pem).ok()?)
    }

    fn with_roots(roots: RootCertStore) -> Option<Self> {
        let config = (!roots.is_empty()).then(|| ClientConfig::builder().with_root_certificates(roots))?;
        Some(Self(Arc::new(config.with_no_client_auth()).into()))
    }

    /// Trusts the certificates with these fingerprints, whatever names and authorities they have.
    pub fn pinned(trusted: Vec<Hash>) -> Self {
        Self(Arc::new(Trusted::Fingerprints(trusted).client_config()).into())
    }

    /// The same, with a client certificate.
    pub fn showing(
        self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, Error> {
        let mut config = ClientConfig::clone(self.0.config());
        let own = CertifiedKey::from_der(chain, key, config.crypto_provider())?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
        Ok(Self(Arc::new(config).into()))
    }

    /// Whether a certificate can be for this name or address.
    pub fn is_host(host: &str) -> bool {
        server_name(host).is_ok()
    }

    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        self.0.connect(server_name(host)?, stream).await
    }
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)
}
