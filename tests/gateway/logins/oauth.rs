//! The OAuth2 server.

use super::*;
use testkit::{Client, Setup};

const PASSWORD: &str = "grant_type=password&username=Ann&password=correct+horse";
const INVALID_GRANT: (u16, &str) = (400, "invalid_grant");

fn token(node: &Node, client: &str, form: &str) -> Answer {
    curl(node, "/oauth2/oauth/token", &["-u", client, "-d", form])
}

fn refresh(node: &Node, client: &str, last: &Answer) -> Answer {
    token(node, client, &format!("grant_type=refresh_token&refresh_token={}", last.text("refresh_token")))
}

fn revoke(node: &Node, client: &str, token: &str) {
    assert_eq!(
        curl(node, "/oauth2/oauth/revoke", &["-u", client, "-d", &format!("token={token}")]).status,
        200
    );
}

fn start() -> Node {
    let node = Node::with(Setup::tables(LENIENT));
    furnish(&node);
    node
}

#[test]
fn refresh_tokens_rotate_on_any_node_and_a_second_use_ends_their_chain() {
    let cluster = two_nodes();
    let [one, other] = &cluster.nodes[..] else { unreachable!() };
    let first = token(one, SHOP, PASSWORD);
    assert_eq!(first.header("cache-control"), "no-store");
    assert_eq!(refresh(one, "other:other secret", &first).error(), INVALID_GRANT);
    let second = await_status(200, || refresh(other, SHOP, &first));
    let me = await_status(200, || bearing(one, second.text("access_token")));
    assert_eq!((me.text("authid"), me.text("client_id")), ("ann", "shop"));
    assert_eq!(refresh(other, SHOP, &first).error(), INVALID_GRANT);
    await_status(401, || bearing(one, second.text("access_token")));
    assert_eq!(refresh(one, SHOP, &second).error(), INVALID_GRANT);
    assert_untold(one, &[first.text("access_token"), first.text("refresh_token"), "horse", "a+secret"]);
}

#[test]
fn tokens_end_by_revocation_by_number_and_with_the_password() {
    let node = &start();
    call(node, "realm.update", json!(["realm1", { "oauth2_opts": { "refresh_tokens_max": 2 } }]));
    let [oldest, second, third] = [(); 3].map(|()| token(node, SHOP, PASSWORD));
    let status = |of: &Answer| bearing(node, of.text("access_token")).status;
    let assert_void =
        |it: &Answer| assert_eq!((status(it), refresh(node, SHOP, it).error()), (401, INVALID_GRANT));
    assert_eq!(refresh(node, SHOP, &oldest).error(), INVALID_GRANT);
    for (client, expected) in [("other:other secret", 200), (SHOP, 401)] {
        revoke(node, client, oldest.text("access_token"));
        assert_eq!(status(&oldest), expected);
    }
    revoke(node, SHOP, "nonsense");
    revoke(node, SHOP, second.text("refresh_token"));
    assert_void(&second);
    assert_eq!(status(&third), 200);
    call(node, "user.disable", json!(["realm1", "ann"]));
    call(node, "user.enable", json!(["realm1", "ann"]));
    assert_void(&third);
    let last = token(node, SHOP, PASSWORD);
    call(node, "user.change_password", json!(["realm1", "ann", "another one"]));
    assert_void(&last);
}

#[test]
fn mistakes_get_the_errors_of_rfc_6749() {
    let mut node = start();
    for (client, form, expected) in [
        ("shop:wrong", PASSWORD, (401, "invalid_client")),
        (":", PASSWORD, (401, "invalid_client")),
        (ANN, PASSWORD, (400, "unauthorized_client")),
        (SHOP, "", (400, "invalid_request")),
        (SHOP, "grant_type=password&username=ann", (400, "invalid_request")),
        (SHOP, "grant_type=password&grant_type=client_credentials", (400, "invalid_request")),
        (SHOP, "grant_type=implicit", (400, "unsupported_grant_type")),
        (SHOP, "grant_type=password&username=ann&password=wrong", INVALID_GRANT),
        (SHOP, "grant_type=password&username=other&password=other+secret", INVALID_GRANT),
    ] {
        assert_eq!(token(&node, client, form).error(), expected, "{client} {form}");
    }
    for procedure in ["signalbox.oauth2.token", "signalbox.oidc.admit"] {
        assert_eq!(admin(&node, "POST", "/call", &json!({ "procedure": procedure })).0, 404);
    }
    let escaped = token(&node, "shop:a%2Bsecret%2F100%25", "grant_type=client_credentials");
    node.kill_control();
    assert_eq!(token(&node, SHOP, PASSWORD).error(), (503, "temporarily_unavailable"));
    assert_eq!(bearing(&node, escaped.text("access_token")).text("authid"), "shop");
}

#[test]
fn access_tokens_log_in_by_wamp() {
    let node = &start();
    for method in ["ticket", "jwt"] {
        call(node, "realm.update", json!(["realm1", { "authmethods": ["password", method] }]));
        let (answer, mut client) = (token(node, SHOP, PASSWORD), Client::connect(node, Wire::PLAIN));
        assert_eq!(bearing(node, answer.text("access_token")).status, 200);
        let details = json!({ "roles": { "publisher": {} }, "authid": "ann", "authmethods": [method] });
        client.send(&json!([1, "realm1", details]));
        assert_eq!(client.recv()[0], 4);
        client.send(&json!([5, answer.text("access_token"), {}]));
        assert_eq!(client.recv()[2]["authrole"], "staff");
    }
}

#[test]
fn oauthlib_gets_tokens_and_pyjwt_verifies_them() {
    let python = || Command::new("/usr/bin/python3");
    let probe = python().args(["-c", "import cryptography, jwt, requests_oauthlib"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return eprintln!("skipped: python3-requests-oauthlib or python3-jwt is missing");
    }
    let node = start();
    let base = format!("http://{}/oauth2", address(&node));
    let environment = [("OAUTHLIB_INSECURE_TRANSPORT", "1"), ("no_proxy", "*")];
    let output =
        python().args(["-c", include_str!("oauth_client.py"), &base]).envs(environment).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_wave_of_clients_gets_tokens() {
    let node = start();
    let form = "grant_type=client_credentials&client_id=other&client_secret=other+secret";
    let mut clients: Vec<_> = (0..600).map(|_| testkit::web::Web::to(&node)).collect();
    for client in &mut clients {
        client.send("POST /oauth2/oauth/token", &["Content-Type: application/x-www-form-urlencoded"], form);
    }
    for client in &mut clients {
        assert!(client.response().json(200)["access_token"].is_string());
    }
}
