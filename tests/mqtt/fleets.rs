//! Grants with placeholders, certificates without users, wide subscriptions, and the rule that decides.

use crate::mqtt::endings::{assert_ended, with_will};
use crate::mqtt::fixture::{node, tcp};
use crate::mqtt::logins::{PASSWORD, admitted, call, login, refusal, secured};
use codec::mqtt::Version::V5;
use codec::mqtt::{Connack, Connect, Message, Qos, Reason};
use serde_json::{Value, json};
use testkit::console::operate;
use testkit::endpoint::run;
use testkit::mqtt::{Client, hello, persistent};
use testkit::tls::{self, Authority, Folder, Pair};
use testkit::{Node, Wire, web};

const USE: [&str; 2] = ["wamp.publish", "wamp.subscribe"];
const GRANTED: Reason = Reason::GRANTED_QOS_1;

fn grant(role: &str, topic: &str) -> Value {
    json!({ "roles": [role], "permissions": USE, "topic": topic })
}

fn denial(role: &str, topic: &str) -> Value {
    json!({ "roles": [role], "permissions": USE, "topic": topic, "deny": true })
}

fn device(user: &str, client_id: &str) -> Connect {
    Connect { client_id: client_id.into(), ..login(user, PASSWORD) }
}

fn lasting(user: &str, client_id: &str) -> Connect {
    Connect { user_name: Some(user.into()), password: Some(PASSWORD.into()), ..persistent(V5, client_id) }
}

fn wamp(node: &Node, user: &str) -> testkit::Client {
    testkit::Client::with_password(node.address(Wire::PLAIN), "realm1", user, PASSWORD).unwrap()
}

fn may_publish(client: &mut Client, topic: &str) -> bool {
    client.publish(topic, "x", Qos::One) != Reason::NOT_AUTHORIZED
}

fn decision(node: &Node, user: &str, permission: &str, topic: &str, client_id: &str) -> Value {
    let escaped = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
    let [topic, id] = [topic, client_id].map(escaped);
    let query = format!("permission=wamp.{permission}&topic={topic}&client_id={id}");
    operate(node, &format!("GET /realms/realm1/users/{user}/decision?{query}"), &Value::Null)
}

