//! The way between sessions and the control plane: order, streams, cancelling, ends, permissions.

use crate::coordination::fixture::single;
use base::uri::wamp;
use codec::wamp::{OwnedValue, Serializer};
use model::coordination::{INTERRUPTED, LOCK_LOST, UNAVAILABLE, UNKNOWN};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Instant;
use testkit::endpoint::run;
use testkit::web::Web;
use testkit::{Client, Node, Wire, eventually};

fn message(procedure: &str, args: Value, kwargs: Value) -> Value {
    json!([48, 0, { "receive_progress": true }, format!("signalbox.{procedure}"), args, kwargs])
}

/// The result, or the URI of the error.
fn outcome(client: &mut Client, request: u64) -> Value {
    let mut answer = client.reply(request);
    if answer[0] == 50 { answer[3][0].take() } else { answer[4].take() }
}

fn call(client: &mut Client, procedure: &str, args: Value) -> Value {
    let request = client.request(message(procedure, args, json!({})));
    outcome(client, request)
}

fn watch(client: &mut Client, prefix: &str) -> u64 {
    let request = client.request(message("kv.watch", json!([prefix]), json!({})));
    assert_eq!(outcome(client, request)["changes"], json!([]));
    request
}

fn clients<const N: usize>(node: &Node) -> [Client; N] {
    std::array::from_fn(|_| Client::join(node, Wire::PLAIN))
}

fn acquire(client: &mut Client, name: &str) {
    assert_eq!(call(client, "lock.acquire", json!([name]))["acquired"], true);
}

fn await_locks(client: &mut Client, held: &[&str]) {
    eventually("exactly these locks are held", || {
        let list = call(client, "lock.list", json!([]));
        list["items"].as_array()?.iter().map(|lock| &lock["name"]).eq(held).then_some(())
    });
}

/// Creates a secured realm, and logs in without any grant.
fn ann_in_shop(node: &Node) -> Client {
    let realm = json!({ "uri": "shop", "users": [{ "username": "ann", "password": "long enough" }],
        "sources": [{ "usernames": "all", "cidr": "127.0.0.1/32", "authmethod": "password" }] });
    testkit::endpoint::Endpoint::of(node).done("POST /realms", realm);
    run(node, &["realm", "secure", "shop"]).unwrap();
    Client::with_password(node.address(Wire::PLAIN), "shop", "ann", "long enough").unwrap()
}

#[test]
fn many_calls_keep_their_order_and_leave_no_audit_line() {
    let node = single();
    let [mut client] = clients(&node);
    let put = |value| client.request(message("kv.put", json!(["a", value]), json!({})));
    let requests: Vec<_> = (0..500).map(put).collect();
    let revisions = requests.into_iter().map(|it| outcome(&mut client, it)["revision"].as_u64().unwrap());
    assert!(revisions.is_sorted());
    assert_eq!(call(&mut client, "kv.get", json!(["a"]))["value"], 499);
    assert_eq!(call(&mut client, "kv.put", json!(["a", "x".repeat(600_000)])), wamp::PAYLOAD_SIZE_EXCEEDED);
    assert!(!std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap_or_default().contains("kv."));
}

#[test]
fn binary_values_survive() {
    let node = single();
    for serializer in Serializer::ALL {
        let mut client = Client::join(&node, Wire::web(serializer));
        let args = OwnedValue::List(vec!["a".into(), OwnedValue::Bin([0, 255, 128].repeat(12_000))]);
        let put = [48_u64.into(), 9_u64.into(), OwnedValue::Dict(vec![]), "signalbox.kv.put".into(), args];
        client.send_bytes(&OwnedValue::list(put).to_bytes(serializer));
        assert_eq!(client.reply(9)[0], 50);
        assert!(call(&mut client, "kv.get", json!(["a"]))["value"] == format!("\0{}", "AP+A".repeat(12_000)));
    }
}

#[test]
fn cancelled_calls_and_ended_sessions_leave_no_lock() {
    let node = single();
    let [mut client, mut hasty] = clients(&node);
    for number in 0..50 {
        hasty.request(message("lock.acquire", json!([format!("hasty{number}")]), json!({})));
        let name = json!([format!("lock{number}")]);
        let request = client.request(message("lock.acquire", name.clone(), json!({})));
        (0..number % 8).for_each(|_| _ = client.publish_acknowledged("delay", &json!([])));
        client.send(&json!([49, request, {}]));
        if outcome(&mut client, request) != wamp::CANCELED {
            assert_eq!(call(&mut client, "lock.release", name)["released"], true);
        }
    }
    drop(hasty);
    acquire(&mut client, "last");
    await_locks(&mut client, &["last"]);
}

#[test]
fn a_slow_watcher_gets_an_error_and_no_gap() {
    let node = single();
    let [mut writer, mut watcher] = clients(&node);
    let watches: Vec<_> = (0..16).map(|_| watch(&mut watcher, "")).collect();
    let put = |_| call(&mut writer, "kv.put", json!(["a", "x".repeat(50_000)]))["revision"].take();
    let revisions: Vec<_> = (0..32).map(put).collect();
    let mut answers = revisions.iter().map(|revision| (revision, outcome(&mut watcher, watches[15])));
    let (_, first_other) = answers.find(|(revision, answer)| answer["revision"] != **revision).unwrap();
    assert!(first_other == INTERRUPTED);
    assert_eq!(call(&mut watcher, "kv.get", json!(["b"]))["found"], false);
}

