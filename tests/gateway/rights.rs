//! Requests have the rights of their own user, and web pages only those that they were given.

use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use testkit::tls::Folder;
use testkit::web::*;
use testkit::{Node, Setup};

const PUBLISH: &str = "POST /publish/com.example.news";

#[test]
fn each_request_of_a_connection_runs_as_its_own_user() {
    let node = secured("");
    let (mut web, ticket) = (Web::to(&node), ticket(&node));
    let (bearer, cookie) =
        (format!("Authorization: Bearer {ticket}"), format!("Cookie: signalbox_ticket_realm1={ticket}"));
    let wrong = format!("{bearer}x");
    for (header, status) in
        [(ANN, 200), ("A: b", 401), (BOB, 403), (&bearer, 200), (&wrong, 401), (&cookie, 200)]
    {
        for line in [ECHO, PUBLISH] {
            let response = web.ask(line, &[header], "");
            let text = response.json(status).to_string() + &node.log();
            assert!(!text.contains("correct horse") && !text.contains(&ticket));
            assert_eq!(response.header("www-authenticate").is_empty(), status != 401);
        }
    }
    assert_eq!(["ann", "bob"].map(|name| user(&node, name).may_publish("com.example.news")), [true, false]);
    // A stranger's body is not awaited.
    Web::to(&node)
        .write(format!("{ECHO} HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n"))
        .response()
        .error(401);
}

#[test]
fn a_kept_connection_follows_denials_and_passwords() {
    let node = secured("");
    let mut web = Web::to(&node);
    web.ask(PUBLISH, &[ANN], "").json(200);
    let denial =
        json!({"roles": ["ann"], "permissions": ["wamp.publish"], "uri": "com.example.news", "deny": true});
    admin(&node, "POST", "/realms/realm1/grants", &denial);
    web.ask(PUBLISH, &[ANN], "").error(403);
    web.ask("POST /publish/com.example.%6eews", &[ANN], "").error(403);
    web.ask(ECHO, &[ANN], "").json(200);
    admin(
        &node,
        "POST",
        "/realms/realm1/users/ann/change_password",
        &json!({"new_password": "another horse"}),
    );
    web.ask(ECHO, &[ANN], "").error(401);
}

#[test]
fn the_authoriser_decides_requests() {
    let node = secured("");
    let (mut authorizer, mut web) = (user(&node, "ann"), Web::to(&node));
    authorizer.register("com.example.authorize");
    let settings = json!({"authorizer": {"procedure": "com.example.authorize", "roles": ["all"]}});
    admin(&node, "PUT", "/realms/realm1/security", &settings);
    for (verdict, status) in [(true, 200), (false, 403)] {
        web.send(ECHO, &[BOB], "[1]");
        let question = authorizer.invocation();
        authorizer.send(&json!([70, question[1], {}, [verdict]]));
        web.response().json(status);
    }
}

#[test]
fn administration_is_out_of_reach() {
    let node = Node::start();
    let (mut web, token) = (Web::to(&node), format!("Authorization: Bearer {}", node.operator_token()));
    for (realm, status) in [("signalbox.admin", 403), ("signalbox%2Eadmin", 403), ("realm1", 501)] {
        web.ask(&format!("POST /call/signalbox.realm.list?realm={realm}"), &[&token], "").error(status);
    }
    for path in ["/status", "/realms", "/call/../realms"] {
        web.ask(&format!("GET {path}"), &[&token], "").error(404);
    }
}

#[test]
fn only_the_proxy_protocol_names_the_address() {
    let node = Node::with(Setup { websocket: "proxy_protocol = true".into(), ..Setup::default() });
    for (client, status) in [("192.0.2.1", 403), ("127.0.0.1", 200)] {
        let mut web = Web::to(&node);
        web.write(format!("PROXY TCP4 {client} 127.0.0.1 1 2\r\n"));
        web.ask(PUBLISH, &["X-Forwarded-For: 127.0.0.1", "Forwarded: for=127.0.0.1"], "").json(status);
    }
}

#[test]
fn cookies_and_passwords_of_foreign_pages_do_not_count() {
    let node = secured(r#"origins = ["*", "https://app.test"]"#);
    let (mut web, cookie) = (Web::to(&node), format!("Cookie: signalbox_ticket_realm1={}", ticket(&node)));
    for credentials in [ANN, &cookie] {
        for (page, status) in [
            ("Origin: https://app.test", 200),
            ("Origin: https://other.test", 401),
            ("Origin: http://api.test", 200),
            ("Origin: null", 401),
            ("Sec-Fetch-Site: same-site", 401),
            ("Referer: http://other.test/api.test", 401),
        ] {
            let response = web.ask(ECHO, &[credentials, page], "");
            response.json(status);
            assert_eq!(response.header("access-control-allow-credentials") == "true", page.contains("app."));
        }
    }
    let closed =
        Node::with(Setup { websocket: "origins = [\"https://app.test\"]".into(), ..Setup::default() });
    assert_eq!(ask(&closed, PUBLISH, &["Origin: https://other.test"], "").error(403), "origin_not_allowed");
}

#[test]
fn fetch_in_chromium_passes_preflights_and_reads_errors() {
    if !has("chromium", "--version") {
        return;
    }
    let pages = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (node, at) = (secured(""), pages.local_addr().expect("an address"));
    let page = format!(
        "<body><script>const api = 'http://{}', ticket = '{}';{SCRIPT}</script>",
        address(&node),
        ticket(&node)
    );
    std::thread::spawn(move || {
        for mut stream in pages.incoming().take(8).flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let _ = write!(stream, "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n{page}");
        }
    });
    let mut callee = user(&node, "ann");
    callee.register("com.example.guarded");
    let profile = Folder::new();
    let output = Command::new("chromium")
        .args([
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-background-networking",
            "--no-proxy-server",
        ])
        .args([
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--virtual-time-budget=60000",
            "--dump-dom",
        ])
        .args([format!("--user-data-dir={}", profile.path().display()), format!("http://{at}/")])
        .output()
        .expect("chromium");
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(shown.contains("seen 200,401,413,501,0"), "{shown}");
    assert!(callee.arrived().is_empty(), "the cookie has counted");
}

/// Cookies ignore ports, so the browser sends this one to the node.
const SCRIPT: &str = "
    document.cookie = 'signalbox_ticket_realm1=' + ticket;
    const headers = {authorization: 'Bearer ' + ticket, 'content-type': 'application/json'};
    const call = (name, more) => fetch(api + '/call/com.example.' + name, {method: 'POST', body: '[1]', ...more})
        .then(response => response.status, String);
    Promise.all([
        call('echo', {headers}), call('echo'), call('echo', {headers, body: ' '.repeat(1100000)}),
        call('none', {headers}), call('guarded', {mode: 'no-cors', credentials: 'include'}),
    ]).then(all => document.body.textContent = 'seen ' + all);";