fn command(node: &Node, line: &str) -> Result<String, String> {
    run(node, &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn no_name_widens_a_grant_or_escapes_a_denial() {
    let grants = [
        grant("all", "devices/${client_id}/#"),
        denial("all", "devices/${client_id}/locked"),
        grant("all", "${client_id}/root"),
        grant("all", "board/+"),
        denial("all", "board/${client_id}"),
        json!({ "roles": "all", "permissions": USE, "uri": "users.${user}.", "match": "prefix" }),
        json!({ "roles": "all", "permissions": USE, "uri": "plain.${$}{user}" }),
    ];
    let node = secured("", &json!({ "grants": grants, "authmethods": ["password", "anonymous"] }));
    let probes = [
        "devices/p",
        "devices/p/x",
        "devices/p/locked",
        "devices/pump/x",
        "devices/P/x",
        "devices/p.x/y",
        "devices/p%2Ex/y",
        "devices/p%2Fx/y",
        "devices/${user}/x",
        "devices/ann/x",
        "$SYS/root",
        "board/p",
    ];
    for (client_id, allowed) in [
        ("p", &["devices/p", "devices/p/x"][..]),
        ("P", &["devices/P/x", "board/p"]),
        ("p.x", &["devices/p.x/y", "board/p"]),
        ("p%2Ex", &["devices/p%2Ex/y", "board/p"]),
        ("${user}", &["devices/${user}/x", "board/p"]),
        ("$SYS", &["board/p"]),
        ("", &["board/p"]),
        ("p/x", &[]),
        ("+", &[]),
        ("#", &[]),
    ] {
        let mut client = admitted(&node, device("ann", client_id));
        let passed: Vec<_> = probes.into_iter().filter(|topic| may_publish(&mut client, topic)).collect();
        assert_eq!(passed, allowed, "client id {client_id:?}");
        assert_eq!(client.subscribe("devices/+/x", Qos::One), Reason::NOT_AUTHORIZED);
        for topic in ["devices/p/x", "board/p"].into_iter().filter(|_| !client_id.is_empty()) {
            let verdict = &decision(&node, "ann", "publish", topic, client_id)["verdict"];
            assert_eq!(verdict == "allowed", allowed.contains(&topic), "{client_id} {topic}");
        }
    }

    let mut ann = wamp(&node, "ANN");
    let uris = [
        "users.ann.x",
        "plain.${user}",
        "users.anna.x",
        "users.bob.x",
        "plain.ann",
        "devices.ann.x",
        "board.p",
    ];
    assert_eq!(uris.map(|uri| ann.may_publish(uri)), [true, true, false, false, false, false, false]);
    let status = |topic| web::ask(&node, &format!("POST /publish/{topic}"), &[web::ANN], "[]").status;
    assert_eq!(["users.ann.x", "users.bob.x"].map(status), [200, 403]);
    let mut nameless = admitted(&node, Connect { user_name: Some("ann".into()), ..hello(V5, "n") });
    let topics = ["devices/n/x", "users/ann/x", "users/anonymous/x"];
    assert_eq!(topics.map(|topic| may_publish(&mut nameless, topic)), [true, false, false]);

    assert_eq!(refusal(&node, with_will(device("ann", "p"), "devices/q/gone")), Reason::NOT_AUTHORIZED);
    let mut watcher = admitted(&node, device("bob", "p"));
    assert_eq!(watcher.subscribe("$share/g/devices/p/#", Qos::One), GRANTED);
    drop(admitted(&node, with_will(device("ann", "p"), "devices/p/gone")));
    assert_eq!(watcher.message().topic, "devices/p/gone");

    let listed = operate(&node, "GET /realms/realm1/grants?search=devices/", &Value::Null);
    let own = listed.as_array().unwrap().iter().find(|grant| grant["deny"] == false).unwrap();
    let shown =
        json!([{ "uri": "devices.${client_id}.#", "match": "wildcard", "topic": "devices/${client_id}/#" }]);
    assert_eq!(own["resources"], shown);
    operate(
        &node,
        "PUT /realms/realm1/grants",
        &json!({ "roles": "all", "permissions": USE, "resources": shown }),
    );
    assert_eq!(watcher.ended().unwrap().reason, Reason::NOT_AUTHORIZED);
}

#[test]
fn a_wide_subscription_delivers_only_what_is_granted() {
    let grants = [grant("ann", "d/${user}/#"), denial("ann", "d/ann/secret"), grant("bob", "#")];
    let history = "[[history]]\nrealm = \"realm1\"\nuri = \"d.\"\nmatch = \"prefix\"";
    let node = secured(history, &json!({ "grants": grants }));
    let (mut bob, mut live) = (admitted(&node, device("bob", "b")), admitted(&node, device("ann", "live")));
    let mut publish = |last: &str, retain| {
        for topic in ["d/bob/x", "d/ann/secret", last] {
            assert!(
                !bob.publish_message(Message { retain, ..Message::new(topic, "x", Qos::One) }).is_error()
            );
        }
    };
    publish("d/ann/retained", true);
    assert_eq!(live.subscribe("#", Qos::One), Reason::NOT_AUTHORIZED);
    command(&node, "realm wide-subscriptions realm1").unwrap();

    let mut away = admitted(&node, lasting("ann", "away"));
    for client in [&mut live, &mut away] {
        assert_eq!(client.subscribe("#", Qos::One), GRANTED);
        assert_eq!(client.message().topic, "d/ann/retained");
    }
    away.disconnect();
    for filter in ["d/bob/x", "$share/g/d/#"] {
        assert_eq!(live.subscribe(filter, Qos::One), Reason::NOT_AUTHORIZED, "{filter}");
        assert_eq!(decision(&node, "ann", "subscribe", filter, "")["reason"], "no_grant");
    }
    assert_eq!(decision(&node, "ann", "subscribe", "#", "")["reason"], "wide_subscription");
    let asked = [("ann", "d/#"), ("ann", "d/bob/#"), ("ann", "other/#"), ("bob", "$SYS/#")];
    let verdicts =
        asked.map(|(user, filter)| decision(&node, user, "subscribe", filter, "")["verdict"].take());
    assert_eq!(verdicts, ["partly", "refused", "refused", "refused"]);
    command(&node, "ban add --client-id broken").unwrap();
    assert_eq!(decision(&node, "ann", "publish", "d/ann/x", "broken")["reason"], "banned");

    call(
        &node,
        "grant.create",
        &json!(["realm1", { "roles": ["ann"], "permissions": ["wamp.call"], "uri": "any" }]),
    );
    let mut all = wamp(&node, "ann");
    all.ask(json!([32, 0, { "match": "prefix" }, "wamp."]));
    let subscription = all.ask(json!([32, 0, { "match": "prefix" }, "d."]))[2].clone();
    assert_eq!(
        all.ask_error(json!([32, 0, { "match": "prefix", "nkey": "k" }, "d."])),
        "wamp.error.not_authorized"
    );
    let history = all.ask(json!([48, 0, {}, "wamp.subscription.get_events", [subscription]])).to_string();
    assert!(history.contains("d.ann.retained") && !history.contains("d.bob") && !history.contains("secret"));

    publish("d/ann/new", false);
    let mut away = admitted(&node, lasting("ann", "away"));
    assert_eq!([live.message().topic, away.message().topic], ["d/ann/new"; 2]);
    assert_eq!(all.event()[3]["topic"], "d.ann.new", "and no meta event before it");

    command(&node, "grant add ann subscribe d/bob/+ --mqtt").unwrap();
    command(&node, "grant remove ann subscribe d/${user}/# --mqtt").unwrap();
    publish("d/ann/lost", false);
    publish("d/ann/lost", false);
    for client in [&mut live, &mut away] {
        assert_eq!([client.message().topic, client.message().topic], ["d/bob/x"; 2]);
    }

    let mut member = admitted(&node, device("ann", "member"));
    assert_eq!(member.subscribe("$share/g/d/bob/+", Qos::One), GRANTED);
    command(&node, "grant remove ann subscribe d/bob/+ --mqtt").unwrap();
    assert_eq!(member.ended().unwrap().reason, Reason::NOT_AUTHORIZED);
    assert_eq!(live.arrived(), []);
    command(&node, "realm wide-subscriptions realm1 --off").unwrap();
    assert_eq!(live.ended().unwrap().reason, Reason::NOT_AUTHORIZED);
}

#[test]
fn certificates_log_in_without_stored_users() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let tables = format!(
        "{}\ntls_clients = \"required\"\ntls_authorities = {:?}\ntls_revocations = {:?}",
        authority.sign("localhost").write(folder.path(), "node"),
        folder.write("authority.pem", &authority.pem),
        folder.write("revoked.pem", &authority.revoke(&[])),
    );
    let grants = [grant("devices", "d/${client_id}/#"), grant("devices", "u/${user}"), grant("bob", "#")];
    let node = secured(&tables, &json!({ "groups": [{ "name": "devices" }], "grants": grants }));
    let issue = |name: &str, serial: u64| {
        authority.sign_as("other.example", |params| {
            params.serial_number = Some(serial.into());
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
        })
    };
    let connect = |pair: &Pair, connect: Connect| -> (Client, Connack) {
        let config = tls::client(&authority, &rustls::version::TLS13, Some(pair));
        Client::connect_with(tls::tunnel(tcp(&node), &config, "localhost"), connect)
    };
    let reason = |pair: &Pair, client_id| connect(pair, hello(V5, client_id)).1.reason;
    let (pump, valve) = (issue("Pump-1", 1), issue("valve", 2));
    assert_eq!(reason(&pump, "Pump-1"), Reason::NOT_AUTHORIZED);
    assert!(command(&node, "realm certificates realm1 --group nothing").unwrap_err().contains("no group"));
    command(&node, "realm certificates realm1 --group Devices").unwrap();
    let (mut unbound, connack) = connect(&pump, hello(V5, "valve"));
    assert_eq!(connack.reason, Reason::SUCCESS);
    command(&node, "realm certificates realm1 --group devices --bind-client-id").unwrap();
    assert_ended(&mut unbound, Reason::NOT_AUTHORIZED, "no longer allows");
    assert_eq!(["valve", "pump-1"].map(|id| reason(&pump, id)), [Reason::CLIENT_ID_NOT_VALID; 2]);
    for name in ["anonymous", "All", "DEVICES", "a\u{202e}b"] {
        assert_eq!(reason(&issue(name, 3), ""), Reason::NOT_AUTHORIZED, "{name}");
    }

    let (mut client, connack) = connect(&pump, persistent(V5, ""));
    assert_eq!(connack.properties.assigned_client_id.as_deref(), Some("Pump-1"));
    let topics = ["d/Pump-1/x", "u/Pump-1", "u/pump-1", "d/valve/x"];
    assert_eq!(topics.map(|topic| may_publish(&mut client, topic)), [true, true, false, false]);
    assert_eq!(
        decision(&node, "Pump-1", "publish", "u/Pump-1", "")["rules"][0]["through"],
        json!(["devices"])
    );
    assert_eq!(client.subscribe("d/Pump-1/#", Qos::One), GRANTED);
    client.disconnect();
    wamp(&node, "bob").publish_acknowledged("d.Pump-1.order", &json!(["start"]));
    let (mut client, connack) = connect(&pump, persistent(V5, "Pump-1"));
    assert!(connack.session_present && client.message().payload == b"start");

    call(&node, "user.add", &json!(["realm1", { "username": "pump-1", "enabled": false }]));
    assert_ended(&mut client, Reason::NOT_AUTHORIZED, "disabled");
    assert_eq!(reason(&pump, ""), Reason::NOT_AUTHORIZED);

    let mut client = connect(&valve, hello(V5, "")).0;
    command(&node, "realm certificates realm1 --group devices --name-from dns").unwrap();
    assert_ended(&mut client, Reason::NOT_AUTHORIZED, "no longer allows");
    let mut client = connect(&valve, hello(V5, "")).0;
    assert!(may_publish(&mut client, "u/other.example"));
    folder.write("revoked.pem", &authority.revoke(&[2]));
    command(&node, "tls reload").unwrap();
    assert_ended(&mut client, Reason::NOT_AUTHORIZED, "certificate");

    let meter = issue("meter", 4);
    for (issuer, expected) in [("rcgen self signed cert", Reason::SUCCESS), ("other", Reason::NOT_AUTHORIZED)]
    {
        operate(&node, "PUT /realms/realm1/security", &json!({ "certificates": { "issuer": issuer } }));
        assert_eq!(reason(&meter, ""), expected, "{issuer}");
    }
}

#[test]
fn a_decision_names_the_rule_that_decides() {
    let node = node("mqtt_realm = \"shop\"\n[[realm]]\nname = \"shop\"\nmqtt_prefix = \"iot.\"");
    let prototype = json!({
        "uri": "base", "is_prototype": true, "groups": [{ "name": "readers" }],
        "grants": [{ "roles": ["readers"], "permissions": USE, "uri": "iot.news.", "match": "prefix" }],
    });
    let shop = json!({
        "uri": "shop", "prototype_uri": "base", "groups": [{ "name": "staff", "groups": ["readers"] }],
        "users": [{ "username": "ann", "password": PASSWORD, "groups": ["staff"] }],
        "grants": [denial("ann", "news/secret"), grant("staff", "${user}/#")],
    });
    operate(&node, "POST /security", &json!([prototype, shop]));
    assert!(may_publish(&mut admitted(&node, device("ann", "a")), "ann/x"));
    let check = |question: &str| command(&node, &format!("grant check -r shop {question}"));
    for (question, is_allowed, words) in [
        (
            "Ann publish news/x --mqtt",
            true,
            "iot.news. (prefix) to the group readers, through staff, in the prototype base",
        ),
        ("ann publish iot.ann.x", true, "the grant of ${user}/# to the group staff"),
        ("ann publish news/secret --mqtt", false, "Refused by the denial of news/secret to the user ann"),
        ("ann subscribe iot.news. --match prefix", true, "except for what is forbidden by the denial"),
        ("ann call wamp.session.add_testament", true, "needs no grant"),
        ("anonymous publish iot.news.x", false, "no grant"),
        ("zoe publish iot.zoe.x --group staff", true, "to the group staff"),
        ("zoe publish iot.zoe.x", false, "there is no user"),
    ] {
        let answer = check(question);
        let (Ok(text) | Err(text)) = &answer;
        assert!(answer.is_ok() == is_allowed && text.contains(words), "{question}: {answer:?}");
    }
    let reason = |query: &str| {
        operate(&node, &format!("GET /realms/shop/users/ann/decision?{query}"), &Value::Null)["reason"]
            .clone()
    };
    let update = |settings: Value| operate(&node, "PUT /realms/shop/security", &settings);
    update(json!({ "authorizer": { "procedure": "decide", "roles": ["readers"] } }));
    let queries = ["wamp.call&uri=a", "wamp.call&uri=wamp.session.kill", "wamp.publish&uri=iot.news.secret"];
    assert_eq!(queries.map(|it| reason(&format!("permission={it}"))), ["authorizer", "no_grant", "denial"]);
    update(json!({ "security_enabled": false }));
    assert_eq!(reason("permission=wamp.call&uri=a"), "not_secured");
}
