use super::*;
use crate::tls::tickets::TicketSecrets;
use model::config::{ClientCertificates, TlsFiles, TlsResumption, TlsVersion};
use model::tls::{certificates, server_parts};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::client::{ClientConfig, ClientConnection};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::{RootCertStore, version};
use std::io::Read;
use std::path::{Path, PathBuf};

/// An authority with certificates for a server and a client, as PEM.
struct Certificates {
    authority: String,
    pair: (String, String),
}

impl Certificates {
    fn new() -> Self {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = params.self_signed(&key).unwrap().pem();
        let (issuer, key) = (Issuer::new(params, key), KeyPair::generate().unwrap());
        let params = CertificateParams::new(["node.example".to_owned()]).unwrap();
        let pair = (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem());
        Self { authority, pair }
    }

    fn server(&self, clients: ClientCertificates) -> ClientTls {
        ClientTls::new(&self.config(clients)).unwrap()
    }

    /// Both ends after the handshake, on a listener with `tls_kernel`.
    fn for_kernel(
        &self,
        version: &'static rustls::SupportedProtocolVersion,
    ) -> (ClientConnection, ClientTls) {
        let mut server = ClientTls::for_kernel(&self.config(ClientCertificates::Off)).unwrap();
        let mut client = self.client(version);
        connected(&mut client, &mut server);
        (client, server)
    }

    fn config(&self, clients: ClientCertificates) -> Arc<ServerConfig> {
        self.config_with(clients, TlsResumption::Off)
    }

    fn config_with(&self, clients: ClientCertificates, resumption: TlsResumption) -> Arc<ServerConfig> {
        let files = TlsFiles {
            table: "listener",
            certificates: &[PathBuf::from("certificate")],
            keys: &[PathBuf::from("key")],
            clients,
            authorities: Path::new("authority"),
            revocations: &[],
            version_min: TlsVersion::V12,
        };
        let read = |path: &Path| {
            let text = match path.to_str() {
                Some("certificate") => &self.pair.0,
                Some("key") => &self.pair.1,
                _ => &self.authority,
            };
            Ok(text.clone().into_bytes())
        };
        let (mut config, verifier) = server_parts(&files, &read).unwrap();
        let from = TicketSecrets { secret: [1; 32], env: "" };
        tickets::enable(Arc::make_mut(&mut config), &verifier, resumption, &from);
        config
    }

    fn client(&self, version: &'static rustls::SupportedProtocolVersion) -> ClientConnection {
        let mut roots = RootCertStore::empty();
        roots.add(certificates(self.authority.as_bytes()).unwrap().remove(0)).unwrap();
        let chain = certificates(self.pair.0.as_bytes()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(self.pair.1.as_bytes()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
        let config = builder.unwrap().with_root_certificates(roots).with_client_auth_cert(chain, key);
        ClientConnection::new(Arc::new(config.unwrap()), "node.example".try_into().unwrap()).unwrap()
    }
}

fn output(client: &mut ClientConnection) -> Vec<u8> {
    let mut out = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut out).unwrap();
    }
    out
}

fn receive(client: &mut ClientConnection, mut bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    while !bytes.is_empty() {
        client.read_tls(&mut bytes).unwrap();
        client.process_new_packets().unwrap();
        // It says that there is no more, or that the connection has ended.
        let _ = client.reader().read_to_end(&mut plain);
    }
    plain
}

/// Hands over what either has to say, in pieces of `step` bytes, until neither has any.
fn talk(client: &mut ClientConnection, server: &mut ClientTls, step: usize) -> Vec<u8> {
    let mut plain = Vec::new();
    while client.wants_write() || server.wants_send(false) {
        for piece in output(client).chunks(step) {
            server.receive(piece, &mut plain).unwrap();
        }
        let mut out = Vec::new();
        if server.wants_send(false) {
            server.seal(std::iter::empty(), &mut out);
        }
        receive(client, &out);
    }
    plain
}

fn connected(client: &mut ClientConnection, server: &mut ClientTls) {
    talk(client, server, usize::MAX);
    assert!(!client.is_handshaking() && !server.is_greeting());
}

