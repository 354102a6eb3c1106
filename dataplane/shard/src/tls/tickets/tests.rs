use super::*;
use crate::tls::client::ClientTls;
use model::config::{ClientCertificates, TlsFiles, TlsVersion};
use model::tls::{authorities, certificates, private_key, server_parts};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::{ClientConfig, ClientConnection, SupportedProtocolVersion, version};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The first second of 2030, and of 2031.
const START: u64 = 1_893_456_000;
const EXPIRY: u64 = START + 365 * DAY;
const DAY: u64 = 24 * 60 * 60;

/// An authority, and a certificate of it that expires at [`EXPIRY`], as PEM.
struct Pki {
    authority: String,
    certificate: String,
    key: String,
}

impl Pki {
    fn new(name: &str) -> Self {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let authority = params.self_signed(&key).unwrap().pem();
        let (issuer, key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
        let mut params = CertificateParams::new(["node.example".to_owned()]).unwrap();
        params.not_after = date_time_ymd(2031, 1, 1);
        let certificate = params.signed_by(&key, &issuer).unwrap().pem();
        Self { authority, certificate, key: key.serialize_pem() }
    }

    /// A client with the certificate. Its clock stands still.
    fn client(&self, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_details(provider, Arc::new(Clock(START)));
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        let builder = builder.with_root_certificates(authorities(self.authority.as_bytes()).unwrap());
        let chain = certificates(self.certificate.as_bytes()).unwrap();
        Arc::new(builder.with_client_auth_cert(chain, private_key(self.key.as_bytes()).unwrap()).unwrap())
    }

    fn listener(&self) -> Listener<'_> {
        Listener {
            own: self,
            authority: &self.authority,
            clients: ClientCertificates::Required,
            versions: TlsResumption::All,
            secret: 1,
            env: "lab",
            now: START,
        }
    }
}

#[derive(Debug)]
struct Clock(u64);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0)))
    }
}

/// Each handshake gets a new configuration, as if it reached another node.
#[derive(Clone, Copy)]
struct Listener<'a> {
    own: &'a Pki,
    authority: &'a str,
    clients: ClientCertificates,
    versions: TlsResumption,
    secret: u8,
    env: &'a str,
    now: u64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Outcome {
    Full,
    Resumed,
    Refused,
}
use Outcome::{Full, Refused, Resumed};

impl Listener<'_> {
    fn config(&self) -> Arc<ServerConfig> {
        let files = TlsFiles {
            table: "listener",
            certificates: &[PathBuf::from("certificate")],
            keys: &[PathBuf::from("key")],
            clients: self.clients,
            authorities: Path::new("authority"),
            revocations: &[],
            version_min: TlsVersion::V12,
        };
        let read = |path: &Path| match path.to_str() {
            Some("certificate") => Ok(self.own.certificate.clone().into_bytes()),
            Some("key") => Ok(self.own.key.clone().into_bytes()),
            _ => Ok(self.authority.as_bytes().to_vec()),
        };
        let (mut config, verifier) = server_parts(&files, &read).unwrap();
        let server = Arc::make_mut(&mut config);
        server.time_provider = Arc::new(Clock(self.now));
        let secret = [self.secret; 32];
        enable(server, &verifier, self.versions, &TicketSecrets { secret, env: self.env });
        config
    }

    fn greet(&self, client: &Arc<ClientConfig>) -> Outcome {
        let mut client = ClientConnection::new(client.clone(), "node.example".try_into().unwrap()).unwrap();
        let mut server = ClientTls::new(&self.config()).unwrap();
        while client.wants_write() {
            let (mut up, mut down) = (Vec::new(), Vec::new());
            client.write_tls(&mut up).unwrap();
            if server.receive(&up, &mut vec![]).is_err() {
                assert!(!server.is_resumed(), "a bad ticket leads to a full handshake");
                return Refused;
            }
            server.seal(std::iter::empty(), &mut down);
            let mut rest = &down[..];
            while !rest.is_empty() {
                client.read_tls(&mut rest).unwrap();
                client.process_new_packets().unwrap();
            }
        }
        let shown = server.identity().expect("the handshake is over").certificates;
        assert_eq!(shown.len(), usize::from(self.clients != ClientCertificates::Off));
        if server.is_resumed() { Resumed } else { Full }
    }
}

