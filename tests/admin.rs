//! Administration of security on a real node: the first administrator, tokens, commands, the audit log, calls
//! by WAMP, backups.

use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use testkit::cluster::{Cluster, free_ports, get, key_file};
use testkit::http::Answer;
use testkit::{Client, Node, Setup, Wire, eventually, http};

/// One request with a token.
fn request(node: &Node, token: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = http::request_as(node.admin().expect("the admin address"), token, method, path, &body);
    let Answer { status, body } = answer.expect("an answer");
    (status, serde_json::from_str(&body).expect("JSON"))
}

/// Waits for the one-time token.
fn first_token(node: &Node) -> String {
    let file = node.data_dir().join("first-admin.token");
    let token = eventually("a one-time token", || std::fs::read_to_string(&file).ok());
    assert_eq!(mode(&file), 0o600);
    token.trim().to_owned()
}

fn mode(file: &Path) -> u32 {
    std::fs::metadata(file).expect("the file").permissions().mode() & 0o777
}

fn operator(node: &Node) -> String {
    assert_eq!(mode(&node.data_dir().join("operator.token")), 0o600);
    node.operator_token()
}

/// Runs a command of the operator; it must succeed.
fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().expect("the command runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{arguments:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn refused(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().expect("the command runs");
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn secret(node: &Node, password: &str) -> String {
    let file = node.data_dir().join("password");
    std::fs::write(&file, format!("{password}\n")).expect("the file");
    file.to_str().expect("a path in UTF-8").to_owned()
}

fn audit(node: &Node) -> Vec<Value> {
    let text = std::fs::read_to_string(node.data_dir().join("audit.log")).expect("the audit log");
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

#[test]
fn the_first_administrator_gets_a_password_once() {
    let mut node = Node::start();
    let token = first_token(&node);
    assert!(!node.log().contains(&token) && node.log().contains("first-admin.token"));
    let post = |node: &Node, token: &str, password: &str| {
        let body = json!({ "token": token, "password": password }).to_string();
        http::request(node.admin().unwrap(), "POST", "/first-admin", &body).expect("an answer")
    };
    assert_eq!(post(&node, "a-wrong-token-of-some-length", "secret-1").status, 403);
    // It survives a restart.
    node.kill_control();
    node.start_control();
    assert_eq!(first_token(&node), token);
    let Answer { status, body } = post(&node, &token, "secret-1");
    assert_eq!(status, 200, "{body}");
    assert_eq!(post(&node, &token, "secret-2").status, 403, "it is spent");
    // The password counts at once, here too.
    for (password, expected) in [("YWRtaW46c2VjcmV0LTE=", 200), ("YWRtaW46c2VjcmV0LTI=", 401), ("x", 401)] {
        let header = format!("Basic {password}");
        assert_eq!(request(&node, &header, "GET", "/tokens", &Value::Null).0, expected, "{password}");
    }
    assert!(!node.data_dir().join("first-admin.token").exists());
    let shown = run(&node, &["user", "show", "admin", "--realm", "signalbox.admin", "--json"]);
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["has_password"], true, "{shown}");
}

#[test]
fn a_token_for_the_first_administrator_may_come_from_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "chosen-by-the-operator\n").unwrap();
    let admin = format!("first_token_file = {:?}", file.path());
    let node = Node::with(Setup { admin, ..Setup::default() });
    eventually("an administrator without a password", || {
        let shown = node.command(&["user", "show", "admin", "--realm", "signalbox.admin"]).output().ok()?;
        shown.status.success().then_some(())
    });
    assert!(!node.data_dir().join("first-admin.token").exists());
    let body = json!({ "token": "chosen-by-the-operator", "password": "secret-1" }).to_string();
    let post = || http::request(node.admin().unwrap(), "POST", "/first-admin", &body).expect("an answer");
    let answer = post();
    assert_eq!(answer.status, 200, "{}", answer.body);
    // The file is still there when the administrator has a key instead.
    let key = json!({ "authorized_keys": ["0f".repeat(32)], "password": null });
    let (path, operator) = ("/realms/signalbox.admin/users/admin", operator(&node));
    assert_eq!(request(&node, &operator, "PUT", path, &key).1["has_password"], false);
    assert_eq!(post().status, 403, "the token is spent");
}

