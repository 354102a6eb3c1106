//! Requests with a key or a type that is wrong.

use serde_json::{Value, json};
use testkit::console::{ask, operate};
use testkit::{Client, Node, Wire, http};

#[test]
fn every_route_refuses_an_unknown_key_by_name() {
    let node = Node::start();
    let document = operate(&node, "GET /openapi.json", &Value::Null);
    for (path, operations) in document["paths"].as_object().unwrap() {
        let parts = path.split('/').map(|part| match part {
            "{realm}" => "realm1",
            _ if part.starts_with('{') => "1",
            _ => part,
        });
        let path = parts.collect::<Vec<_>>().join("/");
        for (method, operation) in operations.as_object().unwrap() {
            let is_for_probes = method == "get" && operation["security"] == json!([]);
            // These check their keywords themselves, once they have those that they need.
            let is_coordination = operation["tags"][0] == "Coordination";
            if is_for_probes || is_coordination || ["/metrics", "/livez"].contains(&&*path) {
                continue;
            }
            let request = format!("{} {path}?shoe=1", method.to_uppercase());
            let (status, answer) = ask(&node, &node.operator_token(), &request, &Value::Null);
            assert!(status == 400 && answer["message"].to_string().contains("shoe"), "{request}: {answer}");
        }
    }
}

#[test]
fn wrong_types_and_repeated_keys_are_refused_by_name() {
    let node = Node::start();
    operate(&node, "POST /realms/realm1/users", &json!({ "username": "ann" }));
    for (request, body, named) in [
        ("POST /tokens", r#"{"name": "wall", "roles": ["viewer"]}"#, "roles"),
        ("POST /tokens", r#"{"name": "wall", "role": "viewer", "role": null}"#, "role"),
        ("POST /tokens?role=viewer&role=administrator", r#"{"name": "wall"}"#, "role"),
        ("POST /realms/realm1/users/ann/tickets", r#"{"expires_in": 60}"#, "expires_in"),
        ("POST /realms/realm1/jwks/rotate", r#"{"revoke": "true"}"#, "revoke"),
        ("POST /realms/realm1/jwks/rotate?revoke", "", "revoke"),
        ("PUT /realms/realm1/security_enabled", r#"{"enabled": false}"#, "enabled"),
        ("PUT /realms/realm1/users/ann", r#"{"enabled": false, "enabled": true}"#, "enabled"),
        ("PUT /realms/realm1/users/ann", r#"{"username": "bob"}"#, "username"),
        ("DELETE /realms/shop?force=1", "", "force"),
        ("PUT /realms/shop", r#"{"anonymous": "nobody", "anonymous": "anybody"}"#, "anonymous"),
        ("POST /security", r#"[{"uri": "shop", "grants": [], "grants": []}]"#, "grants"),
        (
            "POST /call",
            r#"{"procedure": "bondy.realm.delete", "args": ["a"], "kwargs": {"force": 1}}"#,
            "force",
        ),
        (
            "POST /call",
            r#"{"procedure": "bondy.user.get", "args": ["realm1", "ann"], "kwargs": {"x1": 1}}"#,
            "x1",
        ),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        let answer =
            http::request_as(node.admin().unwrap(), &node.operator_token(), method, path, body).unwrap();
        assert!(answer.status == 400 && answer.body.contains(named), "{request} {body}: {answer:?}");
    }
    assert_eq!(ask(&node, &node.operator_token(), "DELETE /realms/realm1?force=false", &Value::Null).0, 409);
    assert_eq!(operate(&node, "GET /tokens", &Value::Null), json!([]));

    let grant =
        json!({ "roles": "all", "permissions": ["wamp.call"], "uri": "signalbox.", "match": "prefix" });
    operate(&node, "PUT /realms/realm1/security", &json!({ "grants": [grant] }));
    let mut client = Client::join(&node, Wire::raw(codec::wamp::Serializer::Json));
    client.send_bytes(br#"[48,1,{},"signalbox.user.update",["ann",{"enabled":false,"enabled":true}]]"#);
    assert!(client.recv().to_string().contains("appears twice"));
}

#[test]
fn misplaced_secrets_stay_out_of_the_logs() {
    let node = Node::start();
    for (procedure, args) in [
        ("user.set_password", json!(["realm1", "ann", "battery staple"])),
        ("user.add", json!(["ann", "battery staple"])),
        ("token.revoke", json!(["wall.battery"])),
    ] {
        let call = json!({ "procedure": format!("signalbox.{procedure}"), "args": args });
        assert_eq!(ask(&node, &node.operator_token(), "POST /call", &call).0 / 100, 4);
    }
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    assert!(audit.contains("user.set_password") && !(audit + &node.log()).contains("battery"));
}

#[test]
fn only_grants_on_topics_get_advice_about_mqtt() {
    let node = Node::start();
    for (permission, uri, warns) in
        [("call", "signalbox.kv.write.default:jobs/", false), ("publish", "jobs/", true)]
    {
        let output =
            node.command(&["grant", "add", "all", permission, uri, "--match", "prefix"]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && text.contains("MQTT") == warns, "{text}");
    }
}

#[test]
fn a_missing_field_is_not_filled_by_another_argument() {
    let node = Node::start();
    operate(&node, "POST /realms/realm1/users", &json!({"username": "ann", "password": "correct horse"}));
    let request = "POST /realms/realm1/users/ann/change_password";
    for body in [json!({}), json!({"old_password": "battery staple"})] {
        let (status, answer) = ask(&node, &node.operator_token(), request, &body);
        assert!(status == 400 && answer["message"].to_string().contains("new_password"), "{answer}");
    }
}
