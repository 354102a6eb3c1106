//! TLS for clients of a real node: versions, names, certificates of clients, renewal, and those who speak
//! something else.

mod tickets;

use codec::wamp::Serializer;
use rcgen::date_time_ymd;
use rustls::crypto::ring::cipher_suite;
use rustls::{ClientConnection, StreamOwned, version};
use serde_json::json;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, UNIX_EPOCH};
use testkit::tls::{Authority, Folder, Pair, client, client_with, greet, plain_client, tunnel};
use testkit::{Client, Node, PATIENCE, Setup, Wire, eventually};

const NAME: &str = "node.example";
/// A RawSocket handshake for MessagePack.
const RAW_HELLO: [u8; 4] = [0x7f, 0xf2, 0, 0];

fn node(listener: String) -> Node {
    Node::with(Setup { listener, ..Setup::default() })
}

/// A node with one certificate, and who signed it.
fn usual_node(folder: &Folder) -> (Node, Authority) {
    let authority = Authority::new();
    let listener = authority.sign(NAME).write(folder.path(), "node");
    (node(listener), authority)
}

fn raw(node: &Node) -> SocketAddr {
    node.address(Wire::PLAIN)
}

#[test]
fn sessions_work_as_without_tls() {
    let folder = Folder::new();
    let (node, authority) = usual_node(&folder);
    let long = "x".repeat(900_000);
    for version in [&version::TLS12, &version::TLS13] {
        let config = client(&authority, version, None);
        let at = |wire| tunnel(node.address(wire), &config, NAME);
        for wire in [Wire::raw(Serializer::Cbor), Wire::web(Serializer::Json)] {
            let (mut one, mut other) = (Client::join_at(at(wire), wire), Client::join_at(at(wire), wire));
            let topic = "com.example.tls";
            one.subscribe(topic);
            for payload in ["short", &long] {
                other.publish_acknowledged(topic, &json!([payload]));
                assert_eq!(one.event()[4], json!([payload]), "{version:?}, {wire:?}");
            }
            one.goodbye();
        }
    }
}

#[test]
fn clients_get_the_certificate_of_the_name_they_ask_for() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let names = ["first.example", "*.second.example"];
    let files = names.iter().enumerate().map(|(index, name)| {
        authority.sign(name).write(folder.path(), &index.to_string());
        (folder.path().join(format!("{index}.pem")), folder.path().join(format!("{index}.key")))
    });
    let (certificates, keys): (Vec<_>, Vec<_>) = files.unzip();
    let node = node(format!("tls_certificate = {certificates:?}\ntls_key = {keys:?}"));
    let config = plain_client(&authority);
    for name in ["first.example", "a.second.example"] {
        greet(raw(&node), &config, name, &RAW_HELLO).expect(name);
    }
    // It gets the first, which is not for that name.
    let error = greet(raw(&node), &config, "third.example", &RAW_HELLO).expect_err("a wrong certificate");
    assert!(error.to_string().contains("not valid for name"), "{error}");
}

#[test]
fn only_certificates_of_the_authority_are_accepted_until_it_is_removed() {
    let (folder, authority, foreign) = (Folder::new(), Authority::new(), Authority::new());
    let authorities = folder.write("authorities.pem", &authority.pem);
    let mut listener = authority.sign(NAME).write(folder.path(), "node");
    listener += &format!("\ntls_clients = \"required\"\ntls_authorities = {authorities:?}");
    let node = node(listener);
    for version in [&version::TLS12, &version::TLS13] {
        let shown =
            |pair: Option<&Pair>| greet(raw(&node), &client(&authority, version, pair), NAME, &RAW_HELLO);
        shown(Some(&authority.sign("client"))).expect("a good certificate");
        for wrong in [None, Some(foreign.sign("client")), Some(authority.sign_expired("client"))] {
            shown(wrong.as_ref()).expect_err("no good certificate");
        }
    }
    let own = authority.sign("client");
    let config = client(&authority, &version::TLS13, Some(&own));
    let mut session = Client::join_at(tunnel(raw(&node), &config, NAME), Wire::PLAIN);

    for (command, text, is_good) in [
        (&["reload"][..], "nonsense", false),
        (&["tls", "reload"], "nonsense", false),
        (&["tls", "reload"], &foreign.pem, true),
    ] {
        std::fs::write(&authorities, text).expect("written");
        let output = node.command(command).output().expect("the command");
        let told = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_good, "{command:?}: {told}");
        if !is_good {
            let file = authorities.to_str().expect("a path");
            assert!(told.contains("listener.tls_authorities") && told.contains(file), "{told}");
            greet(raw(&node), &config, NAME, &RAW_HELLO).expect("nothing has changed");
        }
    }
    eventually("the authority is refused", || greet(raw(&node), &config, NAME, &RAW_HELLO).err());
    let others = client(&authority, &version::TLS13, Some(&foreign.sign("client")));
    greet(raw(&node), &others, NAME, &RAW_HELLO).expect("the new authority");
    assert_eq!(session.recv()[2], "wamp.close.killed");
}

