//! Groups on nodes without a Raft group.

use crate::coordination::fixture::kill;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use testkit::cluster::Cluster;
use testkit::node::signal;
use testkit::{Client, Node, Wire, eventually};

#[test]
fn a_session_is_a_member_until_it_has_left_as_often_as_it_joined() {
    let node = Node::start();
    let mut client = Client::join(&node, Wire::PLAIN);
    assert_eq!(call(&mut client, "join", json!([["a", "b", "a"]])), json!({"joins": {"a": 2, "b": 1}}));
    assert_eq!(call(&mut client, "members", json!(["a"]))["items"][0]["joins"], 2);
    assert_eq!(call(&mut client, "leave", json!([["a", "b", "c"]])), json!({"joins": {"a": 1, "b": 0}}));
    assert_eq!(call(&mut client, "which", json!([]))["items"], json!([{"group": "a", "members": 1}]));
    call(&mut client, "leave", json!(["a"]));
    assert_eq!(client.ask_error(message("leave", json!(["a"]))), "signalbox.error.not_found");

    for bad in [json!([]), json!([7]), json!([""]), json!([["a", "b c"]]), json!(["x".repeat(513)])] {
        for verb in ["join", "leave", "broadcast", "members"] {
            assert_eq!(client.ask_error(message(verb, bad.clone())), "wamp.error.invalid_argument");
        }
    }
    assert_eq!(call(&mut client, "which", json!([]))["items"], json!([]));
    let by_keyword = client.ask(json!([48, 0, {}, "signalbox.group.broadcast", [], {"group": "a"}]));
    assert!(by_keyword.to_string().contains("by position"), "{by_keyword}");
    let longest = format!("{}{}", "a.".repeat(125), "x".repeat(262));
    (0..16).for_each(|_| _ = call(&mut client, "join", json!([vec![&longest; 64]])));
    assert_eq!(client.ask_error(message("join", json!(["b"]))), "signalbox.error.too_many_requests");
    assert_eq!(call(&mut client, "members", json!([longest]))["items"][0]["joins"], 1_024);
    assert_eq!(node.metric("signalbox_groups"), 1.0);
    assert_eq!(node.metric("signalbox_group_joins_total"), 1_027.0);
    assert_eq!(node.metric("signalbox_group_leaves_total"), 3.0);
}

#[test]
fn a_broadcast_reaches_each_member_once_and_nobody_else() {
    let cluster = Cluster::start(3, "");
    let mut outsiders: Vec<_> = cluster.nodes.iter().map(|node| Client::join(node, Wire::PLAIN)).collect();
    for outsider in &mut outsiders {
        assert_eq!(outsider.ask(json!([32, 0, {"match": "prefix"}, "wamp.group."]))[0], 33);
        call(outsider, "join", json!(["others"]));
    }
    let all = cluster.nodes.iter().flat_map(|node| Wire::all().map(move |wire| member(node, wire)));
    let mut members: Vec<_> = all.collect();
    let mut sender = Client::join(&cluster.nodes[0], Wire::PLAIN);
    await_reach(&mut sender, "g", &mut members);
    await_reach(&mut sender, "others", &mut outsiders);
    eventually("all are listed", || (listed(&mut sender).len() == 27).then_some(()));
    let local = sender.ask(json!([48, 0, {}, "signalbox.group.members", ["g"], {"local": true}]));
    assert_eq!(local[3][0]["items"].as_array().unwrap().len(), 9);

    let forged = json!([16, 0, {"acknowledge": true}, "wamp.group.g", ["g", 0]]);
    assert_eq!(sender.ask_error(forged), "wamp.error.invalid_uri");
    call(&mut sender, "broadcast_local", json!(["g", 1]));
    call(&mut sender, "broadcast", json!(["g", 2]));
    call(&mut sender, "broadcast", json!(["g", 3]));
    call(&mut sender, "broadcast", json!(["others", 4]));
    for (at, member) in members.iter_mut().enumerate() {
        (if at < 9 { 1 } else { 2 }..=3).for_each(|number| assert_eq!(heard(member), json!(["g", number])));
    }
    outsiders.iter_mut().for_each(|outsider| assert_eq!(heard(outsider), json!(["others", 4])));
}