#[test]
fn commands_manage_users_and_the_audit_log_tells_of_it_without_secrets() {
    let node = Node::start();
    first_token(&node);
    let password = secret(&node, "pa55word");
    run(&node, &["group", "add", "staff"]);
    run(&node, &["user", "add", "ann", "--group", "staff", "--password-file", &password]);
    let table = run(&node, &["user", "list"]);
    assert!(table.starts_with("USER") && table.contains("ann   yes      staff   yes"), "{table}");
    run(&node, &["grant", "add", "staff", "call,subscribe", "com.example.", "--match", "prefix"]);
    let grants = run(&node, &["grant", "list"]);
    assert!(grants.contains("com.example. (prefix)") && grants.contains("wamp.subscribe"), "{grants}");
    run(&node, &["source", "add", "ann", "10.0.0.0/8", "wampcra"]);
    assert!(run(&node, &["source", "list"]).contains("10.0.0.0/8"));
    run(&node, &["user", "disable", "ann"]);
    assert!(run(&node, &["user", "list"]).contains("ann   no"));
    assert!(refused(&node, &["user", "add", "ann", "--no-password"]).contains("ann"));
    assert!(refused(&node, &["user", "add", "bob"]).contains("--password-stdin"), "there is no terminal");

    let lines = audit(&node);
    let find = |action: &str, result: &str| {
        lines.iter().find(|line| line["action"] == action && line["result"] == result).cloned()
    };
    let added = find("user.add", "done").expect("a line");
    assert_eq!(added["on"][1]["username"], "ann", "{added}");
    assert_eq!(added["by"]["authid"], "operator", "{added}");
    assert!(added["by"]["from"].as_str().unwrap().starts_with("127.0.0.1:"), "{added}");
    assert!(find("user.add", "refused").is_some_and(|line| line["reason"].is_string()));
    assert!(find("user.list", "done").is_none(), "reading leaves no line");
    assert!(!format!("{lines:?}{}", node.log()).contains("pa55word"));
    assert_eq!(mode(&node.data_dir().join("audit.log")), 0o600);
    run(&node, &["realm", "add", "com.new"]);
    let put = audit(&node).into_iter().find(|line| line["action"] == "PUT").expect("a line");
    assert_eq!((&put["on"][0], &put["result"]), (&json!("/realms/com%2Enew"), &json!("done")), "{put}");
}

#[test]
fn the_admin_endpoint_asks_for_a_token_and_knows_two_roles() {
    let node = Node::start();
    first_token(&node);
    let users = "/realms/realm1/users";
    let without = http::get(node.admin().unwrap(), users).expect("an answer");
    assert_eq!(without.status, 401, "{}", without.body);
    assert_eq!(request(&node, "nobody.nothing", "GET", users, &Value::Null).0, 401);
    let operator = operator(&node);
    let ann = json!({ "username": "ann", "password": "pa55word" });
    assert_eq!(request(&node, &operator, "POST", users, &ann).0, 200);
    assert_eq!(request(&node, &operator, "POST", users, &ann).0, 409);

    let viewer = run(&node, &["token", "add", "grafana", "--role", "viewer", "--days", "30"]);
    let viewer = viewer.trim();
    let (status, listed) = request(&node, viewer, "GET", users, &Value::Null);
    assert_eq!((status, &listed[0]["username"]), (200, &json!("ann")), "{listed}");
    assert!(!listed.to_string().contains("pa55word"));
    let (status, error) = request(&node, viewer, "DELETE", "/realms/realm1/users/ann", &Value::Null);
    assert_eq!((status, &error["uri"]), (403, &json!("wamp.error.not_authorized")), "{error}");
    assert_eq!(request(&node, viewer, "PUT", "/realms/com.new", &json!({})).0, 403);
    let (status, _) = request(&node, viewer, "POST", "/tokens", &json!({ "name": "more" }));
    assert_eq!(status, 403, "a viewer cannot make an administrator");
    assert_eq!(request(&node, viewer, "GET", "/tokens", &Value::Null).0, 403);
    let endless = json!({ "name": "endless", "expires_in": u64::MAX });
    assert_eq!(request(&node, &operator, "POST", "/tokens", &endless).0, 200);
    assert!(run(&node, &["token", "list"]).contains("grafana  viewer"));
    run(&node, &["token", "remove", "grafana"]);
    assert_eq!(request(&node, viewer, "GET", users, &Value::Null).0, 401);

    let call = json!({ "procedure": "signalbox.user.get", "args": ["realm1", "ann"] });
    let (status, shown) = request(&node, &operator, "POST", "/call", &call);
    assert_eq!((status, &shown["username"]), (200, &json!("ann")), "{shown}");
    for (call, status) in [
        (json!({ "procedure": "com.example.a" }), 404),
        (json!({ "procedure": "signalbox.nothing" }), 404),
        (json!({ "procedure": "signalbox.user.get", "args": ["realm1", "bob"] }), 404),
        (json!({ "procedure": "signalbox.user.get", "args": [1, 2, 3, 4] }), 400),
        (json!({ "procedure": 1 }), 400),
        (json!([]), 400),
    ] {
        let (given, error) = request(&node, &operator, "POST", "/call", &call);
        assert_eq!(given, status, "{call}: {error}");
        assert!(error["error"].is_string() && error["uri"].is_string(), "{error}");
    }
}

