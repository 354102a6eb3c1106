//! The Raft group as operators meet it: forming, restarts, lost nodes and bad disks.

use crate::coordination::fixture::{await_voters, kill, leader, single, status, three, three_with};
use model::config::Config;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use testkit::cluster::{Cluster, get};
use testkit::{Client, Node, Wire, eventually, http};

#[test]
fn without_the_key_there_is_no_raft_group_and_its_metrics_are_zero() {
    for node in Cluster::start(2, "").nodes.iter().chain([&Node::start()]) {
        assert!(run(node, "consensus status").unwrap().contains("consensus.bootstrap_expect"));
        assert!(run(node, "consensus transfer").unwrap_err().contains("consensus.bootstrap_expect"));
        assert!(page(node, "/metrics").body.contains("\nsignalbox_consensus_leader_changes_total 0\n"));
        assert!(page(node, "/livez").body.contains("raft.last_contact off\n"));
        assert!(!log_file(node).exists());
    }
}

#[test]
fn settings_that_cannot_work_are_refused() {
    for (keys, allowed) in [
        ("bootstrap_expect = 3", "cluster.discovery"),
        ("bootstrap_expect = 1\neligible = false", "consensus.eligible"),
        ("voters_max = 4", "1, 3 or 5"),
        ("election_timeout = \"300ms\"", "a third"),
    ] {
        let error = Config::parse(&format!("[consensus]\n{keys}"), Path::new("a")).unwrap_err().to_string();
        assert!(error.contains(allowed), "{error}");
    }
}

#[test]
fn three_nodes_form_a_raft_group_and_show_it() {
    let mut cluster = Cluster::start(3, "[consensus]\nbootstrap_expect = 3");
    await_voters(&cluster.nodes, 3);
    for node in &cluster.nodes {
        eventually("/cluster has the roles", || {
            let page = get(node, "/cluster");
            let mut roles: Vec<_> =
                page["nodes"].as_array()?.iter().filter_map(|row| row["consensus_role"].as_str()).collect();
            roles.sort_unstable();
            let is_current =
                page["consensus"]["term"].as_u64()? > 0 && page["nodes"][0]["consensus_lag"] == 0;
            (is_current && roles == ["leader", "voter", "voter"]).then_some(())
        });
        assert_eq!(page(node, "/livez").body, "cluster.gossip ok\nraft.last_contact ok\nraft.disk ok\n");
        node.await_metric("signalbox_consensus_voters", |voters| voters == 3.0);
        assert_eq!(run(node, "consensus status").unwrap().matches("127.0.0.1:").count(), 3);
    }
    let next = (leader(&cluster.nodes) + 1) % 3;
    let transfer = format!("consensus transfer {}", id(&cluster.nodes[next]));
    eventually("the chosen voter leads", || {
        run(&cluster.nodes[0], &transfer).ok().filter(|_| leader(&cluster.nodes) == next)
    });

    let removed = cluster.nodes.remove((next + 1) % 3);
    let remove = format!("consensus remove {}", id(&removed));
    eventually("the voter is removed", || run(&cluster.nodes[0], &remove).ok());
    await_voters(&cluster.nodes, 2);
    put(&removed, "a", "from outside the core");
}

#[test]
fn the_raft_group_shrinks_with_nodes_that_leave_and_they_are_not_ready() {
    let mut cluster = three();
    put(&cluster.nodes[0], "a", "kept");
    let mut leaving = cluster.nodes.remove(leader(&cluster.nodes));
    for voters in [2, 1] {
        eventually("the node leaves", || run(&leaving, "cluster leave").ok());
        let ready = page(&leaving, "/ready");
        assert!(ready.status == 503 && ready.body.contains("has left"), "{}", ready.body);
        kill(&mut leaving);
        await_voters(&cluster.nodes, voters);
        leaving = cluster.nodes.remove((leader(&cluster.nodes) + 1) % voters);
    }
    assert_eq!(value(&leaving, "a"), "kept");
}

#[test]
fn a_voter_that_the_majority_needs_cannot_leave() {
    let mut cluster = three();
    kill(&mut cluster.nodes[2]);
    leader(&cluster.nodes[..2]);
    let refusal = run(&cluster.nodes[0], "cluster leave").unwrap_err();
    assert!(refusal.contains("cannot give up its seat"), "{refusal}");
    cluster.nodes[0].wait_ready();
    put(&cluster.nodes[0], "a", "still possible");
}

