//! Operators and stored sessions: commands, routes, metrics, settings, backups and bad disks.

use crate::mqtt::fixture::{cluster, node, segments, spoil, tcp};
use codec::mqtt::{Connect, Kind, Message, Packet, Qos, Reason, Version};
use serde_json::{Value, json};
use testkit::console::{ask, new_token, operate};
use testkit::mqtt::{Client, persistent};
use testkit::{Node, Wire, eventually};

const SESSIONS: &str = "/realms/realm1/mqtt_sessions";

#[test]
fn any_node_lists_shows_and_deletes_a_stored_session() {
    let cluster = cluster(2, "");
    let [owner, other] = &cluster.nodes[..] else { unreachable!() };
    leave_queue(owner, "hall/7", &["one", "two"]);
    let mut online = resume(other, "meter", false);
    let _wamp = testkit::Client::join(other, Wire::PLAIN);
    let get = |path: &str| operate(other, &format!("GET {SESSIONS}{path}"), &Value::Null);
    let shown = eventually("its queue", || Some(get("/hall%2F7")).filter(|shown| shown["queued"] == 2));
    assert_eq!((&shown["state"], &shown["filters"]), (&json!("offline"), &json!(["news/#"])));
    let after = format!("?after={}", shown["id"].as_str().unwrap());
    for (query, client) in [("?limit=1", "hall/7"), (&*after, "meter"), ("?search=MET", "meter")] {
        let page = get(query);
        assert_eq!((&page[0]["client_id"], page.get(1)), (&json!(client), None), "{query}");
    }
    assert_eq!(get("?user=nobody"), json!([]));
    let sum = |name| owner.metric(name) + other.metric(name);
    let sums = || [sum("signalbox_mqtt_queued_messages"), sum("signalbox_mqtt_stored_sessions")];
    eventually("the metrics of the nodes add up", || (sums() == [2.0, 2.0]).then_some(()));
    other.await_metric("signalbox_mqtt_connections", |count| count == 1.0);

    let live = run(other, &["session", "list"]);
    assert!(live.contains("mqtt-5 meter") && live.contains("wamp -"), "{live}");
    let stored = run(other, &["session", "list", "--stored"]);
    assert!(stored.contains("hall/7 realm1 - offline 1 2") && stored.contains("online"), "{stored}");
    let fields = run(other, &["session", "show", "hall/7"]);
    assert!(fields.contains("news/# (QoS 1)") && fields.contains("expires 2"), "{fields}");
    let found = testkit::console::list(other, "sessions?realm=realm1&search=meter");
    assert_eq!(found["rows"][0]["transport"]["client_id"], "meter");

    operate(other, "PUT /realms/shop", &json!({}));
    for (token, status) in
        [(json!({"name": "v", "role": "viewer"}), 200), (json!({"name": "t", "realm": "shop"}), 403)]
    {
        let token = new_token(other, &token);
        assert_eq!(ask(other, &token, &format!("GET {SESSIONS}/meter"), &Value::Null).0, status);
        assert_eq!(ask(other, &token, &format!("DELETE {SESSIONS}/meter"), &Value::Null).0, 403);
    }
    run(other, &["session", "remove", "hall/7"]);
    operate(other, &format!("DELETE {SESSIONS}/meter"), &Value::Null);
    assert!(online.ended().is_some_and(|notice| notice.reason.is_error()));
    assert_eq!(get(""), json!([]));
    assert_eq!(ask(other, &other.operator_token(), &format!("GET {SESSIONS}/meter"), &Value::Null).0, 404);
    let audit = std::fs::read_to_string(other.data_dir().join("audit.log")).unwrap();
    assert!(
        audit.lines().any(|line| line.contains("mqtt_session.delete") && line.contains("hall/7")),
        "{audit}"
    );
    resume(owner, "hall/7", false);
}

#[test]
fn commands_explain_mqtt_spellings_that_they_do_not_take() {
    let node = node("");
    for (command, succeeds, advice) in [
        ("grant add all subscribe re/v1.2/secret --deny", true, "`--mqtt`"),
        ("grant add all subscribe re.+.secret --match wildcard", true, "`--mqtt`"),
        ("grant add all subscribe a/#", false, "`--mqtt`"),
        ("grant add all subscribe a/${clientid} --mqtt", false, "${client_id}"),
        ("grant add all subscribe a.${user} --match prefix", false, "final dot"),
        ("session kill meter", false, "`signalbox session list`"),
    ] {
        let output = node.command(&command.split(' ').collect::<Vec<_>>()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == succeeds && text.contains(advice), "{command}: {text}");
    }
    assert!(!run(&node, &["grant", "add", "all", "subscribe", "a.b"]).contains("warning"));
}

