//! Reads secrets from their files: the keys of the cluster, and the certificates and keys for TLS between
//! nodes and for clients.
//!
//! Used at start, on reload and by `signalbox config check`.

use crate::tls::tickets::{self, TicketSecrets};
use base::text;
use model::config::{Config, Discovery, Listener, Transport};
use model::keys::{ClusterKeys, KeyError};
use model::tls::{FILE_BYTES_MAX, TlsFileError, server_parts};
use router::relay::tls::{TlsConfig, TlsError};
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use std::cell::RefCell;
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why keys or certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("could not read the key file {}", path.display())]
    KeyFile {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the key file {} is open to all users; restrict it (chmod 600)", path.display())]
    KeyFileOpen { path: PathBuf },
    #[error("the key file {} is not valid", path.display())]
    Key {
        path: PathBuf,
        #[source]
        source: KeyError,
    },
    #[error("relay.{key}: could not read {}", path.display())]
    TlsFile {
        key: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("relay.tls cannot be used")]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Listener(#[from] TlsFileError),
}

impl SecretError {
    /// The IO error, if a file could not be read. `None` if its content or permissions are wrong.
    pub const fn unread(&self) -> Option<&io::Error> {
        match self {
            Self::KeyFile { source, .. } | Self::TlsFile { source, .. } => Some(source),
            Self::Listener(error) => error.unread(),
            Self::KeyFileOpen { .. } | Self::Key { .. } | Self::Tls(_) => None,
        }
    }
}

/// The credentials of a node for other nodes.
#[derive(Clone, Debug)]
pub struct Secrets {
    pub keys: ClusterKeys,
    /// `None` if relay connections are not encrypted.
    pub tls: Option<TlsConfig>,
}

/// TLS of each listener of the configuration; `None` for those without.
#[derive(Clone, Default, Debug)]
pub struct ListenerTls(Vec<Option<(Arc<ServerConfig>, ClientCheck)>>);

/// How a listener checks the certificates of clients.
#[derive(Clone, Debug)]
pub struct ClientCheck {
    pub verifier: Arc<dyn ClientCertVerifier>,
    /// Changes with `tls_clients`, the authorities and the revocation lists.
    pub digest: u64,
}

impl ListenerTls {
    /// # Errors
    /// A file cannot be read or is not valid.
    pub fn read(config: &Config) -> Result<Self, SecretError> {
        let server = |listener: &Listener| {
            let Some(files) = listener.tls_files() else { return Ok(None) };
            let hasher = RefCell::new(DefaultHasher::new());
            let read = |path: &Path| {
                let is_for_clients =
                    path == files.authorities || files.revocations.iter().any(|it| it == path);
                let bytes = read_file(path)?;
                hasher.borrow_mut().write(if is_for_clients { &bytes } else { &[] });
                Ok(bytes)
            };
            let (mut server, verifier) = server_parts(&files, &read)?;
            let digest = hasher.borrow().finish() ^ files.clients as u64;
            if listener.transport == Transport::Mqtt {
                Arc::make_mut(&mut server).alpn_protocols = vec![b"mqtt".to_vec()];
            }
            Ok(Some((server, ClientCheck { verifier, digest })))
        };
        config.listeners.iter().map(server).collect::<Result<_, _>>().map(Self)
    }

    /// Lets clients resume their sessions. Tickets are derived from the keys of the cluster, or from
    /// `node_secret` on a node outside one. `config` is the one that was [read](Self::read).
    #[must_use]
    pub fn with_tickets(mut self, config: &Config, cluster: Option<&Secrets>, node_secret: [u8; 32]) -> Self {
        let secret = cluster.map_or(node_secret, |it| it.keys.first().derive("signalbox tls tickets"));
        let from = TicketSecrets { secret, env: &config.cluster.env };
        for (tls, listener) in self.0.iter_mut().zip(&config.listeners) {
            if let Some((server, clients)) = tls {
                tickets::enable(Arc::make_mut(server), &clients.verifier, listener.tls_resumption, &from);
            }
        }
        self
    }

    pub fn of(&self, listener: usize) -> Option<&Arc<ServerConfig>> {
        self.0.get(listener)?.as_ref().map(|(server, _)| server)
    }

    pub fn clients(&self, listener: usize) -> Option<&ClientCheck> {
        self.0.get(listener)?.as_ref().map(|(_, clients)| clients)
    }

    /// Replaces what new connections of a listener get.
    pub fn renew(&mut self, listener: usize, new: &Self) {
        if let Some(own) = self.0.get_mut(listener) {
            *own = new.0.get(listener).cloned().flatten();
        }
    }
}

impl Secrets {
    /// Returns `None` for a node outside a cluster.
    ///
    /// # Errors
    /// A file cannot be read or is not valid.
    pub fn read(config: &Config) -> Result<Option<Self>, SecretError> {
        if config.cluster.discovery == Discovery::None {
            return Ok(None);
        }
        Ok(Some(Self { keys: read_keys(&config.cluster.key_file)?, tls: read_tls(config)? }))
    }
}

fn read_keys(path: &Path) -> Result<ClusterKeys, SecretError> {
    let failed = |source| SecretError::KeyFile { path: path.to_owned(), source };
    let file = File::open(path).map_err(failed)?;
    if file.metadata().map_err(failed)?.permissions().mode() & 0o007 != 0 {
        return Err(SecretError::KeyFileOpen { path: path.to_owned() });
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
    ClusterKeys::read(&bytes).map_err(|source| SecretError::Key { path: path.to_owned(), source })
}

/// [`TlsConfig::new`] checks everything that can be checked without another node.
pub fn read_tls(config: &Config) -> Result<Option<TlsConfig>, SecretError> {
    let relay = &config.relay;
    if !relay.tls {
        return Ok(None);
    }
    let read = |key, path: &Path| match read_file(path) {
        Ok(bytes) => Ok(text::pem(&bytes).into_owned()),
        Err(source) => Err(SecretError::TlsFile { key, path: path.to_owned(), source }),
    };
    let certificate = read("tls_certificate", &relay.tls_certificate)?;
    let key = read("tls_key", &relay.tls_key)?;
    let authorities = read("tls_authorities", &relay.tls_authorities)?;
    Ok(Some(TlsConfig::new(&certificate, &key, &authorities)?))
}

/// Reads a file for TLS, or enough of it to tell that it is too long.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{Permissions, set_permissions, write};

    fn config(folder: &Path) -> Config {
        let mut config = Config::default();
        config.cluster.discovery = Discovery::Static;
        config.cluster.key_file = folder.join("keys");
        config
    }

    #[test]
    fn a_key_file_must_be_private_and_may_start_with_a_bom() {
        let folder = tempfile::tempdir().unwrap();
        let config = config(folder.path());
        let missing = Secrets::read(&config).unwrap_err();
        assert_eq!(missing.unread().map(io::Error::kind), Some(io::ErrorKind::NotFound));
        write(&config.cluster.key_file, format!("\u{feff}{}  \r\n", "0f".repeat(32))).unwrap();
        set_permissions(&config.cluster.key_file, Permissions::from_mode(0o644)).unwrap();
        let error = Secrets::read(&config).unwrap_err();
        assert!(matches!(error, SecretError::KeyFileOpen { .. }) && error.unread().is_none());
        set_permissions(&config.cluster.key_file, Permissions::from_mode(0o600)).unwrap();
        assert!(Secrets::read(&config).unwrap().is_some_and(|secrets| secrets.tls.is_none()));
        write(&config.cluster.key_file, "secret").unwrap();
        assert!(matches!(Secrets::read(&config), Err(SecretError::Key { .. })));
    }

    #[test]
    fn a_missing_certificate_is_named_with_its_setting() {
        let folder = tempfile::tempdir().unwrap();
        let mut config = config(folder.path());
        write(&config.cluster.key_file, "0f".repeat(32)).unwrap();
        set_permissions(&config.cluster.key_file, Permissions::from_mode(0o600)).unwrap();
        config.relay.tls = true;
        config.relay.tls_certificate = folder.path().join("a.pem");
        let error = Secrets::read(&config).unwrap_err().to_string();
        assert!(
            error.starts_with("relay.tls_certificate: could not read ") && error.ends_with("a.pem"),
            "{error}"
        );
    }

    #[test]
    fn a_node_outside_a_cluster_has_no_secrets() {
        assert!(Secrets::read(&Config::default()).unwrap().is_none());
    }
}
