//! Processes stand still.

use super::{DETECTION_MAX, EQUAL_MAX, FLOW, HEAL_MAX, check_slowest, check_whole};
use crate::lab::Lab;
use crate::load::{Load, ask, await_service, join, procedure};
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::eventually_within;

pub fn short(lab: &Lab) {
    let cluster = lab.cluster(3);
    let load = Load::start(&cluster);
    load.await_results(FLOW, HEAL_MAX);
    cluster.nodes[1].stop_processes();
    sleep(Duration::from_secs(5));
    cluster.nodes[1].continue_processes();
    let took = cluster.await_whole(HEAL_MAX);
    lab.say(format_args!("whole again {:.1} s after a pause of 5 s", took.as_secs_f64()));
    load.await_results(FLOW, HEAL_MAX);
    let report = load.finish();
    check_whole(lab, &cluster, &report);
    check_slowest(&report, &[0, 2]);
}

pub fn long(lab: &Lab) {
    let cluster = lab.cluster(3);
    let load = Load::start(&cluster);
    load.await_results(FLOW, HEAL_MAX);
    cluster.nodes[1].stop_processes();
    let paused = Instant::now();
    let took = cluster.await_alive(&[0, 2], &[0, 2], DETECTION_MAX);
    lab.say(format_args!("the pause was seen after {:.1} s", took.as_secs_f64()));
    load.await_results(FLOW, HEAL_MAX);
    while paused.elapsed() < LONG_PAUSE {
        for alive in [0, 2].into_iter().filter_map(|node| cluster.alive(node)) {
            assert_eq!(alive, [0, 2], "before the node went on");
        }
        sleep(Duration::from_millis(200));
    }
    cluster.nodes[1].continue_processes();
    let took = cluster.await_whole(HEAL_MAX);
    lab.say(format_args!("whole again {:.1} s after a pause of 45 s", took.as_secs_f64()));
    load.await_results(FLOW, HEAL_MAX);
    let report = load.finish();
    check_whole(lab, &cluster, &report);
    check_slowest(&report, &[0, 2]);
}

/// Its control plane goes on.
pub fn data(lab: &Lab) {
    let cluster = lab.cluster(3);
    let mut callee = join(cluster.nodes[1].rawsocket(), "realm1").expect("a session");
    callee.register(&procedure(1));
    cluster.await_equal(&[0, 1, 2], EQUAL_MAX);
    let mut caller = join(cluster.nodes[0].rawsocket(), "realm1").expect("a session");
    cluster.nodes[1].signal_data(libc::SIGSTOP);
    let stopped = Instant::now();
    let reason = eventually_within(DETECTION_MAX, "the node is not ready", || {
        cluster.nodes[1].get("/ready").ok().filter(|answer| answer.status == 503).map(|answer| answer.body)
    });
    assert_eq!(reason, "the data plane stands still\n");
    lab.say(format_args!("not ready after {:.1} s", stopped.elapsed().as_secs_f64()));
    eventually_within(DETECTION_MAX, "nothing is routed to it", || {
        let answer = ask(&mut caller, json!([48, 0, {}, procedure(1)]), DETECTION_MAX)?;
        (answer[4] == "wamp.error.no_such_procedure").then_some(())
    });
    lab.say(format_args!("not routed to after {:.1} s", stopped.elapsed().as_secs_f64()));
    cluster.nodes[1].signal_data(libc::SIGCONT);
    cluster.await_whole(HEAL_MAX);
    eventually_within(HEAL_MAX, "its callee is called again", || {
        caller.request(json!([48, 0, {}, procedure(1)]));
        // It may be a call from before, which nobody waits for.
        let called =
            callee.wait_for(Instant::now() + Duration::from_millis(200), |message| message[0] == 68)?;
        callee.send(&json!([70, called[1], {}]));
        caller.wait_for(Instant::now() + Duration::from_secs(1), |answer| answer[0] == 50)
    });
    await_service(&cluster, &[0, 1, 2], "realm1", HEAL_MAX);
}

const LONG_PAUSE: Duration = Duration::from_secs(45);