#[test]
fn who_speaks_something_else_is_told_so() {
    let folder = Folder::new();
    let (node, authority) = usual_node(&folder);
    let answer = |at: SocketAddr, bytes: &[u8]| {
        let mut stream = TcpStream::connect(at).expect("connected");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        stream.write_all(bytes).expect("written");
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).expect("an answer, then the end");
        answer
    };
    let http = answer(node.address(Wire::web(Serializer::Json)), b"GET /ws HTTP/1.1\r\nHost: a\r\n\r\n");
    let http = String::from_utf8(http).expect("text");
    assert!(http.starts_with("HTTP/1.1 400 ") && http.ends_with("use wss:// or https://.\n"), "{http}");
    assert_eq!(answer(raw(&node), &RAW_HELLO), b"");
    eventually("the log names them", || node.log().contains("it does not speak TLS").then_some(()));

    let without = Node::start();
    for wire in [Wire::PLAIN, Wire::web(Serializer::Json)] {
        let error = greet(without.address(wire), &plain_client(&authority), NAME, b"x").expect_err("no TLS");
        assert!(error.to_string().contains("HandshakeFailure"), "{error}");
    }
    eventually("the log names them", || without.log().contains("it speaks TLS").then_some(()));
}

#[test]
fn half_a_handshake_ends_at_the_deadline() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let listener = authority.sign(NAME).write(folder.path(), "node");
    let tables = "[timeouts]\nlogin = \"1s\"".to_owned();
    let node = Node::with(Setup { listener, tables, ..Setup::default() });
    // A ClientHello of which 3,000 bytes are missing.
    let beginning = [&[22, 3, 1, 16, 0, 1, 0, 15, 252][..], &[0; 1_091]].concat();
    let before = node.data_resident();
    let streams: Vec<_> = (0..500)
        .map(|_| {
            let mut stream = TcpStream::connect(raw(&node)).expect("connected");
            stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
            stream.write_all(&beginning).expect("written");
            stream
        })
        .collect();
    let held = node.data_resident().saturating_sub(before);
    assert!(held < 500 * 32 * 1_024, "{held} bytes for 500 handshakes");
    for mut stream in streams {
        // A reset is an end too.
        assert_eq!(stream.read(&mut [0]).unwrap_or(0), 0);
    }
    node.await_metric("signalbox_login_timeouts_total", |count| count >= 500.0);
    greet(raw(&node), &plain_client(&authority), NAME, &RAW_HELLO).expect("others are served");
}

