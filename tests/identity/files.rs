//! Security files.

use crate::identity::{call, login, run};
use serde_json::json;
use std::path::Path;
use testkit::cluster::{Cluster, get};
use testkit::tls::Folder;
use testkit::{Client, Node, Setup, Wire, eventually};

/// The file that the manual shows.
fn example() -> &'static str {
    let (_, rest) = include_str!("../../docs/guides/security.md").split_once("## Security files").unwrap();
    rest.split("```").nth(1).unwrap().trim_start_matches("toml")
}

fn table(file: &Path) -> String {
    format!("[security]\nfiles = {file:?}\n")
}

fn last_load(node: &Node) -> String {
    node.log().lines().rfind(|line| line.contains("loaded the security files")).unwrap().to_owned()
}

#[test]
fn a_file_holds_from_the_first_client_on_and_is_written_once() {
    let folder = Folder::new();
    let file = folder.write("users.toml", example());
    let mut node = Node::with(Setup::tables(&table(&file)));
    let mut stranger = Client::connect(&node, Wire::PLAIN);
    stranger.send(&json!([1, "realm1", { "roles": { "caller": {} } }]));
    stranger.aborted();
    let (mut ann, _) = login(&node, "realm1", "ticket", "correct horse").unwrap();
    ann.register("com.example.a");
    assert_eq!(ann.ask_error(json!([64, 0, {}, "com.other"])), "wamp.error.not_authorized");
    let ticket = run(&node, &["ticket", "issue", "ann"]).unwrap();

    // As an editor of Windows saves it.
    let text = format!("\u{feff}{}", example().replace('\n', "\r\n"));
    std::fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    node.kill_control();
    node.start_control();
    assert!(last_load(&node).ends_with("changed=0"));
    assert!(run(&node, &["realm", "load", file.to_str().unwrap()]).unwrap().ends_with("changed: 0"));
    assert!(login(&node, "realm1", "ticket", &ticket).is_some());

    call(&node, "user.change_password", json!(["realm1", "ann", "by a command"]));
    for password in ["correct horse", "battery staple"] {
        folder.write("users.toml", &example().replace("correct horse", password));
        run(&node, &["reload"]).unwrap();
        assert!(last_load(&node).ends_with("changed=1"));
        assert!(login(&node, "realm1", "ticket", password).is_some());
    }
    assert!(login(&node, "realm1", "ticket", &ticket).is_none());
    let audit = std::fs::read_to_string(node.data_dir().join("audit.log")).unwrap();
    assert!(audit.contains("realm.load") && !(audit + &node.log()).contains("horse"));
}

#[test]
fn mistakes_are_named_by_check_reload_and_start() {
    let folder = Folder::new();
    let file = folder.write("users.toml", example());
    let mut node = Node::with(Setup::tables(&table(&file)));
    call(&node, "group.add", json!(["realm1", { "name": "ops" }]));
    let with = |old: &str, new: &str| Some(example().replace(old, new));
    let cases = [
        (Some(String::new()), "it has no realm"),
        (with("horse\"", "horse"), "line 9"),
        (with("password", "pasword"), "realm \"realm1\": users, entry 1: a user has no field"),
        (with("roles = [\"staff", "roles = [\"stuff"), "grants, entry 1"),
        (Some(example().repeat(2)), "described twice"),
        (Some(format!("{}[[realm.users]]\nusername = 'Ann'", example())), "users, entry 2"),
        (Some(format!("realm = {}", "[".repeat(100_000))), "line 1"),
        (Some(format!("realm{} = 1", ".a".repeat(100_000))), "line 1"),
        (Some("realm = [1]".to_owned()), "realm 1"),
        (None, "cannot read"),
    ];
    let check = |node: &Node, command: &[&str]| {
        for (text, expected) in &cases {
            text.as_ref()
                .map_or_else(|| std::fs::remove_file(&file), |text| std::fs::write(&file, text))
                .unwrap();
            let error = run(node, command).unwrap_err();
            assert!(
                error.contains("users.toml") && error.contains(expected) && !error.contains("horse"),
                "{error}"
            );
        }
    };
    check(&node, &["config", "check"]);
    check(&node, &["reload"]);
    assert!(login(&node, "realm1", "ticket", "correct horse").is_some());
    node.terminate();
    node.wait();
    check(&node, &["run"]);
    folder.write("users.toml", &example().replace("ann", "ops"));
    assert!(run(&node, &["run"]).unwrap_err().contains("\"ops\" is a group"));
}

