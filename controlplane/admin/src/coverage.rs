//! Warnings about work that no live node can do, because none has the role or the tag for it.

use drivers::io::driver::View;
use drivers::io::profiles::Profile;
use model::config::Warning;
use std::collections::BTreeMap;

/// For `/status` and the console. There are none while the node joins, since it does not know the others yet.
pub fn warnings(view: &View<'_>) -> Vec<Warning> {
    let (tags, roles) = (bound_tags(view), view.node.roles());
    let needs_storage = roles.serves_clients() && !roles.stores();
    if view.control_plane.cluster().waiting().is_some() || tags.is_empty() && !needs_storage {
        return Vec::new();
    }
    let nodes = live_nodes(view);
    let no_storage = (needs_storage && !nodes.iter().any(|node| node.roles.stores())).then(|| Warning {
        code: "no_storage_node",
        subject: "roles".to_owned(),
        text: format!("no live node has the role \"storage\", so {UNSTORED}; start one"),
    });
    let of_tags = tags.into_iter().filter_map(|(tag, realm)| of_tag(&nodes, tag, realm));
    no_storage.into_iter().chain(of_tags).take(WARNINGS_MAX).collect()
}

/// For a realm that is being bound to a tag.
pub fn of_realm(view: &View<'_>, realm: &str, tag: &str) -> Option<Warning> {
    if tag.is_empty() || view.control_plane.cluster().waiting().is_some() {
        return None;
    }
    of_tag(&live_nodes(view), tag, realm)
}

/// The tags that realms are bound to, each with one of its realms.
pub fn bound_tags<'a>(view: &View<'a>) -> BTreeMap<&'a str, &'a str> {
    let realms = view.node.catalog().iter().map(|entry| &entry.config);
    let bound = realms.filter(|realm| !realm.node_tag().is_empty());
    bound.map(|realm| (realm.node_tag(), realm.name.as_str())).collect()
}

fn live_nodes(view: &View<'_>) -> Vec<Profile> {
    let alive = view.cluster().members.into_iter().filter(|it| it.member.state.is_alive());
    alive.map(|it| view.profiles.of(&it.member.identity)).chain([view.profiles.own().clone()]).collect()
}

fn of_tag(nodes: &[Profile], tag: &str, realm: &str) -> Option<Warning> {
    let tagged = || nodes.iter().filter(|node| node.tags.contains(tag));
    let (code, role, effect) = if !tagged().any(|node| node.roles.serves_clients()) {
        ("tag_without_clients", "clients", "the realm admits no client")
    } else if !tagged().any(|node| node.roles.stores()) {
        ("tag_without_storage", "storage", UNSTORED)
    } else {
        return None;
    };
    let text = format!(
        "no live node with the role \"{role}\" has the tag {tag}, so {effect}; add it to `tags` of one"
    );
    Some(Warning { code, subject: format!("realm {realm}"), text })
}

const UNSTORED: &str = "persistent MQTT sessions cannot be stored";
const WARNINGS_MAX: usize = 32;
