//! Events to a URL.

use super::server::{Act, Seen, Server, answer, by_path};
use super::{reload, run, signal_bridge, start};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::hmac;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use testkit::cluster::Cluster;
use testkit::endpoint::Endpoint;
use testkit::tls::Folder;
use testkit::{Client, Node, Wire, eventually, http};

fn webhook(name: &str, url: &str, keys: &str) -> String {
    format!(
        "[[webhook]]\nname = '{name}'\ntopic = 'order.'\nmatch = 'prefix'\nurl = '{url}'\nretry_wait = '1ms'\n{keys}\n"
    )
}

fn admin(node: &Node, method: &str, path: &str, body: &str) -> (u16, Value) {
    let answer = http::request_as(node.admin().unwrap(), &node.operator_token(), method, path, body).unwrap();
    (answer.status, serde_json::from_str(&answer.body).unwrap_or_default())
}

fn summary(node: &Node, index: usize) -> Value {
    admin(node, "GET", "/webhooks", "").1["webhooks"][index].clone()
}

fn await_field(node: &Node, index: usize, key: &str, value: impl Into<Value>) {
    let value = value.into();
    eventually(&format!("{key} is {value}"), || (summary(node, index)[key] == value).then_some(()));
}

fn publish(client: &mut Client, numbers: Range<u64>) {
    numbers.for_each(|number| _ = client.publish_acknowledged("order.paid", &json!([number])));
}

fn numbers(seen: &[Seen]) -> Vec<u64> {
    seen.iter().map(|seen| seen.json()["data"]["args"][0].as_u64().unwrap()).collect()
}

#[test]
fn the_status_counts_even_if_the_body_breaks_off() {
    let server = Server::start(|_| Act::Last("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"));
    let (node, mut client) = start(&webhook("orders", &server.url, ""));
    await_field(&node, 0, "state", "sending");
    publish(&mut client, 0..2);
    assert_eq!(numbers(&server.take(2)), [0, 1]);
}

#[test]
fn events_arrive_in_order_with_two_signatures_and_only_2xx_counts() {
    let count = AtomicUsize::new(0);
    let server =
        Server::start(move |_| answer(*[404, 500, 302].get(count.fetch_add(1, SeqCst)).unwrap_or(&202), ""));
    let (folder, keys) = (Folder::new(), [[1; 32], [2; 32]]);
    let secrets = keys.map(|key| {
        let file = folder.write(&key[0].to_string(), &format!("whsec_{}\n", BASE64_STANDARD.encode(key)));
        format!("${{file:{}}}", file.display())
    });
    let (node, mut client) = start(&webhook("a", &server.url, &format!("secrets = {secrets:?}")));
    await_field(&node, 0, "state", "sending");
    publish(&mut client, 0..4);
    let seen = server.take(7);
    assert_eq!(numbers(&seen), [0, 0, 0, 0, 1, 2, 3]);
    assert_eq!(seen[0].json()["type"], "order.paid");
    let id = |index: usize| &seen[index].headers["webhook-id"];
    assert!(id(0) == id(3) && id(3) != id(4));
    for Seen { headers, body, .. } in &seen {
        let signed = format!("{}.{}.{body}", headers["webhook-id"], headers["webhook-timestamp"]);
        let tags = keys.map(|key| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), signed.as_bytes()));
        let [old, new] = tags.map(|tag| BASE64_STANDARD.encode(tag));
        assert_eq!(headers["webhook-signature"], format!("v1,{old} v1,{new}"));
    }
    await_field(&node, 0, "delivered", 4);
}

