//! Stored sessions in a realm with users and grants.

use super::{attach, expect};
use crate::client::{Client, lasting};
use crate::fixture::node;
use crate::support::Node;
use common::mqtt::{Connect, Qos, Reason, Version};

#[test]
fn a_session_is_its_users_and_gets_only_what_todays_grants_allow() {
    let node = node("");
    let file = node.config_path().with_file_name("password");
    std::fs::write(&file, PASSWORD).unwrap();
    run(&node, "realm secure realm1 --methods password");
    for user in ["ann", "bob"] {
        run(&node, &format!("user add {user} --password-file {}", file.display()));
        run(&node, &format!("grant add {user} all open"));
        run(&node, &format!("grant add {user} all secret"));
    }
    let (mut ann, _) = log_in(&node, "ann");
    assert_eq!(["secret", "open"].map(|filter| ann.subscribe(filter, Qos::One)), [Reason::GRANTED_QOS_1; 2]);
    ann.disconnect();
    let (mut bob, is_present) = log_in(&node, "bob");
    assert!(!is_present, "the same client id of another user");
    let mut publish_both = || ["secret", "open"].map(|topic| bob.publish(topic, topic, Qos::One));
    publish_both();

    run(&node, "grant remove ann all secret");
    let (mut ann, is_present) = log_in(&node, "ann");
    assert!(is_present);
    publish_both();
    expect(&mut ann, &["open", "open"]);
    assert_eq!(ann.unsubscribe("secret"), Reason::NO_SUBSCRIPTION_EXISTED);
}

fn log_in(node: &Node, user: &str) -> (Client, bool) {
    let (user_name, password) = (Some(user.to_owned()), Some(PASSWORD.into()));
    attach(node, &Connect { user_name, password, ..lasting(Version::V5, "meter") })
}

fn run(node: &Node, line: &str) {
    let output = node.command(&line.split(' ').collect::<Vec<_>>()).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

const PASSWORD: &str = "correct horse battery";