#[test]
fn a_handshake_may_come_byte_by_byte_after_a_proxy_header() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let mut listener = authority.sign(NAME).write(folder.path(), "node");
    listener += "\nproxy_protocol = true";
    let node = node(listener);
    let mut stream = TcpStream::connect(raw(&node)).expect("connected");
    stream.set_nodelay(true).expect("a socket");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
    let name = NAME.try_into().expect("a name");
    let mut tls = ClientConnection::new(plain_client(&authority), name).expect("a connection");
    let mut bytes = b"PROXY TCP4 127.0.0.9 127.0.0.1 5 6\r\n".to_vec();
    let mut answer = [0; 4];
    tls.writer().write_all(&RAW_HELLO).expect("written");
    loop {
        while tls.wants_write() {
            tls.write_tls(&mut bytes).expect("written");
        }
        for byte in bytes.drain(..) {
            stream.write_all(&[byte]).expect("written");
        }
        tls.read_tls(&mut stream).expect("an answer");
        tls.process_new_packets().expect("a good answer");
        if tls.reader().read(&mut answer).is_ok_and(|count| count == 4) {
            break;
        }
    }
    assert_eq!((answer[0], answer[1] & 15), (0x7f, 2), "the serializer is confirmed");
}

#[test]
fn a_file_that_cannot_be_used_stops_the_start() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let keys = authority.sign(NAME).write(folder.path(), "node");
    authority.sign(NAME).write(folder.path(), "other");
    std::fs::copy(folder.path().join("other.key"), folder.path().join("node.key")).expect("copied");
    for table in ["[[listener]]\naddress = \"127.0.0.1:0\"", "[admin]\naddress = \"127.0.0.1:0\""] {
        let admin = if table.starts_with("[admin]") { "" } else { "[admin]\naddress = \"127.0.0.1:0\"\n" };
        let data = folder.path().join("data");
        let config = folder.write("a.toml", &format!("data_dir = {data:?}\n{admin}{table}\n{keys}\n"));
        for command in [&["run"][..], &["config", "check"]] {
            let mut run = std::process::Command::new(env!("CARGO_BIN_EXE_signalbox"));
            let output = run.args(command).arg("--config").arg(&config).output().expect("the command");
            let told = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(78), "{told}");
            assert!(told.contains(".tls_key: cannot use ") && told.contains("node.key"), "{told}");
        }
    }
}

#[test]
fn commands_reach_an_admin_endpoint_with_tls() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let keys = authority.sign(NAME).write(folder.path(), "node");
    let data = folder.path().join("data");
    let admin = format!("data_dir = {data:?}\n[admin]\naddress = \"127.0.0.1:0\"\n{keys}\n");
    let config = folder.write("a.toml", &admin);
    let command = |arguments: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_signalbox"));
        command.args(arguments).arg("--config").arg(&config);
        command
    };
    let mut control = command(&["control"]).spawn().expect("the control plane");
    let status = || command(&["status"]).output().expect("the command");
    eventually("it answers", || status().status.success().then_some(()));
    // The certificate in use counts, also when the file has another.
    authority.sign(NAME).write(folder.path(), "node");
    assert!(status().status.success());
    let reloaded = command(&["tls", "reload"]).output().expect("the command");
    assert!(reloaded.status.success(), "{}", String::from_utf8_lossy(&reloaded.stderr));
    assert!(status().status.success());
    let address = std::fs::read_to_string(data.join("admin.address")).expect("its address");
    let address = address.trim().parse().expect("an address");
    let request = b"GET /ping HTTP/1.1\r\nHost: localhost\r\n\r\n";
    greet(address, &plain_client(&authority), NAME, request).expect("others trust the authority");
    control.kill().expect("killed");
    control.wait().expect("waited");
}

#[test]
fn open_listeners_without_tls_are_named() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let keys = authority.sign(NAME).write(folder.path(), "node");
    let open = "[[listener]]\naddress = \"0.0.0.0:0\"\n";
    let node = Node::with(Setup::tables(&format!("{open}[[listener]]\naddress = \"0.0.0.0:0\"\n{keys}")));
    let warnings = node.status()["warnings"].clone();
    assert_eq!(warnings.as_array().map(Vec::len), Some(1), "{warnings}");
    assert_eq!(warnings[0]["code"], "listener_without_tls");
    assert_eq!(warnings[0]["subject"], "listener 3");
    let text = warnings[0]["text"].as_str().expect("a text");
    assert!(node.log().contains(text), "{text}");
}

