//! Lists and monitors of groups against a model, while routes repeat and nodes come and go.

use base::ids::{NodeId, RealmId};
use cluster::routes::marks::Marks;
use coordination::{Call, Coordination, Output};
use model::mark;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// Joins by group and session.
type View = BTreeMap<(String, u64), u64>;

#[test]
fn monitors_and_lists_equal_the_joins_of_the_nodes_in_use() {
    for seed in 0..20 {
        let (mut rng, now) = (fastrand::Rng::with_seed(seed), Instant::now());
        let (mut marks, mut machine) = (Marks::default(), Coordination::new(now, node(0), seed, None));
        let (mut held, mut in_use) = (BTreeSet::new(), BTreeSet::new());
        let mut monitors = BTreeMap::<u64, View>::new();
        for step in 0..600 {
            let join = (
                ["r", "other"][rng.usize(..2)],
                ["a", "a.b", "c"][rng.usize(..3)],
                rng.u64(1..9),
                rng.u32(1..3),
            );
            let (realm, group, session, nth) = join;
            let (owner, is_there) = (node(session), rng.u8(..3) > 0);
            match rng.u8(..40) {
                0 => {
                    marks.forget(owner);
                    in_use.remove(&owner);
                    held.retain(|(_, _, session, _)| node(*session) != owner);
                }
                1..5 => {
                    marks.use_node(owner, is_there);
                    set(&mut in_use, owner, is_there);
                }
                5 => machine.call(now, step, call("group.monitor", json!({ "prefix": "a" }))),
                _ => {
                    let uri = mark::route(session, &mark::join(group, nth));
                    marks.route(owner, RealmId::of(realm), &uri, is_there);
                    set(&mut held, join, is_there);
                }
            }
            if rng.u8(..5) > 0 {
                continue;
            }
            machine.marks(now, &marks.take());
            while let Some(Output::Progress(id, json)) = machine.poll() {
                replay(monitors.entry(id).or_default(), &json.parse().unwrap());
            }
            let mut model = View::new();
            for (realm, group, session, _) in &held {
                if *realm == "r" && *group != "c" && in_use.contains(&node(*session)) {
                    *model.entry((group.to_string(), *session)).or_default() += 1;
                }
            }
            monitors.values().for_each(|view| assert_eq!(*view, model, "seed {seed}"));
            assert_eq!(listed(&mut machine, now), model, "seed {seed}");
        }
        assert!(!monitors.is_empty());
    }
}

fn replay(view: &mut View, result: &Value) {
    for row in result["members"].as_array().or(result["changes"].as_array()).unwrap() {
        let key = (row["group"].as_str().unwrap().to_owned(), row["session"].as_u64().unwrap());
        let (before, joins) = (view.remove(&key).unwrap_or(0), row["joins"].as_u64().unwrap());
        let expected =
            row["type"].as_str().map_or(0, |kind| if kind == "left" { joins + 1 } else { joins - 1 });
        assert_eq!(before, expected, "a gap or a double: {row}");
        view.extend((joins > 0).then_some((key, joins)));
    }
}

fn listed(machine: &mut Coordination, now: Instant) -> View {
    let mut pages = |procedure, mut kwargs: Value| {
        let mut items = Vec::new();
        loop {
            machine.call(now, 1_000, call(procedure, kwargs.clone()));
            let Some(Output::Reply(_, Ok(result))) = machine.poll() else { panic!("{kwargs}") };
            let page: Value = result.parse().unwrap();
            items.extend(page["items"].as_array().unwrap().clone());
            if page["next"].is_null() {
                return items;
            }
            kwargs["after"] = page["next"].clone();
        }
    };
    let mut view = View::new();
    for row in pages("group.which", json!({ "prefix": "a", "limit": 1 })) {
        let group = row["group"].as_str().unwrap();
        let members = pages("group.members", json!({ "group": group, "limit": 3 }));
        assert_eq!(row["members"], members.len());
        for member in members {
            view.insert(
                (group.to_owned(), member["session"].as_u64().unwrap()),
                member["joins"].as_u64().unwrap(),
            );
        }
    }
    view
}

fn set<T: Ord>(set: &mut BTreeSet<T>, item: T, is_there: bool) {
    set.remove(&item);
    set.extend(is_there.then_some(item));
}

fn node(session: u64) -> NodeId {
    NodeId([session as u8 % 3; 16])
}

fn call(procedure: &str, kwargs: Value) -> Call {
    let kwargs = serde_json::from_value(kwargs).unwrap();
    Call { realm: "r".into(), procedure: procedure.into(), kwargs, ..Call::default() }
}
