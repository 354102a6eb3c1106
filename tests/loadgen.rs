//! The load generator against a real node.

use serde_json::Value;
use std::process::Command;
use testkit::{Node, Wire};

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
}