#[test]
fn a_monitor_that_begins_in_a_storm_ends_with_the_members() {
    let cluster = Cluster::start(2, "");
    let mut clients: Vec<_> = (0..8).map(|at| Client::join(&cluster.nodes[at % 2], Wire::PLAIN)).collect();
    let mut monitors = Vec::new();
    for round in 0..60 {
        for client in &mut clients {
            client.request(message(if round % 3 == 2 { "leave" } else { "join" }, json!(["g"])));
        }
        monitors.extend((round % 10 == 5).then(|| Monitor::open(&cluster.nodes[0])));
    }
    clients.truncate(5);
    for monitor in &mut monitors {
        monitor.until(|view| view.values().eq(&[20; 5]));
        eventually("the list is the same", || (listed(&mut clients[1]) == monitor.view).then_some(()));
    }
}

#[test]
fn members_outlast_their_control_plane_return_with_their_node_and_die_with_it() {
    let mut cluster = Cluster::start(2, "");
    let mut members = [0; 2].map(|_| member(&cluster.nodes[1], Wire::PLAIN));
    let mut monitor = Monitor::open(&cluster.nodes[0]);
    let mut sender = Client::join(&cluster.nodes[0], Wire::PLAIN);
    monitor.until(|view| view.len() == 2);
    await_reach(&mut sender, "g", &mut members);

    let ([mut stays, leaves], node) = (members, &mut cluster.nodes[1]);
    node.kill_control();
    drop(leaves);
    call(&mut stays, "join", json!(["g"]));
    call(&mut sender, "broadcast", json!(["g", 1]));
    assert_eq!(heard(&mut stays), json!(["g", 1]));
    node.start_control();
    monitor.until(|view| view.values().eq(&[3]));
    eventually("its node lists the member", || (listed(&mut stays) == monitor.view).then_some(()));

    let pids = [node.control_pid(), node.data_pid().unwrap()];
    pids.iter().for_each(|pid| signal(*pid, libc::SIGSTOP));
    monitor.until(View::is_empty);
    pids.iter().for_each(|pid| signal(*pid, libc::SIGCONT));
    monitor.until(|view| view.values().eq(&[3]));
    kill(node);
    monitor.until(View::is_empty);
}

/// Joins by session.
type View = BTreeMap<u64, u64>;

struct Monitor {
    client: Client,
    request: u64,
    view: View,
}

impl Monitor {
    fn open(node: &Node) -> Self {
        let mut client = Client::join(node, Wire::PLAIN);
        let request =
            client.request(json!([48, 0, {"receive_progress": true}, "signalbox.group.monitor", ["g"]]));
        let view = view(&client.reply(request)[3][0]["members"]);
        Self { client, request, view }
    }

    fn until(&mut self, suits: impl Fn(&View) -> bool) {
        while !suits(&self.view) {
            for change in self.client.reply(self.request)[3][0]["changes"].as_array().unwrap() {
                let joins = self.view.entry(change["session"].as_u64().unwrap()).or_default();
                *joins = if change["type"] == "joined" { *joins + 1 } else { *joins - 1 };
                assert_eq!(change["joins"], *joins);
            }
            self.view.retain(|_, joins| *joins > 0);
        }
    }
}

/// A session that has joined `g` twice.
fn member(node: &Node, wire: Wire) -> Client {
    let mut client = Client::join(node, wire);
    client.subscribe("wamp.group.g");
    call(&mut client, "join", json!([["g", "g"]]));
    client
}

/// Sends probes, which are broadcasts without a number, until the routes have spread.
fn await_reach(sender: &mut Client, group: &str, members: &mut [Client]) {
    for member in members {
        eventually("a probe arrives", || {
            call(sender, "broadcast", json!([group]));
            member.arrived().pop()
        });
    }
}

fn heard(client: &mut Client) -> Value {
    client.take("a broadcast", |message| message[0] == 36 && message[4][1].is_number())[4].take()
}

fn listed(client: &mut Client) -> View {
    view(&client.ask(message("members", json!(["g"])))[3][0]["items"])
}

fn view(rows: &Value) -> View {
    let rows = rows.as_array().into_iter().flatten();
    rows.filter_map(|row| row["session"].as_u64().zip(row["joins"].as_u64())).collect()
}

fn call(client: &mut Client, verb: &str, args: Value) -> Value {
    let mut answer = client.ask(message(verb, args));
    assert_eq!(answer[0], 50, "{answer}");
    answer[3][0].take()
}

fn message(verb: &str, args: Value) -> Value {
    json!([48, 0, {}, format!("signalbox.group.{verb}"), args])
}
