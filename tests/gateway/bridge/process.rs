//! Start, restart, reload and login of the bridge.

use super::server::{Server, by_path};
use super::{bridge_pid, edit, fetch, reload, service, signal_bridge, start};
use model::config::Config;
use rustix::process::Signal;
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use testkit::tls::Folder;
use testkit::{Client, Node, Setup, Wire, eventually};

#[test]
fn the_bridge_runs_while_it_is_needed_and_only_callers_notice_its_death() {
    let server = Server::start(by_path);
    let (mut node, mut client) = start("");
    assert_eq!(bridge_pid(&node), None);
    let table = service("s", &server.url, "");
    reload(&node, |text| text + &table);
    fetch(&mut client, "s.get", "a");
    let open = client.request(json!([48, 0, {}, "s.get", [], { "path": "hang" }]));
    server.take(2);
    signal_bridge(&node, Signal::KILL);
    assert_eq!(client.reply(open)[4], "wamp.error.canceled");
    assert_eq!(fetch(&mut client, "s.get", "a")[4]["status"], 200);

    let (bridge, data) = (bridge_pid(&node), node.kill_data());
    eventually("another data plane", || node.data_pid().filter(|pid| *pid != data));
    node.wait_ready();
    assert_eq!(fetch(&mut Client::join(&node, Wire::PLAIN), "s.get", "a")[4]["status"], 200);
    assert_eq!(bridge_pid(&node), bridge);
    reload(&node, |text| text.replace(&table, ""));
    eventually("the bridge ends", || bridge_pid(&node).is_none().then_some(()));
}

#[test]
fn a_bridge_started_by_hand_has_its_own_environment() {
    let server = Server::start(by_path);
    let (node, mut client) = start("");
    edit(&node, |text| text + &service("s", &server.url, "headers = ['X-Key: ${env:BRIDGE_TEST_KEY}']"));
    for command in ["reload", "bridge"] {
        let output = node.command(&[command]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains("BRIDGE_TEST_KEY is not set"), "{text}");
    }
    let mut command = node.command(&["bridge"]);
    let mut bridge = command.env("BRIDGE_TEST_KEY", "k").stderr(std::process::Stdio::null()).spawn().unwrap();
    let called = std::thread::spawn(move || fetch(&mut client, "s.get", "a")).join();
    bridge.kill().and_then(|()| bridge.wait()).unwrap();
    assert!(called.is_ok() && server.take(1)[0].headers["x-key"] == "k");
}

#[test]
fn a_secured_realm_needs_no_user_for_the_bridge_but_grants_for_callers() {
    let (server, folder) = (Server::start(by_path), Folder::new());
    let realm = json!([{
        "uri": "shop", "security_enabled": true, "authmethods": ["password"],
        "users": [{ "username": "ann", "password": "a long password" }],
        "sources": [{ "usernames": "all", "authmethod": "password", "cidr": "127.0.0.1/32" }],
        "grants": [{ "permissions": ["wamp.call"], "uri": "s.get", "match": "exact", "roles": "all" }],
    }]);
    let file = folder.write("shop.json", &realm.to_string());
    let table = service("s", &server.url, "realm = 'shop'");
    let node = Node::with(Setup::tables(&format!("[security]\nfiles = {file:?}\n{table}")));
    let mut ann = Client::with_password(node.address(Wire::PLAIN), "shop", "ann", "a long password").unwrap();
    assert_eq!(fetch(&mut ann, "s.get", "a")[4]["status"], 200);
    assert_eq!(fetch(&mut ann, "s.post", "a")[4], "wamp.error.not_authorized");
    for socket in ["bridge.sock", "bridge-control.sock"] {
        assert_eq!(node.data_dir().join(socket).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn mistakes_in_its_tables_name_their_keys() {
    let hook = "[[webhook]]\nname = 'a'\ntopic = 't'\nurl = 'http://a.test'\n";
    for (text, key) in [
        ("[[upstream]]".to_owned(), "upstream.url"),
        (hook.repeat(2), "webhook.name"),
        (hook.replace("'a'", "'../a'"), "webhook.name"),
        (hook.replace("'t'", "'a..b'"), "webhook.topic"),
        (hook.replace("//", "//user@"), "webhook.url"),
        (format!("{hook}secrets = ['plain']"), "webhook.secrets"),
        (service("s", "http://a.test", "").replacen('}', "", 1), "service.procedure.path"),
    ] {
        let errors = Config::parse(&text, "a.toml".as_ref()).unwrap_err().0;
        assert!(errors.len() == 1 && errors[0].key == key, "{errors:?}");
    }
}
