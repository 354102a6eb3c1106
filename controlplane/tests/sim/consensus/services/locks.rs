use crate::consensus::services::net::{Caller, NODES, Net, OUTSIDE, REALM};
use serde_json::{Value, json};

#[test]
fn waiters_get_the_lock_in_their_order_with_rising_tokens() {
    let mut net = Net::new();
    let (mut holder, mut token) = ((0, 1), acquire(&mut net, (0, 1), "a"));
    assert_eq!(net.ok(holder, "lock.acquire", json!({"name": "a"}))["owner"]["token"], token);
    for (caller, id) in
        [(2, 2), (OUTSIDE, 3), (0, 4), (1, 5)].map(|caller| (caller, wait(&mut net, caller, "a")))
    {
        assert_eq!(net.ok(caller, "lock.release", json!({"name": "a", "token": token}))["released"], false);
        assert!(!net.replies.contains_key(&id));
        let released_at = net.now;
        assert_eq!(net.ok(holder, "lock.release", json!({"name": "a"}))["released"], true);
        let next = net.answer(id).unwrap()["token"].as_u64().unwrap();
        assert!(next > token);
        assert_eq!(net.now, released_at, "no timer is involved");
        (holder, token) = (caller, next);
    }
    assert_eq!(net.events, []);
}

#[test]
fn waiters_that_time_out_cancel_or_end_leave_the_queue() {
    let mut net = Net::new();
    acquire(&mut net, (0, 1), "a");
    let brief = net.start((1, 2), "lock.acquire", json!({"name": "a", "wait_ms": 300}));
    let [cancelled, ended, patient] = [3, 4, 5].map(|session| wait(&mut net, (OUTSIDE, session), "a"));
    net.nodes[OUTSIDE].cancel(net.now, cancelled);
    net.nodes[OUTSIDE].session_ended(net.now, REALM, 4);
    assert_eq!(net.until(|net| net.replies.contains_key(&brief)), 300);
    assert_eq!(net.answer(brief).unwrap()["owner"]["session"], 1);
    assert_eq!(net.ok((2, 0), "lock.list", json!({}))["items"][0]["waiting"], 1);
    net.nodes[0].session_ended(net.now, REALM, 1);
    assert_eq!(net.answer(patient).unwrap()["acquired"], true);
    assert!(!net.replies.contains_key(&cancelled) && !net.replies.contains_key(&ended));
}

#[test]
fn a_grant_whose_answer_is_lost_or_cancelled_is_released() {
    let mut net = Net::new();
    net.deaf = Some(OUTSIDE);
    let [lost, cancelled] = ["a", "b"].map(|name| wait(&mut net, (OUTSIDE, 1), name));
    net.nodes[OUTSIDE].cancel(net.now, cancelled);
    assert_eq!(net.answer(lost).unwrap_err(), "outcome_unknown");
    assert_eq!(net.nodes[0].state().locks.count(), 2);
    net.deaf = None;
    net.until(|net| net.nodes[0].state().locks.count() == 0);
}

#[test]
fn a_holder_that_is_cut_off_is_told_before_the_next_gets_the_lock() {
    for at in 0..NODES {
        let mut net = Net::new();
        let (token, other) = (acquire(&mut net, (at, 1), "a"), ((at + 1) % 3, 2));
        let (stranded, next) = (wait(&mut net, (at, 3), "a"), wait(&mut net, other, "a"));
        net.isolate(at);
        assert!(net.until(|net| !net.events.is_empty()) <= 5_000);
        assert_eq!(net.events, [((at, 1), json!({"name": "a", "token": token, "reason": "cut_off"}))]);
        assert_eq!(net.answer(stranded).unwrap_err(), "unavailable");
        assert!(net.until(|net| net.replies.contains_key(&next)) >= 2_000);
        assert_eq!(net.answer(next).unwrap()["acquired"], true);
        net.connect(at);
        net.run(3_000);
        let write = json!({"key": "k", "value": 1, "lock": {"name": "a", "token": token}});
        assert_eq!(net.error((at, 1), "kv.put", write), "stale_token");
        assert_eq!(net.events.len(), 1);
    }
}