#[test]
fn revoked_certificates_are_refused_after_a_reload() {
    let (folder, authority, unlisted) = (Folder::new(), Authority::new(), Authority::new());
    let authorities = folder.write("authorities.pem", &format!("{}{}", authority.pem, unlisted.pem));
    let lists = folder.write("revoked.pem", &authority.revoke(&[1]));
    let keys = authority.sign(NAME).write(folder.path(), "node");
    let node = node(format!(
        "{keys}\ntls_clients = \"requested\"\ntls_authorities = {authorities:?}\ntls_revocations = {lists:?}"
    ));
    let show = |issuer: &Authority, serial: u64| {
        let pair = issuer.sign_as("client", |params| params.serial_number = Some(serial.into()));
        greet(raw(&node), &client(&authority, &version::TLS13, Some(&pair)), NAME, &RAW_HELLO)
    };
    let reload = |text: &str| {
        folder.write("revoked.pem", text);
        let output = node.command(&["tls", "reload"]).output().expect("the command");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    for (text, fault) in [
        ("", "it has no revocation list"),
        ("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n", "is broken"),
        (&(authority.revoke(&[]) + &" ".repeat(1 << 20)), "it is longer than"),
    ] {
        let told = reload(text);
        assert!(told.contains("listener.tls_revocations") && told.contains(fault), "{told}");
    }
    let error = show(&authority, 1).expect_err("revoked");
    assert!(error.to_string().contains("CertificateRevoked"), "{error}");
    show(&unlisted, 2).expect_err("its authority has no list");
    show(&authority, 2).expect("not revoked yet");
    assert_eq!(reload(&authority.revoke(&[1, 2])), "");
    eventually("the new list is in force", || show(&authority, 2).err());
    show(&authority, 3).expect("not revoked");
}

#[test]
fn certificates_near_or_past_their_end_are_named() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let node = node(authority.sign_expired(NAME).write(folder.path(), "node"));
    assert!(node.log().contains("node.pem of listener 1 expired at 2020-01-01T00:00:00"));
    let now = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("the time");
    let day = Duration::from_secs(86_400);
    for (dates, code) in [
        ((now - 90 * day, now - day), Some("certificate_expired")),
        ((now - 90 * day, now + 13 * day), Some("certificate_expires_soon")),
        ((now - 90 * day, now + 15 * day), None),
        ((now - 3 * day, now + 3 * day), None),
        ((now + day, date_time_ymd(2999, 1, 1)), Some("certificate_not_yet_valid")),
    ] {
        let pair = authority.sign_as(NAME, |params| (params.not_before, params.not_after) = dates);
        pair.write(folder.path(), "node");
        let checked = node.command(&["config", "check"]).output().expect("the command");
        assert!(checked.status.success());
        assert!(node.command(&["tls", "reload"]).output().expect("the command").status.success());
        let warning = &node.status()["warnings"][0];
        assert_eq!(warning["code"].as_str(), code);
        if let Some(text) = warning["text"].as_str() {
            assert!(String::from_utf8_lossy(&checked.stderr).contains(text), "{text}");
            eventually("the log names it", || node.log().contains(text).then_some(()));
        }
    }
}

/// How many connections the kernel has encrypted so far.
fn kernel_connections() -> u64 {
    let text = std::fs::read_to_string("/proc/net/tls_stat").unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix("TlsTxSw")?.trim().parse().ok()).unwrap_or(0)
}

