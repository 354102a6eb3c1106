//! Real nodes on loopback that have formed a Raft group.

use serde_json::Value;
use testkit::cluster::{Cluster, get};
use testkit::{Node, Setup, eventually};

/// A node by itself that leads.
pub fn single() -> Node {
    let node = Node::with(Setup::tables(&consensus(1)));
    await_voters(std::slice::from_ref(&node), 1);
    node
}

/// Three voters.
pub fn three() -> Cluster {
    three_with("")
}

/// `tables`: more keys of `[consensus]`, then other tables. There is room to add two nodes.
pub fn three_with(tables: &str) -> Cluster {
    let mut cluster = Cluster::with_room(5, 3, &(consensus(3) + tables));
    (0..3).for_each(|_| cluster.add());
    await_voters(&cluster.nodes, 3);
    cluster
}

fn consensus(expect: usize) -> String {
    format!("[consensus]\nbootstrap_expect = {expect}\nbootstrap_window = \"200ms\"\n")
}

pub fn status(node: &Node) -> Value {
    get(node, "/consensus")
}

/// Waits until all of these running nodes follow one of them, and returns its index.
pub fn leader(nodes: &[Node]) -> usize {
    eventually("the nodes agree on a leader", || {
        let all: Vec<_> = nodes.iter().map(status).collect();
        let at = all.iter().position(|status| status["role"] == "leader")?;
        all.iter().all(|status| status["leader"] == all[at]["node"]).then_some(at)
    })
}

/// Waits until the Raft group has a leader and `count` voters, all among these running nodes.
pub fn await_voters(nodes: &[Node], count: usize) {
    eventually("the core has its voters", || {
        let votes = |status: &Value| status["role"] == "leader" || status["role"] == "voter";
        let voters = nodes.iter().map(status).filter(|status| votes(status) && status["voters"] == count);
        (voters.count() == count).then_some(())
    });
    leader(nodes);
}

/// `kill -9` of both planes.
pub fn kill(node: &mut Node) {
    node.kill_control();
    node.kill_data();
}
