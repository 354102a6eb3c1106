//! Reads and checks the files for TLS: the node's certificates, and the authorities that it trusts.

use crate::security_files::read_bounded;
use base::text;
use base::time::iso_8601;
use blake3::Hash;
use http_client::Tls;
use model::config::{Config, Listener, Warning};
use model::security::certificate::validity;
use model::tls::{FILE_BYTES_MAX, TlsFileError, certificates, server_config};
use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use store::lock::ADMIN_FINGERPRINTS;
use tokio_rustls::rustls::ServerConfig;
use tracing::warn;

/// The TLS settings of the admin endpoint.
#[derive(Clone, Default, Debug)]
pub struct AdminTls {
    /// `None`: it does not encrypt.
    pub server: Option<Arc<ServerConfig>>,
    fingerprints: Vec<Hash>,
}

impl AdminTls {
    /// Reads the files that the configuration names.
    ///
    /// # Errors
    /// One cannot be read or is not valid.
    pub fn read(config: &Config) -> Result<Self, TlsFileError> {
        let fingerprints = RefCell::new(Vec::new());
        let read = |path: &Path| {
            let bytes = read_file(path)?;
            if config.admin.tls_certificate.iter().any(|certificate| certificate == path) {
                fingerprints.borrow_mut().extend(fingerprint(&bytes));
            }
            Ok(bytes)
        };
        let server = config.admin.tls_files().map(|files| server_config(&files, &read)).transpose()?;
        Ok(Self { server, fingerprints: fingerprints.into_inner() })
    }

    /// Tells the commands of `signalbox`, through the data folder, which certificates to trust.
    pub fn note(&self, data_dir: &Path) {
        let lines: String = self.fingerprints.iter().map(|hash| format!("{hash}\n")).collect();
        let path = data_dir.join(ADMIN_FINGERPRINTS);
        if let Err(error) = std::fs::write(&path, lines) {
            warn!(%error, path = %path.display(), "cannot note the certificates of the admin endpoint");
        }
    }
}

/// When one of the node's own certificates is valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Validity {
    subject: String,
    path: PathBuf,
    unix_ms: RangeInclusive<u64>,
}

impl Validity {
    /// Reads the certificates of listeners, admin endpoint and relay. Skips files that cannot be used.
    pub fn read_all(config: &Config) -> Vec<Self> {
        let listeners = config.listeners.iter().zip(1..).flat_map(|(listener, number)| {
            listener.tls_certificate.iter().map(move |path| (format!("listener {number}"), path))
        });
        let admin = config.admin.tls_certificate.iter().map(|path| ("admin".to_owned(), path));
        let relay = config.relay.tls.then(|| ("relay".to_owned(), &config.relay.tls_certificate));
        let read = |(subject, path): (String, &PathBuf)| {
            let chain = certificates(&text::pem(&read_file(path).ok()?)).ok()?;
            Some(Self { subject, path: path.clone(), unix_ms: validity(&chain[0])? })
        };
        listeners.chain(admin).chain(relay).filter_map(read).collect()
    }

    /// A warning if the certificate is not valid at `now`, or expires soon.
    pub fn warning(&self, now: SystemTime) -> Option<Warning> {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let (start, end) = self.unix_ms.clone().into_inner();
        let renew = "renew it";
        let (code, what, date, advice) = if now > end {
            ("certificate_expired", "expired at", end, renew)
        } else if now < start {
            ("certificate_not_yet_valid", "is not valid before", start, "check the clock")
        } else if end - now < EXPIRY_NOTICE_MS.min((end - start) / 4) {
            ("certificate_expires_soon", "expires at", end, renew)
        } else {
            return None;
        };
        let (subject, path) = (self.subject.clone(), self.path.display());
        let text = format!("the certificate {path} of {subject} {what} {}: {advice}", iso_8601(date));
        Some(Warning { code, subject, text })
    }
}

/// Fingerprints of the certificates that the admin endpoint may show; none: it does not encrypt. `runs`: the
/// node does, so that its notes count. Commands thus reach a node whose files
/// were replaced since it read them.
pub fn trusted(config: &Config, runs: bool) -> io::Result<Vec<Hash>> {
    if runs && let Ok(noted) = std::fs::read_to_string(config.data_dir.join(ADMIN_FINGERPRINTS)) {
        return noted
            .lines()
            .map(|line| Hash::from_hex(line).map_err(|error| io::Error::other(error.to_string())))
            .collect();
    }
    let files = config.admin.tls_certificate.iter().map(|path| read_file(path));
    files.filter_map(|bytes| bytes.map(|bytes| fingerprint(&bytes)).transpose()).collect()
}

/// The fingerprint of the first certificate of a PEM file.
fn fingerprint(pem: &[u8]) -> Option<Hash> {
    certificates(&text::pem(pem)).ok().map(|chain| blake3::hash(&chain[0]))
}

/// Checks the files of the listeners, which the data plane is about to read.
///
/// # Errors
/// One cannot be read or is not valid. Files that only the data plane may read are left to it.
pub fn check_listeners(config: &Config) -> Result<(), TlsFileError> {
    let files = config.listeners.iter().filter_map(Listener::tls_files);
    let mut wrong = files.filter_map(|files| server_config(&files, &read_file).err());
    let is_ours = |error: &TlsFileError| {
        error.unread().is_none_or(|error| error.kind() != io::ErrorKind::PermissionDenied)
    };
    wrong.find(is_ours).map_or(Ok(()), Err)
}

/// Reads the authorities to trust; an empty `ca_file` means those of the system.
pub fn authorities(ca_file: &str) -> Result<Tls, String> {
    let path = (!ca_file.is_empty())
        .then(|| PathBuf::from(ca_file))
        .or_else(|| std::env::var_os("SSL_CERT_FILE").map(PathBuf::from))
        .or_else(|| BUNDLES.iter().find(|path| Path::new(path).exists()).map(PathBuf::from))
        .ok_or("this system has no certificate authorities; install ca-certificates or set ca_file")?;
    let pem =
        read_bounded(&path, BUNDLE_BYTES_MAX).map_err(|error| format!("{}: {error}", path.display()))?;
    Tls::with_bundle(&text::pem(&pem)).ok_or_else(|| format!("{} has no certificate", path.display()))
}

/// Reads a file for TLS, or enough of it to tell that it is too long.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// How long before its end a certificate is named, unless a quarter of its life is shorter.
const EXPIRY_NOTICE_MS: u64 = 14 * 86_400_000;
/// Where Debian and Alpine, Fedora, and SUSE keep their authorities.
const BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
];
const BUNDLE_BYTES_MAX: usize = 4 << 20;
