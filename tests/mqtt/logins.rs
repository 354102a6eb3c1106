//! Realms, users and their credentials.

use crate::mqtt::endings::{assert_ended, with_will};
use crate::mqtt::fixture::{addresses, node, tcp, websocket};
use base64::prelude::{BASE64_STANDARD, Engine};
use codec::mqtt::Version::{V5, V311};
use codec::mqtt::{Connect, Notice, Packet, Properties, Qos, Reason};
use ring::{digest, hmac, pbkdf2};
use serde_json::{Value, json};
use std::sync::Arc;
use testkit::console::{list, operate};
use testkit::mqtt::{Client, hello, persistent};
use testkit::tls::{self, Authority, Folder};
use testkit::{Node, Wire, eventually};

pub const PASSWORD: &str = "correct horse";
const SCRAM: &str = "SCRAM-SHA-256";

/// A node whose users ann and bob may use the topics below `open`. `fields`: further ones of the realm.
pub fn secured(tables: &str, fields: &Value) -> Node {
    let node = node(tables);
    let permissions = ["wamp.publish", "wamp.subscribe", "wamp.register"];
    let mut realm = json!({
        "uri": "realm1",
        "authmethods": ["password", "ticket", "wamp-scram", "tls"],
        "users": [{"username": "ann", "password": PASSWORD}, {"username": "bob", "password": PASSWORD}],
        "grants": [{"roles": "all", "permissions": permissions, "uri": "open", "match": "prefix"}],
    });
    realm.as_object_mut().expect("fields").extend(fields.as_object().expect("fields").clone());
    operate(&node, "POST /security", &json!([realm]));
    node
}

pub fn call(node: &Node, procedure: &str, args: &Value) -> Value {
    operate(node, "POST /call", &json!({"procedure": format!("signalbox.{procedure}"), "args": args}))
}

/// A CONNECT with the client id `pump`.
pub fn login(user: &str, password: &str) -> Connect {
    Connect { user_name: Some(user.into()), password: Some(password.into()), ..hello(V5, "pump") }
}

#[track_caller]
pub fn admitted(node: &Node, connect: Connect) -> Client {
    let (client, connack) = Client::connect_with(tcp(node), connect);
    assert_eq!(connack.reason, Reason::SUCCESS, "{connack:?}");
    client
}

#[track_caller]
pub fn refusal(node: &Node, connect: Connect) -> Reason {
    let (mut client, connack) = Client::connect_with(tcp(node), connect);
    assert!(connack.reason.is_error() && client.ended().is_none());
    assert_eq!(connack.properties.reason_string.is_some(), client.version.is_v5());
    connack.reason
}

fn output(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().expect("the command");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text").trim().to_owned()
}

/// Waits until a list of the console has all these texts.
#[track_caller]
fn assert_listed(node: &Node, query: &str, texts: &[&str]) {
    eventually(&format!("{query} has {texts:?}"), || {
        let page = list(node, query).to_string();
        texts.iter().all(|text| page.contains(text)).then_some(())
    });
}

fn enhanced(method: &str, data: &str) -> Properties {
    Properties { auth_method: Some(method.into()), auth_data: Some(data.into()), ..Properties::default() }
}

#[test]
fn passwords_tickets_and_keys_log_in() {
    let node = secured("", &json!({}));
    let (ticket, key) =
        (output(&node, &["ticket", "issue", "ann"]), output(&node, &["api-key", "add", "ann", "pump"]));
    let mut holder = admitted(&node, login("ann", PASSWORD));
    for (user, secret) in [("realm1/ANN", PASSWORD), ("bob", &ticket), ("", &key)] {
        let mut earlier = std::mem::replace(&mut holder, admitted(&node, login(user, secret)));
        assert_ended(&mut earlier, Reason::SESSION_TAKEN_OVER, "client id");
    }
    for (user, secret) in
        [("ann", "wrong"), ("eve", PASSWORD), ("ann", &key[..key.len() - 1]), ("", PASSWORD)]
    {
        assert_eq!(refusal(&node, login(user, secret)), Reason::BAD_USER_NAME_OR_PASSWORD);
    }
    assert_eq!(
        refusal(&node, Connect { version: V311, ..login("ann", "wrong") }),
        Reason::BAD_USER_NAME_OR_PASSWORD
    );
    assert_eq!(refusal(&node, login("ann", "")), Reason::NOT_AUTHORIZED);
    assert_eq!(refusal(&node, hello(V5, "pump")), Reason::NOT_AUTHORIZED);
    assert_listed(&node, "refusals", &["\"eve\""]);
    assert!((0..100).any(|_| refusal(&node, login("bob", "wrong")) == Reason::CONNECTION_RATE_EXCEEDED));
    holder.ping();
    assert!(!node.log().contains(PASSWORD));
}

