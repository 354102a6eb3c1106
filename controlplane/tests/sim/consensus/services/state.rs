//! The state by itself. Commands are spelt out, which pins their stored form.

use consensus::StateMachine;
use coordination::State;
use coordination::values::encode;
use serde_json::{Value, json};

#[test]
fn an_expiry_is_void_in_another_term_and_after_a_refresh() {
    let expiry = |term: u64, started_at: u64| {
        encode(
            &json!({"Ruling": {"term": term, "ruling": {"Expire": [[{"Key": [space(), "a"]}, started_at]]}}}),
        )
    };
    let mut state = State::default();
    state.apply(1, 1, &put());
    state.apply(2, 2, &expiry(1, 1));
    state.apply(3, 2, &step(json!({"Refresh": {}})));
    state.apply(4, 2, &expiry(2, 1));
    assert_eq!(state.kv.count(), 1);
    state.apply(5, 2, &expiry(2, 3));
    assert_eq!((state.kv.count(), state.kv.bytes()), (0, 0));
}

#[test]
fn other_versions_and_partial_snapshots_are_refused() {
    let later = |bytes: &[u8]| [&[2], &bytes[1..]].concat();
    let (mut state, mut copy) = (State::default(), State::default());
    state.apply(1, 1, &later(&put()));
    assert_eq!(state.kv.count(), 0);
    state.apply(2, 1, &put());
    let snapshot = state.snapshot();
    assert!(copy.restore(&snapshot).is_ok());
    assert!(copy.restore(&later(&snapshot)).is_err());
    assert!((0..snapshot.len()).all(|length| copy.restore(&snapshot[..length]).is_err()));
    assert_eq!((copy.kv.count(), copy.snapshot()), (1, snapshot));
}

fn put() -> Vec<u8> {
    step(json!({"Put": {"value": "1", "ttl_ms": 1_000}}))
}

fn step(action: Value) -> Vec<u8> {
    encode(&json!({"Kv": {"space": space(), "steps": [{"key": "a", "action": action}]}}))
}

fn space() -> Value {
    json!({"realm": "shop", "namespace": "default"})
}
