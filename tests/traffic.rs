//! Traffic rules on real nodes, changed at run time.

use serde_json::json;
use testkit::cluster::{Cluster, get};
use testkit::{Client, Node, Wire, eventually};

const REALM: &str = "com.example.near";

/// All output of a command that succeeds.
fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().expect("the command runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// A session, or the error of ABORT.
fn join(node: &Node) -> Result<Client, String> {
    let mut client = Client::connect(node, Wire::PLAIN);
    client.send(&json!([1, REALM, {"roles": {"caller": {}, "callee": {}}}]));
    let answer = client.recv();
    if answer[0] == 2 { Ok(client) } else { Err(answer[2].as_str().unwrap_or_default().to_owned()) }
}

#[test]
fn calls_stay_in_their_domain_and_clients_follow_the_tag_of_their_realm() {
    let mut cluster = Cluster::with_room(3, 1, "");
    for domain in ["a", "a", "b"] {
        cluster.add_changed(|setup| {
            setup.cores.truncate(setup.cores.find(',').unwrap_or(setup.cores.len()));
            let keys = format!("[cluster]\nfailure_domain = \"{domain}\"\n");
            setup.tables = setup.tables.replacen("[cluster]\n", &keys, 1);
        });
    }
    cluster.await_members();
    let [here, near, far] = &cluster.nodes[..] else { panic!("three nodes") };
    assert!(!run(here, &["realm", "add", REALM, "--prefer-local"]).contains("warning"));
    assert!(run(here, &["realm", "list"]).contains("SESSIONS  PREFER LOCAL\n"));
    let [mut caller, mut near_callee, mut far_callee] =
        [here, near, far].map(|node| eventually("the realm is there", || join(node).ok()));
    for callee in [&mut far_callee, &mut near_callee] {
        assert_eq!(callee.ask(json!([64, 0, {"invoke": "roundrobin"}, "com.example.p"]))[0], 65);
    }
    eventually("calls stay in the domain", || {
        (0..10).for_each(|_| _ = caller.request(json!([48, 0, {}, "com.example.p"])));
        let (mut to_near, mut others) = (0, 0);
        eventually("the calls have arrived", || {
            to_near += near_callee.arrived().len();
            others += far_callee.arrived().len() + caller.arrived().len();
            (to_near + others >= 10).then_some(())
        });
        (to_near == 10).then_some(())
    });

    let untagged = std::fs::read_to_string(near.config_path()).expect("the configuration");
    let reload = |text: &str| {
        std::fs::write(near.config_path(), text).expect("the configuration");
        run(near, &["reload"]);
    };
    let added = run(here, &["realm", "add", REALM, "--node-tag", "eu"]);
    assert!(
        added.contains("defaults: prefer_local (was true)\n") && added.contains("admits no client"),
        "{added}"
    );
    assert!(run(here, &["realm", "list"]).contains("  eu\n"));
    assert!(run(here, &["realm", "show", REALM]).contains("node_tag             eu\n"));
    let is_warned = || run(here, &["status"]).contains("has the tag eu");
    assert!(is_warned());
    assert_eq!(get(here, &format!("/realms/{REALM}"))["node_tag"], "eu");
    for (node, mut client) in [(here, caller), (near, near_callee), (far, far_callee)] {
        client.end();
        assert_eq!(join(node).err().as_deref(), Some("wamp.error.unavailable"));
    }
    reload(&format!("tags = [\"eu\"]\n{untagged}"));
    let mut client = eventually("the node has the tag", || join(near).ok());
    eventually("the warning ends", || (!is_warned()).then_some(()));
    eventually("the bound session counts, in a pool of its node alone", || {
        let output = here.command(&["cluster", "rebalance", "--dry-run"]).output().expect("the command runs");
        output.stdout.ends_with(b" 1\nsessions to move: 0\n").then_some(())
    });
    reload(&untagged);
    client.end();
    near.await_metric("signalbox_sessions_killed_total", |count| count == 2.0);
}
