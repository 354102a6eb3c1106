//! Roles, long lists and limits of the admin endpoint.

use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use testkit::cluster::Cluster;
use testkit::endpoint::{Endpoint, column, least_query, run};
use testkit::{Client, Node, PATIENCE, Setup, Wire, eventually};

#[test]
fn every_route_refuses_those_who_lack_the_right() {
    let node = Node::with(Setup { admin: "open = false".into(), ..Setup::default() });
    let operator = Endpoint::of(&node);
    operator.done("PUT /realms/own", json!({}));
    let nobody = Endpoint { token: String::new(), ..operator.clone() };
    let viewer = operator.with_token(json!({ "name": "viewer", "role": "viewer" }));
    let tenant = operator.with_token(json!({ "name": "tenant", "realm": "own" }));
    for (template, operation) in operator.operations().filter(|(_, one)| one["security"] != json!([])) {
        let path = template.replace("{realm}", "realm1").replace(['{', '}'], "");
        let request = format!("{path}?{}", least_query(operation));
        let body = match template.as_str() {
            "POST /call" => json!({ "procedure": "signalbox.user.delete", "args": ["realm1", "ann"] }),
            _ if operation["requestBody"].is_null() => Value::Null,
            _ => least_body(operation),
        };
        let status = |who: &Endpoint| who.ask(&request, body.clone()).0;
        assert_eq!(status(&nobody), 401, "{template}");
        if !template.starts_with("GET") && !template.ends_with("/verify") {
            assert_eq!(status(&viewer), 403, "a viewer: {template}");
        }
        // These answer with the part that belongs to the caller's realm.
        let is_filtered = ["GET /me", "GET /realms", "GET /console/realms", "GET /console/events"]
            .contains(&&*template)
            || template.contains("/api_specs")
            || template.contains("/webhooks");
        if !is_filtered {
            assert_eq!(status(&tenant), 403, "another realm's administrator: {template}");
        }
    }
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    for action in ["user.delete", "/reload", "/security", "http_gateway.api.load"] {
        let parts = [action, "token:viewer", "127.0.0.1:", "refused"];
        assert!(audit.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{action}");
    }
    assert!(!(audit + &node.log()).contains(&viewer.token));
}

fn least_body(operation: &Value) -> Value {
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    let keys = schema["required"].as_array().into_iter().flatten().map(|key| key.as_str().unwrap());
    keys.map(|key| {
        (key, if schema["properties"][key]["type"] == "boolean" { json!(true) } else { json!("a") })
    })
    .collect()
}

#[test]
fn the_token_of_a_realm_administers_it_and_ends_with_it() {
    let node = Node::start();
    let operator = Endpoint::of(&node);
    for realm in ["own", "signalbox.admin"] {
        assert!(run(&node, &["token", "add", "tenant", "--realm", realm]).is_err(), "{realm}");
    }
    operator.done("PUT /realms/own", json!({}));
    let token = run(&node, &["token", "add", "tenant", "--realm", "own"]).unwrap().trim().to_owned();
    let tenant = Endpoint { token, ..operator.clone() };
    assert_eq!(tenant.get("/me")["realm"], "own");
    assert_eq!(column(&tenant.get("/realms")["realms"], "name"), ["own"]);
    tenant.done("POST /realms/own/users", json!({ "username": "<b>a/b</b>" }));
    tenant.done("DELETE /realms/own/users/%3Cb%3Ea%2Fb%3C%2Fb%3E", json!(null));
    for name in ["two\nlines", "zero\0byte"] {
        assert_eq!(tenant.ask("POST /realms/own/users", json!({ "username": name })).0, 400);
    }
    operator.done("DELETE /realms/own", json!(null));
    eventually("the token is void", || (tenant.ask("GET /me", json!(null)).0 == 401).then_some(()));
}

#[test]
fn tokens_and_lists_cover_the_cluster() {
    let cluster = Cluster::start(3, "");
    let token = Endpoint::of(&cluster.nodes[0]).with_token(json!({ "name": "ops" })).token;
    let mut clients: Vec<_> = cluster.nodes.iter().map(|node| Client::join(node, Wire::PLAIN)).collect();
    clients.iter_mut().for_each(|client| _ = client.subscribe("com.example.news"));
    for node in &cluster.nodes {
        let endpoint = Endpoint { token: token.clone(), ..Endpoint::of(node) };
        eventually("each node lists all sessions", || {
            let (_, sessions) = endpoint.ask("GET /realms/realm1/sessions", json!(null));
            let (_, topics) = endpoint.ask("GET /realms/realm1/subscriptions?search=NEWS", json!(null));
            let subscribers = topics["subscriptions"][0]["subscribers"].as_array()?;
            (sessions["sessions"].as_array()?.len() == 3 && subscribers.len() == 3).then_some(())
        });
        assert_eq!(column(&endpoint.get("/cluster")["nodes"], "id").len(), 3);
    }
}

/// Each list is longer than its largest page.
#[test]
fn lists_are_paged_and_filtered() {
    let (users, registrations) = (2_000_usize, 150_usize);
    let node = Node::start();
    let endpoint = Endpoint::of(&node);
    let user = |n| {
        let groups = if n == 1_500 { vec!["night"] } else { vec![] };
        json!({ "username": format!("{n:05}"), "enabled": n != 1_700, "groups": groups })
    };
    let all: Vec<_> = (0..users).map(user).collect();
    endpoint.done("POST /security", json!([{ "uri": "big", "groups": [{ "name": "night" }], "users": all }]));
    let names = |query| column(&endpoint.get(&format!("/realms/big/users?{query}")), "username").join(" ");
    assert_eq!(names("limit=99999").split(' ').count(), 1_000);
    assert_eq!(names("limit=2&after=01233"), "01234 01235");
    assert_eq!(names("limit=2&search=999"), "00999 01999");
    assert_eq!([names("group=night"), names("enabled=false")], ["01500", "01700"]);
    assert_eq!(run(&node, &["user", "list", "--realm", "big"]).unwrap().lines().count(), 1 + users);

    for name in ["one", "two"] {
        let source = json!({ "usernames": [name], "cidr": "::1/128", "authmethod": "ticket" });
        endpoint.done("POST /realms/big/users", json!({ "username": name }));
        endpoint.done("POST /realms/big/sources", source);
        endpoint.done("POST /realms/big/groups", json!({ "name": format!("team {name}") }));
        endpoint.done(
            "POST /realms/big/grants",
            json!({ "roles": "all", "permissions": ["wamp.call"], "uri": name }),
        );
        endpoint.done("POST /tokens", json!({ "name": name }));
    }
    for (path, key) in [
        ("/realms/big/sources", "id"),
        ("/realms/big/groups", "name"),
        ("/realms/big/grants", "id"),
        ("/tokens", "name"),
    ] {
        let all = endpoint.get(path);
        let first = column(&all, key)[0].replace(' ', "+");
        assert_eq!(endpoint.get(&format!("{path}?limit=1&after={first}")), json!([all[1]]), "{path}");
        assert_eq!(column(&endpoint.get(&format!("{path}?search=TWO")), key).len(), 1, "{path}");
    }
    assert_eq!(column(&endpoint.get("/realms?after=big")["realms"], "name"), ["realm1"]);

    let mut callees: Vec<_> = (0..10).map(|_| Client::join(&node, Wire::PLAIN)).collect();
    (0..registrations).for_each(|n| _ = callees[n % 10].register(&format!("com.example.p{n}.run")));
    for (search, expected) in [("", registrations), ("7.run", registrations / 10)] {
        let (mut page, mut found) = (json!({ "after": 0, "more": true }), 0);
        while page["more"] == true {
            page = endpoint.get(&format!(
                "/realms/realm1/registrations?limit=60&search={search}&after={}",
                page["after"]
            ));
            found += column(&page["registrations"], "uri").len();
        }
        assert_eq!(found, expected);
    }
}

/// The status line of the answer.
fn exchange(mut stream: &TcpStream, request: &str) -> String {
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    BufReader::new(stream).lines().next().expect("an answer").unwrap()
}

#[test]
fn only_pages_of_the_endpoint_itself_may_change_something() {
    let node = Node::start();
    let token = format!("Authorization: Bearer {}\r\n", node.operator_token());
    for (token, headers, status) in [
        (token.as_str(), "Origin: http://localhost", "200"),
        (&token, "Origin: https://proxy.example\r\nSec-Fetch-Site: same-origin", "200"),
        (&token, "Origin: http://other.example", "403"),
        ("", "Origin: http://localhost", "403"),
    ] {
        let request = format!("PUT /realms/a HTTP/1.1\r\nHost: localhost\r\n{token}{headers}\r\n\r\n");
        let answer = exchange(&TcpStream::connect(node.admin().unwrap()).unwrap(), &request);
        assert!(answer.contains(status), "{headers}: {answer}");
    }
}

#[test]
fn idle_connections_make_room() {
    let node = Node::start();
    let connect = |_| {
        let stream = TcpStream::connect(node.admin().unwrap()).unwrap();
        assert!(exchange(&stream, "HEAD /ping HTTP/1.1\r\nHost: localhost\r\n\r\n").contains("200"));
        stream
    };
    let mut idle: Vec<_> = (0..300).map(connect).collect();
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest was closed");
    // Had the last clients waited for the time-out of idle connections, this one would be closed too.
    idle[60].set_nonblocking(true).unwrap();
    assert_eq!(idle[60].read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
}

#[test]
fn commands_fail_on_a_full_disk_and_not_on_a_closed_pipe() {
    let node = Node::start();
    for command in [&["status"][..], &["user", "list"], &["top"], &["version"], &["config", "default"]] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let output = node.command(command).stdout(full).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{command:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("cannot write standard output"));
        let closed = std::io::pipe().unwrap().1;
        assert!(node.command(command).stdout(closed).status().unwrap().success(), "{command:?}");
    }
}

#[test]
fn query_and_body_both_count() {
    let node = Node::start();
    let operator = Endpoint::of(&node);
    for name in ["ann", "bob"] {
        operator.done("POST /realms/realm1/users", json!({ "username": name }));
    }
    for (body, found, other) in [("{}", "ann", "bob"), (r#"{"search": "bob"}"#, "bob", "ann")] {
        let users = operator.done("GET /realms/realm1/users?search=ann", body.into()).to_string();
        assert!(users.contains(found) && !users.contains(other), "{users}");
    }
}