#[test]
fn a_user_can_neither_end_nor_read_the_session_of_another() {
    let node = secured("", &json!({}));
    let stored = |user| Connect {
        clean_start: false,
        properties: persistent(V5, "").properties,
        ..login(user, PASSWORD)
    };
    let mut ann = admitted(&node, stored("ann"));
    ann.subscribe("open/ann", Qos::One);
    assert!(!Client::connect_with(tcp(&node), stored("bob")).1.session_present);
    ann.ping();
    ann.disconnect();
    let mut bob = admitted(&node, login("bob", PASSWORD));
    bob.publish("open/ann", "kept", Qos::One);
    assert_eq!(admitted(&node, stored("ann")).message().payload, b"kept");
    assert_eq!(bob.arrived(), []);
}

#[test]
fn a_dead_connection_does_not_use_up_its_clients_limit() {
    let node = secured("", &json!({"limits": {"user_sessions_max": 1}}));
    let _clients: Vec<_> = (0..4).map(|_| admitted(&node, login("ann", PASSWORD))).collect();
    let another = Connect { client_id: "valve".into(), ..login("ann", PASSWORD) };
    assert_eq!(refusal(&node, another), Reason::QUOTA_EXCEEDED);
}

#[test]
fn sources_and_the_anonymous_rule_see_the_address_behind_a_proxy() {
    let source = json!({"usernames": ["ann"], "cidr": "192.0.2.0/24", "authmethod": "password"});
    let tables = "proxy_protocol = true\n[[realm]]\nname = \"realm1\"\n[[realm]]\nname = \"local\"";
    let node = secured(tables, &json!({"sources": [source]}));
    for (address, user, reason) in [
        ("192.0.2.1", "ann", Reason::SUCCESS),
        ("198.51.100.1", "ann", Reason::BAD_USER_NAME_OR_PASSWORD),
        ("192.0.2.1", "local/", Reason::NOT_AUTHORIZED),
        ("127.0.0.1", "local/", Reason::SUCCESS),
    ] {
        let mut client = Client::open(tcp(&node), V5);
        client.send_bytes(format!("PROXY TCP4 {address} 127.0.0.1 1 1883\r\n").as_bytes());
        client.send(&Packet::Connect(Box::new(login(user, PASSWORD))));
        assert!(
            matches!(client.receive(), Packet::Connack(it) if it.reason == reason),
            "{user} at {address}"
        );
    }
}