#[test]
fn a_handshake_may_be_cut_anywhere() {
    let all = Certificates::new();
    for version in [&version::TLS12, &version::TLS13] {
        for step in [1, 2, 5, 6, 700] {
            let mut server = all.server(ClientCertificates::Required);
            let mut client = all.client(version);
            client.writer().write_all(b"hello").unwrap();
            assert_eq!(talk(&mut client, &mut server, step), b"hello", "{version:?}, {step} bytes each");
            assert_eq!(server.held_bytes(), 0);
        }
    }
}

#[test]
fn login_learns_of_the_client() {
    let all = Certificates::new();
    for (version, clients) in
        [(&version::TLS13, ClientCertificates::Requested), (&version::TLS12, ClientCertificates::Off)]
    {
        let (mut server, mut client) = (all.server(clients), all.client(version));
        assert_eq!(server.identity(), None);
        connected(&mut client, &mut server);
        let identity = server.identity().expect("after the handshake");
        assert_eq!(identity.server_name.as_deref(), Some("node.example"));
        let has_shown = clients != ClientCertificates::Off;
        let shown = if has_shown { certificates(all.pair.0.as_bytes()).unwrap() } else { vec![] };
        assert_eq!(identity.certificates, shown.iter().map(|one| one.to_vec()).collect::<Vec<_>>());
        let exported = client.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None).unwrap();
        assert_eq!(identity.exporter, (*version == version::TLS13).then_some(exported));
    }
}

#[test]
fn output_fills_few_records() {
    let all = Certificates::new();
    let (mut server, mut client) = (all.server(ClientCertificates::Off), all.client(&version::TLS13));
    connected(&mut client, &mut server);
    let pieces = vec![vec![7; 100]; 400];
    let mut out = Vec::new();
    assert!(server.wants_send(true) && !server.wants_send(false));
    server.seal(pieces.iter().map(Vec::as_slice), &mut out);
    assert_eq!(count_records(&out), 40_000 / RECORD_PLAIN_BYTES as u64 + 1);
    assert_eq!(receive(&mut client, &out), pieces.concat());
}

#[test]
fn nothing_follows_the_last_record() {
    let all = Certificates::new();
    let (mut server, mut client) = (all.server(ClientCertificates::Off), all.client(&version::TLS13));
    connected(&mut client, &mut server);
    assert!(server.close() && server.wants_send(false));
    let mut out = Vec::new();
    server.seal([&b"too late"[..]].into_iter(), &mut out);
    assert_eq!(receive(&mut client, &out), b"");
    assert!(!server.close() && !server.wants_send(true));
    assert_eq!(client.reader().read(&mut [0]).unwrap(), 0, "the end was told");

    client.send_close_notify();
    let mut plain = Vec::new();
    server.receive(&output(&mut client), &mut plain).unwrap();
    assert!(server.is_ended() && plain.is_empty());
    server.receive(b"whatever follows", &mut plain).unwrap();
    assert!(plain.is_empty());
}

#[test]
fn other_protocols_and_endless_handshakes_are_refused() {
    let all = Certificates::new();
    let refusal = |bytes: &[u8]| all.server(ClientCertificates::Off).receive(bytes, &mut vec![]);
    assert_eq!(refusal(b"GET / HTTP/1.1\r\n"), Err(TlsRefusal::NoTls));
    assert_eq!(refusal(&[0x7f, 0xf1, 0, 0]), Err(TlsRefusal::NoTls));
    assert_eq!(refusal(&[HELLO, 3, 1, 0xff, 0xff]), Err(TlsRefusal::Record));
    assert!(matches!(refusal(&[HELLO, 3, 1, 0, 4, 9, 9, 9, 9]), Err(TlsRefusal::Tls(_))));

    // A ClientHello that says it has 60,000 bytes, in records of 1,000.
    let mut server = all.server(ClientCertificates::Off);
    let mut record = [&[HELLO, 3, 1, 3, 232, 1, 0, 234, 96][..], &[0; 996]].concat();
    let mut received = 0;
    while server.receive(&record, &mut vec![]).is_ok() {
        received += record.len();
        assert_eq!(server.held_bytes(), received);
        record = [&[HELLO, 3, 1, 3, 232][..], &[0; 1_000]].concat();
    }
    assert!((GREETING_BYTES_MAX - 2_000..=GREETING_BYTES_MAX).contains(&received), "{received}");
}

