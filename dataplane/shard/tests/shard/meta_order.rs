//! Meta events of changes that follow each other as fast as clients can make them.

use super::clients::World;
use super::places::{Place, everywhere};
use serde_json::{Value, json};

/// The meta events when two sessions come to one topic or procedure and leave it, each as soon as the
/// other one is answered.
fn lives(place: &Place, realm: &str, listens_apart: bool, kind: &str) -> Vec<(String, char)> {
    let [add, remove] = if kind == "registration" { [64, 66] } else { [32, 34] };
    let options = if kind == "registration" { json!({"invoke": "roundrobin"}) } else { json!({}) };
    let mut world = World::new(place, realm);
    let listener = world.join(listens_apart);
    world.subscribe(listener, &format!("wamp.{kind}."), "prefix");
    let pair = [world.join(false), world.join(true)];
    world.hears(listener);
    let mut id = Value::Null;
    for who in pair {
        id = world.hurries(who, json!([add, null, options, "a.b"]))[2].clone();
    }
    for who in pair {
        assert_eq!(world.hurries(who, json!([remove, null, id]))[0], remove + 1);
    }
    world.rig.run();
    let heard = world.hears(listener);
    let who = |session: &Value| if *session == world.ids[pair[0]] { 'a' } else { 'b' };
    let told = heard.iter().map(|event| {
        let topic = event[3]["topic"].as_str().expect("a topic");
        (topic.rsplit('.').next().expect("a name").to_owned(), who(&event[4][0]))
    });
    let told = told.collect();
    world.end();
    told
}

#[test]
fn of_changes_that_follow_each_other_everybody_hears_in_order() {
    everywhere(|place, realm| {
        for (kind, names) in [
            ("subscription", ["on_create", "on_subscribe", "on_unsubscribe", "on_delete"]),
            ("registration", ["on_create", "on_register", "on_unregister", "on_delete"]),
        ] {
            let [create, add, remove, delete] = names.map(str::to_owned);
            let mut expected = [
                (create, 'a'),
                (add.clone(), 'a'),
                (add, 'b'),
                (remove.clone(), 'a'),
                (remove, 'b'),
                (delete, 'b'),
            ];
            // On two nodes, events between the first and the last holder take two paths.
            let may_cross = place.nodes.len() > 1;
            if may_cross {
                expected[1..5].sort();
            }
            for listens_apart in [false, true] {
                let mut told = lives(place, realm, listens_apart, kind);
                if may_cross && told.len() == expected.len() {
                    told[1..5].sort();
                }
                assert_eq!(told, expected, "{kind} {listens_apart}");
            }
        }
    });
}