#[test]
fn the_kernel_encrypts_where_it_can() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let listener = authority.sign(NAME).write(folder.path(), "node") + "\ntls_kernel = true";
    // A small buffer makes most sends partial.
    let node = Node::with(Setup { listener, ..Setup::tables("[io]\nsend_buffer = \"64KiB\"") });
    let has_kernel = dataplane::io::kernel_tls::is_available();
    assert_eq!(node.log().contains("the kernel has no TLS"), !has_kernel);
    if !has_kernel {
        // Past the capture of the test harness, so that it is seen.
        let _ = writeln!(std::io::stderr(), "skipped kernel TLS: the kernel lacks it; testing the fallback");
    }
    for suite in [
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_AES_256_GCM_SHA384,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ] {
        let config = client_with(&authority, suite.version(), None, &[suite]);
        let before = kernel_connections();
        let mut session = Client::join_at(tunnel(raw(&node), &config, NAME), Wire::PLAIN);
        let is_offloaded = suite.tls13().is_some() && kernel_connections() > before;
        println!("{suite:?}: encrypted by the kernel: {is_offloaded}");
        // Kernels with TLS have AES-GCM; other ciphers are optional.
        assert!(is_offloaded == has_kernel || suite != cipher_suite::TLS13_AES_256_GCM_SHA384);
        session.subscribe("com.example.tls");
        for payload in [json!(["short"]), json!(["0123456".repeat(100_000)])] {
            session.request(json!([16, 0, {"exclude_me": false}, "com.example.tls", payload]));
            assert_eq!(session.event()[4], payload);
        }

        let connect = || {
            let socket = TcpStream::connect(raw(&node)).expect("connected");
            socket.set_read_timeout(Some(PATIENCE)).expect("a time-out");
            let tls = ClientConnection::new(config.clone(), NAME.try_into().expect("a name"));
            let mut stream = StreamOwned::new(tls.expect("a connection"), socket);
            // The kernel takes over after the first answer, which brings the ticket. The second is a pong.
            for request in [RAW_HELLO, [1, 0, 0, 0]] {
                stream.write_all(&request).expect("written");
                stream.read_exact(&mut [0; 4]).expect("the answer");
            }
            stream
        };
        let rest = |mut stream: StreamOwned<ClientConnection, TcpStream>| {
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).expect("close_notify comes before the end");
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let malformed = [0, 0, 0, 1, 0xc1];
        let mut aborted = connect();
        aborted.write_all(&malformed).expect("written");
        assert!(rest(aborted).ends_with("protocol_violation"));
        let mut leaving = connect();
        leaving.conn.send_close_notify();
        assert_eq!(rest(leaving), "");
        if suite.tls13().is_some() {
            let mut renewing = connect();
            renewing.conn.refresh_traffic_keys().expect("a key update");
            renewing.write_all(&malformed).expect("written");
            assert_eq!(rest(renewing).is_empty(), is_offloaded);
        }
    }
}

#[test]
fn renewed_files_are_used_without_a_reload() {
    let (folder, old, new) = (Folder::new(), Authority::new(), Authority::new());
    let keys = old.sign(NAME).write(folder.path(), "node");
    let node = node(keys);
    folder.write("node.key", "half a key");
    let warns = |code: &str| (node.status()["warnings"][0]["code"] == code).then_some(());
    eventually("the status names the file", || warns("tls_renewal_failed"));
    greet(raw(&node), &plain_client(&old), NAME, &RAW_HELLO).expect("nothing has changed");

    // A configuration that is being edited is not applied with them.
    std::fs::write(node.config_path(), "half a configuration").expect("written");
    new.sign(NAME).write(folder.path(), "node");
    eventually("the new certificate", || greet(raw(&node), &plain_client(&new), NAME, &RAW_HELLO).ok());
    new.sign_expired(NAME).write(folder.path(), "node");
    eventually("the control plane has read it", || warns("certificate_expired"));
}

#[test]
fn every_revocation_list_of_an_authority_counts() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let authorities = folder.write("authorities.pem", &authority.pem);
    let lists = folder.write("revoked.pem", &(authority.revoke(&[1]) + &authority.revoke(&[2])));
    let keys = authority.sign(NAME).write(folder.path(), "node");
    let node = node(format!(
        "{keys}\ntls_clients = \"required\"\ntls_authorities = {authorities:?}\ntls_revocations = {lists:?}"
    ));
    let is_admitted = [1, 2, 3].map(|serial: u64| {
        let pair = authority.sign_as("client", |params| params.serial_number = Some(serial.into()));
        greet(raw(&node), &client(&authority, &version::TLS13, Some(&pair)), NAME, &RAW_HELLO).is_ok()
    });
    assert_eq!(is_admitted, [false, false, true]);
}