#[test]
fn a_record_in_pieces_is_held_and_counted() {
    let all = Certificates::new();
    let (mut server, mut client) = (all.server(ClientCertificates::Off), all.client(&version::TLS13));
    connected(&mut client, &mut server);
    client.writer().write_all(&[3; 10_000]).unwrap();
    let bytes = output(&mut client);
    let mut plain = Vec::new();
    let (first, last) = bytes.split_at(9_000);
    server.receive(first, &mut plain).unwrap();
    assert_eq!((server.held_bytes(), plain.len()), (9_000, 0));
    server.receive(last, &mut plain).unwrap();
    assert_eq!((server.held_bytes(), plain), (0, vec![3; 10_000]));
    // A changed byte ends the connection.
    client.writer().write_all(b"abc").unwrap();
    let mut bytes = output(&mut client);
    *bytes.last_mut().unwrap() ^= 1;
    assert!(server.receive(&bytes, &mut vec![]).is_err());
}

fn sealed(server: &mut ClientTls, plain: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    server.seal([plain].into_iter(), &mut out);
    out
}

fn ask_for_new_key(client: &mut ClientConnection, server: &mut ClientTls) {
    client.refresh_traffic_keys().unwrap();
    server.receive(&output(client), &mut vec![]).unwrap();
}

/// Takes the key for the kernel, and checks that it is that of rustls's next record. Returns its sequence
/// number.
fn check_key(client: &mut ClientConnection, server: &mut ClientTls) -> u64 {
    use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
    let SendKey { key, iv, sequence, .. } = server.take_key().unwrap();
    assert!(server.take_key().is_none());
    let mut record = sealed(server, b"hello");
    assert_eq!(receive(client, &record), b"hello");
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_ref()).unwrap());
    let mut nonce = iv.as_ref().to_vec();
    nonce[11] ^= u8::try_from(sequence).unwrap();
    let nonce = Nonce::try_assume_unique_for_key(&nonce).unwrap();
    let (header, payload) = record.split_at_mut(HEADER_BYTES);
    assert_eq!(key.open_in_place(nonce, Aad::from(header), payload).unwrap(), b"hello\x17");
    sequence
}

#[test]
fn the_kernel_is_offered_the_key_of_the_first_record_and_may_refuse_it() {
    let (mut client, mut server) = Certificates::new().for_kernel(&version::TLS13);
    assert_eq!(check_key(&mut client, &mut server), 0);
}

/// Both ends on a listener with `tls_kernel`, after the handshake. The ticket is not sealed yet.
fn before_ticket(all: &Certificates) -> (ClientConnection, ClientTls) {
    let config = all.config_with(ClientCertificates::Off, TlsResumption::V13);
    let (mut client, mut server) = (all.client(&version::TLS13), ClientTls::for_kernel(&config).unwrap());
    server.receive(&output(&mut client), &mut vec![]).unwrap();
    receive(&mut client, &sealed(&mut server, b""));
    assert_eq!(server.sent(), AfterSend::Nothing);
    server.receive(&output(&mut client), &mut vec![]).unwrap();
    assert!(!server.is_greeting() && !server.wants_offload());
    (client, server)
}

#[test]
fn a_ticket_is_sent_with_the_first_output_or_the_last_record() {
    let all = Certificates::new();
    for is_closed in [false, true] {
        let (mut client, mut server) = before_ticket(&all);
        assert!(!server.wants_send(false) && server.wants_send(true));
        assert!(!is_closed || server.close());
        receive(&mut client, &sealed(&mut server, b"hello"));
        assert_eq!(client.tls13_tickets_received(), 1);
    }
}

#[test]
fn the_kernel_takes_over_once_the_ticket_is_sent() {
    let all = Certificates::new();
    for (answer, records) in [(vec![], 1), (vec![7; 20_000], 3)] {
        let (mut client, mut server) = before_ticket(&all);
        assert!(server.take_key().is_none());
        assert_eq!(receive(&mut client, &sealed(&mut server, &answer)), answer);
        assert_eq!(client.tls13_tickets_received(), 1);
        assert!(server.take_key().is_none(), "the ticket is not in the socket yet");
        assert_eq!(server.sent(), AfterSend::Offload);
        assert_eq!(check_key(&mut client, &mut server), records);
        assert_eq!(server.sent(), AfterSend::Nothing);
    }
}