#[test]
fn a_ticket_opens_only_under_its_secret_and_policy() {
    let (pki, namesake, other) = (Pki::new("one"), Pki::new("one"), Pki::new("other"));
    let (usual, both) = (pki.listener(), format!("{}{}", pki.authority, other.authority));
    let reversed = format!("{}{}", other.authority, pki.authority);
    let asking = |clients| Listener { clients, ..usual };
    let (off, requested) = (asking(ClientCertificates::Off), asking(ClientCertificates::Requested));
    let (keyed, trusting) =
        (|secret| Listener { secret, ..usual }, |authority| Listener { authority, ..usual });
    let rows = [
        ("the same", usual, usual, Resumed),
        ("no certificates", off, off, Resumed),
        ("another secret", usual, keyed(2), Full),
        ("another env", usual, Listener { env: "shop", ..usual }, Full),
        ("now required", off, usual, Full),
        ("now requested", off, requested, Full),
        ("no longer asked for", usual, off, Full),
        ("a further authority", usual, trusting(&both), Full),
        ("authorities in another order", trusting(&both), trusting(&reversed), Resumed),
        ("another authority", usual, trusting(&other.authority), Refused),
        ("another authority of that name", usual, trusting(&namesake.authority), Refused),
        ("switched off", usual, Listener { versions: TlsResumption::Off, ..usual }, Full),
    ];
    for version in rustls::ALL_VERSIONS {
        for (row, first, second, outcome) in &rows {
            let client = pki.client(version);
            assert_eq!([first.greet(&client), second.greet(&client)], [Full, *outcome], "{row}, {version:?}");
        }
    }
}

#[test]
fn tls12_resumes_only_if_it_is_asked_for() {
    let pki = Pki::new("one");
    let (all, usual) = (pki.listener(), Listener { versions: TlsResumption::V13, ..pki.listener() });
    for (version, outcome) in [(&version::TLS12, Full), (&version::TLS13, Resumed)] {
        for (first, second) in [(usual, all), (all, usual)] {
            let client = pki.client(version);
            assert_eq!([first.greet(&client), second.greet(&client)], [Full, outcome], "{version:?}");
        }
    }
}

#[test]
fn resuming_does_not_prolong_a_session_and_clocks_may_differ() {
    let pki = Pki::new("one");
    for version in rustls::ALL_VERSIONS {
        let client = pki.client(version);
        for (now, outcome) in [
            (START, Full),
            (START - SKEW_SECS, Resumed),
            (START + DAY, Resumed),
            (START + LIFETIME_SECS - 1, Resumed),
            (START + LIFETIME_SECS, Full),
            (START + LIFETIME_SECS - SKEW_SECS - 1, Full),
            (EXPIRY - DAY, Full),
            (EXPIRY, Resumed),
            (EXPIRY + 1, Refused),
        ] {
            assert_eq!(Listener { now, ..pki.listener() }.greet(&client), outcome, "{now}, {version:?}");
        }
    }
}

/// A session without certificates, as rustls encodes it.
fn session(minor: u8, has_extended_secret: bool, secret_bytes: u8) -> Vec<u8> {
    let head = [0, 3, minor, 0x13, 1, secret_bytes];
    let flags = [u8::from(has_extended_secret), 0, 0, 0, 8];
    [&head[..], &vec![7; secret_bytes.into()], &flags, &START.to_be_bytes(), &[0; 12]].concat()
}

#[test]
fn a_damaged_ticket_does_not_open() {
    let pki = Pki::new("one");
    let tickets = Listener { clients: ClientCertificates::Off, ..pki.listener() }.config().ticketer.clone();
    let plain = session(4, false, 32);
    let ticket = tickets.encrypt(&plain).unwrap();
    assert_eq!(tickets.decrypt(&ticket).as_ref(), Some(&plain));
    assert_ne!(
        tickets.encrypt(&plain).unwrap()[NAME_BYTES + SALT_BYTES..],
        ticket[NAME_BYTES + SALT_BYTES..]
    );
    for at in 0..ticket.len() {
        let mut changed = ticket.clone();
        changed[at] ^= 1;
        assert_eq!((tickets.decrypt(&changed), tickets.decrypt(&ticket[..at])), (None, None), "{at}");
    }
}

#[test]
fn unknown_and_unsafe_sessions_get_no_ticket() {
    let tickets = Pki::new("one").listener().config().ticketer.clone();
    let plain = session(3, true, 48);
    assert!(tickets.encrypt(&plain).is_some());
    assert!(tickets.encrypt(&session(3, false, 48)).is_none());
    assert!(tickets.encrypt(&[&plain[..], &[0]].concat()).is_none());
    assert!((0..plain.len()).all(|end| tickets.encrypt(&plain[..end]).is_none()));
}
