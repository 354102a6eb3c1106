//! TLS for clients, made from PEM files: the certificates of a server, and those it accepts from clients.
//!
//! Both planes serve clients with it. The caller reads the files.

mod advice;
mod client;
mod revocations;
mod watch;

pub use advice::explain;
pub use client::Trusted;
pub use watch::FileWatch;

use crate::config::{ClientCertificates, TlsFiles, TlsVersion};
use base::text;
use rustls::client::verify_server_name;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientCertVerifierBuilder, ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert,
    VerifierBuilderError, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig, version};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Longest PEM file. Callers read one byte more, so that a longer file is refused instead of truncated.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// A file that cannot be used for TLS, with the configuration's key that names it.
#[derive(Debug, thiserror::Error)]
#[error("{key}: cannot use {}", path.display())]
pub struct TlsFileError {
    pub key: String,
    pub path: PathBuf,
    #[source]
    pub fault: TlsFault,
}

/// The reason why a TLS file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    #[error("it cannot be read: {0}")]
    Unread(io::Error),
    #[error("it is no PEM file: {0}")]
    Pem(pem::Error),
    #[error("it has no certificate")]
    NoCertificate,
    #[error("it has no private key")]
    NoKey,
    #[error("its key is encrypted; write it without a password: `openssl pkey -in KEY -out NEW`")]
    EncryptedKey,
    #[error(
        "its key is not RSA of 2,048 to 4,096 bits, P-256, P-384 or Ed25519; make a new one with \
         `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384`"
    )]
    KeyKind,
    #[error("a certificate in it is broken: {}", explain(.0))]
    Certificate(rustls::Error),
    #[error("the key does not fit the certificate: {}", explain(.0))]
    Pair(rustls::Error),
    #[error("its authorities cannot be used: {0}")]
    Authorities(VerifierBuilderError),
    #[error("it has no revocation list")]
    NoRevocations,
    #[error(
        "a revocation list in it is broken, or not of version 2 (`openssl ca -gencrl` makes that if its \
         configuration has `crlnumber`): {0}"
    )]
    Revocations(VerifierBuilderError),
    #[error("it is longer than {FILE_BYTES_MAX} bytes")]
    TooLong,
}

impl TlsFileError {
    /// The IO error, if the file could not be read. `None` if its content is wrong.
    pub const fn unread(&self) -> Option<&io::Error> {
        match &self.fault {
            TlsFault::Unread(source) => Some(source),
            _ => None,
        }
    }
}

/// Makes the configuration of a server. `read` gives the content of a file.
///
/// # Errors
/// A file cannot be read, is not what its key says, or does not fit the others.
pub fn server_config(
    files: &TlsFiles<'_>,
    read: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
) -> Result<Arc<ServerConfig>, TlsFileError> {
    server_parts(files, read).map(|(config, _)| config)
}

