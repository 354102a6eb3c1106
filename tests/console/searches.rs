//! The console's lists: whole, paged, searched, and closed to those without the right.

use crate::mqtt::fixture;
use codec::mqtt::{Qos, Version};
use serde_json::{Value, json};
use testkit::cluster::Cluster;
use testkit::console::{ask, list, new_token, operate};
use testkit::{Client, Node, Wire, eventually, mqtt};

const SESSIONS: &str = "sessions?realm=realm1";

/// One column of all pages.
fn column(node: &Node, query: &str, name: &str) -> Vec<Value> {
    let (mut values, mut after) = (Vec::new(), String::new());
    loop {
        let whole =
            || Some(list(node, &format!("{query}&after={after}"))).filter(|page| page["partial"] == false);
        let page = eventually("all nodes answer", whole);
        values.extend(page["rows"].as_array().unwrap().iter().map(|row| row[name].clone()));
        let Some(next) = page["next"].as_str() else { return values };
        after = next.replace(' ', "+");
    }
}

fn knock(node: &Node, realm: &str) {
    assert!(Client::with_password(node.address(Wire::PLAIN), realm, "ann", "secret").is_err());
}

#[test]
fn every_node_lists_the_whole_cluster_and_marks_a_list_that_lacks_one() {
    let cluster = Cluster::start(3, "");
    let mut clients: Vec<_> = (0..9).map(|at| Client::join(&cluster.nodes[at % 3], Wire::PLAIN)).collect();
    clients.iter_mut().for_each(|client| _ = client.subscribe("news"));
    let (callee, registration) =
        (clients[1].session, clients[1].ask(json!([64, 0, {"match": "prefix"}, "shop."]))[2].clone());
    let mut ids: Vec<_> = clients.iter().map(|client| client.session).collect();
    ids.sort_unstable();
    knock(&cluster.nodes[2], "nowhere");
    let token = new_token(&cluster.nodes[0], &json!({"name": "ann"}));
    for node in &cluster.nodes {
        eventually("the token holds", || (ask(node, &token, "GET /me", &Value::Null).0 == 200).then_some(()));
        eventually("all are counted", || (column(node, "realms?search=m1", "sessions") == [9]).then_some(()));
        assert_eq!(column(node, &format!("{SESSIONS}&limit=2&search=127.0"), "session"), ids);
        assert_eq!(column(node, &format!("{SESSIONS}&search={callee}"), "session"), [callee]);
        assert_eq!(column(node, &format!("{SESSIONS}&registration={registration}"), "session"), [callee]);
        assert_eq!(column(node, "registrations?realm=realm1&search=shop.cart.add", "uri"), ["shop."]);
        assert!(
            column(node, &format!("registrations?realm=realm1&session={}", clients[4].session), "uri")
                .is_empty()
        );
        assert_eq!(column(node, "subscriptions?realm=realm1", "holders"), [9]);
        assert_eq!(column(node, "refusals?search=nowhere", "reason"), ["there is no realm \"nowhere\" here"]);
    }
    // A stopped process is as silent as one behind a firewall that drops packets.
    // SAFETY: kill takes two numbers and touches no memory of ours.
    unsafe { libc::kill(cluster.nodes[2].data_pid().unwrap().cast_signed(), libc::SIGSTOP) };
    let page = eventually("a node is missed", || {
        Some(list(&cluster.nodes[0], SESSIONS)).filter(|page| page["partial"] == true)
    });
    assert_eq!(page["rows"].as_array().unwrap().len(), 6);
}