#[test]
fn tls_names_the_user_and_the_realm_unless_the_listener_has_one() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let name = rcgen::SanType::DnsName("shop.example".try_into().expect("a name"));
    let keys =
        authority.sign_as("localhost", |it| it.subject_alt_names.push(name)).write(folder.path(), "node");
    let tables = format!(
        "{keys}\ntls_clients = \"requested\"\ntls_authorities = {:?}\n\
         [[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:0\"\nmqtt_realm = \"fixed\"\n{keys}\n\
         [[realm]]\nname = \"realm1\"\n[[realm]]\nname = \"shop.example\"\n[[realm]]\nname = \"fixed\"",
        folder.write("authority.pem", &authority.pem)
    );
    let node = secured(&tables, &json!({}));
    let mut config = tls::client(&authority, &rustls::version::TLS13, Some(&authority.sign("ann")));
    Arc::make_mut(&mut config).alpn_protocols = vec![b"mqtt".to_vec()];
    for (listener, host, user, realm, authid) in [
        (0, "localhost", "", "realm1", "ann"),
        (0, "shop.example", "", "shop.example", "anonymous"),
        (0, "shop.example", "realm1/ann", "realm1", "ann"),
        (1, "shop.example", "realm1/ann", "fixed", "anonymous"),
    ] {
        let tunnel = tls::tunnel(addresses(&node, "mqtt")[listener], &config, host);
        let (mut client, _) = Client::connect_with(tunnel, login(user, ""));
        assert_listed(&node, &format!("sessions?realm={realm}"), &["pump", authid]);
        client.disconnect();
    }
    let (_, connack) = Client::connect_with(tls::tunnel(tcp(&node), &config, "localhost"), login("bob", ""));
    assert_eq!(connack.reason, Reason::NOT_AUTHORIZED);
    let connect = rig::mqtt::encoded(&[Packet::Connect(Box::new(hello(V5, "")))]);
    let session = tls::greet(tcp(&node), &config, "localhost", &connect).expect("a handshake");
    assert_eq!(session.alpn_protocol(), Some(&b"mqtt"[..]));
}

/// Goes through SCRAM as RFC 5802, 3 describes it, by CONNECT or else `again`. Returns the last reason code.
fn scram(client: &mut Client, again: bool, user: &str, password: &str) -> Reason {
    let bare = format!("n={user},r=own%nonce");
    let properties = enhanced(SCRAM, &format!("n,,{bare}"));
    client.send(&match again {
        true => Packet::Auth(Notice { reason: Reason::REAUTHENTICATE, properties }),
        false => Packet::Connect(Box::new(Connect { properties, ..hello(V5, "") })),
    });
    let Packet::Auth(challenge) = client.receive() else { panic!("no challenge") };
    if again {
        client.ping();
    }
    let first = String::from_utf8(challenge.properties.auth_data.expect("data")).expect("text");
    let field = |key| first.split(',').find_map(|field| field.strip_prefix(key)).expect(key);
    assert!(field("r=own%nonce").len() >= 16);
    let (mut salted, salt) = ([0; 32], BASE64_STANDARD.decode(field("s=")).expect("base64"));
    let iterations = field("i=").parse().expect("a number");
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
    let sign = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
    };
    let (last, key) = (format!("c=biws,r={}", field("r=")), sign(&salted, "Client Key"));
    let message = format!("{bare},{first},{last}");
    let signature = sign(digest::digest(&digest::SHA256, &key).as_ref(), &message);
    let proof: Vec<u8> = key.iter().zip(signature).map(|(key, signed)| key ^ signed).collect();
    let properties = enhanced(SCRAM, &format!("{last},p={}", BASE64_STANDARD.encode(proof)));
    client.send(&Packet::Auth(Notice { reason: Reason::CONTINUE_AUTHENTICATION, properties }));
    let (reason, properties) = match client.receive() {
        Packet::Connack(it) => (it.reason, it.properties),
        Packet::Auth(it) | Packet::Disconnect(it) => (it.reason, it.properties),
        other => panic!("{other:?}"),
    };
    let verifier = format!("v={}", BASE64_STANDARD.encode(sign(&sign(&salted, "Server Key"), &message)));
    assert_eq!(properties.auth_data, (reason == Reason::SUCCESS).then(|| verifier.into_bytes()));
    reason
}

