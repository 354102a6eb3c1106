//! The configuration of Crossbar.io, and sessions that behave as they did there.

use super::{hello, import, sample, skipped};
use base64::prelude::{BASE64_STANDARD, Engine};
use model::security::credential::hmac_sha256;
use serde_json::{Value, json};
use testkit::console::operate;
use testkit::{Client, Node, Wire};

#[test]
fn roles_users_and_the_behaviour_of_sessions_come_along() {
    let (node, file) = (Node::start(), sample("crossbar.yaml"));
    let report = import(&node, &["crossbar", &file]).unwrap();
    let places = [
        "[0].endpoint",
        "[0].paths./",
        "[0].paths.ws.auth.cookie",
        "[0].paths.ws.auth.ticket.principals.unset.ticket",
        "[1].endpoint",
        "[1].auth.anonymous",
        "[0].paths.ws.auth.ticket.principals.stray",
    ];
    assert_eq!(skipped(&report), places.map(|place| format!("crossbar.yaml: workers[0].transports{place}")));
    assert!(!report.to_string().contains("stray ticket"), "{report}");
    assert_eq!(import(&node, &["crossbar", &file]).unwrap()["changed"], 0);
    let get = |path: &str| operate(&node, &format!("GET /realms/{path}"), &Value::Null);
    assert_eq!(
        (&get("shop")["anonymous"], &get("realm1")["anonymous"]),
        (&json!("anybody"), &json!("loopback"))
    );
    assert_eq!(get("shop/security")["authorizer"]["roles"], json!(["frontend"]));

    let mut backend = Client::connect(&node, Wire::PLAIN);
    assert_eq!(hello(&mut backend, "realm1", json!({"authid": "backend", "authmethods": ["ticket"]}))[0], 4);
    backend.send(&json!([5, "secret of backend", {}]));
    assert_eq!(backend.recv()[2]["authrole"], "backend-role");
    check_salted_secret(&node);
    check_anonymous_sessions(&node, &mut backend);
    check_names_give_no_rights(&node, &mut backend);
}

fn check_salted_secret(node: &Node) {
    let mut jo = Client::connect(node, Wire::PLAIN);
    let extra = hello(&mut jo, "realm1", json!({"authid": "jo", "authmethods": ["wampcra"]}))[2].take();
    assert_eq!(json!([extra["salt"], extra["iterations"], extra["keylen"]]), json!(["salt123", 100, 16]));
    let signature = hmac_sha256(b"EX1Y3Q9BMM2oGLxsGqDgFQ==", extra["challenge"].as_str().unwrap().as_bytes());
    jo.send(&json!([5, BASE64_STANDARD.encode(signature), {}]));
    assert_eq!(jo.recv()[2]["authrole"], "frontend");
    assert!(jo.may_publish("com.example.pump.status") && !jo.may_publish("com.example.pump"));
}

fn check_anonymous_sessions(node: &Node, backend: &mut Client) {
    backend.register("com.example.add");
    backend.register("com.example.quiet.add");
    backend.subscribe("com.example.news");
    let [joins, leaves] = ["join", "leave"].map(|it| backend.subscribe(&format!("wamp.session.on_{it}")));
    let subscribes = backend.subscribe("wamp.subscription.on_subscribe");
    let (mut guest, welcome) = anonymous(node, "client/lab/ann");
    let (id, details) = (&welcome[1], &welcome[2]);
    assert_eq!((&details["authid"], &details["authrole"]), (&json!("client/lab/ann"), &json!("public")));
    let joined = backend.take("on_join", |it| it[0] == 36 && it[1] == joins && it[4][0]["session"] == *id);
    assert_eq!(joined[4][0]["authid"], "client/lab/ann");

    guest.request(json!([48, 0, {}, "com.example.add"]));
    let told = backend.invocation()[3].take();
    assert_eq!(
        json!([told["caller"], told["caller_authid"], told["caller_authrole"]]),
        json!([id, "client/lab/ann", "public"])
    );
    guest.request(json!([48, 0, {}, "com.example.quiet.add"]));
    assert_eq!(backend.invocation()[3].get("caller"), None);
    guest.publish("com.example.news", &json!(["hello"]));
    assert_eq!(backend.take("the news", |it| it[0] == 36 && it[4][0] == "hello")[3]["publisher"], *id);
    assert!(!guest.may_publish("com.example.secret") && !guest.may_publish("org.example"));
    assert_eq!(guest.ask_error(json!([32, 0, {}, "com.example.quiet.news"])), "wamp.error.not_authorized");
    assert_eq!(guest.ask_error(json!([64, 0, {}, "com.example.own"])), "wamp.error.not_authorized");

    let subscription = guest.subscribe("com.example.news");
    let event = backend.take("on_subscribe", |it| it[0] == 36 && it[1] == subscribes && it[4][0] == *id);
    assert_eq!((&event[4], event.get(5)), (&json!([id, subscription]), None));
    assert_eq!(backend.ask(json!([48, 0, {}, "wamp.session.kill", [id]]))[0], 50);
    assert_eq!(
        backend.take("on_leave", |it| it[0] == 36 && it[1] == leaves && it[4][0] == *id)[4],
        json!([id])
    );
}

fn check_names_give_no_rights(node: &Node, backend: &mut Client) {
    assert_ne!(anonymous(node, "Backend").1[2]["authid"], "Backend");

    // This user is stored only after a session has taken its name.
    let (mut guest, welcome) = anonymous(node, "dana");
    assert_eq!(welcome[2]["authid"], "dana");
    operate(node, "POST /realms/realm1/users", &json!({"username": "dana", "password": "secret of dana"}));
    for grant in [
        json!({"roles": ["dana"], "permissions": ["wamp.publish"], "uri": "own.dana"}),
        json!({"roles": "all", "permissions": ["wamp.publish"], "uri": "home.${user}"}),
        json!({"roles": "all", "permissions": ["wamp.call"], "uri": "signalbox.ticket.issue"}),
        json!({"roles": "all", "permissions": ["signalbox.issue"], "uri": "any"}),
    ] {
        operate(node, "POST /realms/realm1/grants", &grant);
    }
    assert!(!guest.may_publish("own.dana") && !guest.may_publish("home.dana"));
    assert_eq!(guest.ask(json!([48, 0, {}, "signalbox.ticket.issue"]))[0], 8);
    guest.subscribe("com.example.mail");
    backend.request(json!([16, 0, {"eligible_authid": ["dana"]}, "com.example.mail", ["private"]]));
    backend.publish("com.example.mail", &json!(["public"]));
    assert_eq!(guest.event()[4], json!(["public"]));
}

fn anonymous(node: &Node, authid: &str) -> (Client, Value) {
    let mut client = Client::connect(node, Wire::PLAIN);
    let welcome = hello(&mut client, "realm1", json!({"authid": authid, "authmethods": ["anonymous"]}));
    assert_eq!(welcome[0], 2, "{welcome}");
    (client, welcome)
}