#[test]
fn the_kernel_gets_no_key_that_has_changed_around_the_ticket() {
    let all = Certificates::new();
    for is_asked_first in [true, false] {
        let (mut client, mut server) = before_ticket(&all);
        if is_asked_first {
            ask_for_new_key(&mut client, &mut server);
        }
        receive(&mut client, &sealed(&mut server, b""));
        if !is_asked_first {
            ask_for_new_key(&mut client, &mut server);
        }
        server.sent();
        assert!(server.take_key().is_none());
        assert_eq!(receive(&mut client, &sealed(&mut server, b"hello")), b"hello");
        assert_eq!(server.sent(), AfterSend::Nothing);
    }
}

#[test]
fn tls12_ends_before_rustls_would_discard_output() {
    use rustls::crypto::ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 as USUAL;
    use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
    const LIMIT: u64 = 40;
    let SupportedCipherSuite::Tls12(usual) = USUAL else { unreachable!() };
    assert_eq!(usual.common.confidentiality_limit, 1 << 24, "the manual says so");
    let common = CipherSuiteCommon { confidentiality_limit: LIMIT, ..usual.common };
    let suite =
        SupportedCipherSuite::Tls12(Box::leak(Box::new(rustls::Tls12CipherSuite { common, ..*usual })));
    let provider = CryptoProvider { cipher_suites: vec![suite], ..rustls::crypto::ring::default_provider() };
    let builder = ServerConfig::builder_with_provider(provider.into());
    let (all, builder) = (Certificates::new(), builder.with_protocol_versions(&[&version::TLS12]).unwrap());
    let resolver = all.config(ClientCertificates::Off).cert_resolver.clone();
    let config = Arc::new(builder.with_no_client_auth().with_cert_resolver(resolver));
    for (bytes, records) in [(1, 1), (RECORD_PLAIN_BYTES + 1, 2)] {
        let (mut client, mut server) = (all.client(&version::TLS12), ClientTls::new(&config).unwrap());
        connected(&mut client, &mut server);
        let message = vec![7; bytes];
        for _ in 0..(LIMIT - OWN_RECORDS_MAX) / records {
            assert_eq!(receive(&mut client, &sealed(&mut server, &message)), message);
            assert_eq!(server.sent(), AfterSend::Nothing);
        }
        assert_eq!(receive(&mut client, &sealed(&mut server, &message)), b"");
        assert_eq!(client.reader().read(&mut [0]).unwrap(), 0, "the end was told");
        assert!(server.is_exhausted() && server.is_ended() && !server.wants_send(true));
        assert_eq!(server.sent(), AfterSend::End);
    }
}

#[test]
fn the_kernel_gets_no_key_that_rustls_has_used() {
    let all = Certificates::new();
    assert!(all.for_kernel(&version::TLS12).1.take_key().is_none());
    let uses: [fn(&mut ClientConnection, &mut ClientTls); 3] =
        [ask_for_new_key, |_, server| _ = sealed(server, b"a"), |_, server| _ = server.close()];
    for use_key in uses {
        let (mut client, mut server) = all.for_kernel(&version::TLS13);
        use_key(&mut client, &mut server);
        assert!(server.take_key().is_none());
    }
}

#[test]
fn an_offloaded_connection_ends_when_it_needs_a_new_key() {
    for is_asked in [false, true] {
        let (mut client, mut server) = Certificates::new().for_kernel(&version::TLS13);
        server.take_key().unwrap();
        server.offloaded();
        client.writer().write_all(b"hello").unwrap();
        assert_eq!(talk(&mut client, &mut server, 3), b"hello");
        assert!(server.passes(250 << 30) && !server.is_ended() && !server.sends_alert());
        if is_asked {
            ask_for_new_key(&mut client, &mut server);
            assert!(server.is_ended() && server.close());
        }
        assert!(!server.passes(if is_asked { 1 } else { 6 << 30 }));
        assert_eq!(sealed(&mut server, b"too late"), CLOSE_NOTIFY);
        assert!(server.sends_alert() && !server.wants_send(true) && !server.close());
        assert_eq!(sealed(&mut server, b"too late"), b"");
    }
}
