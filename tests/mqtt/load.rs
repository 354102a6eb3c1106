//! The load generator speaks MQTT in all its scenarios.

use crate::mqtt::fixture::{node, tcp, websocket};
use serde_json::Value;
use std::process::Command;

#[test]
fn every_scenario_runs_without_a_fault() {
    let node = node("");
    let (tcp, websocket) = (format!("mqtt://{}", tcp(&node)), format!("ws://{}/mqtt", websocket(&node)));
    for (url, line) in [
        (&tcp, "pubsub -P 4 -S 8 -T 2 --window 8 --mqtt-version 3.1"),
        (&tcp, "pubsub -S 2 --qos 1 --window 64 --wildcard --subtopics 60"),
        (&websocket, "pubsub --qos 2 --window 8 --payload 70000 --mqtt-version 3.1.1"),
        (&tcp, "rpc -C 2 -E 2 --qos 2 --lasting --window 8"),
        (&websocket, "connect -N 20 --subscribe --churn 200"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_loadgen"))
            .args(line.split(' '))
            .args("--protocol mqtt --warmup 0 --duration 300ms --patience 30s --router-pid none".split(' '))
            .args(["--url", url, "--json", "-"])
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(report["workload"].as_str().unwrap().contains("MQTT"), "{report}");
    }
}
