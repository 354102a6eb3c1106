//! Tables of hostile TLS handshakes, records and client certificates.

use crate::hostile::bytes::{UPGRADE, request};
use crate::hostile::mqtt;
use crate::hostile::site::{Connection, Failures, NAME, Protocol, Site};
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use rustls::{ALL_VERSIONS, ClientConfig, ClientConnection, SupportedProtocolVersion};
use std::io::Write;
use std::sync::Arc;
use testkit::tls::{Authority, Pair, client, plain_client};

/// A fatal alert in the clear, without its description.
const ALERT: &[u8] = &[21, 3, 3, 0, 2, 2];

fn record(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind, 3, 3][..], &(payload.len() as u16).to_be_bytes(), payload].concat()
}

fn client_hello(authority: &Authority) -> Vec<u8> {
    let tls = ClientConnection::new(plain_client(authority), NAME.try_into().expect("a name"));
    let mut bytes = Vec::new();
    tls.expect("a client").write_tls(&mut bytes).expect("written");
    bytes
}

/// Sent in place of a handshake, with a part of the answer.
fn handshakes(hello: &[u8]) -> Vec<(&'static str, Vec<u8>, &'static [u8])> {
    // One cipher suite, no compression, and one signature algorithm.
    let offer = [0, 0, 2, 0xc0, 0x2b, 1, 0, 0, 8, 0, 13, 0, 4, 0, 2, 4, 3];
    let old = |minor| record(22, &[&[1, 0, 0, 51, 3, minor][..], &[7; 32], &offer].concat());
    let after_hello = |bytes: &[u8]| [hello, bytes].concat();
    let endless = [record(22, &[1, 0, 0xff, 0xff]), record(22, &[0]).repeat(20_000)].concat();
    vec![
        ("TLS 1.0", old(1), ALERT),
        ("TLS 1.1", old(2), ALERT),
        ("plain HTTP", UPGRADE.into(), b""),
        ("data first", record(23, b"data"), b""),
        ("a record of 64 KiB announced", vec![22, 3, 3, 0xff, 0xff], b""),
        ("a message of 4 MiB announced", record(22, &[1, 0x40, 0, 0]), b""),
        ("a hello in records of one byte", endless, b""),
        ("empty records", record(22, b"").repeat(10_000), b""),
        ("a second hello", after_hello(hello), b""),
        ("close_notify after the hello", after_hello(&record(21, &[1, 0])), b""),
        ("endless ChangeCipherSpec", after_hello(&record(20, &[1]).repeat(1_000)), b""),
    ]
}

/// Sent after a good handshake, without encryption.
fn records(hello: &[u8]) -> [(&'static str, Vec<u8>); 4] {
    [
        ("a new hello", hello.into()),
        ("a forged record", record(23, &[7; 100])),
        ("a heartbeat", record(24, &[1, 0x40, 0])),
        ("a record that is too long", vec![23, 3, 3, 0xff, 0xff]),
    ]
}

/// Clients, and whether a listener that asks for certificates serves them.
fn clients(
    authority: &Authority,
    version: &'static SupportedProtocolVersion,
) -> Vec<(&'static str, Arc<ClientConfig>, bool)> {
    let showing = |pair: Pair| client(authority, version, Some(&pair));
    let signed = |change: fn(&mut rcgen::CertificateParams)| showing(authority.sign_as("client", change));
    let changed = |change: fn(&mut ClientConfig)| {
        let mut config = client(authority, version, None);
        change(Arc::make_mut(&mut config));
        config
    };
    let mut long = authority.sign("client");
    long.certificate += &authority.pem.repeat(200);
    vec![
        ("a good certificate", signed(|_| {}), true),
        ("no server name", changed(|config| config.enable_sni = false), true),
        (
            "16 KiB of ALPN",
            changed(|config| {
                config.alpn_protocols = [vec![vec![b'x'; 255]; 64], vec![b"mqtt".to_vec()]].concat()
            }),
            true,
        ),
        ("a foreign authority", showing(Authority::new().sign("client")), false),
        ("an expired certificate", showing(authority.sign_expired("client")), false),
        ("a certificate of the future", signed(|own| own.not_before = date_time_ymd(2999, 1, 1)), false),
        ("a revoked certificate", signed(|own| own.serial_number = Some(1.into())), false),
        (
            "a server's certificate",
            signed(|own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
            false,
        ),
        ("a chain of 200", showing(long), false),
    ]
}

fn is_served(connection: &mut Connection, protocol: Protocol) -> bool {
    match protocol {
        Protocol::RawSocket => connection.send(&[0x7f, 0xf1, 0, 0]) && connection.hears(&[0x7f]),
        Protocol::Mqtt | Protocol::MqttWebSocket => mqtt::is_served(connection, protocol),
        _ => connection.send(&request("GET /ping", "", b"")) && connection.hears(b"HTTP/1.1 "),
    }
}

#[test]
fn bad_tls_ends_its_connection() {
    let mut failures = Failures::default();
    Site::start("1h").visit(|site, endpoint| {
        if !endpoint.has_tls {
            return;
        }
        let hello = client_hello(&site.authority);
        for (row, input, answer) in handshakes(&hello) {
            let mut connection = endpoint.connect(None);
            connection.send(&input);
            failures.check(connection.hears(answer) && connection.ends(), row, endpoint, &connection.heard);
        }
        for version in ALL_VERSIONS {
            for (row, input) in records(&hello) {
                let mut connection = endpoint.connect(Some(client(&site.authority, version, None)));
                connection.socket.write_all(&input).expect("written");
                failures.check(connection.ends(), row, endpoint, &connection.heard);
            }
            for (row, config, is_good) in clients(&site.authority, version) {
                let mut connection = endpoint.connect(Some(config));
                let is_served = is_served(&mut connection, endpoint.protocol);
                // The admin endpoint asks for no certificate.
                let is_good = is_good || endpoint.protocol == Protocol::Admin;
                let passed = if is_good { is_served } else { !is_served && connection.ends() };
                failures.check(passed, row, endpoint, &connection.heard);
            }
        }
    });
    failures.finish();
}
