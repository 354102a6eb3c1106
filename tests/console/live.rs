//! The console's stream of events.

use serde_json::{Value, json};
use testkit::console::{Events, new_token, operate};
use testkit::{Client, Node, Wire, eventually, http};

#[test]
fn clients_that_are_no_browsers_get_the_released_start_page() {
    let node = Node::start();
    let admin = node.admin().unwrap();
    let released = "Signalbox. See /ping, /ready, /metrics, /status, /realms and /cluster.\n";
    assert_eq!(http::get(admin, "/").unwrap().body, released);
    assert_eq!(http::get(admin, "/console/assets/0.0.0/main.js").unwrap().status, 404);
    eventually("the banner names it", || {
        node.log().contains(&format!("console   http://{admin}/")).then_some(())
    });
}

#[test]
fn a_later_viewer_gets_the_samples_that_an_earlier_one_saw() {
    let node = Node::start();
    let mut events = Events::open(&node, &node.operator_token()).unwrap();
    let (_, hello) = events.next().unwrap();
    let received = hello["columns"].as_array().unwrap().iter().position(|name| name == "received").unwrap();
    let mut client = Client::join(&node, Wire::PLAIN);
    let sample = eventually("a core receives messages", || {
        (0..100).for_each(|_| client.publish("a.b", &json!([])));
        let (_, sample) = events.next().unwrap();
        sample["cores"].as_array()?.iter().any(|core| core[received].as_u64() > Some(0)).then_some(sample)
    });
    eventually("the node and its cores have a load", || {
        let load = &events.next().unwrap().1["nodes"][0]["load"];
        let cores = load["cores"].as_array()?.iter().filter(|core| core[received].is_number()).count();
        (load["sessions"] == 1 && load["received"].is_number() && cores == node.setup.shards()).then_some(())
    });
    let (name, history) = Events::open(&node, &node.operator_token()).unwrap().nth(1).unwrap();
    assert!(name == "history" && history.as_array().unwrap().contains(&sample), "{history}");
}

#[test]
fn streams_are_bounded_and_end_with_their_token() {
    let node = Node::start();
    assert_eq!(Events::open(&node, "wrong").err(), Some(401));
    let tenant = new_token(&node, &json!({"name": "tenant", "realm": "realm1"}));
    let mut streams: Vec<_> = (0..32).map(|_| Events::open(&node, &tenant).unwrap()).collect();
    assert_eq!(Events::open(&node, &tenant).err(), Some(429));
    let _operator = Events::open(&node, &node.operator_token()).expect("operators have their own places");
    streams.pop();
    let mut stream = eventually("a place is free", || Events::open(&node, &tenant).ok());
    assert_eq!(stream.next().unwrap().0, "hello");
    operate(&node, "DELETE /tokens/tenant", &Value::Null);
    eventually("the stream ends", || {
        stream
            .next()
            .inspect(|(name, _)| assert_eq!(name, "", "a tenant sees no figures"))
            .is_none()
            .then_some(())
    });
}