/// As [`server_config`], with the part of it that checks the certificates of clients.
///
/// # Errors
/// As there.
pub fn server_parts(
    files: &TlsFiles<'_>,
    read: &dyn Fn(&Path) -> io::Result<Vec<u8>>,
) -> Result<(Arc<ServerConfig>, Arc<dyn ClientCertVerifier>), TlsFileError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let failed = |key: &str, path: &Path| {
        let (key, path) = (format!("{}.{key}", files.table), path.to_owned());
        move |fault| TlsFileError { key, path, fault }
    };
    let read = |path: &Path| match read(path) {
        Ok(bytes) if bytes.len() as u64 > FILE_BYTES_MAX => Err(TlsFault::TooLong),
        Ok(bytes) => Ok(text::pem(&bytes).into_owned()),
        Err(error) => Err(TlsFault::Unread(error)),
    };
    let mut pairs = Vec::with_capacity(files.certificates.len());
    for (certificate, key) in files.certificates.iter().zip(files.keys) {
        let chain = read(certificate).and_then(|pem| {
            let chain = certificates(&pem)?;
            ParsedCertificate::try_from(&chain[0]).map_err(TlsFault::Certificate)?;
            Ok(chain)
        });
        let chain = chain.map_err(failed("tls_certificate", certificate))?;
        let pair = read(key).and_then(|pem| {
            CertifiedKey::from_der(chain, private_key(&pem)?, &provider).map_err(TlsFault::Pair)
        });
        pairs.push(Arc::new(pair.map_err(failed("tls_key", key))?));
    }
    let versions: &[_] = match files.version_min {
        TlsVersion::V12 => &[&version::TLS13, &version::TLS12],
        TlsVersion::V13 => &[&version::TLS13],
    };
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions)
        .expect("the provider has cipher suites for both versions");
    let verifier = if files.clients == ClientCertificates::Off {
        WebPkiClientVerifier::no_client_auth()
    } else {
        let roots = read(files.authorities).and_then(|pem| authorities(&pem));
        let roots = roots.map_err(failed("tls_authorities", files.authorities))?;
        let mut verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
        if files.clients == ClientCertificates::Requested {
            verifier = verifier.allow_unauthenticated();
        }
        let mut lists = Vec::new();
        for path in files.revocations {
            let found = read(path).and_then(|pem| revocations(&pem, verifier.clone()));
            lists.extend(found.map_err(failed("tls_revocations", path))?);
        }
        let verifier = revocations::verifier(&verifier, lists).map_err(TlsFault::Authorities);
        verifier.map_err(failed("tls_authorities", files.authorities))?
    };
    let builder = builder.with_client_cert_verifier(verifier.clone());
    let mut config = builder.with_cert_resolver(Arc::new(ByName(pairs)));
    // rustls resumes without checking the client's certificate again. The data plane adds tickets that do.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok((Arc::new(config), verifier))
}

/// The certificates of a PEM file, at least one.
///
/// # Errors
/// The file has none, or is no PEM file.
pub fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsFault> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(TlsFault::Pem)?;
    if all.is_empty() { Err(TlsFault::NoCertificate) } else { Ok(all) }
}

/// The authorities of a PEM file, at least one.
///
/// # Errors
/// The file has none, or one that cannot be used.
pub fn authorities(pem: &[u8]) -> Result<RootCertStore, TlsFault> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(pem)? {
        roots.add(authority).map_err(TlsFault::Certificate)?;
    }
    Ok(roots)
}

/// The revocation lists of a PEM file, at least one. Building `verifier` checks them.
fn revocations(
    pem: &[u8],
    verifier: ClientCertVerifierBuilder,
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsFault> {
    let all: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(pem).collect();
    let all = all.map_err(TlsFault::Pem)?;
    verifier.with_crls(all.clone()).build().map_err(TlsFault::Revocations)?;
    if all.is_empty() { Err(TlsFault::NoRevocations) } else { Ok(all) }
}

/// The private key of a PEM file.
///
/// # Errors
/// The file has none, or one that cannot be used.
pub fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsFault> {
    // The label of PKCS #8, and the header of OpenSSL's traditional format.
    let has = |mark: &str| memchr::memmem::find(pem, mark.as_bytes()).is_some();
    let is_encrypted = || has("BEGIN ENCRYPTED PRIVATE KEY") || has("Proc-Type: 4,ENCRYPTED");
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|error| match error {
        _ if is_encrypted() => TlsFault::EncryptedKey,
        pem::Error::NoItemsFound => TlsFault::NoKey,
        error => TlsFault::Pem(error),
    })?;
    any_supported_type(&key).map_err(|_| TlsFault::KeyKind)?;
    Ok(key)
}

/// Chooses a certificate for the name that the client asks for, of a kind that it can check.
#[derive(Debug)]
struct ByName(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let is_named = |pair: &CertifiedKey| {
            let certificate = pair.cert.first().and_then(|first| ParsedCertificate::try_from(first).ok());
            let names = name.as_ref().zip(certificate);
            names.is_some_and(|(name, certificate)| verify_server_name(&certificate, name).is_ok())
        };
        let fits = |pair: &&Arc<CertifiedKey>| pair.key.choose_scheme(hello.signature_schemes()).is_some();
        let mut usable = self.0.iter().filter(fits);
        if self.0.len() == 1 {
            return usable.next().cloned();
        }
        usable.clone().find(|pair| is_named(pair)).or_else(|| usable.next()).cloned()
    }
}

#[cfg(test)]
mod tests;