#[test]
fn a_restart_of_either_plane_releases_only_the_locks_of_ended_sessions() {
    let mut node = single();
    let [mut stays, mut goes] = clients(&node);
    acquire(&mut stays, "kept");
    acquire(&mut goes, "freed");
    let waiting = goes.request(message("lock.acquire", json!(["kept"]), json!({ "wait_ms": 60_000 })));
    let watching = watch(&mut goes, "");
    stays.subscribe(LOCK_LOST);
    let killed = Instant::now();
    node.kill_control();
    assert_eq!([outcome(&mut goes, waiting), outcome(&mut goes, watching)], [UNKNOWN, INTERRUPTED]);
    assert_eq!(call(&mut goes, "kv.put", json!(["a", 1])), UNAVAILABLE);
    drop(goes);
    node.start_control();
    eventually("the lock is freed", || {
        call(&mut stays, "lock.get", json!(["freed"])).get("owner")?.as_null()
    });
    if call(&mut stays, "lock.get", json!(["kept"]))["owner"].is_null() {
        assert!(killed.elapsed().as_secs() >= 5, "only a slow restart costs a lock");
        assert_eq!(stays.event()[4][0]["reason"], "cut_off");
    }
    node.kill_data();
    eventually("the lock is free", || run(&node, &["lock", "acquire", "kept", "--ttl-ms", "1000"]).ok());
}

#[test]
fn only_the_holder_hears_of_its_loss_also_from_a_frozen_control_plane() {
    let node = single();
    let signal =
        |name| Command::new("sh").arg("-c").arg(format!("kill -{name} {}", node.control_pid())).status();
    let [mut holder, mut other] = clients(&node);
    holder.subscribe(LOCK_LOST);
    other.ask(json!([32, 0, { "match": "prefix" }, "signalbox."]));
    assert_eq!(other.ask_error(json!([16, 0, { "acknowledge": true }, LOCK_LOST])), wamp::INVALID_URI);
    acquire(&mut holder, "a");
    run(&node, &["lock", "release", "a", "--force"]).unwrap();
    assert_eq!(holder.event()[4][0]["reason"], "revoked");
    acquire(&mut holder, "b");
    signal("STOP").unwrap();
    let (answer, event) = (call(&mut holder, "lock.acquire", json!(["c"])), holder.event()[4][0].take());
    signal("CONT").unwrap();
    assert_eq!([&answer, &event["name"], &event["reason"]], [UNKNOWN, "b", "cut_off"]);
    await_locks(&mut holder, &[]);
    holder.publish("signalbox.other", &json!(["first"]));
    assert_eq!(other.event()[4][0], "first");
}

#[test]
fn a_resumed_session_has_its_lock_and_learns_that_its_watch_has_ended() {
    let node = single();
    let mut details = json!({ "roles": { "caller": {} }, "resumable": true });
    let mut client = Client::connect(&node, Wire::PLAIN);
    client.send(&json!([1, "realm1", details]));
    let mut welcome = client.recv();
    acquire(&mut client, "a");
    let watching = watch(&mut client, "");
    client = Client::connect(&node, Wire::PLAIN);
    details["resume-session"] = welcome[1].take();
    details["resume-token"] = welcome[2]["resume-token"].take();
    client.send(&json!([1, "realm1", details]));
    assert_eq!(outcome(&mut client, watching), INTERRUPTED);
    assert_eq!(call(&mut client, "lock.release", json!(["a"]))["released"], true);
}

#[test]
fn a_registration_wins_in_a_realm_without_security() {
    let node = Node::start();
    let [mut caller, mut callee] = clients(&node);
    assert_eq!(call(&mut caller, "kv.get", json!(["a"])), "signalbox.error.consensus_disabled");
    callee.register("signalbox.kv.get");
    caller.request(message("kv.get", json!(["a"]), json!({})));
    assert_eq!(callee.invocation()[4], json!(["a"]));
}

