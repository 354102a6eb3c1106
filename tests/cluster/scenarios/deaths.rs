//! Processes end, asked or not.

use super::{DETECTION_MAX, EQUAL_MAX, FLOW, HEAL_MAX, check_slowest, check_whole};
use crate::lab::Lab;
use crate::load::{Load, ask, join, procedure};
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::eventually_within;

pub fn one(lab: &Lab) {
    let mut cluster = lab.cluster(3);
    let load = Load::start(&cluster);
    load.await_results(FLOW, HEAL_MAX);
    cluster.nodes[2].kill();
    let took = cluster.await_alive(&[0, 1], &[0, 1], DETECTION_MAX);
    lab.say(format_args!("the crash was seen after {:.1} s", took.as_secs_f64()));
    load.await_results(FLOW, HEAL_MAX);
    let took = cluster.launch_ready(2);
    lab.say(format_args!("ready again after {:.1} s", took.as_secs_f64()));
    load.await_results(FLOW, HEAL_MAX);
    let report = load.finish();
    check_whole(lab, &cluster, &report);
    check_slowest(&report, &[0, 1]);
}

pub fn all(lab: &Lab) {
    let mut cluster = lab.cluster(3);
    let load = Load::start(&cluster);
    load.await_results(FLOW, HEAL_MAX);
    cluster.nodes.iter_mut().for_each(crate::node::Node::kill);
    (0..3).for_each(|node| cluster.launch(node));
    let took = cluster.await_whole(HEAL_MAX);
    lab.say(format_args!("whole again after {:.1} s", took.as_secs_f64()));
    load.await_results(FLOW, HEAL_MAX);
    let report = load.finish();
    check_whole(lab, &cluster, &report);
}

pub fn rolling(lab: &Lab) {
    let mut cluster = lab.cluster(3);
    let load = Load::start(&cluster);
    for node in 0..3 {
        load.await_results(FLOW, HEAL_MAX);
        let status = cluster.nodes[node].drain();
        assert!(status.success(), "node {node} drained with {status}");
        let others: Vec<usize> = (0..3).filter(|other| *other != node).collect();
        // It said good-bye: nobody has to suspect it first.
        let took = cluster.await_alive(&others, &others, DETECTION_MAX);
        let ready = cluster.launch_ready(node);
        cluster.await_whole(HEAL_MAX);
        lab.say(format_args!(
            "node {node}: gone for the others after {:.1} s, ready again after {:.1} s",
            took.as_secs_f64(),
            ready.as_secs_f64()
        ));
    }
    load.await_results(FLOW, HEAL_MAX);
    let report = load.finish();
    check_whole(lab, &cluster, &report);
}

/// Its data plane goes on.
pub fn control(lab: &Lab) {
    let mut cluster = lab.cluster(3);
    let load = Load::start(&cluster);
    load.await_results(FLOW, HEAL_MAX);
    // Not every callee was known everywhere when the first calls came.
    let errors = load.errors();
    // No longer than a restart takes, then for longer than the others take to miss it.
    for (node, away) in [(0, Duration::ZERO), (2, AWAY)] {
        cluster.nodes[node].kill_control();
        if away > Duration::ZERO {
            cluster.await_down(&[0, 1], node, DETECTION_MAX);
            sleep(away);
            load.await_results(FLOW, HEAL_MAX);
        }
        cluster.launch_ready(node);
        cluster.await_whole(HEAL_MAX);
        load.await_results(FLOW, HEAL_MAX);
    }
    let report = load.finish();
    check_whole(lab, &cluster, &report);
    assert_eq!((&report.errors, report.cut_off), (&errors, 0));
    report.check_no_event_lost();
}

pub fn both(lab: &Lab) {
    let mut cluster = lab.cluster(3);
    let mut callee = join(cluster.nodes[2].rawsocket(), "realm1").expect("a session");
    callee.register(&procedure(2));
    let mut caller = join(cluster.nodes[0].rawsocket(), "realm1").expect("a session");
    cluster.await_equal(&[0, 1, 2], EQUAL_MAX);
    cluster.nodes[2].kill_control();
    cluster.await_down(&[0, 1], 2, DETECTION_MAX);
    let request = caller.request(json!([48, 0, {}, procedure(2)]));
    let called = callee.wait_for(Instant::now() + HEAL_MAX, |message| message[0] == 68);
    assert!(called.is_some(), "its data plane serves");
    cluster.nodes[2].signal_data(libc::SIGKILL);
    let answer = caller.wait_for(Instant::now() + DETECTION_MAX, |message| message[2] == request);
    assert_eq!(answer.expect("an answer")[4], "wamp.error.canceled");
    eventually_within(DETECTION_MAX, "its routes are gone", || {
        let answer = ask(&mut caller, json!([48, 0, {}, procedure(2)]), DETECTION_MAX)?;
        (answer[4] == "wamp.error.no_such_procedure").then_some(())
    });
}

const AWAY: Duration = Duration::from_secs(10);
