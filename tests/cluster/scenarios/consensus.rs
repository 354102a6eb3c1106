//! The Raft group under faults. [`Actors`] work on every node throughout, and their history must be
//! linearizable: no acknowledged write is lost, and no two holders have valid tokens.

use super::HEAL_MAX;
use crate::actors::{Actors, call, session};
use crate::cluster::Cluster;
use crate::lab::Lab;
use crate::load::await_service;
use serde_json::{Value, json};
use testkit::{Client, eventually_within};

pub fn deaths(lab: &Lab) {
    let (mut cluster, actors) = start(lab);
    let (leader, followers) = await_consensus(&cluster);
    cluster.nodes[leader].kill();
    actors.await_writes(&followers);
    cluster.launch_ready(leader);
    actors.await_writes(&ALL);
    lab.say("the killed leader is back");

    let (leader, followers) = await_consensus(&cluster);
    cluster.nodes[leader].kill();
    cluster.nodes[leader].wipe();
    cluster.launch_ready(leader);
    await_consensus(&cluster);
    actors.await_writes(&ALL);
    lab.say("the node with a new disk votes");

    // The majority that returns first needs the new disk.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    let majority = [leader, followers[0]];
    majority.into_iter().for_each(|node| cluster.launch(node));
    actors.await_writes(&majority);
    cluster.launch_ready(followers[1]);
    finish(lab, &cluster, actors);
}

pub fn cut(lab: &Lab) {
    let (cluster, actors) = start(lab);
    let (leader, followers) = await_consensus(&cluster);
    let (mut holder, mut rival) = (session(&cluster, leader), session(&cluster, followers[0]));
    holder.subscribe("signalbox.lock.lost");
    let token = enter(&mut holder, "first");
    followers.into_iter().for_each(|follower| cluster.net.cut(leader, follower));

    assert!(enter(&mut rival, "second") > token);
    assert_eq!(holder.event()[4][0]["token"], token);
    lab.say("the majority has passed the lock on");
    for request in [
        ("kv.put", json!({"key": "room", "value": "minority"})),
        ("kv.get", json!({"key": "room"})),
        ("lock.acquire", json!({"name": "window"})),
        ("name.register", json!({"name": "porter", "scope": "consistent"})),
    ] {
        let answer = call(&mut holder, request.clone()).expect("the session lives");
        assert_eq!(answer.map_err(|(uri, _)| uri), Err(UNAVAILABLE.to_owned()), "{request:?}");
    }
    assert_eq!(must(&mut holder, "kv.get", json!({"key": "room", "consistency": "local"}))["value"], "first");
    must(&mut holder, "kv.put", json!({"store": "crdt", "key": "note", "value": "minority"}));
    await_service(&cluster, &[leader], "realm1", HEAL_MAX);
    lab.say("the minority refuses writes and serves the rest");

    cluster.net.heal();
    check_stale(&mut holder, token);
    eventually_within(HEAL_MAX, "the minority's note arrives", || {
        (must(&mut rival, "kv.get", json!({"store": "crdt", "key": "note"}))["value"] == "minority")
            .then_some(())
    });
    finish(lab, &cluster, actors);
}

pub fn pause_and_one_way(lab: &Lab) {
    let (cluster, actors) = start(lab);
    let (leader, followers) = await_consensus(&cluster);
    let (mut holder, mut rival) = (session(&cluster, leader), session(&cluster, followers[0]));
    let token = enter(&mut holder, "first");
    cluster.nodes[leader].stop_processes();
    assert!(enter(&mut rival, "second") > token);
    cluster.nodes[leader].continue_processes();
    check_stale(&mut holder, token);
    lab.say("the holder on the paused leader is fenced off");

    // The leader can still send, and receives nothing.
    let (leader, followers) = await_consensus(&cluster);
    followers.into_iter().for_each(|follower| cluster.net.split_one_way(follower, leader));
    actors.await_writes(&followers);
    cluster.net.heal();
    finish(lab, &cluster, actors);
}

fn start(lab: &Lab) -> (Cluster, Actors) {
    let mut cluster = lab.cluster_prepared(ALL.len());
    for node in ALL {
        let path = cluster.nodes[node].config();
        let text = std::fs::read_to_string(&path).expect("the config file");
        std::fs::write(path, text + "[consensus]\nbootstrap_expect = 3\n").expect("the config file");
        cluster.launch(node);
    }
    await_consensus(&cluster);
    let actors = Actors::start(&cluster);
    actors.await_writes(&ALL);
    (cluster, actors)
}

fn finish(lab: &Lab, cluster: &Cluster, actors: Actors) {
    await_consensus(cluster);
    actors.await_writes(&ALL);
    lab.say(actors.check(cluster));
}

/// Waits until the three nodes, and no others, are voters. Returns the leader and its followers.
fn await_consensus(cluster: &Cluster) -> (usize, [usize; 2]) {
    eventually_within(HEAL_MAX, "three voters agree on a leader", || {
        let pages: Vec<_> =
            cluster.nodes.iter().map(|node| node.page("/consensus")).collect::<Option<_>>()?;
        let leader = pages.iter().position(|page| page["role"] == "leader" && page["voters"] == 3)?;
        let follows = |page: &Value| {
            page["role"] == "voter" && page["voters"] == 3 && page["leader"] == pages[leader]["node"]
        };
        let followers: Vec<_> = ALL.into_iter().filter(|node| follows(&pages[*node])).collect();
        Some((leader, followers.try_into().ok()?))
    })
}

/// Waits for the lock `door` and writes the key `room` under it. Returns the token.
fn enter(client: &mut Client, value: &str) -> u64 {
    eventually_within(HEAL_MAX, "the lock is granted", || {
        let token =
            must(client, "lock.acquire", json!({"name": "door", "wait_ms": 2_000}))["token"].as_u64()?;
        must(client, "kv.put", guarded(value, token));
        Some(token)
    })
}

fn check_stale(client: &mut Client, token: u64) {
    assert_eq!(
        decided(client, "kv.put", guarded("late", token)),
        Err("signalbox.error.stale_token".to_owned())
    );
    assert_eq!(must(client, "kv.get", json!({"key": "room"}))["value"], "second");
}

fn guarded(value: &str, token: u64) -> Value {
    json!({"key": "room", "value": value, "lock": {"name": "door", "token": token}})
}

fn must(client: &mut Client, procedure: &'static str, kwargs: Value) -> Value {
    decided(client, procedure, kwargs).expect(procedure)
}

/// Repeats a call until the Raft group answers it.
fn decided(client: &mut Client, procedure: &'static str, kwargs: Value) -> Result<Value, String> {
    eventually_within(HEAL_MAX, &format!("{procedure} {kwargs} is served"), || {
        match call(client, (procedure, kwargs.clone())).expect("the session lives") {
            Err((uri, _)) if uri == UNAVAILABLE || uri == "signalbox.error.outcome_unknown" => None,
            answer => Some(answer.map_err(|(uri, _)| uri)),
        }
    })
}

const ALL: [usize; 3] = [0, 1, 2];
const UNAVAILABLE: &str = "signalbox.error.unavailable";
