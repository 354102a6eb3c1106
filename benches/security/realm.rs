//! The secured realm that the parts use.

use crate::Size;
use serde_json::{Value, json};
use testkit::{Node, http};

pub const REALM: &str = "com.example.secured";
/// A user with [`PASSWORD`]. Like all users, it belongs to [`ROOT_GROUP`] by way of nested groups.
pub const USER: &str = "ann";
pub const PASSWORD: &str = "correct horse";
pub const ROOT_GROUP: &str = "group0";
/// The arguments with which the load generator logs in.
pub const LOGIN: [&str; 4] = ["--realm", REALM, "--authid", LOAD_USER];
const LOAD_USER: &str = "loadgen";
/// So many objects fit into a request to the admin endpoint.
const BATCH_OBJECTS: usize = 250;

/// Creates the realm with its groups, which form a tree, and two users.
pub fn create(node: &Node, size: &Size) {
    let methods = ["password", "wampcra", "trust"];
    call(node, "realm.create", json!([{"uri": REALM, "security_enabled": true, "authmethods": methods}]));
    add(node, "groups", size.groups, |n| {
        let parents = Vec::from_iter(n.checked_sub(1).map(|n| group(n / 3)));
        json!({"name": group(n), "groups": parents})
    });
    let groups = [group(size.groups / 2), group(size.groups - 1)];
    call(node, "user.add", json!([REALM, {"username": USER, "groups": groups, "password": PASSWORD}]));
    call(node, "user.add", json!([REALM, {"username": LOAD_USER, "groups": groups}]));
    let source = json!({"usernames": [LOAD_USER], "cidr": "127.0.0.0/8", "authmethod": "trust"});
    call(node, "source.add", json!([REALM, source]));
    call(node, "grant.create", json!([REALM, grant(ROOT_GROUP, "prefix", "loadgen.")]));
}

/// Creates the realm with all its groups, users and grants. The grants are exact, prefixes and wildcards, and
/// some deny. The users have no passwords, which would take long to hash.
pub fn create_large(node: &Node, size: &Size) {
    create(node, size);
    add(node, "users", size.users, |n| user(n, size));
    add(node, "grants", size.grants, |n| {
        let (policy, uri) = match n % 4 {
            0 => ("prefix", format!("loadgen.part{n}.")),
            1 => ("wildcard", format!("loadgen..item{n}")),
            _ => ("exact", format!("loadgen.part{}.item{n}", n / 40)),
        };
        let mut grant = grant(&group(n % size.groups), policy, &uri);
        grant["deny"] = (n % 100 == 99).into();
        grant
    });
}

/// Adds `count` objects to one of the realm's lists.
pub fn add(node: &Node, list: &str, count: usize, object: impl Fn(usize) -> Value) {
    for first in (0..count).step_by(BATCH_OBJECTS) {
        let objects: Vec<_> = (first..count).take(BATCH_OBJECTS).map(&object).collect();
        call(node, "realm.update", json!([REALM, {list: objects}]));
    }
}

pub fn user(n: usize, size: &Size) -> Value {
    json!({"username": username(n), "groups": [group(n % size.groups)]})
}

pub fn username(n: usize) -> String {
    format!("user{n}@example.com")
}

pub fn grant(role: &str, policy: &str, uri: &str) -> Value {
    let permissions = ["wamp.call", "wamp.publish", "wamp.register", "wamp.subscribe"];
    json!({"roles": [role], "permissions": permissions, "uri": uri, "match": policy})
}

/// Calls a procedure as the node's operator. It must succeed.
pub fn call(node: &Node, procedure: &str, args: Value) {
    let body = json!({"procedure": format!("signalbox.{procedure}"), "args": args}).to_string();
    let admin = node.admin().expect("the admin address");
    let answer = http::request_as(admin, &node.operator_token(), "POST", "/call", &body).expect("an answer");
    assert_eq!(answer.status, 200, "{procedure}: {}", answer.body);
}

fn group(n: usize) -> String {
    format!("group{n}")
}