#[test]
fn changes_need_a_token_and_sound_arguments() {
    let node = single();
    let (address, token) = (node.admin().unwrap(), node.operator_token());
    for (method, path, body) in [
        ("POST", "/consensus/recover", "{}"),
        ("POST", "/consensus/recover", r#"{"accept_data_loss": true}"#),
        ("POST", "/consensus/transfer", r#"{"node": 7}"#),
        ("DELETE", "/consensus/members/nobody", ""),
        ("DELETE", &format!("/consensus/members/{}", id(&node)), ""),
    ] {
        assert_eq!(http::request(address, method, path, body).unwrap().status, 401, "{path}");
        let answer = http::request_as(address, &token, method, path, body).unwrap();
        assert!([400, 503].contains(&answer.status), "{path} {body}: {}", answer.body);
    }
    assert_eq!(status(&node)["role"], "leader");
}

#[test]
fn writes_survive_a_kill_of_all_nodes() {
    let mut cluster = three_with("snapshot_entries = 16\n");
    let keys: Vec<_> = (0..40).map(|number| format!("key{number}")).collect();
    keys.iter().for_each(|key| _ = put(&cluster.nodes[0], key, key));
    assert!(status(&cluster.nodes[0])["snapshot_index"].as_u64() >= Some(16));
    cluster.nodes.iter_mut().for_each(kill);
    cluster.nodes.iter_mut().for_each(Node::start_control);
    keys.iter().for_each(|key| assert_eq!(value(&cluster.nodes[2], key), *key));
}

#[test]
fn a_killed_leader_is_replaced_and_catches_up() {
    let mut cluster = three();
    let mut old = cluster.nodes.remove(leader(&cluster.nodes));
    put(&old, "a", "before");
    kill(&mut old);
    assert_eq!(value(&cluster.nodes[0], "a"), "before");
    put(&cluster.nodes[1], "a", "after");
    old.start_control();
    assert_eq!(value(&old, "a"), "after");
    cluster.nodes.push(old);
    await_voters(&cluster.nodes, 3);
}

#[test]
fn a_leader_that_is_stopped_sees_its_successor_before_it_ends() {
    let mut cluster = three_with("election_timeout = \"3s\"\n");
    let mut old = cluster.nodes.remove(leader(&cluster.nodes));
    let known = old.log().len();
    old.terminate();
    assert!(old.wait().success());
    let follows = |node| old.log()[known..].contains(&format!("leader=\"{}\"", id(node)));
    assert!(cluster.nodes.iter().any(follows));
}

#[test]
fn a_node_with_a_damaged_log_keeps_the_file_and_copies_from_the_others() {
    const VALUE: &str = "a value to find in the file";
    let flip: fn(&mut Vec<u8>) = |bytes| {
        while let Some(at) = bytes.windows(VALUE.len()).position(|found| found == VALUE.as_bytes()) {
            bytes[at] ^= 1;
        }
    };
    let mut cluster = three_with("reconcile_debounce = \"200ms\"\n");
    put(&cluster.nodes[0], "a", VALUE);
    put(&cluster.nodes[0], "b", "later");
    for (at, damage) in [flip, |bytes| bytes.truncate(9_000)].into_iter().enumerate() {
        let node = &mut cluster.nodes[at];
        kill(node);
        let mut bytes = std::fs::read(log_file(node)).unwrap();
        damage(&mut bytes);
        std::fs::write(log_file(node), &bytes).unwrap();
        node.start_control();
        assert_eq!(node.metric("signalbox_consensus_log_damaged"), 1.0);
        let mut files = node.data_dir().join("store").read_dir().unwrap();
        assert!(files.any(|file| std::fs::read(file.unwrap().path()).unwrap() == bytes));
        await_voters(&cluster.nodes, 3);
        assert_eq!(value(&cluster.nodes[at], "a"), VALUE);
    }
}

#[test]
fn the_only_member_does_not_silently_start_over_after_damage() {
    let mut node = single();
    let before = put(&node, "a", "lost");
    kill(&mut node);
    std::fs::write(log_file(&node), "").unwrap();
    node.start_control();
    kill(&mut node);
    node.start_control();
    assert!(run(&node, "consensus status").unwrap().contains("recovery"));
    run(&node, "consensus recover --accept-data-loss").unwrap();
    assert!(put(&node, "a", "new") > before);
}

#[test]
fn a_disk_that_takes_nothing_acknowledges_nothing_and_heals() {
    let mut node = single();
    put(&node, "a", "before");
    limit_files(&node, 0);
    assert_eq!(call(&node, "put", json!(["b", "never flushed"])), None);
    let health = page(&node, "/livez");
    assert!(health.status == 503 && health.body.contains("raft.disk failed: "), "{}", health.body);
    limit_files(&node, libc::RLIM_INFINITY);
    put(&node, "b", "after");
    assert_eq!(page(&node, "/livez").status, 200);
    kill(&mut node);
    node.start_control();
    assert_eq!([value(&node, "a"), value(&node, "b")], ["before", "after"]);
}

#[test]
fn the_documented_command_recovers_from_a_lost_majority() {
    let manual = include_str!("../../docs/operating/consensus.md");
    let mut commands = manual.lines().filter_map(|line| line.trim().strip_prefix("signalbox "));
    let recover = commands.find(|command| command.starts_with("consensus recover")).unwrap();
    let mut cluster = three_with("reconcile_debounce = \"1s\"\n");
    let before = put(&cluster.nodes[0], "a", "kept");
    cluster.nodes[1..].iter_mut().for_each(kill);
    eventually("the survivor takes over", || run(&cluster.nodes[0], recover).ok());
    assert_eq!(value(&cluster.nodes[0], "a"), "kept");
    assert!(put(&cluster.nodes[0], "a", "new") > before);

    // One node comes back with an empty disk, the other with its old log.
    run(&cluster.nodes[1], "store reset").unwrap();
    cluster.nodes[1..].iter_mut().for_each(Node::start_control);
    await_voters(&cluster.nodes, 3);
    cluster.nodes.iter().for_each(|node| assert_eq!(value(node, "a"), "new"));
}

#[test]
fn a_restored_node_has_no_vote_until_a_leader_adds_it() {
    let mut cluster = three_with("reconcile_debounce = \"1s\"\n");
    let backup = back_up(&cluster.nodes[0]);
    put(&cluster.nodes[0], "a", "after the backup");
    cluster.nodes.iter_mut().for_each(kill);
    run(&cluster.nodes[0], &format!("backup restore {backup}")).unwrap();
    cluster.nodes[..2].iter_mut().for_each(Node::start_control);
    assert_eq!(status(&cluster.nodes[0])["role"], "client");
    cluster.nodes[2].start_control();
    await_voters(&cluster.nodes, 3);
    assert_eq!(value(&cluster.nodes[0], "a"), "after the backup");
}

#[test]
fn a_backup_brings_a_lost_raft_group_back_and_revisions_still_rise() {
    let mut cluster = three();
    for nodes in [&mut cluster.nodes[..], &mut [single()]] {
        let (node, others) = nodes.split_first_mut().unwrap();
        put(node, "a", "saved");
        let backup = back_up(node);
        let lost = (0..5).map(|_| put(node, "a", "lost")).max().unwrap();
        others.iter_mut().for_each(kill);
        kill(node);
        run(node, &format!("backup restore --consensus {backup}")).unwrap();
        node.start_control();
        assert_eq!(value(node, "a"), "saved");
        let watch = |after: u64| {
            let (options, after) = (json!({"receive_progress": true}), json!({"after_revision": after}));
            Client::join(node, Wire::PLAIN).ask(json!([48, 0, options, "signalbox.kv.watch", [""], after]))
        };
        assert_eq!(watch(lost)[4], "signalbox.error.too_old");
        let new = put(node, "a", "new");
        assert!(new > lost);
        assert_eq!(watch(new - 1)[0], 50);
    }
}

fn call(node: &Node, procedure: &str, args: Value) -> Option<Value> {
    let call = json!([48, 0, {}, format!("signalbox.kv.{procedure}"), args]);
    let mut reply = Client::join(node, Wire::PLAIN).ask(call);
    (reply[0] == 50).then(|| reply[3][0].take())
}

/// Returns the revision.
fn put(node: &Node, key: &str, value: &str) -> u64 {
    eventually("a key is written", || call(node, "put", json!([key, value]))?["revision"].as_u64())
}

fn value(node: &Node, key: &str) -> Value {
    eventually("a key is read", || call(node, "get", json!([key])))["value"].take()
}

fn run(node: &Node, command: &str) -> Result<String, String> {
    let output = node.command(&command.split(' ').collect::<Vec<_>>()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn back_up(node: &Node) -> String {
    let file = node.data_dir().with_file_name("backup").display().to_string();
    run(node, &format!("backup create {file}")).unwrap();
    file
}

fn page(node: &Node, path: &str) -> http::Answer {
    http::get(node.admin().unwrap(), path).unwrap()
}

fn id(node: &Node) -> String {
    status(node)["node"].as_str().unwrap().to_owned()
}

fn log_file(node: &Node) -> PathBuf {
    node.data_dir().join("store/consensus.mdb")
}

/// Makes the control plane's writes fail beyond this offset in any file.
fn limit_files(node: &Node, bytes: libc::rlim_t) {
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: libc::RLIM_INFINITY };
    let pid = node.control_pid().cast_signed();
    // SAFETY: the new limit is valid for the call, and the old one may be null.
    assert_eq!(unsafe { libc::prlimit(pid, libc::RLIMIT_FSIZE, &raw const limit, std::ptr::null_mut()) }, 0);
}
