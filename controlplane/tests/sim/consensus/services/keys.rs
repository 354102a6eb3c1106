use crate::consensus::services::net::{Caller, NODES, Net, OUTSIDE, REALM};
use consensus::StateMachine;
use serde_json::{Value, json};

const ANN: Caller = (0, 1);
const FAR: Caller = (OUTSIDE, 2);

#[test]
fn a_transaction_is_applied_whole_or_not_at_all() {
    let mut net = Net::new();
    let version = put(&mut net, "a", json!({"x": 1, "y": 2}));
    let steps = |version: &Value| {
        json!({"steps": [
            {"op": "put", "key": "b", "value": null, "if_version": 0},
            {"op": "check", "key": "a", "if_value": {"y": 2, "x": 1}},
            {"op": "delete", "key": "a", "if_version": version},
        ]})
    };
    assert_eq!(net.error(FAR, "kv.transact", steps(&json!(0))), "conflict");
    assert_eq!(net.error(FAR, "kv.delete", json!({"key": "a", "if_value": null})), "conflict");
    let revision = net.ok(FAR, "kv.transact", steps(&version))["revision"].clone();
    for at in 0..NODES {
        let items = &net.ok((at, 0), "kv.get_many", json!({"keys": ["a", "b"]}))["items"];
        assert_eq!([&items[0]["version"], &items[1]["version"]], [&json!(0), &revision]);
    }
}

#[test]
fn lists_come_in_pages_and_stay_in_their_realm_and_namespace() {
    let mut net = Net::new();
    for key in ["a", "b/1", "b/2", "b/3", "c"] {
        put(&mut net, key, json!(key));
    }
    assert_eq!(net.ok(FAR, "kv.list", json!({"prefix": "b/", "limit": 2}))["next"], "b/2");
    let rest = net.ok(FAR, "kv.list", json!({"prefix": "b/", "limit": 1, "after": "b/2"}));
    assert_eq!([&rest["items"][0]["value"], &rest["next"]], [&json!("b/3"), &Value::Null]);
    assert_eq!(net.ok(FAR, "kv.list", json!({"namespace": "other"}))["items"], json!([]));
    let lock = json!({"name": "l", "token": net.ok(ANN, "lock.acquire", json!({"name": "l"}))["token"]});
    net.realm = "another";
    assert_eq!(net.ok(FAR, "kv.list", json!({}))["items"], json!([]));
    assert_eq!(net.ok(FAR, "lock.list", json!({}))["items"], json!([]));
    assert_eq!(net.error(FAR, "kv.delete", json!({"key": "a", "lock": lock})), "stale_token");
}

#[test]
fn a_put_keeps_the_expiry_a_refresh_restarts_it_and_zero_removes_it() {
    let mut net = Net::new();
    for key in ["put", "refreshed", "lasting"] {
        net.ok(ANN, "kv.put", json!({"key": key, "value": 1, "ttl_ms": 1_000}));
    }
    net.run(600);
    put(&mut net, "put", json!(2));
    let watch = net.start(FAR, "kv.watch", json!({}));
    net.ok(ANN, "kv.refresh", json!({"key": "refreshed"}));
    net.ok(ANN, "kv.refresh", json!({"key": "lasting", "ttl_ms": 0}));
    assert_eq!(net.until(|net| changes(net, watch) == ["expire put"]), 400);
    assert_eq!(net.until(|net| changes(net, watch) == ["expire put", "expire refreshed"]), 600);
    assert_eq!(net.error(ANN, "kv.refresh", json!({"key": "put"})), "not_found");
}

#[test]
fn a_time_to_live_goes_on_after_all_nodes_restart() {
    let mut net = Net::new();
    net.ok(ANN, "kv.put", json!({"key": "a", "value": 1, "ttl_ms": 100_000}));
    net.run(70_000);
    (0..NODES).for_each(|at| net.isolate(at));
    (0..NODES).for_each(|at| net.restart(at, &[]));
    net.until(|net| net.nodes[OUTSIDE].state().kv.count() == 1);
    let left_ms = net.until(|net| net.nodes[OUTSIDE].state().kv.count() == 0);
    assert!((30_000..60_000).contains(&left_ms), "{left_ms}");
}

#[test]
fn a_watch_has_no_gap_across_its_start_a_split_and_an_election() {
    let mut net = Net::new();
    let after = put(&mut net, "a0", json!(0));
    put(&mut net, "a1", json!(1));
    let watches =
        [ANN, FAR].map(|by| net.start(by, "kv.watch", json!({"prefix": "a", "after_revision": after})));
    net.isolate(OUTSIDE);
    put(&mut net, "b", json!(2));
    net.ok(ANN, "kv.put", json!({"key": "a", "value": 1, "namespace": "other"}));
    net.ok(ANN, "kv.delete", json!({"key": "a0"}));
    net.elect_another();
    net.connect(OUTSIDE);
    put(&mut net, "a2", json!(3));
    net.run(1_000);
    assert_eq!(watches.map(|watch| changes(&net, watch)), [["put a1", "delete a0", "put a2"]; 2]);
}

