//! Passwords, tickets and API keys.

use super::*;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use model::security::opaque;
use ring::signature::{Ed25519KeyPair, KeyPair};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use testkit::{PATIENCE, Setup};

/// Returns a function that repeats one request on one connection, and tells the status.
fn repeating(node: &Node, path: &str, header: &str) -> impl FnMut() -> u16 + use<> {
    let request = format!("HEAD {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n\r\n");
    let mut stream = TcpStream::connect(address(node)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    move || {
        stream.write_all(request.as_bytes()).unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        head[0][9..12].parse().unwrap()
    }
}

#[test]
fn an_api_key_counts_until_it_is_removed_or_expires() {
    let node = Node::with(Setup::tables(LENIENT));
    furnish(&node);
    let run =
        |arguments: &[&str]| String::from_utf8(node.command(arguments).output().unwrap().stdout).unwrap();
    let with = |key: &str| curl(&node, "/api_key/me", &["-H", &format!("X-Key: {key}")]);
    let key = run(&["api-key", "add", "ann", "backup"]).trim().to_owned();
    assert_eq!(with(&key).text("authid"), "ann");
    assert_eq!(bearing(&node, &key).status, 200);
    for wrong in [&format!("{key}x"), &key.replacen("YW5u", "c2hvcA", 1), "sbk_", "sbk_.", "ö"] {
        assert_eq!(with(wrong).status, 401, "{wrong}");
    }
    let list = run(&["api-key", "list", "ann"]);
    assert!(list.contains("backup") && !list.contains(&key), "{list}");
    run(&["api-key", "remove", "ann", &key]);
    let mut again = repeating(&node, "/api_key/me", &format!("X-Key: {key}"));
    assert_eq!(again(), 200);
    call(&node, "user.change_password", json!(["realm1", "ann", "another one"]));
    assert_eq!(again(), 200);
    run(&["api-key", "remove", "ann", "backup"]);
    assert_eq!(again(), 401);

    let add = || {
        admin(&node, "POST", "/realms/realm1/users/ann/api_keys", &json!({ "name": "a", "expires_in": 1 }))
    };
    let (_, brief) = add();
    assert_eq!(add().0, 409);
    await_status(401, || with(brief["key"].as_str().unwrap()));
    assert_untold(&node, &[&key]);
}

#[test]
fn grants_sources_and_revocations_hold_for_requests() {
    let node = Node::with(Setup::tables(LENIENT));
    furnish(&node);
    let publish = |user| curl(&node, "/publish/com.example.news", &["-u", user, "-X", "POST"]).status;
    assert_eq!((publish(ANN) / 100, publish(SHOP)), (2, 403));
    let issue =
        || call(&node, "ticket.issue", json!(["realm1", "ann"]))["ticket"].as_str().unwrap().to_owned();
    let mut again = repeating(&node, "/oauth2/me", &format!("Authorization: Bearer {}", issue()));
    assert_eq!(again(), 200);
    call(&node, "ticket.revoke_all", json!(["realm1", "ann"]));
    assert_eq!(again(), 401);

    let (ticket, key) = (issue(), call(&node, "user.api_key.add", json!(["realm1", "ann", { "name": "a" }])));
    let statuses = || {
        let cookie = curl(&node, "/oidc/me", &["-b", &format!("signalbox_ticket_realm1={ticket}")]);
        [
            curl(&node, "/basic/me", &["-u", ANN]),
            cookie,
            bearing(&node, &ticket),
            bearing(&node, key["key"].as_str().unwrap()),
        ]
        .map(|answer| answer.status)
    };
    assert_eq!(statuses(), [200; 4]);
    let source = |cidr, method| {
        call(
            &node,
            "source.add",
            json!(["realm1", { "usernames": ["ann"], "cidr": cidr, "authmethod": method }]),
        )
    };
    source("192.0.2.0/24", "ticket");
    assert_eq!(statuses(), [401; 4]);
    source("127.0.0.0/8", "password");
    assert_eq!(statuses(), [200, 401, 401, 401]);
}

#[test]
fn wrong_passwords_look_alike_and_are_limited_but_many_right_ones_are_not() {
    let node = Node::with(Setup::tables("[logins]\nuser_failures_max = 2\n"));
    furnish(&node);
    let basic = |user| curl(&node, "/basic/me", &["-u", user]);
    std::thread::scope(|scope| (0..8).for_each(|_| _ = scope.spawn(|| assert_eq!(basic(ANN).status, 200))));
    let (wrong, unknown) = (basic("ann:first guess"), basic("nobody:first guess"));
    assert_eq!((wrong.status, wrong.text("message")), (401, unknown.text("message")));
    let guess = ["-u", SHOP, "-d", "grant_type=password&username=ann&password=guess"];
    assert!((0..4).any(|_| curl(&node, "/oauth2/oauth/token", &guess).status == 429));
    assert_eq!((basic(ANN).status, basic(SHOP).status), (429, 200));
    assert_untold(&node, &["guess", "correct horse"]);
}

#[test]
fn a_401_names_the_header_or_the_invalid_token() {
    let node = Node::start();
    furnish(&node);
    for (path, header) in [("/api_key/me", "x-key"), ("/oauth2/me", "Authorization: Bearer")] {
        let answer = curl(&node, path, &["-u", ANN]);
        assert!(answer.text("message").ends_with(header), "{answer:?}");
        assert_eq!((answer.status, answer.header("www-authenticate")), (401, "Bearer"));
    }
    for (method, path) in [("GET", "/oauth2/me"), ("POST", "/call/a")] {
        let answer = curl(&node, path, &["-X", method, "--oauth2-bearer", "wrong"]);
        assert_eq!(answer.header("www-authenticate"), "Bearer error=\"invalid_token\"");
    }
}

#[test]
fn the_log_names_the_user_of_a_refused_key_and_a_refused_origin() {
    let node =
        Node::with(Setup { websocket: "origins = [\"https://app.example\"]\n".into(), ..Setup::default() });
    furnish(&node);
    let key = format!("{}{}.guess", opaque::API_KEY, BASE64_URL_SAFE_NO_PAD.encode("ann"));
    assert_eq!(bearing(&node, &key).status, 401);
    assert_eq!(curl(&node, "/basic/me", &["-H", "Origin: https://other.example"]).status, 403);
    for word in ["ann", "https://other.example"] {
        let names_it = |line: &str| line.contains("refused a client") && line.contains(word);
        eventually(word, || node.log().lines().any(names_it).then_some(()));
    }
    assert_untold(&node, &["guess"]);
}

#[test]
fn only_the_operator_learns_that_a_method_is_not_allowed() {
    let node = Node::with(Setup::tables(LENIENT));
    furnish(&node);
    let await_reason = |words: &str| {
        let refusals = || admin(&node, "GET", "/console/refusals", &Value::Null).1.to_string();
        eventually(words, || refusals().contains(words).then_some(()));
    };
    let allow = |methods| {
        assert!(
            node.command(&["realm", "secure", "realm1", "--methods", methods])
                .output()
                .unwrap()
                .status
                .success()
        )
    };
    let grant = |form| curl(&node, "/oauth2/oauth/token", &["-u", SHOP, "-d", form]);
    let key = call(&node, "user.api_key.add", json!(["realm1", "ann", { "name": "a" }]));
    allow("wampcra");
    assert_eq!(bearing(&node, key["key"].as_str().unwrap()).body, bearing(&node, "wrong").body);
    await_reason("authmethods lack ticket");
    eventually("the log tells", || node.log().contains("authmethods lack ticket").then_some(()));
    assert_eq!(grant("grant_type=client_credentials").error(), (401, "invalid_client"));
    await_reason("OAuth2 invalid_client: the realm's authmethods lack password");

    allow("password,ticket");
    let source = json!({ "usernames": ["shop"], "cidr": "127.0.0.0/8", "authmethod": "password" });
    call(&node, "source.add", json!(["realm1", source]));
    assert_eq!(bearing(&node, grant("grant_type=client_credentials").text("access_token")).status, 401);
    await_reason("no source allows this user the method ticket");
    grant("grant_type=password&username=other&password=other+secret");
    await_reason("not in the group resource_owners");
}

#[test]
fn the_token_of_another_issuer_brings_its_user_and_groups() {
    let node = Node::with(Setup::tables(LENIENT));
    furnish(&node);
    let [own, other] = [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap());
    let x = BASE64_URL_SAFE_NO_PAD.encode(own.public_key());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": x, "kid": "1" }] });
    let issuer = json!({ "issuer": "idp", "audience": "app", "roles_claim": "roles", "keys": keys });
    call(&node, "realm.update", json!(["realm1", { "issuers": [issuer] }]));
    let signed = |pair: &Ed25519KeyPair, claim: &str, value: Value| {
        let mut claims =
            json!({ "iss": "idp", "aud": "app", "exp": 1u64 << 36, "sub": "eve", "roles": ["staff"] });
        claims[claim] = value;
        let parts = [json!({ "alg": "EdDSA", "kid": "1" }), claims];
        let text = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{text}.{}", BASE64_URL_SAFE_NO_PAD.encode(pair.sign(text.as_bytes())))
    };
    let token = signed(&own, "sub", json!("zoe"));
    assert_eq!(await_status(200, || bearing(&node, &token)).text("authid"), "zoe");
    for (token, status) in [
        (token, 200),
        (signed(&own, "roles", json!([])), 403),
        (signed(&own, "aud", json!("other")), 401),
        (signed(&own, "exp", json!(1)), 401),
        (signed(&other, "sub", json!("zoe")), 401),
    ] {
        let answer = curl(&node, "/publish/com.example.news", &["-X", "POST", "--oauth2-bearer", &token]);
        assert_eq!(answer.status, status, "{answer:?}");
    }
}

#[test]
fn a_trusted_proxy_names_the_client_of_each_request() {
    let websocket = "trusted_proxies = [\"127.0.0.0/8\"]".to_owned();
    let node = Node::with(Setup { websocket, ..Setup::default() });
    furnish(&node);
    let source = json!({ "usernames": ["ann"], "cidr": "192.0.2.0/24", "authmethod": "password" });
    call(&node, "source.add", json!(["realm1", source]));
    let mut stream = TcpStream::connect(address(&node)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let basic = base64::prelude::BASE64_STANDARD.encode(ANN);
    for (hops, status) in [("192.0.2.1, 127.0.0.9", "200"), ("192.0.2.1, 198.51.100.7", "401")] {
        let head = "HEAD /basic/me HTTP/1.1\r\nHost: localhost";
        write!(stream, "{head}\r\nAuthorization: Basic {basic}\r\nX-Forwarded-For: {hops}\r\n\r\n").unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        assert_eq!(&Vec::from_iter(lines.take_while(|line| !line.is_empty()))[0][9..12], status);
    }
    eventually("the refusal names client and user", || {
        let rows = admin(&node, "GET", "/console/refusals", &Value::Null).1["rows"].take();
        rows.as_array()?
            .iter()
            .any(|row| row["authid"] == "ann" && row.to_string().contains("198.51.100.7"))
            .then_some(())
    });
}
