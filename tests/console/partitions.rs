//! The console shows the partitions and their troubles.

use crate::console::browser::{Running, program};
use crate::console::stored::{LISTENER, persistent_client};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use testkit::cluster::Cluster;
use testkit::console::{Events, operate};
use testkit::{Node, eventually};

#[test]
fn events_count_degraded_and_unavailable_partitions() {
    let mut cluster = healthy_cluster();
    let mut events = Events::open(&cluster.nodes[0], &cluster.nodes[0].operator_token()).unwrap();
    let mut await_counts = |degraded: usize, unavailable: usize| {
        let wanted = json!({
            "degraded": degraded, "unavailable": unavailable,
            "disk_low": false, "disk_error": null, "stalled": 0,
        });
        eventually("an event has the counts", || {
            let (_, state) = events.find(|(name, _)| name == "nodes").unwrap();
            (state["partition_troubles"] == wanted).then_some(())
        });
    };
    await_counts(0, 0);
    kill(&mut cluster.nodes[2]);
    await_counts(COUNT, 0);
    kill(&mut cluster.nodes[1]);
    await_counts(0, COUNT);
}

/// `partitions.js` drives the page. It prints a line when it wants something done to the cluster.
#[test]
fn an_operator_sees_partitions_lose_their_majority() {
    let modules = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("interop/js/node_modules");
    let tools = (["node", "chromium"].map(program), modules.join("playwright-core").exists());
    let ([Some(javascript), Some(chromium)], true) = tools else {
        let needs = "node, chromium and `tests/interop/run.sh install`";
        return writeln!(std::io::stderr(), "skipped partitions in a browser: it needs {needs}").unwrap();
    };
    let mut cluster = healthy_cluster();
    let url = format!("http://{}/", cluster.nodes[0].admin().unwrap());
    let scene = json!({"url": url, "chromium": chromium, "token": cluster.nodes[0].operator_token()});
    let mut command = Command::new(javascript);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/console/partitions.js"));
    command.env("NODE_PATH", modules).env("SCENE", scene.to_string()).stdout(Stdio::piped());
    let mut driver = Running(command.spawn().unwrap());
    for line in BufReader::new(driver.0.stdout.take().unwrap()).lines() {
        match line.unwrap().as_str() {
            "pause the balancer" => _ = operate(&cluster.nodes[0], "POST /partitions/pause", &json!({})),
            "kill a node" => kill(&mut cluster.nodes[2]),
            "kill another" => kill(&mut cluster.nodes[1]),
            other => panic!("the driver says: {other}"),
        }
    }
    assert!(driver.0.wait().unwrap().success());
}

fn healthy_cluster() -> Cluster {
    let cluster = Cluster::start(3, &format!("{LISTENER}\n[partitions]\ncount = {COUNT}"));
    drop(persistent_client(&cluster.nodes[0], "meter"));
    eventually("each partition has three voters", || {
        let answer = operate(&cluster.nodes[0], "GET /partitions", &Value::Null);
        let is_whole = |it: &&Value| {
            let voters = it["replicas"].as_array().unwrap().iter().filter(|replica| replica["voter"] == true);
            it["health"] == "healthy" && voters.count() == 3
        };
        (answer["partitions"].as_array()?.iter().filter(is_whole).count() == COUNT).then_some(())
    });
    cluster
}

fn kill(node: &mut Node) {
    node.kill_control();
    node.kill_data();
}

/// More than one page of the list.
const COUNT: usize = 12;
