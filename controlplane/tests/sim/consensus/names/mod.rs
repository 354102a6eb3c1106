//! The rules of names, on three voters and two nodes outside the Raft group.

mod world;

use coordination::names::values::SESSION_NAMES_MAX;
use serde_json::{Value, json};
use world::{Caller, OPERATOR, World, node_id};

const SCOPES: [&str; 4] = ["local", "eventual", "consistent", "strong"];
const ANN: Caller = (4, 1);
const BOB: Caller = (0, 2);

#[test]
fn a_second_session_meets_each_scope_with_each_scope() {
    // Rows: the scope of the first owner. Columns: the scope that the second session wants.
    let same_node = ["taken ok ok rejected", "taken taken revokes rejected"];
    let other_node = ["ok ok ok rejected", "taken taken revokes rejected"];
    let mut world = World::new(true);
    for (at, rows) in [(4, same_node), (0, other_node), (3, other_node)] {
        for (first, row) in SCOPES.iter().zip(rows.into_iter().chain(["taken taken taken taken"; 2])) {
            for (second, expected) in SCOPES.iter().zip(row.split(' ')) {
                let name = format!("{first}.{second}.{at}");
                let owner = world.register(ANN, &name, first);
                assert_eq!(world.register(ANN, &name, first), owner, "{name}");
                let answer = world.register((at, 2), &name, second);
                let is_refused = matches!(expected, "taken" | "rejected");
                if is_refused {
                    assert_eq!(answer, json!({"error": format!("name_{expected}"), "owner": owner}));
                    assert_eq!(world.owners(&name)[4], 1, "{name}");
                } else {
                    assert_eq!(world.owners(&name)[at], 2, "{name}: {answer}");
                }
                assert_eq!(world.revoked.drain(..).count(), usize::from(expected == "revokes"), "{name}");
            }
        }
    }
}

#[test]
fn names_are_found_at_once_and_end_by_their_owner_their_session_or_an_operator() {
    let mut world = World::new(true);
    for (scope, other_scope) in SCOPES.into_iter().zip(["eventual", "local", "strong", "consistent"]) {
        let unregister = |world: &mut World, caller, scope| {
            world.call(caller, "name.unregister", json!({"name": "a", "scope": scope}))["released"] == true
        };
        world.register(ANN, "a", scope);
        assert_eq!(world.owners("a"), if scope == "local" { [0, 0, 0, 0, 1] } else { [1; 5] }, "{scope}");
        assert!(!unregister(&mut world, (4, 2), scope) && !unregister(&mut world, ANN, other_scope));
        assert!(unregister(&mut world, ANN, scope));
        assert_eq!(world.owners("a"), [0; 5]);

        assert_eq!(world.register(ANN, "a", scope)["session"], 1);
        world.end(ANN);
        assert_eq!(world.owners("a"), [0; 5]);

        world.register(ANN, "a", scope);
        assert_eq!(world.call(BOB, "name.free", json!({"name": "a"}))["error"], "not_authorized");
        let operator = (if scope == "local" { 4 } else { 1 }, OPERATOR);
        assert_eq!(world.call(operator, "name.free", json!({"name": "a"}))["released"], true);
        assert_eq!(world.owners("a"), [0; 5]);
        assert_eq!(std::mem::take(&mut world.revoked), [(ANN, json!("freed"))], "{scope}");
    }
}

#[test]
fn racing_registrations_leave_one_owner_and_tell_each_loser_once() {
    let mut world = World::new(true);
    let mut random = fastrand::Rng::with_seed(14);
    let mut races = Vec::new();
    for name in (0..300).map(|number| format!("race{number}")) {
        let calls = [1, 2, 3].map(|session| {
            let wanted = json!({"name": name, "scope": SCOPES[random.usize(1..4)]});
            world.begin((random.usize(..5), session), "name.register", wanted)
        });
        races.push((name, calls));
    }
    let mut losers = 0;
    for (name, calls) in races {
        let answers = calls.map(|id| world.reply(id));
        let granted: Vec<_> = answers.iter().filter_map(|answer| answer["session"].as_u64()).collect();
        let owners = world.owners(&name);
        assert!(owners == [owners[0]; 5] && granted.contains(&owners[0]), "{owners:?} {answers:?}");
        assert!(answers.iter().filter(|answer| answer["token"].is_u64()).count() <= 1, "{answers:?}");
        losers += granted.len() - 1;
    }
    assert!(losers > 0);
    assert_eq!(world.revoked.len(), losers);
}

#[test]
fn eventual_names_need_no_consensus_and_the_higher_priority_survives_a_split() {
    let mut world = World::new(false);
    assert_eq!(world.register(ANN, "a", "consistent")["error"], "consensus_disabled");
    for (name, winner, loser) in [("a", ANN, BOB), ("b", BOB, ANN)] {
        world.cut(&[3, 4]);
        world.register(loser, name, "eventual");
        world.call(winner, "name.register", json!({"name": name, "scope": "eventual", "priority": 1}));
        assert_eq!(world.owners(name), [2, 2, 2, 1, 1]);
        world.cut(&[]);
        world.run(1_000);
        assert_eq!(world.owners(name), [winner.1; 5]);
        assert_eq!(std::mem::take(&mut world.revoked), [(loser, json!("conflict"))]);
    }
}

