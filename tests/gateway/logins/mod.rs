//! Logins of requests, by curl.

mod credentials;
mod oauth;
mod oidc;
mod real_provider;

use codec::transport::Framing;
use serde_json::{Value, json};
use std::process::Command;
use testkit::cluster::Cluster;
use testkit::{Node, Wire, eventually, http};

const ANN: &str = "ann:correct horse";
const SHOP: &str = "shop:a+secret/100%";
/// For tests that poll with credentials which do not count.
const LENIENT: &str = "[logins]\naddress_failures_max = 10000\nuser_failures_max = 10000\n";

#[derive(Debug)]
struct Answer {
    status: u16,
    head: String,
    body: Value,
}

impl Answer {
    fn header(&self, name: &str) -> &str {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(other, _)| other.eq_ignore_ascii_case(name)).unwrap_or_else(|| panic!("{self:?}")).1
    }

    #[track_caller]
    fn text(&self, key: &str) -> &str {
        assert!(self.body[key].is_string(), "no {key}: {self:?}");
        self.body[key].as_str().unwrap()
    }

    #[track_caller]
    fn error(&self) -> (u16, &str) {
        (self.status, self.text("error"))
    }
}

fn address(node: &Node) -> std::net::SocketAddr {
    node.address(Wire { framing: Framing::WebSocket, ..Wire::PLAIN })
}

fn curl(node: &Node, path: &str, options: &[&str]) -> Answer {
    let url = format!("http://{}{path}", address(node));
    let output =
        Command::new("curl").args(["-sSi", "-m", "30", "--noproxy", "*", &url]).args(options).output();
    let text = String::from_utf8(output.expect("curl is installed").stdout).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").expect("an answer");
    let body = serde_json::from_str(body).unwrap_or_default();
    Answer { status: head[9..12].parse().unwrap(), head: head.to_owned(), body }
}

fn bearing(node: &Node, token: &str) -> Answer {
    curl(node, "/oauth2/me", &["--oauth2-bearer", token])
}

fn admin(node: &Node, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer =
        http::request_as(node.admin().unwrap(), &node.operator_token(), method, path, &body).unwrap();
    (answer.status, serde_json::from_str(&answer.body).unwrap_or_default())
}

fn call(node: &Node, procedure: &str, args: Value) -> Value {
    let (status, result) =
        admin(node, "POST", "/call", &json!({ "procedure": format!("signalbox.{procedure}"), "args": args }));
    assert_eq!(status, 200, "{result}");
    result
}

/// Adds users, and `/TYPE/me` for each type of security.
fn furnish(node: &Node) {
    let users = [(ANN, "staff"), (SHOP, "api_clients"), ("other:other secret", "api_clients")].map(
        |(pair, group)| {
            let (name, password) = pair.split_once(':').unwrap();
            json!({ "username": name, "password": password, "groups": [group] })
        },
    );
    let groups = json!([{ "name": "api_clients" }, { "name": "resource_owners" },
        { "name": "staff", "groups": ["resource_owners"] }]);
    let grants = json!([{ "roles": ["staff"], "permissions": ["wamp.publish"], "uri": "com.example.news" }]);
    call(node, "realm.update", json!(["realm1", { "groups": groups, "users": users, "grants": grants }]));
    let me = json!({ "action": {}, "response": { "on_result": { "body": "{{security}}" } } });
    let types = [
        json!({ "type": "basic" }),
        json!({ "type": "api_key", "header_name": "x-key" }),
        json!({ "type": "oauth2" }),
        json!({ "type": "oidc", "provider": "company" }),
    ];
    let versions = types.map(|security| {
        let name = security["type"].as_str().unwrap().to_owned();
        let version = json!({ "base_path": format!("/{name}"), "defaults": { "security": security },
            "paths": { "/me": { "get": me } } });
        (name, version)
    });
    let spec =
        json!({ "id": "me", "host": "_", "realm_uri": "realm1", "versions": Value::from_iter(versions) });
    call(node, "http_gateway.api.load", json!([spec]));
}

fn two_nodes() -> Cluster {
    let cluster = Cluster::start(2, LENIENT);
    furnish(&cluster.nodes[0]);
    for user in [ANN, SHOP] {
        await_status(200, || curl(&cluster.nodes[1], "/basic/me", &["-u", user]));
    }
    cluster
}

fn await_status(status: u16, ask: impl Fn() -> Answer) -> Answer {
    eventually(&format!("status {status}"), || Some(ask()).filter(|answer| answer.status == status))
}

fn assert_untold(node: &Node, secrets: &[&str]) {
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    let [realm, users] =
        ["realm.get", "user.list"].map(|name| call(node, name, json!(["realm1"])).to_string());
    for text in [node.log(), audit, realm, users] {
        assert!(!secrets.iter().any(|secret| text.contains(secret)), "{text}");
    }
}