#[test]
fn realms_of_bondy_may_stand_in_any_order() {
    let realms = json!([
        { "uri": "app", "prototype_uri": "proto", "oauth2": { "clients": [] }, "private_keys": ["x"],
          "users": [{ "username": "ann", "password": "secret 1", "groups": ["staff"], "comment": "x",
              "sso_realm_uri": "sso", "authorized_keys": ["0f".repeat(32), "0a".repeat(32)] }],
          "sources": [{ "usernames": ["ann"], "authmethod": "password", "cidr": "0.0.0.0/0", "meta": {} }],
          "grants": [{ "permissions": ["wamp.register"], "uri": "", "roles": ["staff"] }] },
        { "uri": "proto", "is_prototype": true, "sso_realm_uri": "sso", "groups": [{ "name": "staff" }],
          "authmethods": ["oauth2", "password"] },
        { "uri": "sso", "is_sso_realm": true, "allow_connections": false },
        { "uri": "signalbox.admin", "users": [{ "username": "ann", "groups": ["viewers"] }] },
    ]);
    let folder = Folder::new();
    let file = folder.write("bondy.json", &format!("\u{feff}{realms:#}"));
    let node = Node::with(Setup::tables(&table(&file)));
    login(&node, "app", "password", "secret 1").unwrap().0.register("com.a");
    let again = run(&node, &["realm", "load", file.to_str().unwrap()]).unwrap();
    assert_eq!(again, "realms loaded: 4, objects changed: 0");
}

#[test]
fn nodes_with_the_same_file_have_no_conflicts() {
    let folder = Folder::new();
    let text = example().replace("realm1", "app");
    let cluster = Cluster::start(2, &table(&folder.write("users.toml", &text)));
    folder.write("users.toml", &(text.replace("horse", "staple") + &text.replace("app", "new")));
    std::thread::scope(|scope| {
        for node in &cluster.nodes {
            scope.spawn(move || run(node, &["reload"]).unwrap());
        }
    });
    let objects = |at: usize| get(&cluster.nodes[at], "/cluster")["objects"].take();
    eventually("equal stores", || (objects(0) == objects(1)).then_some(()));
    for node in &cluster.nodes {
        assert_eq!(get(node, "/cluster/conflicts"), json!({ "conflicts": [], "total": 0, "competing": 0 }));
        assert!(login(node, "app", "ticket", "correct staple").is_some());
    }
}

#[test]
fn a_file_may_have_ten_thousand_users() {
    let groups = (0..1_000).map(|at| format!("[[realm.groups]]\nname = 'g{at}'\n"));
    let users =
        (0..10_000).map(|at| format!("[[realm.users]]\nusername = 'user{at}'\ngroups = ['g{}']\n", at / 10));
    let (folder, node) = (Folder::new(), Node::start());
    let file = folder
        .write("users.toml", &format!("[[realm]]\nuri = 'app'\n{}", groups.chain(users).collect::<String>()));
    assert!(run(&node, &["realm", "load", file.to_str().unwrap()]).unwrap().ends_with("changed: 11002"));
    assert_eq!(call(&node, "user.get", json!(["app", "user9999"]))["groups"], json!(["g999"]));
}

#[test]
fn a_file_of_bondy_means_what_it_means_there() {
    let realms = json!([{ "uri": "app", "groups": [{ "name": "Staff" }],
        "users": [{ "username": "ann", "password": "secret \u{1f600}", "groups": ["staff"],
            "description": "x" }],
        "grants": [{ "permissions": ["wamp.subscribe"], "uri": "*", "roles": ["group/STAFF"] },
            { "permissions": ["wamp.register"], "uri": "com..get", "roles": ["user/ann"] }] }]);
    let folder = Folder::new();
    let node = Node::with(Setup::tables(&table(&folder.write("bondy.json", &realms.to_string()))));
    let (mut ann, _) = login(&node, "app", "password", "secret \u{1f600}").unwrap();
    ann.subscribe("org.any.topic");
    ann.register("com.shop.get");
    assert_eq!(ann.ask_error(json!([64, 0, {}, "com.shop.put"])), "wamp.error.not_authorized");
    assert_eq!(call(&node, "user.remove_group", json!(["app", "ann", "STAFF"]))["groups"], json!([]));
    assert!(run(&node, &["grant", "add", "all", "call", "*"]).unwrap_err().contains("\"any\""));
}

