//! Clusters with and without a Raft group, and calls to their services.

use benchkit::servers::{Cpus, signalbox};
use serde_json::{Value, json};
use testkit::cluster::{Cluster, get};
use testkit::{Client, Node, eventually};

/// Three voters. Further nodes are outside the Raft group.
pub fn with_consensus(count: usize) -> Cluster {
    let cluster = start(count, |index| match index {
        0..VOTERS => "[consensus]\nbootstrap_expect = 3\nbootstrap_window = \"200ms\"\n",
        _ => "[consensus]\neligible = false\n",
    });
    leader(&cluster.nodes);
    cluster
}

pub fn without_consensus(count: usize) -> Cluster {
    start(count, |_| "")
}

fn start(count: usize, tables: impl Fn(usize) -> &'static str) -> Cluster {
    let mut cluster = Cluster::with_room(count, VOTERS, "");
    for index in 0..count {
        cluster.add_changed(|setup| {
            setup.binary = signalbox().canonicalize().expect("the executable");
            setup.cores = Cpus::allowed().expect("the affinity of this process").server.to_string();
            setup.tables += tables(index);
        });
    }
    cluster.await_members();
    cluster
}

/// Waits until all nodes know one leader and the voters are linked and current. Returns the leader's index.
pub fn leader(nodes: &[Node]) -> usize {
    eventually("the core is complete", || {
        let pages: Vec<_> = nodes.iter().map(|node| get(node, "/consensus")).collect();
        let at = pages.iter().position(|page| page["role"] == "leader" && page["voters"] == VOTERS)?;
        let is_current = |page: &Value| {
            page["applied_index"] == pages[at]["last_index"]
                && (0..VOTERS).all(|member| page["members"][member]["linked"] == true)
        };
        let is_known = pages.iter().all(|page| page["leader"] == pages[at]["node"]);
        (is_known && pages[..VOTERS].iter().all(is_current)).then_some(at)
    })
}

/// The result, or the whole ERROR.
pub fn call(client: &mut Client, procedure: &str, kwargs: Value) -> Result<Value, Value> {
    let mut answer = client.ask(json!([48, 0, {}, format!("signalbox.{procedure}"), [], kwargs]));
    if answer[0] == 50 { Ok(answer[3][0].take()) } else { Err(answer) }
}

/// Waits for a lock and returns its token.
pub fn acquire(client: &mut Client, name: &str) -> u64 {
    let grant = call(client, "lock.acquire", json!({"name": name, "wait_ms": 20_000})).expect("an answer");
    grant["token"].as_u64().expect("the lock is granted")
}

pub const VOTERS: usize = 3;