#[test]
fn a_minority_refuses_writes_ends_watches_and_answers_local_reads() {
    for at in 0..NODES {
        let (mut net, caller) = (Net::new(), (at, 1));
        let revision = put(&mut net, "a", json!(1)).as_u64().unwrap();
        let watch = net.start(caller, "kv.watch", json!({}));
        net.isolate(at);
        assert_eq!(net.answer(watch).unwrap_err(), "unavailable");
        let write = net.start(caller, "kv.delete", json!({"key": "a"}));
        assert!(net.until(|net| net.replies.contains_key(&write)) <= 100);
        assert_eq!(net.answer(write).unwrap_err(), "unavailable");
        assert_eq!(net.error(caller, "kv.get", json!({"key": "a"})), "unavailable");
        let local = |revision| json!({"key": "a", "consistency": "local", "min_revision": revision});
        assert_eq!(net.ok(caller, "kv.get", local(revision))["value"], 1);
        assert_eq!(net.error(caller, "kv.get", local(revision + 1)), "unavailable");
    }
}

#[test]
fn a_full_realm_can_delete_and_a_node_far_behind_gets_a_snapshot() {
    let mut net = Net::new();
    let watch = net.start(FAR, "kv.watch", json!({}));
    net.isolate(OUTSIDE);
    let large = |key: usize| json!({"key": key.to_string(), "value": "x".repeat(65_000)});
    assert_eq!((0..300).find_map(|key| net.call(ANN, "kv.put", large(key)).err()).unwrap(), "store_full");
    net.realm = "another";
    net.ok(ANN, "kv.put", large(0));
    net.realm = REALM;
    net.ok(ANN, "kv.put", large(1));
    assert_eq!(net.ok(ANN, "kv.delete", json!({"key": "0"}))["deleted"], true);
    net.ok(ANN, "kv.put", large(300));
    net.connect(OUTSIDE);
    assert_eq!(net.answer(watch).unwrap_err(), "too_old");
    assert_eq!(net.error(ANN, "kv.watch", json!({"after_revision": 1})), "too_old");
    assert_eq!(
        net.error(ANN, "kv.watch", json!({"after_revision": 1_000_000})),
        "too_old",
        "of another core"
    );
    assert_eq!(net.ok(FAR, "kv.list", json!({}))["items"].as_array().unwrap().len(), 4);
    assert!(net.nodes[OUTSIDE].state().snapshot() == net.nodes[0].state().snapshot());
}

#[test]
fn wrong_arguments_never_reach_the_log() {
    let mut net = Net::new();
    let deep = (0..65).fold(json!(1), |inner, _| json!([inner]));
    for (procedure, kwargs) in [
        ("kv.put", json!({"key": "a"})),
        ("kv.put", json!({"key": "", "value": 1})),
        ("kv.put", json!({"key": "a".repeat(513), "value": 1})),
        ("kv.put", json!({"key": "a", "value": "x".repeat(65_536)})),
        ("kv.put", json!({"key": "a", "value": deep})),
        ("kv.put", json!({"key": "a", "value": 1, "if_verison": 1})),
        ("kv.put", json!({"key": "a", "value": 1, "ttl_ms": u64::MAX})),
        ("kv.delete", json!({"key": "a", "lock": "l"})),
        ("kv.delete", json!({"key": "a", "namespace": "_system"})),
        ("kv.delete", json!({"key": "a", "store": "sql"})),
        ("kv.list", json!({"limit": 0})),
        ("kv.transact", json!({"steps": [{"op": "delete", "key": "a"}, {"op": "refresh", "key": "a"}]})),
        ("kv.transact", json!({"steps": [{"op": "delete", "key": "a", "namespace": "other"}]})),
        ("lock.acquire", json!({"name": "a"})),
        ("lock.acquire", json!({"name": "a", "ttl_ms": 100, "wait_ms": -1})),
        ("lock.release", json!({"name": "a"})),
    ] {
        assert_eq!(net.error((0, 0), procedure, kwargs.clone()), "invalid_argument", "{kwargs}");
    }
    assert_eq!(net.nodes[0].state().index(), 0);
}

fn put(net: &mut Net, key: &str, value: Value) -> Value {
    net.ok(ANN, "kv.put", json!({"key": key, "value": value}))["revision"].clone()
}

fn changes(net: &Net, watch: u64) -> Vec<String> {
    let changes = net.progress[&watch].iter().flat_map(|result| result["changes"].as_array().unwrap());
    changes.map(|change| ["type", "key"].map(|field| change[field].as_str().unwrap()).join(" ")).collect()
}
