//! Retained events survive kills and orderly stops of real nodes.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use testkit::{Client, Node, Wire};

/// The last number of each topic.
type Numbers = BTreeMap<String, u64>;

/// Subscribes at once and collects retained events until it has each of `topics`. There may be others, which
/// were stored but not acknowledged.
fn retained(node: &Node, topics: impl IntoIterator<Item = String>) -> Numbers {
    let mut client = Client::join(node, Wire::PLAIN);
    let answer = client.ask(json!([32, 0, {"match": "prefix", "get_retained": true}, "com.retained"]));
    assert_eq!(answer[0], 33, "{answer}");
    let event = |event: Value| {
        let topic = event[3]["topic"].as_str().expect("the topic of a retained event").to_owned();
        (topic, event[4][0].as_u64().expect("a number"))
    };
    let (mut missing, mut found): (BTreeSet<_>, _) = (topics.into_iter().collect(), Numbers::new());
    while !missing.is_empty() {
        let (topic, number) = event(client.event());
        missing.remove(&topic);
        found.insert(topic, number);
    }
    found
}

#[test]
fn what_was_acknowledged_is_retained_after_a_kill() {
    let (mut node, mut acknowledged, mut number) = (Node::start(), Numbers::new(), 0);
    for acknowledgements in [1, 9, 150, 700] {
        let mut client = Client::join(&node, Wire::PLAIN);
        let mut under_way = BTreeMap::new();
        for _ in 0..1_000 {
            number += 1;
            // Some topics are put again while they are on their way to the store.
            let topic = format!("com.retained.t{}", number * 7_919 % 331);
            let options = json!({"retain": true, "acknowledge": true});
            under_way.insert(client.request(json!([16, 0, options, topic, [number]])), (topic, number));
        }
        let mut published: Vec<Value> =
            (0..acknowledgements).map(|_| client.take("PUBLISHED", |message| message[0] == 17)).collect();
        node.kill_control();
        node.kill_data();
        published.extend(client.end().messages);
        for message in published {
            let request = message[1].as_u64().expect("a request");
            let (topic, number) = under_way.remove(&request).expect("each is answered once");
            let last = acknowledged.entry(topic).or_default();
            *last = number.max(*last);
        }
        node.start_control();
        let retained = retained(&node, acknowledged.keys().cloned());
        for (topic, number) in &acknowledged {
            let kept = retained[topic];
            assert!(kept >= *number, "{topic}: {number} was acknowledged, {kept} is there");
        }
    }
}

#[test]
fn an_orderly_stop_loses_nothing_that_topics_retain() {
    const TOPICS: usize = 5_000;
    let mut node = Node::start();
    let mut client = Client::join(&node, Wire::PLAIN);
    for number in 0..TOPICS {
        client.request(json!([16, 0, {"retain": true}, format!("com.retained.t{number}"), [number]]));
    }
    // The node has read all of them.
    client.publish_acknowledged("com.other", &json!([]));
    node.terminate();
    client.end();
    assert_eq!(node.wait().code(), Some(0));
    node.start_control();
    let retained = retained(&node, (0..TOPICS).map(|number| format!("com.retained.t{number}")));
    assert_eq!(retained.len(), TOPICS);
    assert!(retained.iter().all(|(topic, number)| *topic == format!("com.retained.t{number}")));
}