#[test]
fn a_short_split_loses_no_lock_and_holding_writes_nothing() {
    let mut net = Net::new();
    let token = acquire(&mut net, (OUTSIDE, 1), "a");
    net.run(20_000);
    assert_eq!(net.nodes[0].state().index(), token);
    net.isolate(OUTSIDE);
    net.run(3_000);
    net.connect(OUTSIDE);
    net.run(20_000);
    assert_eq!(net.ok((0, 2), "lock.check", json!({"name": "a", "token": token}))["valid"], true);
    assert_eq!(net.events, []);
}

#[test]
fn elections_neither_end_nor_restart_a_time_to_live() {
    let mut net = Net::new();
    let [live, _] =
        ["live", "dead"].map(|name| net.ok((0, 0), "lock.acquire", json!({"name": name, "ttl_ms": 4_000})));
    for round in 1..6 {
        net.run(1_500);
        net.elect_another();
        net.ok((OUTSIDE, 0), "lock.refresh", json!({"name": "live", "token": live["token"]}));
        assert_eq!(owner(&mut net, "dead").is_null(), round >= 3, "round {round}");
    }
}

#[test]
fn a_holder_hears_of_expiry_and_of_an_operators_release() {
    let mut net = Net::new();
    net.ok((1, 1), "lock.acquire", json!({"name": "a", "ttl_ms": 1_000}));
    net.run(600);
    net.ok((1, 1), "lock.refresh", json!({"name": "a"}));
    assert_eq!(net.until(|net| !net.events.is_empty()), 1_000);
    assert_eq!(net.error((1, 1), "lock.refresh", json!({"name": "a"})), "stale_token");
    acquire(&mut net, (OUTSIDE, 2), "a");
    assert_eq!(net.error((0, 3), "lock.release", json!({"name": "a", "force": true})), "not_authorized");
    net.ok((0, 0), "lock.release", json!({"name": "a", "force": true}));
    let reasons: Vec<_> = net.events.iter().map(|(to, event)| (*to, event["reason"].clone())).collect();
    assert_eq!(reasons, [((1, 1), json!("expired")), ((OUTSIDE, 2), json!("revoked"))]);
}

#[test]
fn a_restarted_control_plane_keeps_only_the_locks_that_live_sessions_know_of() {
    for at in 0..NODES {
        let (mut net, other) = (Net::new(), (at + 1) % 3);
        let token = acquire(&mut net, (at, 1), "kept");
        acquire(&mut net, (at, 1), "revoked");
        acquire(&mut net, (at, 2), "ended");
        acquire(&mut net, (other, 3), "awaited");
        wait(&mut net, (at, 1), "awaited");
        net.isolate(at);
        net.run(2_500);
        net.ok((other, 3), "lock.release", json!({"name": "awaited"}));
        net.ok((other, 0), "lock.release", json!({"name": "revoked", "force": true}));
        net.restart(at, &[1]);
        net.run(20_000);
        assert_eq!(owner(&mut net, "kept")["token"], token);
        assert_eq!(net.nodes[other].state().locks.count(), 1);
        net.nodes[at].data_plane(net.now, 2, vec![(REALM.to_owned(), 1)]);
        net.until(|net| net.nodes[other].state().locks.count() == 0);
        assert_eq!(net.events.iter().map(|(_, event)| &event["name"]).collect::<Vec<_>>(), ["revoked"]);
    }
}

#[test]
fn a_lock_without_a_session_outlives_the_node_that_took_it() {
    let mut net = Net::new();
    let token = net.ok((OUTSIDE, 0), "lock.acquire", json!({"name": "a", "ttl_ms": 60_000}))["token"].clone();
    net.isolate(OUTSIDE);
    net.run(20_000);
    assert_eq!(net.ok((0, 1), "lock.release", json!({"name": "a"}))["released"], false);
    assert_eq!(net.ok((0, 0), "lock.release", json!({"name": "a", "token": token}))["released"], true);
}

fn acquire(net: &mut Net, caller: Caller, name: &str) -> u64 {
    net.ok(caller, "lock.acquire", json!({"name": name}))["token"].as_u64().expect("the lock is free")
}

fn wait(net: &mut Net, caller: Caller, name: &str) -> u64 {
    net.start(caller, "lock.acquire", json!({"name": name, "wait_ms": 100_000}))
}

fn owner(net: &mut Net, name: &str) -> Value {
    net.ok((0, 0), "lock.get", json!({"name": name}))["owner"].clone()
}
