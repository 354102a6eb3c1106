//! Names on real nodes, and calls to them.

use crate::coordination::fixture::{kill, three};
use base::uri::wamp;
use model::names::REVOKED;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;
use testkit::endpoint::{Endpoint, run};
use testkit::{Client, Node, Wire, eventually};

const SCOPES: [&str; 4] = ["local", "eventual", "consistent", "strong"];

fn join(node: &Node) -> Client {
    let mut client = Client::join(node, Wire::PLAIN);
    client.subscribe(REVOKED);
    client
}

fn message(verb: &str, name: &str, scope: &str) -> Value {
    json!([48, 0, {}, format!("signalbox.name.{verb}"), [name], { "scope": scope }])
}

/// Registers a name as soon as it is free, and its procedure. Returns the binding.
fn own(client: &mut Client, name: &str, scope: &str) -> Value {
    let binding = eventually(&format!("{name} is registered"), || {
        let mut answer = client.ask(message("register", name, scope));
        (answer[0] == 50).then(|| answer[3][0].take())
    });
    client.register(binding["procedure"].as_str().unwrap());
    binding
}

fn call(name: &str) -> Value {
    json!([48, 0, {}, format!("wamp.name.{name}"), [name]])
}

/// Calls a name until this owner gets the call and the caller its answer.
fn reach(caller: &mut Client, name: &str, owner: &mut Client) {
    let mut request = caller.request(call(name));
    eventually(&format!("a call reaches the owner of {name}"), || {
        let soon = || Instant::now() + Duration::from_millis(2);
        if let Some(invocation) = owner.wait_for(soon(), |message| message[0] == 68) {
            owner.send(&json!([70, invocation[1], {}, invocation[4]]));
            return Some(());
        }
        if caller.wait_for(soon(), |message| message[0] == 8).is_some() {
            request = caller.request(call(name));
        }
        None
    });
    assert_eq!(caller.reply(request)[3][0], name);
}

fn await_binding(client: &mut Client, binding: &Value) {
    let lookup = json!([48, 0, {}, "signalbox.name.lookup", [binding["name"]]]);
    eventually(&format!("{binding} is found"), || {
        (client.ask(lookup.clone())[3][0] == *binding).then_some(())
    });
}

#[test]
fn calls_follow_a_name_from_owner_to_owner() {
    let cluster = three();
    for name in &SCOPES[1..] {
        let [mut first, mut second, mut caller] = [0, 1, 2].map(|at| join(&cluster.nodes[at]));
        assert_eq!(second.ask(json!([64, 0, { "match": "wildcard" }, format!("..{name}")]))[0], 65);
        let binding = own(&mut first, name, name);
        await_binding(&mut second, &binding);
        await_binding(&mut caller, &binding);
        assert_eq!(second.ask(message("register", name, name))[6]["owner"], binding);
        let by_force = json!([64, 0, { "force_reregister": true }, binding["procedure"]]);
        assert_eq!(second.ask_error(by_force.clone()), wamp::NOT_AUTHORIZED);
        reach(&mut caller, name, &mut first);

        run(&cluster.nodes[2], &["name", "free", name]).unwrap();
        assert_eq!(first.event()[4][0]["reason"], "freed");
        assert_eq!(first.ask_error(by_force), wamp::NOT_AUTHORIZED);
        assert_eq!(second.ask_error(call(name)), wamp::NO_SUCH_PROCEDURE);
        let binding = own(&mut second, name, name);
        reach(&mut caller, name, &mut second);
        // A node that has not heard of an eventual name grants it again, and revokes it later.
        await_binding(&mut first, &binding);

        drop(second);
        own(&mut first, name, name);
        reach(&mut caller, name, &mut first);
        assert_eq!(first.arrived(), [Value::Null; 0]);
    }
}