#[test]
fn a_minority_answers_from_its_copy_and_loses_its_names() {
    let mut world = World::new(true);
    let first = world.register(ANN, "a", "strong");
    world.cut(&[2, 4]);
    world.run(15_000);
    assert_eq!(world.owners("a"), [0, 0, 1, 0, 1]);
    let exact = json!({"name": "a", "consistency": "linearizable"});
    assert_eq!(world.call(ANN, "name.lookup", exact.clone())["error"], "unavailable");
    assert!(world.register(ANN, "b", "consistent")["error"].is_string());
    assert_eq!(world.register(ANN, "c", "local")["session"], 1);
    let second = world.register(BOB, "a", "strong");
    assert!(second["token"].as_u64() > first["token"].as_u64(), "{second}");
    world.register(BOB, "c", "strong");
    world.cut(&[]);
    world.run(10_000);
    assert_eq!(world.call(ANN, "name.lookup", exact), second);
    assert_eq!(world.revoked, [(ANN, json!("cut_off")), (ANN, json!("conflict"))]);
}

#[test]
fn a_strong_registration_excludes_others_and_names_the_silent_node() {
    let mut world = World::new(true);
    world.silent = Some(3);
    let call =
        world.begin(ANN, "name.register", json!({"name": "a", "scope": "strong", "timeout_ms": 2_000}));
    world.run(1_000);
    assert_eq!(world.owners("a"), [0; 5]);
    for scope in SCOPES {
        assert_eq!(world.register(BOB, "a", scope)["error"], "name_pending");
    }
    assert_eq!(world.reply(call), json!({"error": "name_timeout", "missing": [node_id(3).to_string()]}));
    assert_eq!(world.register(BOB, "a", "local")["session"], 2);
}

#[test]
fn a_new_leader_completes_a_reservation_without_nodes_that_left() {
    let mut world = World::new(true);
    world.silent = Some(3);
    let call = world.begin(ANN, "name.register", json!({"name": "a", "scope": "strong"}));
    world.run(500);
    world.cut(&[world.leader(), 3]);
    assert_eq!(world.reply(call)["session"], 1);
}

#[test]
fn a_restarted_control_plane_keeps_its_names_and_gives_none_before_it_has_caught_up() {
    for at in [1, 4] {
        let (mut world, owner) = (World::new(true), (at, 1));
        let before = SCOPES.map(|scope| world.register(owner, scope, scope));
        world.register(owner, "contested", "local");
        world.restart(at);
        assert_eq!(world.register(owner, "new", "local")["error"], "not_ready");
        assert_eq!(world.register(owner, "new", "eventual")["error"], "not_ready");
        assert_eq!(world.register(BOB, "contested", "strong")["session"], 2);
        world.cut(&[]);
        world.run(15_000);
        assert_eq!(SCOPES.map(|name| world.call(owner, "name.lookup", json!({"name": name}))), before);
        assert_eq!(world.revoked, [(owner, json!("conflict"))]);
        assert_eq!(world.register(owner, "new", "local")["session"], 1);
    }
}

#[test]
fn callers_without_a_session_hold_by_token_and_time_to_live() {
    let (mut world, caller) = (World::new(true), (3, OPERATOR));
    for scope in ["consistent", "strong"] {
        assert_eq!(world.register(caller, "a", scope)["error"], "invalid_argument");
        let wanted = json!({"name": "a", "scope": scope, "ttl_ms": 2_000});
        let held = world.call(caller, "name.register", wanted.clone());
        assert_eq!(world.call(caller, "name.register", wanted)["owner"], held);
        let renewal = json!({"name": "a", "scope": scope, "token": held["token"]});
        for _ in 0..3 {
            world.run(1_500);
            assert_eq!(world.call(caller, "name.register", renewal.clone()), held);
        }
        world.run(2_500);
        assert_eq!(world.call(caller, "name.register", renewal)["error"], "stale_token");
    }
}

#[test]
fn only_operators_register_for_another_session() {
    let mut world = World::new(false);
    let wanted = json!({"name": "a", "session": 1});
    assert_eq!(world.call((4, OPERATOR), "name.register", wanted.clone())["error"], "not_found");
    world.register(ANN, "own", "local");
    assert_eq!(world.call((4, 2), "name.register", wanted.clone())["error"], "not_authorized");
    assert_eq!(world.call((4, OPERATOR), "name.register", wanted)["session"], 1);
}

#[test]
fn lists_merge_the_scopes_in_pages() {
    let mut world = World::new(true);
    let shadowed = world.register(ANN, "a.1", "local");
    let wanted =
        [(BOB, "a.1", "consistent"), (BOB, "a.2", "eventual"), (ANN, "a.3", "local"), (BOB, "b", "strong")];
    let held = wanted.map(|(caller, name, scope)| world.register(caller, name, scope));
    let mut list = |options: Value| world.call(ANN, "name.list", options);
    assert_eq!(list(json!({"prefix": "a.", "limit": 2})), json!({"items": held[..2], "next": "a.2"}));
    assert_eq!(list(json!({"prefix": "a.", "after": "a.2"})), json!({"items": [held[2]], "next": null}));
    assert_eq!(list(json!({"scope": "local"}))["items"], json!([shadowed, held[2]]));
}

#[test]
fn bad_arguments_and_too_many_names_are_refused() {
    let mut world = World::new(false);
    for name in ["", "a b", "a..b", "a\0", &"a".repeat(513)] {
        assert_eq!(world.register(ANN, name, "local")["error"], "invalid_argument");
    }
    assert_eq!(world.register(ANN, "a", "global")["error"], "invalid_argument");
    for number in 0..SESSION_NAMES_MAX {
        world.begin(ANN, "name.register", json!({"name": number.to_string()}));
    }
    assert_eq!(world.register(ANN, "a", "local")["error"], "store_full");
    assert_eq!(world.register((4, 2), "a", "local")["session"], 2);
}
