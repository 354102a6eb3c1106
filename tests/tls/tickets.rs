//! Resumption of TLS sessions on real nodes.

use super::{NAME, RAW_HELLO, node, raw, with_openssl};
use codec::wamp::Serializer;
use rustls::{ALL_VERSIONS, ClientConfig, ClientConnection, HandshakeKind, version};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use testkit::cluster::Cluster;
use testkit::tls::{Authority, Folder, Pair, client, greet, tunnel};
use testkit::{Client, Node, PATIENCE, Setup, Wire, http};

/// The keys of a listener that requires certificates of `authority`, and resumes both versions.
fn listener(folder: &Folder, authority: &Authority) -> String {
    let authorities = folder.write("authorities.pem", &authority.pem);
    let lists = folder.write("revoked.pem", &authority.revoke(&[]));
    format!(
        "{}\ntls_clients = \"required\"\ntls_authorities = {authorities:?}\ntls_revocations = {lists:?}\n\
         tls_resumption = \"all\"",
        authority.sign(NAME).write(folder.path(), "node")
    )
}

fn numbered(authority: &Authority, serial: u64) -> Pair {
    authority.sign_as("client", |params| params.serial_number = Some(serial.into()))
}

/// Whether the handshake was a resumption. The client keeps the ticket that it gets.
fn resumes(node: &Node, config: &Arc<ClientConfig>) -> io::Result<bool> {
    Ok(greet(raw(node), config, NAME, &RAW_HELLO)?.handshake_kind() == Some(HandshakeKind::Resumed))
}

fn shards_that_resumed(node: &Node) -> usize {
    let page = http::get(node.admin().expect("the admin address"), "/metrics").expect("/metrics").body;
    let series = page.lines().filter(|line| line.starts_with("signalbox_tls_resumptions_total{"));
    series.filter(|line| !line.ends_with(" 0")).count()
}

#[test]
fn sessions_resume_on_every_shard_and_after_a_restart() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let mut node = node(listener(&folder, &authority));
    let own = numbered(&authority, 1);
    let configs: Vec<_> =
        ALL_VERSIONS.iter().map(|version| client(&authority, version, Some(&own))).collect();
    // The kernel picks a shard for each connection.
    for round in 0..16 {
        for config in &configs {
            assert_eq!(resumes(&node, config).expect("served"), round > 0);
        }
    }
    assert_eq!(node.await_metric("signalbox_tls_handshakes_total", |count| count >= 32.0), 32.0);
    assert_eq!(node.metric("signalbox_tls_resumptions_total"), 30.0);
    assert_eq!(shards_that_resumed(&node), node.setup.shards());

    node.kill_control();
    node.kill_data();
    node.start_control();
    for config in &configs {
        assert!(resumes(&node, config).expect("served"));
    }
}

#[test]
fn sessions_resume_on_other_nodes_of_the_cluster_only() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let setup = Setup { listener: listener(&folder, &authority), ..Setup::default() };
    let (cluster, stranger) = (Cluster::start_with(2, &setup), Node::with(setup));
    for version in ALL_VERSIONS {
        let config = client(&authority, version, Some(&numbered(&authority, 1)));
        let nodes = [&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[0], &stranger, &stranger];
        let resumed = nodes.map(|node| resumes(node, &config).expect("served"));
        assert_eq!(resumed, [false, true, true, false, true], "{version:?}");
    }
}

#[test]
fn a_revoked_certificate_does_not_resume() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let node = node(listener(&folder, &authority));
    let with_ticket = |version, serial| {
        let config = client(&authority, version, Some(&numbered(&authority, serial)));
        assert_eq!([(); 2].map(|()| resumes(&node, &config).expect("served")), [false, true]);
        config
    };
    let [revoked, others] =
        [1, 2].map(|serial| [&version::TLS12, &version::TLS13].map(|version| with_ticket(version, serial)));
    // Resumed sessions on every shard. They end when their shard has the new list.
    let resuming = with_ticket(&version::TLS12, 1);
    let at = tunnel(raw(&node), &resuming, NAME);
    let sessions: Vec<_> = (0..24).map(|_| Client::join_at(at, Wire::PLAIN)).collect();
    folder.write("revoked.pem", &authority.revoke(&[1]));
    assert!(node.command(&["tls", "reload"]).output().expect("the command").status.success());
    for mut session in sessions {
        assert_eq!(session.recv()[2], "wamp.close.killed");
    }
    for config in &revoked {
        let error = resumes(&node, config).expect_err("revoked");
        assert!(error.to_string().contains("CertificateRevoked"), "{error}");
    }
    for config in &others {
        assert!(resumes(&node, config).expect("served"));
    }
}

#[test]
fn a_damaged_ticket_gets_a_full_handshake() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let node = node(listener(&folder, &authority));
    for version in ALL_VERSIONS {
        let config = client(&authority, version, Some(&numbered(&authority, 1)));
        let answer_bytes = |damage: u8| {
            resumes(&node, &config).expect("served");
            let mut tls = ClientConnection::new(config.clone(), NAME.try_into().expect("a name"));
            let mut hello = Vec::new();
            tls.as_mut().expect("a connection").write_tls(&mut hello).expect("written");
            // The ticket holds the certificate, so it is more than half of the hello.
            let middle = hello.len() / 2;
            hello[middle] ^= damage;
            let mut stream = TcpStream::connect(raw(&node)).expect("connected");
            stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
            stream.write_all(&hello).expect("written");
            let mut answer = [0; 8_192];
            let bytes = stream.read(&mut answer).expect("an answer");
            assert_eq!((answer[0], answer[5]), (22, 2), "a ServerHello");
            bytes
        };
        // Only a full handshake has the node's certificate.
        let (resumed, full) = (answer_bytes(0), answer_bytes(1));
        assert!(full > resumed + 300, "{version:?}: {resumed} and {full} bytes");
    }
}

#[test]
fn openssl_resumes_the_versions_that_the_listener_allows() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let listener = authority.sign(NAME).write(folder.path(), "node");
    let request = "printf 'GET /none HTTP/1.1\\r\\nHost: a\\r\\nConnection: close\\r\\n\\r\\n'";
    for (setting, resumes_tls12) in [("", false), ("tls_resumption = \"all\"", true)] {
        let node = node(format!("{listener}\n{setting}"));
        let address = node.address(Wire::web(Serializer::Json));
        for (option, is_resumed) in [("-tls1_3", true), ("-tls1_2", resumes_tls12)] {
            let connect = format!("{request} | openssl s_client -ign_eof {option} -connect {address}");
            // Without a ticket there may be no session to save.
            let script = format!(
                "rm -f session
                 {connect} -sess_out session > first || true
                 {connect} $(test -s session && echo -sess_in session) > second || true"
            );
            if !with_openssl(&folder, &script) {
                return;
            }
            for (file, is_resumed) in [("first", false), ("second", is_resumed)] {
                let told = std::fs::read_to_string(folder.path().join(file)).expect("the output");
                assert!(told.contains("HTTP/1.1 "), "{option}, {setting}: {told}");
                assert_eq!(told.contains("Reused, TLS"), is_resumed, "{option}, {setting}: {told}");
            }
        }
    }
}