/// Anybody on the machine could otherwise remove the administrators, or let strangers in.
#[test]
fn realms_with_users_are_changed_with_a_token_only() {
    let node = Node::start();
    first_token(&node);
    let ask = |method: &str, path: &str| {
        let body = if method == "PUT" { r#"{"anonymous": "anybody"}"# } else { "" };
        http::request(node.admin().unwrap(), method, path, body).expect("an answer")
    };
    let listed = ask("GET", "/realms").body;
    assert!(listed.contains("realm1") && !listed.contains("signalbox.admin"), "{listed}");
    assert_eq!(ask("PUT", "/realms/com.new").status, 200, "as before there were users");
    run(&node, &["user", "add", "ann", "--no-password", "--realm", "com.new"]);
    for realm in ["/realms/com.new", "/realms/com%2Enew", "/realms/signalbox.admin"] {
        assert_eq!([ask("PUT", realm).status, ask("DELETE", realm).status], [401; 2], "{realm}");
    }
    run(&node, &["realm", "remove", "com.new"]);
    assert_eq!(ask("PUT", "/realms/com.new").status, 200);
}

#[test]
fn an_operator_can_close_what_needed_no_token() {
    let node = Node::with(Setup { admin: "open = false".to_owned(), ..Setup::default() });
    let get = |path: &str| http::get(node.admin().unwrap(), path).expect("an answer").status;
    assert_eq!([get("/ping"), get("/ready")], [200, 200]);
    assert_eq!([get("/status"), get("/metrics"), get("/realms"), get("/cluster")], [401; 4]);
    let put = http::request(node.admin().unwrap(), "PUT", "/realms/com.a", "").expect("an answer");
    assert_eq!(put.status, 401);
    // Commands have the operator's token.
    run(&node, &["realm", "add", "com.a"]);
    assert!(run(&node, &["status"]).contains("data plane"));
}

#[test]
fn a_grant_that_is_not_in_force_says_so() {
    let node = Node::start();
    let add = |more: &[&str]| run(&node, &[&["grant", "add", "all", "call", "com.a"], more].concat());
    let text =
        "granted\nnot in force: realm realm1 allows everything until `signalbox realm secure realm1`\n";
    assert_eq!(add(&[]), text);
    run(&node, &["realm", "secure", "realm1"]);
    assert_eq!(add(&["--deny"]), "forbidden\n");
    let starred = run(&node, &["grant", "add", "all", "call", "com.a.*", "--deny"]);
    assert!(starred.starts_with("forbidden\nwarning: * is a plain character"), "{starred}");
}

#[test]
fn a_key_that_its_realm_would_refuse_comes_with_a_warning() {
    let node = Node::start();
    run(&node, &["user", "add", "robot", "--no-password"]);
    for (name, methods, is_refused) in [("a", "wampcra,password", true), ("b", "ticket", false)] {
        run(&node, &["realm", "secure", "realm1", "--methods", methods]);
        for command in [&["api-key", "add", "robot", name][..], &["ticket", "issue", "robot"]] {
            let output = node.command(command).output().expect("the command runs");
            let [secret, warning] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
            assert_eq!(secret.lines().count(), 1, "{warning}");
            assert_eq!(warning.contains("--methods wampcra,password,ticket`"), is_refused, "{warning}");
        }
    }
}

#[test]
fn a_command_says_when_its_default_realm_is_missing() {
    let node = Node::with(Setup::tables("[[realm]]\nname = \"shop\"\n[[realm]]\nname = \"farm\"\n"));
    for command in [&["user", "list"][..], &["session", "show", "sensor"]] {
        assert!(refused(&node, command).contains("no realm \"realm1\"; name another with --realm"));
    }
    assert!(!refused(&node, &["session", "show", "sensor", "--realm", "shop"]).contains("realm1"));
}

#[test]
fn sessions_are_listed_and_ended_by_id_user_and_address() {
    let node = Node::start();
    let mut clients: Vec<_> = (0..3).map(|_| Client::join(&node, Wire::PLAIN)).collect();
    let list = || -> Vec<Value> {
        serde_json::from_str(&run(&node, &["session", "list", "--realm", "realm1", "--json"])).expect("JSON")
    };
    let sessions = list();
    assert_eq!(sessions.len(), 3, "{sessions:?}");
    let (id, user) = (sessions[0]["session"].to_string(), sessions[1]["authid"].as_str().unwrap().to_owned());
    assert_eq!(run(&node, &["session", "kill", &id]), "sessions ended: 1\n");
    assert_eq!(run(&node, &["session", "kill", "--user", &user]), "sessions ended: 1\n");
    assert_eq!(list().len(), 1);
    assert!(run(&node, &["session", "list", "--address", "10.0.0.0/8"]).lines().count() == 1);
    assert_eq!(run(&node, &["session", "kill", "--address", "127.0.0.0/8"]), "sessions ended: 1\n");
    for client in &mut clients {
        assert_eq!(client.goodbye()[2], "wamp.close.killed");
    }
    assert!(refused(&node, &["session", "kill", &id]).contains("no session"));
}

#[test]
fn a_backup_of_a_running_node_is_put_back() {
    let mut node = Node::start();
    first_token(&node);
    run(&node, &["user", "add", "ann", "--no-password"]);
    let file = node.data_dir().with_file_name("a.backup");
    let file = file.to_str().unwrap();
    assert!(run(&node, &["backup", "create", file]).contains(" objects of node "));
    run(&node, &["user", "remove", "ann"]);
    assert!(run(&node, &["backup", "verify", file]).contains(" objects of node "));
    assert!(refused(&node, &["backup", "restore", file]).contains("the node runs"));
    node.terminate();
    assert!(node.wait().success());
    assert!(run(&node, &["backup", "restore", file]).contains("the store that was there is now"));
    node.start_control();
    assert!(run(&node, &["user", "list"]).contains("ann"));
    std::fs::write(file, "nonsense").unwrap();
    assert!(refused(&node, &["backup", "verify", file]).contains("no sound backup"));
}

#[test]
fn clients_call_procedures_of_the_control_plane_where_grants_allow_it() {
    let mut node = Node::start();
    first_token(&node);
    let call = |client: &mut Client, procedure: &str, args: Value| {
        let request = client.request(json!([48, 0, {}, procedure, args]));
        client.reply(request)
    };
    // Without rules, a realm may have such procedures of its own, and nobody administers it.
    let mut client = Client::join(&node, Wire::PLAIN);
    assert_eq!(call(&mut client, "signalbox.user.list", json!([]))[4], "wamp.error.no_such_procedure");
    client.register("signalbox.user.mine");
    drop(client);

    let token = operator(&node);
    let rules = json!({
        "security_enabled": true, "authmethods": ["anonymous"],
        "sources": [{ "usernames": "anonymous", "cidr": "127.0.0.0/8", "authmethod": "anonymous" }],
        "grants": [{ "roles": ["anonymous"], "permissions": ["wamp.call", "wamp.register"],
            "resources": [{ "uri": "signalbox.user.", "match": "prefix" },
                { "uri": "bondy.user.", "match": "prefix" }] }],
    });
    let (status, answer) = request(&node, &token, "PUT", "/realms/realm1/security", &rules);
    assert_eq!(status, 200, "{answer}");
    let mut client = Client::join(&node, Wire::PLAIN);
    let added = call(&mut client, "bondy.user.add", json!([{ "username": "ann" }]));
    assert_eq!((&added[0], &added[3][0]["username"]), (&json!(50), &json!("ann")), "{added}");
    assert_eq!(call(&mut client, "signalbox.group.list", json!([]))[4], "wamp.error.not_authorized");
    let listed = call(&mut client, "signalbox.user.list", json!(["realm1"]));
    assert_eq!(listed[3][0][0]["username"], "ann", "{listed}");
    let other = call(&mut client, "signalbox.user.list", json!(["signalbox.admin"]));
    assert_eq!(other[4], "wamp.error.not_authorized", "{other}");
    assert!(client.ask_error(json!([64, 0, {}, "signalbox.user.mine"])).starts_with("wamp.error."));
    let line = audit(&node).into_iter().find(|line| line["on"][0]["username"] == "ann").expect("a line");
    assert_eq!((&line["by"]["realm"], &line["result"]), (&json!("realm1"), &json!("done")), "{line}");

    node.kill_control();
    let away = call(&mut client, "signalbox.user.list", json!([]));
    assert_eq!(away[4], "wamp.error.unavailable", "{away}");
    node.start_control();
    eventually("it answers again", || {
        (call(&mut client, "signalbox.user.list", json!([]))[0] == 50).then_some(())
    });
}

#[test]
fn an_administrator_manages_every_realm_by_wamp() {
    let node = Node::start();
    let body = json!({ "token": first_token(&node), "password": "secret-1" }).to_string();
    let answer = http::request(node.admin().unwrap(), "POST", "/first-admin", &body).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.body);
    let mut client = Client::connect(&node, Wire::PLAIN);
    let hello = json!({ "roles": { "caller": {} }, "authid": "admin", "authmethods": ["password"] });
    client.send(&json!([1, "signalbox.admin", hello]));
    assert_eq!(client.recv()[0], 4, "CHALLENGE");
    client.send(&json!([5, "secret-1", {}]));
    assert_eq!(client.recv()[0], 2, "WELCOME");
    let mut call = |procedure: &str, args: Value| {
        let request = client.request(json!([48, 0, {}, procedure, args]));
        client.reply(request)
    };
    let added = call("signalbox.user.add", json!(["realm1", { "username": "bob" }]));
    assert_eq!((&added[0], &added[3][0]["username"]), (&json!(50), &json!("bob")), "{added}");
    assert_eq!(call("bondy.user.list", json!(["realm1"]))[3][0][0]["username"], "bob");
    assert_eq!(call("signalbox.nothing", json!([]))[4], "wamp.error.no_such_procedure");
}

