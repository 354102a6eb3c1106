//! Bans in the store and on their way to the data plane.

use super::*;

/// The wall clock of [`Node`].
const NOW_MS: u64 = 7_000;

impl Node {
    fn ban(&mut self, procedure: &str, kwargs: Value) -> Result<Value, Refusal> {
        self.ask(procedure, json!({ "args": [REALM], "kwargs": kwargs }))
    }

    /// The bans that were sent since the last call.
    fn told_bans(&mut self) -> Vec<(String, u64)> {
        self.run();
        let bans = self.told.drain(..).flat_map(|change| match change {
            SecurityChange::Bans { bans, .. } => bans,
            SecurityChange::Begin | SecurityChange::End => Vec::new(),
            other => panic!("a ban gives its realm no users or rules: {other:?}"),
        });
        bans.map(|ban| (ban.subject.to_string(), ban.until_ms)).collect()
    }
}

#[test]
fn a_shorter_ban_replaces_a_longer_one_without_a_gap_and_is_deleted_after_its_end() {
    let (mut node, id) = (Node::new(), || "client_id a b".to_owned());
    node.ban("ban.add", json!({ "client_id": "a b", "seconds": 100 })).unwrap();
    node.ban("ban.add", json!({ "client_id": "a b", "seconds": 1 })).unwrap();
    // A ban may be sent more than once.
    let mut told = node.told_bans();
    told.dedup();
    assert_eq!(told, [100_000, 1_000].map(|ms| (id(), NOW_MS + ms)));
    for (wall_ms, told) in [(NOW_MS, vec![]), (NOW_MS + 999, vec![]), (NOW_MS + 1_000, vec![(id(), 0)])] {
        node.now += Duration::from_secs(60);
        node.security.sweep_bans(node.now, 0, || wall_ms);
        assert_eq!(node.told_bans(), told);
    }
    assert_eq!(node.security.directory().bans().keys(REALM).count(), 0);
}

#[test]
fn a_new_data_plane_gets_all_bans_and_one_of_release_0_1_0_none() {
    let mut node = Node::new();
    for number in 0..300 {
        node.ban("ban.add", json!({ "user": format!("u{number}") })).unwrap();
    }
    node.told_bans();
    node.security.linked(node.now, LINK_PROTOCOL);
    assert_eq!(node.told_bans().len(), 300);
    node.security.linked(node.now, 8);
    node.ban("ban.remove", json!({ "user": "U7" })).unwrap();
    assert_eq!(node.told_bans(), []);
}

#[test]
fn what_names_no_single_subject_or_time_is_refused() {
    let mut node = Node::new();
    for bad in [
        json!({}),
        json!({ "user": "a", "client_id": "b" }),
        json!({ "user": "" }),
        json!({ "address": "10.0.0.0/33" }),
        json!({ "user": "a", "seconds": 0 }),
        json!({ "user": "a", "seconds": u64::MAX }),
    ] {
        assert!(node.ban("ban.add", bad.clone()).is_err(), "{bad}");
    }
    assert_eq!(node.ban("ban.remove", json!({ "user": "a" })).unwrap_err().uri, "signalbox.error.not_found");
}
