//! Certificates made for a test, and clients of rustls that encrypt for those of [`super::client`].

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, IsCa, Issuer, KeyIdMethod, KeyPair,
    RevokedCertParams, date_time_ymd,
};
use rustix::event::{PollFd, PollFlags, poll};
use rustls::client::ClientConnection;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Signs certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub pem: String,
}

/// A certificate and its key, as PEM.
#[derive(Clone)]
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    pub fn new() -> Self {
        let (key, mut params) = (KeyPair::generate().expect("a key"), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// A certificate for a name.
    pub fn sign(&self, name: &str) -> Pair {
        self.sign_as(name, |_| {})
    }

    /// One that ended years ago.
    pub fn sign_expired(&self, name: &str) -> Pair {
        self.sign_as(name, |params| params.not_after = date_time_ymd(2020, 1, 1))
    }

    /// A revocation list with these serial numbers, as PEM.
    pub fn revoke(&self, serials: &[u64]) -> String {
        let date = date_time_ymd(2020, 1, 1);
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date,
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).and_then(|list| list.pem()).expect("a list")
    }

    pub fn sign_as(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Pair {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        change(&mut params);
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        Pair { certificate: certificate.pem(), key: key.serialize_pem() }
    }
}

impl Pair {
    /// Writes `<name>.pem` and `<name>.key`. Returns the keys of a listener that name them.
    pub fn write(&self, folder: &Path, name: &str) -> String {
        let path = |kind: &str| folder.join(format!("{name}.{kind}"));
        std::fs::write(path("pem"), &self.certificate).expect("written");
        std::fs::write(path("key"), &self.key).expect("written");
        format!("tls_certificate = {:?}\ntls_key = {:?}", path("pem"), path("key"))
    }
}

/// A client that trusts `authority`, speaks one version, and may have a certificate of its own.
pub fn client(
    authority: &Authority,
    version: &'static SupportedProtocolVersion,
    own: Option<&Pair>,
) -> Arc<ClientConfig> {
    client_with(authority, version, own, rustls::crypto::ring::DEFAULT_CIPHER_SUITES)
}

/// As [`client`], with these cipher suites only.
pub fn client_with(
    authority: &Authority,
    version: &'static SupportedProtocolVersion,
    own: Option<&Pair>,
    suites: &[rustls::SupportedCipherSuite],
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem.as_bytes()).expect("PEM")).expect("an authority");
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites = suites.to_vec();
    let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&[version]);
    let builder = builder.expect("a version").with_root_certificates(roots);
    Arc::new(match own {
        None => builder.with_no_client_auth(),
        Some(pair) => {
            let chain =
                CertificateDer::pem_slice_iter(pair.certificate.as_bytes()).map(|one| one.expect("PEM"));
            let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).expect("PEM");
            builder.with_client_auth_cert(chain.collect(), key).expect("a pair")
        }
    })
}

/// A client of TLS 1.3 without a certificate.
pub fn plain_client(authority: &Authority) -> Arc<ClientConfig> {
    client(authority, &version::TLS13, None)
}

/// Connects and shakes hands. TLS 1.3 clients learn only from the first answer whether they are accepted, so
/// `hello` is sent and one byte awaited.
pub fn greet(
    at: SocketAddr,
    config: &Arc<ClientConfig>,
    name: &str,
    hello: &[u8],
) -> io::Result<ClientConnection> {
    let mut stream = TcpStream::connect(at)?;
    stream.set_read_timeout(Some(super::PATIENCE))?;
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let mut tls = ClientConnection::new(config.clone(), name).expect("a connection");
    rustls::Stream::new(&mut tls, &mut stream).write_all(hello)?;
    rustls::Stream::new(&mut tls, &mut stream).read_exact(&mut [0])?;
    Ok(tls)
}

/// An address where clients without TLS reach `to`, which speaks TLS as `name`.
pub fn tunnel(to: SocketAddr, config: &Arc<ClientConfig>, name: &str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let (config, name) = (config.clone(), ServerName::try_from(name.to_owned()).expect("a name"));
    std::thread::spawn(move || {
        for near in listener.incoming() {
            let tls = ClientConnection::new(config.clone(), name.clone()).expect("a connection");
            let near = near.expect("a client");
            // Its client notices by itself.
            std::thread::spawn(move || pump(near, TcpStream::connect(to)?, tls));
        }
    });
    address
}

fn pump(mut near: TcpStream, mut far: TcpStream, mut tls: ClientConnection) -> io::Result<()> {
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let mut bytes = vec![0; 1 << 16];
    let mut is_open = true;
    loop {
        while tls.wants_write() {
            tls.write_tls(&mut far)?;
        }
        let of_near = if is_open && !tls.is_handshaking() { PollFlags::IN } else { PollFlags::empty() };
        let mut waiting = [PollFd::new(&far, PollFlags::IN), PollFd::new(&near, of_near)];
        poll(&mut waiting, None)?;
        let [from_far, from_near] = waiting.map(|socket| !socket.revents().is_empty());
        if from_far {
            let is_over = tls.read_tls(&mut far)? == 0;
            let state = tls.process_new_packets().map_err(io::Error::other)?;
            let mut plain = vec![0; state.plaintext_bytes_to_read()];
            tls.reader().read_exact(&mut plain)?;
            near.write_all(&plain)?;
            if is_over || state.peer_has_closed() {
                return near.shutdown(Shutdown::Both);
            }
        }
        if from_near && is_open && !tls.is_handshaking() {
            match near.read(&mut bytes)? {
                0 => {
                    is_open = false;
                    tls.send_close_notify();
                }
                count => tls.writer().write_all(&bytes[..count])?,
            }
        }
    }
}

/// A folder for certificates that goes away with the test.
pub struct Folder(tempfile::TempDir);

impl Default for Folder {
    fn default() -> Self {
        Self::new()
    }
}

impl Folder {
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path().join(name);
        std::fs::write(&path, text).expect("written");
        path
    }
}
