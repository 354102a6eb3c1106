//! Locks and the store `raft` through WAMP sessions on several nodes.

use crate::coordination::fixture::{kill, leader, three, three_with};
use serde_json::{Value, json};
use testkit::node::signal;
use testkit::{Client, Node, Wire, eventually};

#[test]
fn locked_sections_on_all_nodes_lose_no_update_and_a_watch_on_a_non_voter_sees_each() {
    let mut cluster = three_with("voters_max = 3\nstandbys_max = 0\n");
    cluster.add();
    let mut clients: Vec<_> = cluster.nodes.iter().map(join).collect();
    let mut watcher = join(&cluster.nodes[3]);
    let watch = watcher.request(json!([48, 0, {"receive_progress": true}, "signalbox.kv.watch", ["count"]]));
    assert_eq!(watcher.reply(watch)[3][0]["changes"], json!([]));
    std::thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| (0..10).for_each(|_| increment(client)));
        }
    });
    let mut seen = Vec::new();
    while seen.len() < 40 {
        let result = watcher.reply(watch);
        seen.extend(result[3][0]["changes"].as_array().unwrap().iter().map(|change| change["value"].clone()));
    }
    assert_eq!(seen, (1..=40).collect::<Vec<_>>());
}

#[test]
fn a_lock_outlives_its_control_plane_but_not_its_session_data_plane_or_node() {
    let mut cluster = three();
    let last = leader(&cluster.nodes);
    cluster.nodes.swap(last, 2);
    let [mut first, mut second, mut third] = [0, 1, 2].map(|at| join(&cluster.nodes[at]));
    let token = acquire(&mut first);
    cluster.nodes[0].kill_control();
    cluster.nodes[0].start_control();
    cluster.nodes[0].wait_ready();
    let mut fourth = join(&cluster.nodes[0]);
    assert_eq!(call(&mut fourth, "lock.check", json!(["job", token]), json!({}))["valid"], true);
    drop(first);
    acquire(&mut second);
    cluster.nodes[1].kill_data();
    let token = acquire(&mut third);
    kill(&mut cluster.nodes[2]);
    leader(&cluster.nodes[..2]);
    assert!(acquire(&mut fourth) > token);
    let stale =
        json!([48, 0, {}, "signalbox.kv.put", ["count", 1], {"lock": {"name": "job", "token": token}}]);
    assert_eq!(fourth.ask_error(stale), "signalbox.error.stale_token");
}

#[test]
fn a_data_plane_that_hangs_loses_its_locks_and_names_and_tells_their_holders_afterwards() {
    let mut cluster = three();
    let [mut first, mut second] = [0, 1].map(|at| join(&cluster.nodes[at]));
    let losses = ["signalbox.lock.lost", "signalbox.name.revoked"].map(|topic| first.subscribe(topic));
    let token = acquire(&mut first);
    let register = json!([48, 0, {}, "signalbox.name.register", ["billing"], {"scope": "consistent"}]);
    assert_eq!(first.ask(register.clone())[0], 50);
    let pid = cluster.nodes[0].data_pid().unwrap();
    signal(pid, libc::SIGSTOP);
    assert!(acquire(&mut second) > token);
    eventually("the name is free", || (second.ask(register.clone())[0] == 50).then_some(()));
    signal(pid, libc::SIGCONT);
    for subscription in losses {
        let event = first.take("a loss", |message| message[0] == 36 && message[1] == subscription);
        assert_eq!(event[4][0]["reason"], "cut_off");
    }
    cluster.nodes[0].wait_ready();
    assert_eq!(call(&mut first, "lock.acquire", json!(["other"]), json!({}))["acquired"], true);
}

fn increment(client: &mut Client) {
    let lock = json!({"name": "job", "token": acquire(client)});
    let count = call(client, "kv.get", json!(["count"]), json!({}))["value"].as_u64().unwrap_or(0);
    call(client, "kv.put", json!(["count", count + 1]), json!({"lock": lock}));
    assert_eq!(call(client, "lock.release", json!([]), lock)["released"], true);
}

fn acquire(client: &mut Client) -> u64 {
    eventually("the lock is acquired", || {
        call(client, "lock.acquire", json!(["job"]), json!({"wait_ms": 3_000}))["token"].as_u64()
    })
}

fn join(node: &Node) -> Client {
    let mut client = Client::join(node, Wire::all().next().expect("a wire"));
    call(&mut client, "kv.info", json!([]), json!({}));
    client
}

/// Repeats a call while it is refused as not done.
fn call(client: &mut Client, procedure: &str, args: Value, kwargs: Value) -> Value {
    let answer = eventually("the core is available", || {
        let answer = client.ask(json!([48, 0, {}, format!("signalbox.{procedure}"), args, kwargs]));
        (answer[4] != "signalbox.error.unavailable").then_some(answer)
    });
    assert_eq!(answer[0], 50, "{procedure}: {answer}");
    answer[3][0].clone()
}
