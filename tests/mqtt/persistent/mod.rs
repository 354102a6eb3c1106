//! Sessions that outlive their connections, under restarts, moves and limits.

mod control;
mod kills;
mod moves;
mod partitions;
mod queues;
mod restarts;
mod rights;
mod wills;

use crate::mqtt::fixture::tcp;
use codec::mqtt::{Connect, Message, Qos, Reason, Version};
use serde_json::Value;
use testkit::console::operate;
use testkit::mqtt::{Client, persistent};
use testkit::node::{await_end, signal};
use testkit::{Node, eventually};

/// Connects, again while the node says that it is unavailable. Returns whether the session was present.
#[track_caller]
fn attach(node: &Node, connect: &Connect) -> (Client, bool) {
    let (client, connack) = eventually("the session is available", || {
        let answer = Client::connect_with(tcp(node), connect.clone());
        (answer.1.reason != Reason::SERVER_UNAVAILABLE).then_some(answer)
    });
    assert_eq!(connack.reason, Reason::SUCCESS, "{connack:?}");
    (client, connack.session_present)
}

/// A new persistent session with one subscription of QoS 2.
#[track_caller]
fn begin(node: &Node, id: &str, filter: &str) -> Client {
    let (mut client, is_present) = attach(node, &persistent(Version::V5, id));
    assert!(!is_present);
    assert_eq!(client.subscribe(filter, Qos::Two), Reason::GRANTED_QOS_2);
    client
}

#[track_caller]
fn resume(node: &Node, id: &str) -> Client {
    let (client, is_present) = attach(node, &persistent(Version::V5, id));
    assert!(is_present, "the session of {id} is gone");
    client
}

fn clean(node: &Node) -> Client {
    Client::connect(tcp(node), Version::V5, "")
}

/// Publishes with QoS 1 from a clean session.
#[track_caller]
fn publish(node: &Node, topic: &str, payloads: &[&str]) {
    let mut client = clean(node);
    for payload in payloads {
        assert_eq!(client.publish(topic, payload, Qos::One), Reason::SUCCESS);
    }
}

#[track_caller]
fn expect(client: &mut Client, payloads: &[&str]) {
    for payload in payloads {
        assert_eq!(text(&client.message()), *payload);
    }
}

/// Waits until the node has stored all that a persistent client has sent.
fn settle(client: &mut Client) {
    assert_eq!(client.subscribe("settled", Qos::Zero), Reason::SUCCESS);
}

fn text(message: &Message) -> &str {
    str::from_utf8(&message.payload).expect("text")
}

/// `kill -9` of both planes, so that neither sees the other go.
fn kill(node: &mut Node) {
    let data = node.data_pid().expect("the data plane runs");
    signal(data, libc::SIGSTOP);
    node.kill_control();
    signal(data, libc::SIGKILL);
    await_end(data);
}

fn restart(node: &mut Node) {
    kill(node);
    node.start_control();
}

/// The output of a command, if it succeeds.
fn run(node: &Node, arguments: &[&str]) -> Option<String> {
    let output = node.command(arguments).output().unwrap();
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn list(node: &Node) -> Value {
    operate(node, "GET /partitions", &Value::Null)
}

/// Waits until every partition has all its replicas.
fn await_healthy(node: &Node) {
    eventually("all partitions are healthy", || {
        let list = list(node);
        let all = list["partitions"].as_array().filter(|all| !all.is_empty())?;
        all.iter().all(|it| it["health"] == "healthy" && it["moving_to"].is_null()).then_some(())
    });
}