#[test]
fn a_cluster_has_one_administration() {
    let cluster = Cluster::start(2, "");
    let nodes = &cluster.nodes;
    // A change on one node takes effect on the other.
    let token = run(&nodes[0], &["token", "add", "ci"]);
    eventually("the token is known", || {
        (request(&nodes[1], token.trim(), "GET", "/tokens", &Value::Null).0 == 200).then_some(())
    });
    let mut client = Client::join(&nodes[0], Wire::PLAIN);
    let listed = eventually("a session of the other node", || {
        let listed = run(&nodes[1], &["session", "list", "--realm", "realm1"]);
        (listed.lines().count() == 2).then_some(listed)
    });
    let id = listed.lines().nth(1).and_then(|line| line.split(' ').next()).expect("an id");
    assert_eq!(run(&nodes[1], &["session", "kill", id]), "sessions ended: 1\n");
    assert_eq!(client.goodbye()[2], "wamp.close.killed");
}

#[test]
fn commands_set_dynamic_auth_and_limits() {
    let node = Node::start();
    let get = || request(&node, &operator(&node), "GET", "/realms/realm1/security", &Value::Null).1;
    run(&node, &["realm", "limits", "realm1", "--sessions-max", "7", "--user-sessions-max", "2"]);
    assert_eq!(get()["limits"]["sessions_max"], 7);
    Client::join(&node, Wire::PLAIN).register("com.still.open");
    run(&node, &["realm", "authenticator", "realm1", "com.login", "--methods", "wampcra"]);
    run(&node, &["realm", "authorizer", "realm1", "com.may", "--roles", "all", "--in-realm", "auth"]);
    assert_eq!(get()["authenticator"]["authmethods"], json!(["wampcra"]));
    assert_eq!(get()["authorizer"]["realm"], "auth");
    run(&node, &["realm", "clear-decisions", "realm1"]);
    assert_eq!(request(&node, &operator(&node), "DELETE", "/realms/realm1/decisions", &Value::Null).0, 200);
    run(&node, &["realm", "authorizer", "realm1", "--off"]);
    assert_eq!(get()["authorizer"], Value::Null);
}