#[test]
fn failed_events_are_bounded_kept_listed_and_sent_again() {
    let server = Server::start(by_path);
    let (node, mut client) =
        start(&webhook("a", &format!("{}/404", server.url), "retries = 1\nfailed_max = '12KiB'"));
    await_field(&node, 0, "state", "sending");
    publish(&mut client, 0..5);
    await_field(&node, 0, "dropped", 2);
    assert_eq!(server.take(10).len(), 10);
    std::fs::write(node.data_dir().join("webhooks/a/1.json"), "{\"id\"").unwrap();
    signal_bridge(&node, Signal::KILL);
    await_field(&node, 0, "failed", 3);

    // It checks the bridge's answers against their schemas.
    let endpoint = Endpoint::of(&node);
    assert_eq!(endpoint.get("/webhooks")["webhooks"][0]["failed"], 3);
    let list = |query: &str| endpoint.get(&format!("/webhooks/a/failed?{query}"));
    let page = list("limit=2");
    let attempt = &page["failed"][0]["attempts"][1];
    assert!(page["more"] == true && attempt["status"] == 404 && attempt["answer"] == r#"{"n":1}"#, "{page}");
    for (query, count) in [
        (&*format!("after={}", page["after"]), 1),
        ("status=404", 3),
        ("status=500", 0),
        (&format!("since={}", page["failed"][0]["time"].as_str().unwrap()), 3),
        ("since=2999-01-01T00:00:00Z", 0),
        ("until=2001-01-01T00:00:00Z", 0),
    ] {
        assert_eq!(list(query)["failed"].as_array().unwrap().len(), count, "{query}");
    }
    assert_eq!(admin(&node, "GET", "/webhooks/b/failed", "").0, 404);
    assert_eq!(admin(&node, "POST", "/webhooks/a/resend", r#"{"ids": 1}"#).0, 400);
    assert_eq!(run(&node, &["webhook", "failed", "a"]).matches("404 Not Found").count(), 3);
    assert!(run(&node, &["webhook", "list"]).contains(&server.url));

    reload(&node, |text| text.replace("/404", "/200"));
    assert_eq!(endpoint.done("POST /webhooks/a/resend", json!({ "id": page["after"] }))["queued"], 1);
    await_field(&node, 0, "failed", 2);
    run(&node, &["webhook", "resend", "a"]);
    await_field(&node, 0, "failed", 0);
    assert_eq!(numbers(&server.take(3)), [3, 2, 4]);
}

#[test]
fn a_receiver_that_never_answers_holds_up_nobody_and_a_stop_saves_its_queue() {
    let (silent, server) = (Server::start(by_path), Server::start(by_path));
    let stuck = webhook("a", &format!("{}/hang", silent.url), "timeout = '1h'\nqueue_max = '1KiB'");
    let (node, mut client) = start(&(stuck + &webhook("b", &server.url, "")));
    (0..2).for_each(|index| await_field(&node, index, "state", "sending"));
    publish(&mut client, 0..1);
    silent.take(1);
    let mut subscriber = Client::join(&node, Wire::PLAIN);
    subscriber.subscribe("order.paid");
    publish(&mut client, 1..30);
    (1..30).for_each(|number| assert_eq!(subscriber.event()[4][0], number));
    assert_eq!(numbers(&server.take(30)), Vec::from_iter(0..30));
    await_field(&node, 0, "failed", 26);
    assert_eq!(summary(&node, 0)["queued"], 4);
    signal_bridge(&node, Signal::TERM);
    await_field(&node, 0, "failed", 30);
}

#[test]
fn one_node_of_a_cluster_sends_and_another_takes_over() {
    let server = Server::start(by_path);
    let mut cluster = Cluster::start(2, &webhook("a", &server.url, ""));
    let sender = eventually("one sender", || {
        let states = [0, 1].map(|index| summary(&cluster.nodes[index], 0)["state"].clone());
        (0..2).find(|index| states[*index] == "sending" && states[1 - index] == "standby")
    });
    let mut client = Client::join(&cluster.nodes[1 - sender], Wire::PLAIN);
    publish(&mut client, 0..10);
    let mut seen = server.take(10);
    publish(&mut Client::join(&cluster.nodes[sender], Wire::PLAIN), 10..20);
    seen.extend(server.take(10));
    assert_eq!(numbers(&seen), Vec::from_iter(0..20));

    cluster.nodes[sender].terminate();
    assert!(cluster.nodes[sender].wait().success());
    await_field(&cluster.nodes[1 - sender], 0, "state", "sending");
    publish(&mut client, 20..30);
    while numbers(&seen).last() != Some(&29) {
        seen.extend(server.take(1));
    }
    let by_id: BTreeMap<_, _> = seen.iter().map(|it| &it.headers["webhook-id"]).zip(numbers(&seen)).collect();
    assert_eq!(by_id.len(), 30, "repeated events keep their ids");
}

#[test]
fn the_token_of_a_realm_reaches_its_own_webhooks_only() {
    let server = Server::start(by_path);
    let (node, _) = start(&webhook("orders", &server.url, ""));
    await_field(&node, 0, "state", "sending");
    admin(&node, "PUT", "/realms/other", "{}");
    for (realm, status) in [("realm1", 200), ("other", 404)] {
        let token = run(&node, &["token", "add", realm, "--realm", realm]);
        let ask =
            |method, path| http::request_as(node.admin().unwrap(), token.trim(), method, path, "").unwrap();
        let list = ask("GET", "/webhooks");
        assert_eq!((list.status, list.body.contains("orders")), (200, status == 200), "{list:?}");
        assert_eq!(ask("GET", "/webhooks/orders/failed").status, status);
        assert_eq!(ask("POST", "/webhooks/orders/resend").status, status);
    }
}