#[test]
fn scram_proves_both_sides_at_connect_and_later() {
    let node = secured("", &json!({}));
    let open = || Client::open(tcp(&node), V5);
    for (user, password) in [("ann", "wrong"), ("eve", PASSWORD)] {
        assert_eq!(scram(&mut open(), false, user, password), Reason::BAD_USER_NAME_OR_PASSWORD);
    }
    for (user, password) in [("ann", "wrong"), ("bob", PASSWORD)] {
        let mut client = open();
        assert_eq!(scram(&mut client, false, "realm1/ann", PASSWORD), Reason::SUCCESS);
        assert_eq!(scram(&mut client, true, "ann", PASSWORD), Reason::SUCCESS);
        assert_eq!(scram(&mut client, true, user, password), Reason::NOT_AUTHORIZED);
        assert_eq!(client.ended(), None);
    }
    let refused =
        |method, data| refusal(&node, Connect { properties: enhanced(method, data), ..hello(V5, "") });
    assert_eq!(refused("SCRAM-SHA-1", "n,,n=ann,r=a"), Reason::BAD_AUTHENTICATION_METHOD);
    for data in
        ["", "n,,n=ann", "n,,n=a=b,r=a", "p=tls-unique,,n=ann,r=a", "n,a=bob,n=ann,r=a", "n,,m=x,n=ann,r=a"]
    {
        assert_eq!(refused(SCRAM, data), Reason::NOT_AUTHORIZED, "{data}");
    }
}

#[test]
fn a_connection_lasts_as_long_as_its_latest_token() {
    let node = secured("", &json!({}));
    let properties = enhanced("BEARER", &output(&node, &["ticket", "issue", "ann"]));
    // On a busy machine the short ticket may expire before it is shown.
    let mut client = eventually("a short ticket is accepted", || {
        let mut client = admitted(&node, Connect { properties: properties.clone(), ..hello(V5, "") });
        let short = operate(&node, "POST /realms/realm1/users/ann/tickets", &json!({"expiry_time_secs": 2}));
        let properties = enhanced("BEARER", short["ticket"].as_str().expect("a ticket"));
        client.send(&Packet::Auth(Notice { reason: Reason::REAUTHENTICATE, properties }));
        matches!(client.receive(), Packet::Auth(it) if it.reason == Reason::SUCCESS).then_some(client)
    });
    assert_ended(&mut client, Reason::MAXIMUM_CONNECT_TIME, "expired");
}

#[test]
fn procedures_decide_over_login_and_will() {
    let fields = json!({
        "authenticator": {"procedure": "authenticate", "realm": "deciders", "timeout_ms": 30_000},
        "authorizer": {"procedure": "authorize", "realm": "deciders", "roles": ["device"], "timeout_ms": 30_000},
        "grants": [{"roles": ["bob"], "permissions": ["wamp.subscribe"], "uri": "gone", "match": "exact"}],
    });
    let node = secured("[[realm]]\nname = \"realm1\"\n[[realm]]\nname = \"deciders\"", &fields);
    let mut callback = testkit::Client::join_realm(&node, Wire::PLAIN, "deciders");
    callback.register("authenticate");
    callback.register("authorize");
    let mut watcher = admitted(&node, login("bob", PASSWORD));
    watcher.subscribe("gone", Qos::One);
    for (id, reason) in [("refused", Reason::NOT_AUTHORIZED), ("allowed", Reason::SUCCESS)] {
        let mut client = Client::open(tcp(&node), V5);
        let connect = with_will(Connect { client_id: id.into(), ..login("guest", "secret") }, "gone");
        client.send(&Packet::Connect(Box::new(connect)));
        let asked = callback.invocation();
        let details = &asked[4][2];
        assert_eq!(
            [&details["authid"], &details["ticket"], &details["transport"]["client_id"]],
            ["guest", "secret", id]
        );
        callback.send(&json!([70, asked[1], {}, ["device"]]));
        let asked = callback.invocation();
        assert_eq!([&asked[4][1], &asked[4][2]], ["gone", "publish"]);
        callback.send(&json!([70, asked[1], {}, [!reason.is_error()]]));
        assert!(matches!(client.receive(), Packet::Connack(it) if it.reason == reason));
    }
    assert_eq!(watcher.message().payload, b"allowed");
}