#[test]
fn ten_thousand_registrations_are_searched_and_paged_by_uri() {
    let node = Node::start();
    let mut uris: Vec<_> = (0..10_000).map(|number| format!("shop.p{number}")).collect();
    let register = |uris: &[String]| {
        let mut client = Client::join(&node, Wire::PLAIN);
        uris.iter().for_each(|uri| _ = client.request(json!([64, 0, {}, uri])));
        uris.iter().for_each(|_| assert_eq!(client.recv()[0], 65));
        client
    };
    let _callees: Vec<_> = uris.chunks(500).map(register).collect();
    let page = list(&node, "registrations?realm=realm1&limit=99999");
    assert_eq!(page["rows"].as_array().unwrap().len(), 50);
    assert_eq!(page["checked"], 10_000);
    assert_eq!(column(&node, "registrations?realm=realm1&sort=holders", "holders"), [1; 200]);
    uris.retain(|uri| uri.contains("p77"));
    uris.sort();
    assert_eq!(column(&node, "registrations?realm=realm1&search=p77&limit=12", "uri"), uris);
}

#[test]
fn refusals_are_bounded_and_equal_ones_are_counted() {
    let node = Node::start();
    (0..300).for_each(|number| knock(&node, &format!("realm.{number}")));
    (0..20).for_each(|_| knock(&node, "again"));
    let reasons = column(&node, "refusals?limit=50", "reason");
    assert!((64..=64 * node.setup.shards()).contains(&reasons.len()), "{}", reasons.len());
    assert_eq!(reasons[0], "there is no realm \"again\" here");
    let times = column(&node, "refusals?search=again", "times");
    assert!(times.len() <= node.setup.shards() && times.iter().filter_map(Value::as_u64).sum::<u64>() == 20);
}

#[test]
fn viewers_change_nothing_and_tenants_see_their_own_realm_only() {
    let node = Node::start();
    operate(&node, "PUT /realms/shop", &json!({}));
    let client = Client::join(&node, Wire::PLAIN);
    let viewer = new_token(&node, &json!({"name": "viewer", "role": "viewer"}));
    let tenant = new_token(&node, &json!({"name": "tenant", "realm": "shop"}));
    for subject in ["sessions", "registrations", "subscriptions", "refusals"] {
        let request =
            format!("GET /console/{subject}{}", if subject == "refusals" { "" } else { "?realm=realm1" });
        let statuses = ["", &viewer, &tenant].map(|token| ask(&node, token, &request, &Value::Null).0);
        assert_eq!(statuses, [401, 200, 403], "{subject}");
    }
    assert_eq!(column(&node, "realms?limit=1", "name"), ["realm1", "shop"]);
    let (_, own) = ask(&node, &tenant, "GET /console/realms", &Value::Null);
    assert!(own["rows"][0]["name"] == "shop" && own["rows"][1].is_null(), "{own}");
    let end = json!({"procedure": "signalbox.session.kill", "args": ["realm1"], "kwargs": {"session": client.session}});
    assert_eq!([&viewer, &tenant].map(|token| ask(&node, token, "POST /call", &end).0), [403, 403]);
    assert_eq!(column(&node, SESSIONS, "session"), [client.session]);
    for (terms, status) in
        [("realm=none".to_owned(), 404), (format!("realm=shop&search={}", "x".repeat(2_000)), 400)]
    {
        assert_eq!(ask(&node, &viewer, &format!("GET /console/sessions?{terms}"), &Value::Null).0, status);
    }
}

#[test]
fn subscriptions_are_found_as_mqtt_spells_them() {
    let node = fixture::node("");
    let mut client = Client::join(&node, Wire::PLAIN);
    client.ask(json!([32, 0, { "match": "wildcard" }, "sensors..temp"]));
    client.subscribe("plain/slash");
    let mut device = mqtt::Client::connect(fixture::tcp(&node), Version::V311, "device");
    device.subscribe("+/living room/v1.2", Qos::Zero);
    for search in ["%2B/living+room/v1.2", "home/living+room/v1.2", "room/v1", "v1.2"] {
        let found = column(&node, &format!("subscriptions?realm=realm1&search={search}"), "mqtt");
        assert_eq!(found, ["+/living room/v1.2"], "{search}");
    }
    for (search, uri) in [
        ("sensors/%2B/temp", "sensors..temp"),
        ("sensors/2/temp", "sensors..temp"),
        ("plain/s", "plain/slash"),
    ] {
        assert_eq!(column(&node, &format!("subscriptions?realm=realm1&search={search}"), "uri"), [uri]);
    }
}