#[test]
fn each_node_has_its_own_local_name_until_a_cluster_name_shadows_it() {
    let cluster = Cluster::start(3, "");
    let [mut owners, mut callers] = [(); 2].map(|()| [0, 1, 2].map(|at| join(&cluster.nodes[at])));
    owners[..2].iter_mut().for_each(|owner| _ = own(owner, "cache", "local"));
    (0..2).for_each(|at| reach(&mut callers[at], "cache", &mut owners[at]));
    assert_eq!(callers[2].ask_error(call("cache")), wamp::NO_SUCH_PROCEDURE);

    let binding = owners[2].ask(message("register", "cache", "eventual"))[3][0].take();
    await_binding(&mut owners[0], &binding);
    assert_eq!(callers[0].ask_error(call("cache")), wamp::NO_SUCH_PROCEDURE);
    owners[2].register("signalbox.serve.cache");
    reach(&mut callers[0], "cache", &mut owners[2]);
    owners[2].ask(message("unregister", "cache", "eventual"));
    (0..2).for_each(|at| reach(&mut callers[at], "cache", &mut owners[at]));
}

#[test]
fn two_nodes_race_for_a_thousand_names() {
    let cluster = three();
    let mut rivals = [0, 1].map(|at| join(&cluster.nodes[at]));
    for round in 0..10 {
        let race = |number: usize| {
            let register = message("register", &format!("{round}.{number}"), "consistent");
            rivals.each_mut().map(|rival| rival.request(register.clone()))
        };
        for requests in (0..100).map(race).collect::<Vec<_>>() {
            let mut answers = [0, 1].map(|at| rivals[at].reply(requests[at]));
            answers.sort_by_key(|answer| answer[0].as_u64());
            let [lost, won] = answers;
            assert!(won[0] == 50 && lost[6]["owner"] == won[3][0], "{won} {lost}");
        }
    }
}

#[test]
fn names_outlive_their_control_plane_and_end_with_their_node() {
    let mut cluster = three();
    let [mut owner, mut other] = [0, 1].map(|at| join(&cluster.nodes[at]));
    let bindings = SCOPES.map(|scope| own(&mut owner, scope, scope));
    let mut neighbour = join(&cluster.nodes[0]);
    cluster.nodes[0].kill_control();
    SCOPES.iter().for_each(|name| reach(&mut neighbour, name, &mut owner));
    cluster.nodes[0].start_control();
    bindings.iter().for_each(|binding| await_binding(&mut neighbour, binding));
    bindings[1..].iter().for_each(|binding| await_binding(&mut other, binding));
    assert!(owner.arrived().is_empty());

    kill(&mut cluster.nodes[0]);
    let mut caller = join(&cluster.nodes[2]);
    for name in &SCOPES[1..] {
        own(&mut other, name, name);
        reach(&mut caller, name, &mut other);
    }
}

#[test]
fn calls_to_a_name_need_a_permission_and_stay_in_their_realm() {
    let node = Node::start();
    let command = |line: &str| run(&node, &line.split(' ').collect::<Vec<_>>()).unwrap();
    let realm = json!({ "uri": "shop", "users": [{ "username": "ann", "password": "long enough" }],
        "sources": [{ "usernames": "all", "cidr": "127.0.0.1/32", "authmethod": "password" }] });
    Endpoint::of(&node).done("POST /realms", realm);
    command("realm secure shop");
    command("grant add -r shop ann call signalbox.name.register");
    command("grant add -r shop ann register wamp.name.till");
    let login = |()| Client::with_password(node.address(Wire::PLAIN), "shop", "ann", "long enough").unwrap();
    let [mut owner, mut caller] = [(); 2].map(login);
    own(&mut owner, "till", "eventual");
    assert_eq!(caller.ask_error(call("till")), wamp::NOT_AUTHORIZED);
    command("grant add -r shop ann call wamp.name.till");
    reach(&mut caller, "till", &mut owner);

    let mut stranger = join(&node);
    assert_eq!(stranger.ask_error(call("till")), wamp::NO_SUCH_PROCEDURE);
    assert_eq!(stranger.ask_error(message("restore", "till", "local")), wamp::NO_SUCH_PROCEDURE);
    own(&mut stranger, "till", "eventual");
}