#[test]
fn wills_of_strangers_count_against_the_limit_on_pending_logins() {
    let node = secured("[limits]\nlogins_pending_max = 128\n[timeouts]\nlogin = \"1h\"", &json!({}));
    let will = Some(codec::mqtt::Message::new("open/gone", vec![0; 60_000], Qos::Zero));
    let user = Connect { will: will.clone(), client_id: String::new(), ..login("ann", PASSWORD) };
    let mut clients: Vec<_> = (0..8).map(|_| admitted(&node, user.clone())).collect();
    let stranger = Connect { will, properties: enhanced(SCRAM, "n,,n=eve,r=a"), ..hello(V5, "") };
    let challenged = (0..8).filter(|_| {
        let mut client = Client::open(tcp(&node), V5);
        let answer = client
            .try_send(&Packet::Connect(Box::new(stranger.clone())))
            .and_then(|()| client.try_receive(testkit::PATIENCE));
        clients.push(client);
        matches!(answer, Ok(Some(Packet::Auth(_))))
    });
    assert!((2..=4).contains(&challenged.count()));
    admitted(&node, login("bob", PASSWORD));
}

#[test]
fn refusals_name_the_client_and_the_setting_that_is_missing() {
    let node = secured("", &json!({"authmethods": ["wampcra"]}));
    for user in ["ann", "eve"] {
        let (_, connack) = Client::connect_with(tcp(&node), login(user, PASSWORD));
        assert_eq!(connack.reason, Reason::NOT_AUTHORIZED);
        assert!(connack.properties.reason_string.unwrap().contains("takes no passwords"));
    }
    let names_it = |line: &str| ["refused a client", "ann", "pump"].iter().all(|word| line.contains(word));
    eventually("the log names the client", || node.log().lines().any(names_it).then_some(()));
    assert!(Client::try_connect(websocket(&node), hello(V5, "pump")).is_err());
    assert_listed(&node, "refusals", &["MQTT over TCP"]);
}

#[test]
fn a_wave_of_right_passwords_waits_its_turn() {
    // Several users, so that more passwords must be hashed than there are threads.
    let users =
        Value::from_iter((0..20).map(|n| json!({"username": format!("user{n}"), "password": PASSWORD})));
    let node = secured("[logins]\naddress_failures_max = 1\nuser_failures_max = 1", &json!({"users": users}));
    let address = tcp(&node);
    let connect = |n: usize| {
        let mut client = Client::open(address, V5);
        let connect = Connect { client_id: n.to_string(), ..login(&format!("user{}", n % 20), PASSWORD) };
        client.send(&Packet::Connect(Box::new(connect)));
        client
    };
    for mut client in Vec::from_iter((0..400).map(connect)) {
        assert!(matches!(client.receive(), Packet::Connack(it) if it.reason == Reason::SUCCESS));
    }
}

#[test]
fn an_old_password_and_bad_tokens_lock_out_nobody_at_their_address() {
    let node = secured("[logins]\naddress_failures_max = 3\nuser_failures_max = 3", &json!({}));
    let key = output(&node, &["api-key", "add", "ann", "pump"]);
    let is_limited = |secret: &str| refusal(&node, login("ann", secret)) == Reason::CONNECTION_RATE_EXCEEDED;
    assert!(
        (0..20).any(|_| is_limited("the old password")) && (0..20).any(|_| is_limited(&key[..key.len() - 1]))
    );
    admitted(&node, login("ann", PASSWORD));
    assert!((0..20).any(|guess| is_limited(&guess.to_string())));
    admitted(&node, login("ann", &key));
}

#[test]
fn a_session_ends_with_the_secret_or_the_source_of_its_login() {
    let node = secured("", &json!({}));
    let mut watcher = admitted(&node, login("bob", PASSWORD));
    watcher.subscribe("open/gone", Qos::One);
    let device = |id: &str, secret: &str| {
        admitted(&node, with_will(Connect { client_id: id.into(), ..login("ann", secret) }, "open/gone"))
    };
    let [key, other_key] = ["one", "other"].map(|name| output(&node, &["api-key", "add", "ann", name]));
    let ticket = output(&node, &["ticket", "issue", "ann"]);
    let mut devices =
        [("a", &*ticket), ("b", &key), ("c", PASSWORD), ("d", &other_key)].map(|(id, it)| device(id, it));
    let source = json!({"usernames": ["ann"], "cidr": "192.0.2.0/24", "authmethod": "ticket"});
    for at in 0..devices.len() {
        devices[at..].iter_mut().for_each(Client::ping);
        match at {
            0 => _ = call(&node, "ticket.revoke", &json!(["realm1", ticket])),
            1 => _ = output(&node, &["api-key", "remove", "ann", "one"]),
            2 => _ = call(&node, "user.change_password", &json!(["realm1", "ann", "another one"])),
            _ => _ = call(&node, "source.add", &json!(["realm1", source])),
        }
        assert_ended(&mut devices[at], Reason::NOT_AUTHORIZED, "login");
    }
    assert_eq!(watcher.arrived(), []);
}

