//! Bearer tokens of an issuer on loopback.

use crate::identity::{call, login, run};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use model::security::{jwks, token};
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Instant, UNIX_EPOCH};
use testkit::cluster::get;
use testkit::tls::{Authority, Folder};
use testkit::{Node, PATIENCE, eventually};

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

fn key_set(key: u8) -> String {
    let x = BASE64_URL_SAFE_NO_PAD.encode(pair(key).public_key());
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": x, "kid": key.to_string() }] }).to_string()
}

fn signed(key: u8, audience: &str) -> String {
    let claims = json!({ "iss": "shop", "aud": [audience], "exp": 1u64 << 36, "sub": "4711", "name": "Ann",
        "realm_access": { "roles": ["staff"] } });
    let parts = [json!({ "alg": "EdDSA", "kid": key.to_string() }), claims];
    let text = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(pair(key).sign(text.as_bytes())))
}

fn start() -> (Node, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    (Node::start(), listener)
}

fn trust(node: &Node, mut issuer: Value) {
    let fields = [
        ("issuer", "shop"),
        ("audience", "app"),
        ("authid_claim", "name"),
        ("roles_claim", "realm_access.roles"),
    ];
    fields.into_iter().for_each(|(name, text)| issuer[name] = text.into());
    let grant = json!({ "roles": ["staff"], "permissions": ["wamp.register"], "uri": "any" });
    let realm = json!({ "issuers": [issuer], "groups": [{ "name": "staff" }], "grants": [grant] });
    call(node, "realm.update", json!(["realm1", realm]));
}

/// Waits until the node and its data plane have this key.
fn await_key(node: &Node, key: u8) {
    let ids = || call(node, "realm.get", json!(["realm1"]))["issuers"][0]["key_ids"].take();
    eventually("the key is fetched", || (ids() == json!([key.to_string()])).then_some(()));
    // Any change is answered once the data plane has all earlier ones.
    call(node, "realm.decisions.clear", json!(["realm1"]));
}

fn admits(node: &Node, key: u8) -> bool {
    login(node, "realm1", "jwt", &signed(key, "app")).is_some()
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = eventually("the node fetches", || listener.accept().ok());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

/// False: no request came.
fn answer(mut stream: impl Read + Write, status: &str, body: &str) -> bool {
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    // The node may stop reading a long answer.
    let _ = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    head.first().inspect(|line| assert_eq!(*line, "GET /keys HTTP/1.1")).is_some()
}

#[test]
fn keys_of_a_url_are_refreshed_and_outlast_its_failures() {
    let (mut node, issuer) = start();
    let url = format!("http://{}/keys", issuer.local_addr().unwrap());
    trust(&node, json!({ "keys_url": url, "refresh_ms": 1_000 }));
    assert!(!admits(&node, 1));
    answer(accept(&issuer), "200 OK", &key_set(1));
    await_key(&node, 1);
    let (mut ann, details) = login(&node, "realm1", "jwt", &signed(1, "app")).unwrap();
    assert_eq!([&details["authid"], &details["authrole"]], ["ann", "staff"]);
    ann.register("com.a");
    assert!(login(&node, "realm1", "jwt", &signed(1, "realm1")).is_none());

    answer(accept(&issuer), "302 Found\r\nLocation: /other", &key_set(2));
    answer(accept(&issuer), "200 OK", &(key_set(2) + &" ".repeat(256 << 10)));
    answer(accept(&issuer), "200 OK", "{}");
    let next = accept(&issuer);
    assert!(admits(&node, 1));
    answer(next, "200 OK", &key_set(2));
    await_key(&node, 2);
    assert!(admits(&node, 2) && !admits(&node, 1));

    node.kill_control();
    node.start_control();
    assert!(admits(&node, 2), "although the issuer does not answer");
    call(&node, "realm.update", json!(["realm1", { "issuers": null }]));
    assert!(!admits(&node, 2));
}

#[test]
fn keys_come_inline_from_a_file_or_from_a_server_with_the_right_certificate() {
    let ((node, issuer), folder, authority) = (start(), Folder::new(), Authority::new());
    trust(&node, json!({ "keys": key_set(1) }));
    assert!(admits(&node, 1));
    trust(&node, json!({ "keys_file": folder.write("keys.json", &key_set(2)) }));
    await_key(&node, 2);
    assert!(admits(&node, 2));

    let url = format!("https://{}/keys", issuer.local_addr().unwrap());
    trust(&node, json!({ "keys_url": url, "ca_file": folder.write("ca.pem", &authority.pem) }));
    for (signer, is_trusted) in [(&Authority::new(), false), (&authority, true)] {
        let own = signer.sign("127.0.0.1");
        let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
        let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap();
        let stream = StreamOwned::new(ServerConnection::new(Arc::new(config)).unwrap(), accept(&issuer));
        assert_eq!(answer(stream, "200 OK", &key_set(3)), is_trusted);
    }
    await_key(&node, 3);
    assert!(admits(&node, 3));
    assert!(issuer.accept().is_err(), "a known key causes no fetch");
}

#[test]
fn logins_with_a_new_key_wait_for_one_fetch_and_made_up_keys_cause_few() {
    let (node, issuer) = start();
    trust(&node, json!({ "keys_url": format!("http://{}/keys", issuer.local_addr().unwrap()) }));
    answer(accept(&issuer), "200 OK", &key_set(1));
    await_key(&node, 1);
    let (start, fetches) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&fetches);
    issuer.set_nonblocking(false).unwrap();
    std::thread::spawn(move || {
        for stream in issuer.incoming() {
            counted.fetch_add(1, SeqCst);
            answer(stream.unwrap(), "200 OK", &key_set(2));
        }
    });
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert!(admits(&node, 2), "at the first attempt"));
        }
    });
    assert!([1, 3, 4, 5].iter().all(|key| !admits(&node, *key)));
    assert!(fetches.load(SeqCst) <= 1 + start.elapsed().as_secs() / 5);
}

#[test]
fn others_verify_tickets_with_the_key_set_of_the_realm() {
    let node = Node::start();
    call(&node, "user.add", json!(["realm1", { "username": "ann" }]));
    let ticket = run(&node, &["ticket", "issue", "ann"]).unwrap();
    let keys = jwks::parse(get(&node, "/realms/realm1/jwks").to_string().as_bytes()).unwrap();
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    assert_eq!(token::verify(&ticket, &keys, "realm1", now_ms).unwrap().subject, "ann");
}
