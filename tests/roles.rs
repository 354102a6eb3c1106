//! Nodes that have only some roles, or none.

use crate::mqtt::fixture::tcp;
use codec::mqtt::{Qos, Reason, Version};
use model::process::status;
use model::roles::Roles;
use serde_json::{Value, json};
use testkit::cluster::{Cluster, get};
use testkit::{Client, Node, Wire, eventually, http, mqtt};

/// Adds a node of one shard.
fn add(cluster: &mut Cluster, roles: &[&str], tags: &[&str]) {
    cluster.add_changed(|setup| {
        setup.roles = Roles::from_names(roles.iter().copied()).expect("known roles");
        setup.tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        setup.cores.truncate(setup.cores.find(',').unwrap_or(usize::MAX));
        if setup.roles.serves_clients() {
            setup.tables += "\n[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:0\"";
        }
    });
}

/// The exit status and all output of a command.
fn run(node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    let output = node.command(arguments).output().expect("the command starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn succeeds(node: &Node, arguments: &[&str]) -> String {
    let (code, text) = run(node, arguments);
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
    text
}

/// Waits until `node` lists the node `id` with this value of a key.
fn await_listed(node: &Node, id: &Value, key: &str, value: &Value) {
    eventually(&format!("a node is listed with {key} {value}"), || {
        let page = get(node, "/cluster");
        page["nodes"].as_array()?.iter().any(|row| row["id"] == *id && row[key] == *value).then_some(())
    });
}

#[test]
fn two_nodes_meet_through_a_seed_that_has_no_data_plane() {
    let mut cluster = Cluster::with_room(3, 1, "");
    add(&mut cluster, &[], &["old"]);
    add(&mut cluster, &Roles::NAMES, &[]);
    add(&mut cluster, &["clients"], &[]);
    cluster.await_members();
    let [seed, first, second] = &mut cluster.nodes[..] else { unreachable!("three were added") };
    assert_eq!((seed.data_pid(), seed.metric("signalbox_role")), (None, 0.0));
    eventually("the seed prints its banner", || seed.log().contains("roles     seed").then_some(()));

    let put = http::request(seed.admin().expect("its address"), "PUT", "/realms/com.example", "");
    let put = put.expect("an answer").body;
    assert!(put.contains("\"in_force\":true"), "{put}");
    assert!(succeeds(seed, &["webhook", "list"]).contains("lacks the role \"bridge\""));
    assert!(!succeeds(first, &["webhook", "list"]).contains("lacks"));
    let [mut subscriber, mut publisher] = [&*first, &*second].map(|node| {
        eventually("the seed's realm can be joined", || {
            let mut client = Client::connect(node, Wire::PLAIN);
            client.send(&json!([1, "com.example", {"roles": {"subscriber": {}}}]));
            (client.recv()[0] == 2).then_some(client)
        })
    });
    subscriber.subscribe("topic");
    eventually("an event crosses", || {
        publisher.publish("topic", &json!([1]));
        subscriber.arrived().pop()
    });

    for arguments in [&["restart", "data"][..], &["session", "list"], &["cluster", "rebalance"]] {
        let (code, text) = run(seed, arguments);
        assert!(code != Some(0) && text.contains("roles need no data plane"), "{arguments:?}: {text}");
    }
    for process in ["data", "bridge"] {
        assert_eq!(run(seed, &[process]).0, Some(status::BAD_CONFIG.into()));
    }

    let id = get(seed, "/cluster")["local"].clone();
    await_listed(first, &id, "roles", &json!([]));
    await_listed(first, &id, "tags", &json!(["old"]));
    let text = std::fs::read_to_string(seed.config_path()).expect("the file");
    std::fs::write(seed.config_path(), text.replace("\"old\"", "\"new\"")).expect("the file");
    let reloaded = succeeds(seed, &["reload"]);
    assert!(
        reloaded.contains("in force: tags") && !reloaded.contains("only the control plane"),
        "{reloaded}"
    );
    await_listed(first, &id, "tags", &json!(["new"]));

    let text = std::fs::read_to_string(second.config_path()).expect("the file");
    let changed = text.replace("[\"clients\"]", "[\"clients\", \"voter\"]");
    std::fs::write(second.config_path(), changed).expect("the file");
    let reloaded = succeeds(second, &["reload"]);
    assert!(reloaded.matches("roles:").count() == 1 && reloaded.contains("the whole node"), "{reloaded}");

    succeeds(seed, &["cluster", "leave"]);
    await_listed(first, &id, "state", &json!("left"));
    seed.terminate();
    assert!(seed.wait().success());
}

#[test]
fn a_node_for_clients_keeps_its_sessions_on_a_node_for_storage() {
    let mut cluster = Cluster::with_room(3, 2, "[partitions]\ncount = 1");
    add(&mut cluster, &["storage"], &[]);
    add(&mut cluster, &["clients"], &["eu"]);
    add(&mut cluster, &["bridge"], &[]);
    cluster.await_members();
    let [storage, front, bridge] = &cluster.nodes[..] else { unreachable!("three were added") };
    assert_eq!(storage.data_pid(), None);
    let listeners = bridge.status()["data_plane"]["listeners"].clone();
    assert!(listeners.as_array().expect("a list").iter().all(|it| it["transport"] == "relay"), "{listeners}");

    let address = tcp(front);
    let connect = || mqtt::Client::connect_with(address, mqtt::persistent(Version::V5, "pump"));
    let mut device = eventually("the session is stored", || {
        let (client, connack) = connect();
        (connack.reason == Reason::SUCCESS).then_some(client)
    });
    device.subscribe("orders", Qos::One);
    device.disconnect();
    let mut publisher = mqtt::Client::connect(address, Version::V5, "office");
    assert_eq!(publisher.publish("orders", "start", Qos::One), Reason::SUCCESS);
    let (mut device, connack) = connect();
    assert!(connack.session_present);
    assert_eq!(device.message().topic, "orders");

    let id = |node| get(node, "/cluster")["local"].as_str().expect("its id").to_owned();
    let plan = eventually("both data planes answer", || {
        let (code, text) = run(bridge, &["cluster", "rebalance", "--dry-run"]);
        (code == Some(0) && text.contains(&id(front))).then_some(text)
    });
    assert!(!plan.contains(&id(bridge)), "{plan}");
    let added = succeeds(front, &["realm", "add", "com.example", "--node-tag", "eu"]);
    assert!(added.contains("no live node with the role \"storage\" has the tag eu"), "{added}");

    // Without storage it stays ready, but does not become so.
    let [storage, front, _] = &mut cluster.nodes[..] else { unreachable!("three were added") };
    storage.terminate();
    storage.wait();
    eventually("it warns", || {
        front.status()["warnings"].to_string().contains("no_storage_node").then_some(())
    });
    assert_eq!(front.status()["ready"], true);
    front.kill_control();
    front.spawn_control();
    eventually("it waits for storage", || {
        let answer = http::get(front.admin()?, "/ready").ok()?;
        (answer.status == 503 && answer.body.contains("the role \"storage\"")).then_some(())
    });
    storage.start_control();
    front.wait_ready();
}