#[test]
fn sessions_outlive_their_password_if_the_setting_says_so() {
    let node = secured("[logins]\nrecheck_secrets = false", &json!({}));
    let mut device = admitted(&node, login("ann", PASSWORD));
    call(&node, "user.change_password", &json!(["realm1", "ann", "another one"]));
    device.ping();
    call(&node, "user.disable", &json!(["realm1", "ann"]));
    assert_ended(&mut device, Reason::NOT_AUTHORIZED, "disabled");
}

#[test]
fn a_session_ends_when_its_certificate_is_revoked() {
    let (folder, authority) = (Folder::new(), Authority::new());
    let tables = format!(
        "{}\ntls_clients = \"required\"\ntls_authorities = {:?}\ntls_revocations = {:?}",
        authority.sign("localhost").write(folder.path(), "node"),
        folder.write("authority.pem", &authority.pem),
        folder.write("revoked.pem", &authority.revoke(&[])),
    );
    let node = secured(&tables, &json!({}));
    let [mut revoked, mut watcher] = [("ann", 1_u64), ("bob", 2)].map(|(user, serial)| {
        let pair = authority.sign_as(user, |params| params.serial_number = Some(serial.into()));
        let config = tls::client(&authority, &rustls::version::TLS13, Some(&pair));
        Client::connect_with(
            tls::tunnel(tcp(&node), &config, "localhost"),
            with_will(login("", ""), "open/gone"),
        )
        .0
    });
    watcher.subscribe("open/gone", Qos::One);
    folder.write("revoked.pem", &authority.revoke(&[1]));
    output(&node, &["tls", "reload"]);
    assert_ended(&mut revoked, Reason::NOT_AUTHORIZED, "certificate");
    assert_eq!(watcher.arrived(), []);
}

#[test]
fn commands_and_options_name_a_stored_user_in_any_case() {
    let node = secured("", &json!({}));
    let mut ann = admitted(&node, login("Ann", PASSWORD));
    ann.subscribe("open", Qos::Zero);
    let mut bob =
        testkit::Client::with_password(node.address(Wire::PLAIN), "realm1", "bob", PASSWORD).unwrap();
    for option in ["exclude_authid", "eligible_authid"] {
        bob.ask(json!([16, 0, {"acknowledge": true, option: ["Zoe", "ANN"]}, "open", [option]]));
    }
    assert!(String::from_utf8(ann.message().payload).unwrap().contains("eligible_authid"));
    assert_listed(&node, "sessions?realm=realm1&search=ANN", &["pump"]);
    let sessions =
        |method| operate(&node, &format!("{method} /realms/realm1/sessions?user=ANN"), &Value::Null);
    assert_eq!(sessions("GET")["sessions"][0]["authid"], "ann");
    assert_eq!(sessions("DELETE")["ended"], 1);
}

#[test]
fn only_the_log_tells_a_disabled_user_from_a_wrong_password() {
    let node = secured("", &json!({}));
    call(&node, "user.disable", &json!(["realm1", "ann"]));
    let answer = |user, password| Client::connect_with(tcp(&node), login(user, password)).1;
    let disabled = eventually("ann is refused", || {
        Some(answer("ann", PASSWORD)).filter(|connack| connack.reason != Reason::SUCCESS)
    });
    assert_eq!(disabled, answer("bob", "wrong"));
    let names_it = |line: &str| line.contains("ann") && line.contains("the user is disabled");
    eventually("the log has the cause", || node.log().lines().any(names_it).then_some(()));
}
