//! The load generator against a real node.

use serde_json::Value;
use std::net::TcpListener;
use std::process::Command;
use testkit::{Node, Setup, Wire, eventually};

#[test]
fn a_report_has_figures_of_every_shard_and_of_the_kernel() {
    let (node, folder) = (Node::start(), tempfile::tempdir().unwrap());
    node.await_metric("signalbox_turns_total", |turns| turns > 0.0);
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen"))
        .args("report --set quick --rounds 1 --duration 2s --patience 30s --out r".split(' '))
        .arg(format!("--address={}", node.address(Wire::PLAIN)))
        .arg(format!("--admin={}", node.admin().unwrap()))
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let read = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let report: Value = serde_json::from_str(&read("r.json")).unwrap();
    let rows = |key: &str| report["loads"][0]["rounds"][0]["cores"][key].as_array().unwrap().iter();
    assert_eq!(rows("shards").len(), node.setup.shards(), "{report}");
    for (part, key) in [("shards", "sent_per_second"), ("cpus", "busy"), ("threads", "busy")] {
        assert!(rows(part).any(|row| row[key].as_f64() > Some(0.0)), "{part}, {key}: {report}");
    }
    assert!(read("r.html").contains("Shards, from the node"));
    assert!(read("r.html").contains("CPU time of the router by process"));
}

#[test]
fn cpu_time_is_that_of_all_processes_of_the_node() {
    let (receiver, folder) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    let secret = folder.path().join("secret");
    std::fs::write(&secret, format!("whsec_{}", "A".repeat(32))).unwrap();
    let node = Node::with(Setup::tables(&format!(
        "[bridge]\nallow = ['127.0.0.1/32']\n[[webhook]]\nname = 'w'\nrealm = 'realm1'\ntopic = 'unused'\n\
         url = 'http://{}/'\nsecrets = ['${{file:{}}}']",
        receiver.local_addr().unwrap(),
        secret.display(),
    )));
    let bridge: u32 = eventually("the bridge runs", || {
        std::fs::read_to_string(node.data_dir().join(store::lock::BRIDGE_LOCK)).ok()?.trim().parse().ok()
    });
    let loadgen = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
        let output = command.args(line.split(' ')).current_dir(&folder).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let measure = |pids: &str, file: &str| -> Value {
        let target = format!("--address={} --admin={}", node.address(Wire::PLAIN), node.admin().unwrap());
        let timing = "--warmup 0 --duration 300ms --patience 30s";
        loadgen(&format!("pubsub {target} {timing} --router-pid {pids} --json {file}"));
        serde_json::from_slice(&std::fs::read(folder.path().join(file)).unwrap()).unwrap()
    };
    let column = |run: &Value, key: &str| -> Vec<Value> {
        run["router"]["processes"].as_array().unwrap().iter().map(|it| it[key].clone()).collect()
    };

    let (whole, data) = (measure("auto", "whole.json"), node.data_pid().unwrap());
    assert_eq!(column(&whole, "pid"), [data, node.control_pid(), bridge]);
    assert_eq!(whole["router"]["pid"], data);
    let seconds: f64 = column(&whole, "seconds").iter().map(|it| it.as_f64().unwrap()).sum();
    let rate = whole["router"]["messages_per_cpu_second"].as_f64().unwrap();
    assert!((rate * seconds / whole["delivered"].as_f64().unwrap() - 1.0).abs() < 1e-6, "{whole}");

    assert_eq!(column(&measure(&data.to_string(), "data.json"), "pid"), [data]);
    let comparison = loadgen("compare data.json whole.json --threshold 1e9");
    assert!(comparison.contains("only one file counts the whole node"), "{comparison}");
}

#[test]
fn a_curve_starts_and_ends_its_own_node() {
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_loadgen"))
        .args("curve --cores 1 --rounds 1 --load calls --warmup 0 --duration 200ms".split(' '))
        .env("TMPDIR", folder.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 core: rpc 16 callers"), "{output:?}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "the node's folder is removed");
}
