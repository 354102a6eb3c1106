//! How soon changes hold on three nodes. Times count from the request to the last node's proof, so they
//! include the write to disk and the publications or logins that prove the change.

use crate::realm::{self, PASSWORD, REALM, ROOT_GROUP, USER};
use crate::{Bench, Goal, Result, Size, range};
use benchkit::loads::median;
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::cluster::{Cluster, get};
use testkit::{Client, Node, PATIENCE, Setup, Wire, eventually};

pub fn grants(bench: &Bench) -> Result<()> {
    let Size { users, groups, grants, changes, .. } = bench.size;
    println!("grants: live sessions on three nodes with {users} users, {groups} groups and {grants} grants");
    let cluster = start(bench);
    let nodes = &cluster.nodes;
    realm::create_large(&nodes[0], &bench.size);
    await_equal(nodes);
    let session = |node| eventually("a login", || log_in(node, USER, PASSWORD));
    let mut sessions: Vec<_> = nodes.iter().map(session).collect();
    let (mut granted, mut revoked) = (Vec::new(), Vec::new());
    for n in 0..changes {
        let topic = format!("com.example.topic{n}");
        let args = json!([REALM, realm::grant(ROOT_GROUP, "exact", &topic)]);
        assert!(!sessions.iter_mut().any(|session| session.may_publish(&topic)), "allowed without a grant");
        granted.push(time_ms(
            || realm::call(&nodes[n % NODES], "grant.create", args.clone()),
            |node| sessions[node].may_publish(&topic),
        ));
        revoked.push(time_ms(
            || realm::call(&nodes[(n + 1) % NODES], "grant.revoke", args.clone()),
            |node| !sessions[node].may_publish(&topic),
        ));
    }
    print_times(bench, "a grant", &granted);
    print_times(bench, "a revocation", &revoked);
    Ok(())
}

pub fn users(bench: &Bench) -> Result<()> {
    let Size { users_many: users, changes, settling, .. } = bench.size;
    println!("users: three nodes with {users} users, each with a password and a group");
    let cluster = start(bench);
    let nodes = &cluster.nodes;
    let resident = |newest_user: &str| -> Vec<f64> {
        await_equal(nodes);
        for node in nodes {
            eventually("a login", || log_in(node, newest_user, PASSWORD));
        }
        sleep(settling);
        nodes.iter().map(|node| node.data_resident() as f64).collect()
    };
    realm::create(&nodes[0], &bench.size);
    // The fewest iterations allowed. The keys take as much room as with the default.
    let options = json!({"password_opts": {"params": {"iterations": 4_096}}});
    realm::call(&nodes[0], "realm.update", json!([REALM, options]));
    let before = resident(USER);
    // The nodes share the hashing.
    std::thread::scope(|scope| {
        for (index, node) in nodes.iter().enumerate() {
            let user = move |n| {
                let mut user = realm::user(n * NODES + index, &bench.size);
                user["password"] = PASSWORD.into();
                user
            };
            scope.spawn(move || realm::add(node, "users", (users - index).div_ceil(NODES), user));
        }
    });
    let after = resident(&realm::username(users - 1));
    let each: Vec<_> =
        after.iter().zip(before).map(|(after, before)| (after - before) / users as f64).collect();
    let note = format!("growth of resident memory by node: {each:.0?}");
    bench.print("a user in the data plane, bytes", range(&each).1, Goal::AtMost(300.0), &note);

    let mut times = Vec::new();
    for n in 0..changes {
        let (user, password) = (realm::username(n * users / changes), "battery staple");
        times.push(time_ms(
            || realm::call(&nodes[n % NODES], "user.change_password", json!([REALM, user, password])),
            |node| log_in(&nodes[node], &user, password).is_some(),
        ));
        assert!(nodes.iter().all(|node| log_in(node, &user, PASSWORD).is_none()), "the old password works");
    }
    print_times(bench, "a new password", &times);
    Ok(())
}

fn start(bench: &Bench) -> Cluster {
    // Logins fail until a change arrives.
    let setup = Setup::tables("[logins]\naddress_failures_max = 1000000\nuser_failures_max = 1000000");
    Cluster::start_with(NODES, &Setup { binary: bench.binary.clone(), ..setup })
}

fn await_equal(nodes: &[Node]) {
    let digest = |node| get(node, "/cluster")["objects"]["digest"].take();
    eventually("all nodes have the same objects", || {
        let first = digest(&nodes[0]);
        nodes[1..].iter().all(|node| digest(node) == first).then_some(())
    });
}

fn log_in(node: &Node, user: &str, password: &str) -> Option<Client> {
    Client::with_password(node.address(Wire::PLAIN), REALM, user, password).ok()
}

/// Makes a change and waits until it holds on each node.
fn time_ms(change: impl FnOnce(), mut holds: impl FnMut(usize) -> bool) -> f64 {
    let began = Instant::now();
    change();
    for node in 0..NODES {
        while !holds(node) {
            assert!(began.elapsed() < PATIENCE, "the change does not reach node {node}");
            sleep(POLL_INTERVAL);
        }
    }
    began.elapsed().as_secs_f64() * 1e3
}

fn print_times(bench: &Bench, change: &str, times_ms: &[f64]) {
    let note = format!("the longest of {}; median {:.1}", times_ms.len(), median(times_ms));
    bench.print(&format!("{change} in force, ms"), range(times_ms).1, Goal::AtMost(250.0), &note);
}

const NODES: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