#[test]
fn a_realm_sets_the_shortest_names_and_passwords() {
    let (folder, node) = (Folder::new(), Node::start());
    let password = folder.write("password", "pw");
    let add = |name: &str| run(&node, &["user", "add", name, "--password-file", password.to_str().unwrap()]);
    assert!(add("ann").unwrap_err().contains("password_bytes_min"));
    run(&node, &["realm", "limits", "realm1", "--password-bytes-min", "2"]).unwrap();
    assert!(add("pi").unwrap_err().contains("username_bytes_min"));
    run(&node, &["realm", "limits", "realm1", "--username-bytes-min", "1"]).unwrap();
    add("pi").unwrap();
    assert!(Client::with_password(node.address(Wire::PLAIN), "realm1", "pi", "pw").is_ok());
    run(&node, &["realm", "limits", "realm1", "--off"]).unwrap();
    call(&node, "user.update", json!(["realm1", "pi", { "enabled": false }]));
}

#[test]
fn a_reload_names_what_a_file_no_longer_has_and_a_setting_removes_it() {
    let folder = Folder::new();
    let source = |method: &str| json!({ "usernames": "all", "cidr": "0.0.0.0/0", "authmethod": method });
    let grant = |permissions: &[&str]| json!({ "roles": "all", "permissions": permissions, "uri": "a" });
    let before = json!([{ "uri": "app", "groups": [{ "name": "staff" }, { "name": "ops" }],
        "users": [{ "username": "ann", "password": "secret 1" }, { "username": "bob", "groups": ["ops"] }],
        "sources": [source("password"), source("ticket")],
        "grants": [grant(&["wamp.call", "wamp.publish"])] }]);
    let after = json!([{ "uri": "app", "groups": [{ "name": "ops" }], "users": [{ "username": "bob" }],
        "sources": [source("password")], "grants": [grant(&["wamp.call"])] }]);
    let mut node = Node::with(Setup::tables(&table(&folder.write("users.json", &before.to_string()))));
    call(&node, "user.add", json!(["app", { "username": "by hand" }]));
    folder.write("users.json", &after.to_string());
    let gone = [
        "user ann",
        "groups of user bob",
        "grant of wamp.publish on \"a\" (exact) for all",
        "group staff",
        "source ticket from 0.0.0.0/0 for all",
    ];
    let named = |node: &Node, label: &str| {
        let text = run(node, &["reload"]).unwrap();
        let names = text.lines().filter_map(|line| line.split_once(&format!("{label}: realm app: ")));
        names.map(|(_, name)| name.to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(named(&node, "still in force"), gone);
    node.kill_control();
    node.start_control();
    assert_eq!(named(&node, "still in force"), gone);
    assert!(login(&node, "app", "password", "secret 1").is_some());

    let config = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), config.replace("[security]\n", "[security]\nremove_missing = true\n"))
        .unwrap();
    let denial = json!({ "roles": ["staff"], "permissions": ["wamp.call"], "uri": "b", "deny": true });
    call(&node, "grant.create", json!(["app", denial]));
    let removed = [&gone[..], &["denial of wamp.call on \"b\" (exact) for staff"]].concat();
    assert_eq!(named(&node, "removed"), removed);
    assert!(login(&node, "app", "password", "secret 1").is_none());
    let users = call(&node, "user.list", json!(["app"]));
    assert_eq!((&users[0]["groups"], &users[1]["username"]), (&json!([]), &json!("by hand")));
    assert_eq!(call(&node, "source.list", json!(["app"]))[0]["authmethod"], "password");
    assert_eq!(call(&node, "realm.grants", json!(["app"]))[0]["permissions"], json!(["wamp.call"]));
    assert!(run(&node, &["reload"]).unwrap().ends_with("realms are as it says"));
}