#[test]
fn ending_the_sessions_of_a_user_voids_its_tickets() {
    let node = Node::start();
    run(&node, &["user", "add", "ann", "--no-password"]);
    let ticket = run(&node, &["ticket", "issue", "ann"]);
    let call = json!({ "procedure": "signalbox.ticket.verify", "args": ["realm1", ticket.trim()] });
    let is_valid = || request(&node, &operator(&node), "POST", "/call", &call).1["valid"] == true;
    assert!(is_valid());
    run(&node, &["session", "kill", "--user", "ann"]);
    assert!(!is_valid());
}

#[test]
fn the_realm_of_the_administrators_is_not_listed_or_counted() {
    let node = Node::start();
    run(&node, &["token", "add", "ci"]);
    let status = node.status();
    assert_eq!((&status["realms_total"], node.metric("signalbox_realms")), (&json!(1), 1.0));
    assert!(!format!("{status}{}", run(&node, &["realm", "list"])).contains("signalbox.admin"));
}

#[test]
fn nodes_that_began_alone_leave_the_administrators_of_a_cluster_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let (keys, ports) = (key_file(folder.path()), free_ports(3));
    let nodes @ [cluster, fresh, used] = &[0, 1, 2].map(|at| {
        let address = format!("127.0.0.1:{}", ports[at]);
        Node::with(Setup::tables(&format!(
            "[cluster]\ndiscovery = 'static'\nkey_file = {keys:?}\naddress = '{address}'\n\
             seeds = ['{address}']\njoin_wait = '500ms'\n[relay]\naddress = '127.0.0.1:0'"
        )))
    });
    let claim = |node: &Node, password: &str| {
        let body = json!({ "token": first_token(node), "password": password });
        request(node, "", "POST", "/first-admin", &body).0
    };
    assert_eq!(claim(cluster, "secret-1"), 200);
    run(cluster, &["realm", "secure", "signalbox.admin", "--methods", "password,cryptosign"]);
    run(cluster, &["group", "remove", "viewers", "--realm", "signalbox.admin"]);
    assert_eq!(claim(used, "secret-2"), 200);
    first_token(fresh);
    assert_eq!(get(fresh, "/cluster")["objects"]["records"], 0);
    let rules = |node: &Node| {
        let paths =
            ["security", "users", "groups", "grants"].map(|part| format!("/realms/signalbox.admin/{part}"));
        paths.map(|path| request(node, &operator(node), "GET", &path, &Value::Null))
    };
    let before = rules(cluster);
    for node in [fresh, used] {
        run(node, &["cluster", "join", &format!("127.0.0.1:{}", ports[0])]);
    }
    let objects = |node: &Node| get(node, "/cluster")["objects"].take();
    eventually("equal stores", || nodes.iter().all(|node| objects(node) == objects(cluster)).then_some(()));
    for node in nodes {
        eventually("the rules of the cluster", || (rules(node) == before).then_some(()));
        // admin:secret-1
        assert_eq!(request(node, "Basic YWRtaW46c2VjcmV0LTE=", "GET", "/tokens", &Value::Null).0, 200);
        assert_eq!(get(node, "/cluster/conflicts")["conflicts"], json!([]));
    }
    assert_eq!(claim(fresh, "secret-3"), 403);
}

#[test]
fn registrations_subscriptions_and_members_are_listed() {
    let node = Node::start();
    let mut client = Client::join(&node, Wire::PLAIN);
    let mut ids = [client.register("com.a"), client.register("com.b")];
    ids.sort_unstable();
    client.subscribe("com.news");
    let get = |path: &str| {
        request(&node, &operator(&node), "GET", &format!("/realms/realm1/{path}"), &Value::Null).1
    };
    let first = get("registrations?limit=1");
    let next = get(&format!("registrations?after={}", first["after"]));
    assert_eq!([&first["registrations"][0]["id"], &next["registrations"][0]["id"]], ids, "{first} {next}");
    assert_eq!([&first["more"], &next["more"]], [true, false]);
    let news = &get("subscriptions")["subscriptions"][0];
    assert!(news["uri"] == "com.news" && news["subscribers"][0].is_u64(), "{news}");
    let call = json!({ "procedure": "bondy.cluster.members" });
    assert_eq!(
        request(&node, &operator(&node), "POST", "/call", &call).1[0]["id"],
        node.status()["store"]["node"]
    );
}