#[test]
fn sessions_go_with_their_user_and_their_realm() {
    let node = node("mqtt_realm = \"shop\"");
    let users = ["ann", "bob"].map(|name| json!({ "username": name, "password": "long enough" }));
    operate(&node, "POST /realms", &json!({ "uri": "shop", "users": users }));
    for name in ["ann", "bob"] {
        let (user_name, password) = (Some(name.into()), Some("long enough".into()));
        let (mut client, connack) = Client::connect_with(
            tcp(&node),
            Connect { user_name, password, ..persistent(Version::V5, "twin") },
        );
        assert_eq!(connack.reason, Reason::SUCCESS, "{connack:?}");
        client.disconnect();
    }
    let show = |query| {
        ask(
            &node,
            &node.operator_token(),
            &format!("GET /realms/shop/mqtt_sessions/twin{query}"),
            &Value::Null,
        )
    };
    assert_eq!((show("").0, &show("?user=bob").1["user"]), (400, &json!("bob")));
    for (request, left) in [("DELETE /realms/shop/users/ann", 1.0), ("DELETE /realms/shop?force=true", 0.0)] {
        operate(&node, request, &Value::Null);
        node.await_metric("signalbox_mqtt_stored_sessions", |count| count == left);
    }
}

#[test]
fn a_reload_changes_the_bounds_of_queues() {
    let node = node("[mqtt]\nqueue_messages_max = 99");
    let text = std::fs::read_to_string(node.config_path()).unwrap();
    let changed =
        text.replace("queue_messages_max = 99", "queue_messages_max = 1\nqueue_policy = \"drop_newest\"");
    std::fs::write(node.config_path(), changed).unwrap();
    run(&node, &["reload"]);
    leave_queue(&node, "meter", &["one", "two", "three"]);
    node.await_metric("signalbox_mqtt_queue_dropped_total", |count| count == 2.0);
    assert_eq!(resume(&node, "meter", true).message().payload, b"one");
}

#[test]
fn config_check_warns_of_copies_without_a_cluster() {
    let node = node("[mqtt]\nsession_copies = 2");
    let output = node.command(&["config", "check"]).arg(node.config_path()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("mqtt.session_copies: not used"), "{output:?}");
    leave_queue(&node, "meter", &["served all the same"]);
}

#[test]
fn the_first_publication_after_a_restart_is_queued() {
    let port = testkit::cluster::free_ports(1)[0];
    let mut node = node(&format!("[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:{port}\""));
    leave_queue(&node, "meter", &[]);
    stop(&mut node);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let connect =
                || Client::try_connect(("127.0.0.1", port), testkit::mqtt::hello(Version::V5, "early"));
            let (mut early, _) = eventually("the node listens", || connect().ok());
            assert_eq!(early.publish("news/a", "first", Qos::One), Reason::SUCCESS);
        });
        start(&mut node);
    });
    assert_eq!(resume(&node, "meter", true).message().payload, b"first");
}

#[test]
fn a_message_longer_than_all_windows_crosses_uplinks_and_link() {
    let tables = "message_max = \"4MiB\"\n[slow_receiver]\nqueue_max = \"8MiB\"\nreply_reserve = \"4MiB\"";
    let (cluster, long) = (cluster(2, tables), "0123456".repeat(500_000));
    leave_queue(&cluster.nodes[0], "meter", &[]);
    publish(&cluster.nodes[1], &[&long, "short"]);
    let mut meter = resume(&cluster.nodes[0], "meter", true);
    assert!(meter.message().payload == long.as_bytes());
    assert_eq!(meter.message().payload, b"short");
}

#[test]
fn a_backup_brings_sessions_back_only_on_request() {
    let mut node = node("");
    leave_queue(&node, "meter", &["kept"]);
    let backup = node.data_dir().join("copy").to_string_lossy().into_owned();
    assert!(run(&node, &["backup", "create", &backup]).contains("MQTT sessions: 1"));
    stop(&mut node);
    std::fs::remove_dir_all(node.data_dir().join("store")).unwrap();
    assert!(run(&node, &["backup", "restore", &backup]).contains("add --mqtt"));
    assert!(segments(&node).is_empty());
    run(&node, &["backup", "restore", &backup, "--mqtt"]);
    start(&mut node);
    assert_eq!(resume(&node, "meter", true).message().payload, b"kept");
    spoil(backup.clone().into(), b"kept");
    assert!(!node.command(&["backup", "verify", &backup]).output().unwrap().status.success());
}

#[test]
fn a_single_node_with_a_damaged_log_starts_with_what_it_can_read() {
    let mut node = node("");
    leave_queue(&node, "meter", &["before", "spoiled", "after"]);
    stop(&mut node);
    segments(&node).into_iter().for_each(|file| spoil(file, b"spoiled"));
    start(&mut node);
    assert!(node.metric("signalbox_partition_damaged_total") >= 1.0);
    let mut meter = resume(&node, "meter", true);
    assert_eq!([meter.message().payload, meter.message().payload], [&b"before"[..], b"after"]);
    meter.disconnect();

    stop(&mut node);
    segments(&node).into_iter().for_each(|file| std::fs::write(file, "ruined").unwrap());
    start(&mut node);
    leave_queue(&node, "meter", &["anew"]);
    stop(&mut node);
    start(&mut node);
    assert_eq!(resume(&node, "meter", true).message().payload, b"anew");
}