/// Runs shell commands in a folder. False, and says so, if there is no `openssl`.
fn with_openssl(folder: &Folder, script: &str) -> bool {
    if std::process::Command::new("openssl").arg("version").output().is_err() {
        let _ = writeln!(std::io::stderr(), "skipped a test with openssl: it is not installed");
        return false;
    }
    let output = std::process::Command::new("bash").args(["-ec", script]).current_dir(folder.path()).output();
    let output = output.expect("bash runs");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    true
}

#[test]
fn keys_that_cannot_be_used_are_refused_with_a_remedy() {
    let folder = Folder::new();
    let config = folder.write(
        "a.toml",
        &format!("[[listener]]\n{}", Authority::new().sign(NAME).write(folder.path(), "node")),
    );
    for (make, remedy) in [
        ("genpkey -algorithm ed25519 -aes256 -pass pass:secret", "`openssl pkey -in KEY -out NEW`"),
        ("genrsa -traditional -aes256 -passout pass:secret", "`openssl pkey -in KEY -out NEW`"),
        ("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521", "ec_paramgen_curve:P-384`"),
    ] {
        if !with_openssl(&folder, &format!("openssl {make} -out node.key")) {
            return;
        }
        let mut check = std::process::Command::new(env!("CARGO_BIN_EXE_signalbox"));
        let output = check.args(["config", "check"]).arg(&config).output().expect("the command");
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(told.contains("listener.tls_key") && told.contains(remedy), "{make}: {told}");
    }
}

#[test]
fn certificates_that_cannot_be_checked_are_refused_with_a_remedy() {
    const V3: &str = "-extfile <(echo basicConstraints=CA:FALSE)";
    // Without extensions OpenSSL before 3.2 writes version 1. Later ones need `req -x509v1`.
    const V1: &str = "-out own.pem; openssl x509 -in own.pem -text | grep -q 'Version: 1' || \
                      openssl req -x509v1 -config /dev/null -key own.key -subj /CN=a -CA ca.pem -CAkey ca.key";
    for (authority_curve, own_curve, options, remedy) in [
        ("P-256", "P-256", V1.to_owned(), Some("version 3 is needed")),
        ("P-256", "P-256", format!("-sha512 {V3}"), Some("`openssl x509 -req -sha384`")),
        ("P-521", "P-256", V3.to_owned(), Some("ec_paramgen_curve:P-384`")),
        ("P-256", "P-521", V3.to_owned(), Some("ec_paramgen_curve:P-384`")),
        ("P-384", "P-384", format!("-sha384 {V3}"), None),
    ] {
        let folder = Folder::new();
        let key = "-nodes -newkey ec -pkeyopt ec_paramgen_curve";
        let script = format!(
            "openssl req -x509 {key}:{authority_curve} -keyout ca.key -out ca.pem -subj /CN=authority
             openssl req {key}:{own_curve} -keyout own.key -out own.csr -subj /CN=a
             openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.key {options} -out own.pem"
        );
        if !with_openssl(&folder, &script) {
            return;
        }
        let (keys, authorities) =
            (Authority::new().sign(NAME).write(folder.path(), "node"), folder.path().join("ca.pem"));
        let node = node(format!("{keys}\ntls_clients = \"required\"\ntls_authorities = {authorities:?}"));
        let request = "printf 'GET /none HTTP/1.1\\r\\nHost: a\\r\\nConnection: close\\r\\n\\r\\n'";
        let address = node.address(Wire::web(Serializer::Json));
        let connect = format!("openssl s_client -quiet -connect {address} -cert own.pem -key own.key");
        with_openssl(&folder, &format!("{request} | {connect} > answer || true"));
        let answer = std::fs::read_to_string(folder.path().join("answer")).expect("the answer");
        assert_eq!(answer.starts_with("HTTP/1.1"), remedy.is_none(), "{script}: {answer}");
        if let Some(remedy) = remedy {
            eventually(remedy, || node.log().contains(remedy).then_some(()));
        }
    }
}
