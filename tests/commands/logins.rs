//! Each way to log in, and each kind of listener.

use super::{Running, bare, feed, run, words};
use base::hex;
use rcgen::DnType;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::Value;
use testkit::tls::{Authority, Folder};
use testkit::{Node, Setup};

#[test]
fn every_method_works_on_every_listener() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let (at, ca) = (folder.path().display(), folder.write("ca.pem", &authority.pem));
    let own = authority.sign("localhost").write(folder.path(), "node");
    authority
        .sign_as("ann", |it| it.distinguished_name.push(DnType::CommonName, "ann"))
        .write(folder.path(), "ann");
    let node = Node::with(Setup::tables(&format!(
        "[[listener]]\ntransport = \"auto\"\nmqtt = true\naddress = \"127.0.0.1:0\"\n{own}\n\
         tls_clients = \"requested\"\ntls_authorities = {ca:?}\n\
         [[listener]]\ntransport = \"auto\"\nmqtt = true\nsocket = \"{at}/socket\""
    )));
    let sb = |line: &str| node.command(&words(line));
    let public = hex::encode(Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap().public_key().as_ref());
    folder.write("key", &hex::encode(&[7; 32]));
    folder.write("password", "correct horse\n");
    run(sb("realm secure realm1 --methods password")).text();
    run(sb("realm certificates realm1")).fails(0, "realm secure realm1 --methods tls,password`");
    run(sb("realm certificates realm1 --off")).text();
    run(sb("realm secure realm1 --methods wamp-scram,scram,wampcra,password,ticket,cryptosign,tls")).text();
    run(sb(&format!("user add ann --key {public} --password-file {at}/password"))).text();
    run(sb("grant add ann publish,subscribe open. --match prefix")).text();
    for question in ["publish open/a", "subscribe open/#", "subscribe open.>", "subscribe open.*.c"] {
        run(sb(&format!("grant check ann {question}"))).text();
    }
    run(sb("grant check ann publish open/a --match exact")).fails(1, "");
    run(sb("pub open/a 1 --user ann")).fails(2, "no password for ann");
    folder.write("ticket", &run(sb("ticket issue ann")).text());
    folder.write("api-key", &run(sb("api-key add ann shell")).text());

    let password = format!("--user ann --password-file {at}/password");
    let mut logins = vec![("password", password.clone())];
    logins.extend(
        ["scram", "wampcra", "wamp-scram", "ticket"].map(|it| (it, format!("{password} --method {it}"))),
    );
    logins.extend([
        ("cryptosign", format!("--key-file {at}/key")),
        ("tls", format!("--cert {at}/ann.pem --cert-key {at}/ann.key")),
        ("ticket", format!("--ticket-file {at}/ticket")),
        ("ticket", format!("--ticket-file {at}/api-key")),
    ]);
    let mut subscribers: Vec<_> =
        logins.iter().map(|(_, login)| Running::ready(sb(&format!("sub open.a {login}")))).collect();
    let sessions = run(sb("session list --user ann --json")).json().remove(0);
    let mut methods = testkit::endpoint::column(&sessions, "authmethod");
    methods.sort_unstable();
    logins.sort_unstable();
    assert_eq!(methods, logins.iter().map(|(method, _)| *method).collect::<Vec<_>>());

    run(sb(&format!("pub open.a 1 --user bob --ticket-file {at}/api-key"))).fails(4, "authentication_failed");
    run(sb("api-key remove ann shell")).text();
    subscribers.pop().expect("the one with the key").end().fails(4, "");
    run(sb(&format!("pub open.a 1 --ticket-file {at}/api-key"))).fails(4, "authentication_failed");
    feed(sb("pub open.a 1 --user ann --password-stdin"), b"wrong").fails(4, "authentication_failed");
    run(sb(&format!("pub shut.a 1 {password}"))).fails(4, "not_authorized");
    run(sb(&format!("pub shut/a 1 {password}"))).fails(4, "0x87");

    let status: Value = node.status();
    let port = status["data_plane"]["listeners"][2]["address"]
        .as_str()
        .expect("an address")
        .replace("127.0.0.1", "");
    for scheme in ["ws", "rs", "mqtt"] {
        for url in [format!("{scheme}s://localhost{port}"), format!("unix+{scheme}:{at}/socket")] {
            let mut command = bare(&["pub", "open/a", "1", "--url", &url]);
            command
                .env("SIGNALBOX_CA", &ca)
                .env("SIGNALBOX_USER", "ann")
                .env("SIGNALBOX_PASSWORD", "correct horse");
            assert_eq!(run(command).text(), "", "{url}");
        }
    }
    folder.write("other.pem", &Authority::new().pem);
    run(bare(&words(&format!("pub a 1 --url wss://localhost{port} --ca {at}/other.pem"))))
        .fails(3, "certificate");
}