#[test]
fn a_damaged_file_of_release_0_1_0_is_set_aside() {
    let mut node = node("");
    stop(&mut node);
    std::fs::write(node.data_dir().join("store/mqtt.mdb"), "ruined").unwrap();
    start(&mut node);
    assert_eq!(node.metric("signalbox_mqtt_file_damaged"), 1.0);
    node.await_metric("signalbox_partition_migrating", |migrating| migrating == 0.0);
    assert_eq!(std::fs::read(node.data_dir().join("store/mqtt.damaged")).unwrap(), b"ruined");
    leave_queue(&node, "meter", &["anew"]);
}

#[test]
fn a_session_is_served_while_a_control_plane_is_away() {
    let mut cluster = cluster(3, "");
    let [owner, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    leave_queue(owner, "meter", &["before"]);
    owner.kill_control();
    assert_eq!(operate(other, &format!("GET {SESSIONS}/meter"), &Value::Null)["queued"], 1);
    publish(other, &["meanwhile"]);
    start(owner);
    let mut meter = resume(owner, "meter", true);
    assert_eq!([meter.message().payload, meter.message().payload], [&b"before"[..], b"meanwhile"]);
}

#[test]
fn other_replicas_replace_a_ruined_log() {
    let mut cluster = cluster(3, "");
    let owner = &mut cluster.nodes[0];
    leave_queue(owner, "meter", &["kept"]);
    owner.kill_control();
    segments(owner).into_iter().for_each(|file| std::fs::write(file, "ruined").unwrap());
    start(owner);
    eventually("the node knows the session", || {
        operate(owner, &format!("GET {SESSIONS}"), &Value::Null).get(0).cloned()
    });
    assert_eq!(resume(owner, "meter", true).message().payload, b"kept");
    owner.await_metric("signalbox_partition_snapshots_total", |count| count >= 16.0);
}

#[test]
fn a_full_disk_delays_acknowledgements_and_nobody_else() {
    let node = node("");
    leave_queue(&node, "meter", &[]);
    limit_files(&node, 256 << 10);
    let (mut publisher, long) = (Client::connect(tcp(&node), Version::V5, "waits"), vec![7; 512 << 10]);
    publisher.send(&Packet::Publish(Message { id: 1, ..Message::new("news/a", &long, Qos::One) }));
    node.await_metric("signalbox_mqtt_disk_failing", |failing| failing == 1.0);
    publisher.send(&Packet::Pingreq);
    assert!(matches!(publisher.receive(), Packet::Pingresp), "no PUBACK before the flush");
    let mut other = Client::connect(tcp(&node), Version::V5, "other");
    other.subscribe("weather", Qos::One);
    other.publish("weather", "fine", Qos::One);
    assert_eq!(other.message().payload, b"fine");
    limit_files(&node, libc::RLIM_INFINITY);
    assert_eq!(publisher.wait_for_ack(Kind::Puback, 1), Reason::SUCCESS);
    assert!(resume(&node, "meter", true).message().payload == long);
}

#[track_caller]
fn resume(node: &Node, client_id: &str, is_present: bool) -> Client {
    let (client, connack) = Client::connect_with(tcp(node), persistent(Version::V5, client_id));
    assert_eq!((connack.reason, connack.session_present), (Reason::SUCCESS, is_present), "{connack:?}");
    client
}

/// Makes a session whose client is away, and publishes to it.
fn leave_queue(node: &Node, client_id: &str, payloads: &[&str]) {
    let mut client = resume(node, client_id, false);
    client.subscribe("news/#", Qos::One);
    client.disconnect();
    eventually("the session is offline", || {
        (operate(node, &format!("GET {SESSIONS}"), &Value::Null)[0]["state"] == "offline").then_some(())
    });
    publish(node, payloads);
}

fn publish(node: &Node, payloads: &[&str]) {
    let mut publisher = Client::connect(tcp(node), Version::V5, "publisher");
    for payload in payloads {
        assert_eq!(publisher.publish("news/a", payload, Qos::One), Reason::SUCCESS);
    }
    publisher.disconnect();
}

/// The output of a command, with one space between words.
#[track_caller]
fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}

fn stop(node: &mut Node) {
    node.terminate();
    assert!(node.wait().success());
}

fn start(node: &mut Node) {
    node.start_control();
    node.wait_ready();
}

/// Makes the control plane's writes beyond this size fail, as on a full disk.
fn limit_files(node: &Node, bytes: u64) {
    let limit = libc::rlimit { rlim_cur: bytes, rlim_max: libc::RLIM_INFINITY };
    let pid = node.control_pid().cast_signed();
    // SAFETY: `limit` lives during the call, and the old limit is not asked for.
    assert_eq!(unsafe { libc::prlimit(pid, libc::RLIMIT_FSIZE, &limit, std::ptr::null_mut()) }, 0);
}