#[test]
fn grants_cover_procedures_or_subjects() {
    let node = single();
    let command = |line: &str| run(&node, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let mut ann = ann_in_shop(&node);
    let grant = |rest| command(&format!("grant add -r shop --match prefix ann call signalbox.{rest}"));
    for rest in ["kv.write.default:own/", "kv.read.default:all/", "lock.", "lock.write.top --deny"] {
        grant(rest);
    }
    let steps = |key| json!([[{ "op": "delete", "key": "own/a" }, { "op": "delete", "key": key }]]);
    for (procedure, args, kwargs, is_allowed) in [
        ("kv.put", json!(["own/a #..b", 1]), json!({}), true),
        ("kv.put", json!([]), json!({ "key": "own/a", "value": 1 }), true),
        ("kv.put", json!(["all/a", 1]), json!({ "key": "own/a" }), false),
        ("kv.put", json!(["own/a", 1]), json!({ "namespace": "other" }), false),
        ("kv.get_many", json!([["own/a", "all/a"]]), json!({}), true),
        ("kv.get_many", json!([["own/a", "b"]]), json!({}), false),
        ("kv.transact", steps("own/b"), json!({}), true),
        ("kv.transact", steps("all/b"), json!({}), false),
        ("kv.list", json!(["all/"]), json!({}), true),
        ("kv.list", json!(["al"]), json!({}), false),
        ("kv.list", json!([null]), json!({ "prefix": "all/" }), false),
        ("kv.watch", json!([]), json!({}), false),
        ("lock.acquire", json!(["any"]), json!({}), true),
        ("lock.acquire", json!(["top"]), json!({}), false),
        ("lock.release", json!(["any"]), json!({ "force": true }), false),
        ("name.register", json!(["a"]), json!({}), false),
        ("group.join", json!(["a"]), json!({}), false),
    ] {
        let request = ann.request(message(procedure, args.clone(), kwargs));
        let answer = outcome(&mut ann, request);
        assert_eq!(answer.as_str(), (!is_allowed).then_some(wamp::NOT_AUTHORIZED), "{procedure} {args}");
    }
    let by_alias = json!([48, 0, {}, "bondy.lock.release", ["top"], { "force": true }]);
    assert_eq!(ann.ask_error(by_alias), wamp::NO_SUCH_PROCEDURE);
    ann.subscribe(LOCK_LOST);
    command("lock release any --force -r shop");
    assert_eq!(ann.event()[4][0]["name"], "any");
    let watching = watch(&mut ann, "all/");
    grant("kv.read.default:all/secret --deny");
    command("kv put all/secret 1 -r shop");
    assert_eq!(outcome(&mut ann, watching), wamp::NOT_AUTHORIZED);
}

#[test]
fn a_session_without_grants_gives_up_only_its_own() {
    let node = single();
    let command = |line: &str| run(&node, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let mut ann = ann_in_shop(&node);
    command("grant add -r shop ann call any");
    let own = call(&mut ann, "lock.acquire", json!(["a"]))["token"].take();
    acquire(&mut ann, "b");
    call(&mut ann, "name.register", json!(["a"]));
    ann.ask(message("name.register", json!(["b"]), json!({ "scope": "strong" })));
    call(&mut ann, "group.join", json!(["a"]));
    command("grant remove -r shop ann call any");
    for (take, procedure, name) in
        [("lock acquire", "lock.release", "c"), ("name register", "name.unregister", "a")]
    {
        let token: u64 = command(&format!("{take} {name} -r shop --ttl-ms 600000")).trim().parse().unwrap();
        let by_token = message(procedure, json!([name]), json!({ "token": token }));
        assert_eq!(ann.ask_error(by_token), wamp::NOT_AUTHORIZED);
    }
    assert_eq!(call(&mut ann, "lock.release", json!(["a", own]))["released"], true);
    for (procedure, name) in [("lock.release", "b"), ("name.unregister", "a"), ("name.unregister", "b")] {
        assert_eq!(call(&mut ann, procedure, json!([name]))["released"], true, "{procedure} {name}");
    }
    assert_eq!(call(&mut ann, "group.leave", json!(["a"]))["joins"]["a"], 0);
    assert_eq!(call(&mut ann, "group.join", json!(["a"])), wamp::NOT_AUTHORIZED);
}

#[test]
fn a_name_is_unregistered_in_its_strongest_scope() {
    let node = single();
    let [mut owner, mut other] = clients(&node);
    for scope in ["strong", "consistent", "eventual", "local"] {
        assert_eq!(owner.ask(message("name.register", json!(["a"]), json!({ "scope": scope })))[0], 50);
        assert_eq!(call(&mut other, "name.unregister", json!(["a"]))["released"], false);
        assert_eq!(call(&mut owner, "name.unregister", json!(["a"]))["released"], true, "{scope}");
    }
    call(&mut owner, "name.register", json!(["a"]));
    owner.ask(message("name.register", json!(["a"]), json!({ "scope": "consistent" })));
    call(&mut owner, "name.unregister", json!(["a"]));
    assert_eq!(call(&mut owner, "name.lookup", json!(["a"]))["scope"], "local");
}

#[test]
fn a_watch_by_http_needs_an_event_stream() {
    let node = single();
    let mut web = Web::to(&node);
    for procedure in ["kv.watch", "group.monitor"] {
        let refusal = web.ask(&format!("POST /call/signalbox.{procedure}"), &[], "[]").json(400);
        assert!(refusal.to_string().contains("Accept: text/event-stream"), "{refusal}");
    }
    web.send("POST /call/signalbox.kv.watch", &["Accept: text/event-stream"], r#"["a"]"#);
    assert!(web.until("\n\n").contains("event: progress"));
    run(&node, &["kv", "put", "a", "green"]).unwrap();
    assert!(web.until("\n\n").contains(r#""value":"green""#));
}
