//! Authenticators that go by the headers of a proxy, and choose the realm.

use super::hello;
use codec::wamp::Serializer;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write, copy};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use testkit::console::operate;
use testkit::{Client, Node, Setup, Wire};

#[test]
fn an_authenticator_sees_headers_and_chooses_among_its_own_realms() {
    let tables = "[[listener]]\ntransport = \"websocket\"\naddress = \"127.0.0.1:0\"\n\
                  trusted_proxies = [\"127.0.0.2\"]";
    let websocket = "trusted_proxies = [\"127.0.0.1\"]".to_owned();
    let node = Node::with(Setup { websocket, ..Setup::tables(tables) });
    let [behind_proxy, other] = crate::mqtt::fixture::addresses(&node, "websocket")[..] else {
        panic!("two listeners")
    };
    for (realm, procedure) in
        [("lobby", "com.example.login"), ("tenant", "com.example.login"), ("foreign", "com.other.login")]
    {
        let authenticator = json!({"procedure": procedure, "realm": "realm1", "authmethods": ["anonymous"]});
        operate(&node, "POST /realms", &json!({"uri": realm, "authenticator": authenticator}));
    }
    // These options alone do not secure a realm.
    operate(&node, "PUT /realms/realm1/security", &json!({"wamp_opts": {"meta_events": "crossbar"}}));
    let mut service = Client::join(&node, Wire::PLAIN);
    service.register("com.example.login");

    let mut log_in = |listener, realm: &str| {
        let mut client = Client::connect_to(proxy(listener), Wire::web(Serializer::Json)).unwrap();
        let answer =
            thread::spawn(move || hello(&mut client, "lobby", json!({"authmethods": ["anonymous"]})));
        let invocation = service.invocation();
        service.send(&json!([70, invocation[1], {}, [{"role": "staff", "authid": "ann", "realm": realm}]]));
        (invocation[4][2]["transport"]["http_headers_received"].clone(), answer.join().unwrap())
    };
    let (headers, welcome) = log_in(behind_proxy, "tenant");
    assert_eq!((&headers["x-remote-user"], &headers["sec-websocket-key"]), (&json!("ann"), &Value::Null));
    assert_eq!((&welcome[2]["realm"], &welcome[2]["authid"]), (&json!("tenant"), &json!("ann")), "{welcome}");
    let (headers, welcome) = log_in(other, "lobby");
    assert_eq!((headers, &welcome[2]["realm"]), (json!({}), &json!("lobby")));
    for realm in ["foreign", "realm1", "signalbox.admin"] {
        assert_eq!(log_in(behind_proxy, realm).1[2], "wamp.error.authentication_failed", "{realm}");
    }
}

/// Passes one connection on, and adds a header to its request.
fn proxy(target: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (mut client, mut node) = (listener.accept().unwrap().0, TcpStream::connect(target).unwrap());
        let (mut request, mut answers) =
            (BufReader::new(client.try_clone().unwrap()), node.try_clone().unwrap());
        thread::spawn(move || copy(&mut answers, &mut client));
        let mut line = String::new();
        request.read_line(&mut line).unwrap();
        write!(node, "{line}X-Remote-User: ann\r\n").unwrap();
        _ = copy(&mut request, &mut node);
        node.shutdown(std::net::Shutdown::Both)
    });
    address
}
