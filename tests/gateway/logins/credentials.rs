//! Passwords, tickets and API keys.

use super::*;
use crate::support::{PATIENCE, Setup};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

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
