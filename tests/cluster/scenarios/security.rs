//! Permissions and users change during a network split.

use super::splits::cut_off;
use super::{DETECTION_MAX, EQUAL_MAX, HEAL_MAX};
use crate::cluster::Cluster;
use crate::lab::Lab;
use serde_json::json;
use std::time::{Duration, Instant};
use testkit::{Client, eventually_within};

/// The isolated node revokes a grant and disables a user, whom the others change later. After the healing
/// both hold on all nodes, for live sessions and for new ones.
pub fn revoked(lab: &Lab) {
    let cluster = lab.cluster(3);
    let command = |node, line: &str| cluster.must(node, &line.split(' ').collect::<Vec<_>>());
    let file = cluster.nodes[0].config().with_file_name("password");
    std::fs::write(&file, PASSWORD).expect("the password file");
    command(0, "realm secure realm1 --methods password");
    command(0, "group add staff");
    for user in ["ann", "bob", "carl"] {
        cluster.must(0, &["user", "add", user, "--password-file", file.to_str().expect("a path in UTF-8")]);
    }
    command(0, "grant add carl all com.lab. --match prefix");
    command(0, &format!("grant add ann all {OPEN}"));
    command(0, &format!("grant add {GRANT}"));
    cluster.await_equal(&NODES, EQUAL_MAX);

    let session = |node, user| eventually_within(HEAL_MAX, "a login", || log_in(&cluster, node, user).ok());
    let [mut anns, mut bobs, mut carls] =
        ["ann", "bob", "carl"].map(|user| NODES.map(|node| session(node, user)));
    for (node, ann) in anns.iter_mut().enumerate() {
        eventually_within(HEAL_MAX, "the grant holds", || ann.may_publish(PROBE).then_some(()));
        ann.subscribe(SECRET);
        ann.subscribe(OPEN);
        ann.register(&format!("{SECRET}.node{node}"));
    }

    cut_off(&cluster, 2);
    cluster.await_alive(&[0, 1], &[0, 1], DETECTION_MAX);
    cluster.await_alive(&[2], &[2], DETECTION_MAX);
    command(2, &format!("grant remove {GRANT}"));
    command(2, "user disable bob");
    command(0, "user join bob staff");
    assert_eq!(anns.each_mut().map(|ann| ann.may_publish(PROBE)), [true, true, false], "during the cut");

    cluster.net.heal();
    let healed = Instant::now();
    for (ann, bob) in anns.iter_mut().zip(&mut bobs) {
        eventually_within(DENIED_MAX, "the grant is revoked", || (!ann.may_publish(PROBE)).then_some(()));
        ann.take("the end of the subscription", |message| message[0] == 35);
        ann.take("the end of the registration", |message| message[0] == 67);
        assert_eq!(bob.take("GOODBYE", |message| message[0] == 6)[2], "wamp.close.killed");
    }
    let took = healed.elapsed();
    lab.say(format_args!("denied everywhere {:.1} s after the healing (goal: 5 s)", took.as_secs_f64()));
    assert!(took < DENIED_MAX);

    cluster.await_whole(HEAL_MAX);
    cluster.await_equal(&NODES, EQUAL_MAX);
    for (node, carl) in carls.iter_mut().enumerate() {
        assert_eq!(log_in(&cluster, node, "bob").err().as_deref(), Some("wamp.error.authentication_failed"));
        assert!(!session(node, "ann").may_publish(PROBE), "a new session on node {node}");
        assert_eq!(anns[node].ask_error(json!([48, 0, {}, SECRET])), "wamp.error.not_authorized");
        anns.iter_mut().for_each(|ann| check_events(carl, ann));
    }
}

/// The subscriber gets the publisher's open events, but not the secret ones that precede them.
fn check_events(publisher: &mut Client, subscriber: &mut Client) {
    eventually_within(HEAL_MAX, "an open event arrives", || {
        for topic in [SECRET, OPEN] {
            publisher.publish(topic, &json!([topic, publisher.session]));
        }
        let events = subscriber.arrived();
        assert!(events.iter().all(|event| event[4][0] == OPEN), "{events:?}");
        events.iter().any(|event| event[4][1] == publisher.session).then_some(())
    });
}

fn log_in(cluster: &Cluster, node: usize, user: &str) -> Result<Client, String> {
    Client::with_password(cluster.nodes[node].rawsocket(), "realm1", user, PASSWORD)
}

const NODES: [usize; 3] = [0, 1, 2];
const PASSWORD: &str = "correct horse";
const GRANT: &str = "ann all com.lab.secret --match prefix";
const SECRET: &str = "com.lab.secret";
/// Covered by the grant, and without subscribers.
const PROBE: &str = "com.lab.secret.probe";
const OPEN: &str = "com.lab.open";
/// A revocation is to hold everywhere within 5 s after the healing on a quiet machine.
const DENIED_MAX: Duration = Duration::from_secs(20);
