//! Data stored by release 0.1.0 opens without loss. `fill.sh` made the archive, with one of every kind of
//! thing.
//!
//! Sessions and their messages expire, so the node runs with its clock set back to when the archive was made.

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use testkit::{Client, Node, Setup, Wire, eventually, http};

const SHOP: &str = "com.example.shop";

#[test]
fn a_data_folder_of_0_1_0_opens() {
    let Some((mut node, old)) = stopped_node() else { return };
    std::fs::remove_dir_all(node.data_dir()).expect("removed");
    output(Command::new("cp").arg("-a").arg(old.path().join("data")).arg(node.data_dir()));
    node.start_control();
    check_objects(&node, old.path());
    check_consensus(&node, old.path());
    check_mqtt(&node);
}

#[test]
fn a_backup_of_0_1_0_is_restored() {
    let Some((mut node, old)) = stopped_node() else { return };
    output(node.command(&["backup", "restore", "--mqtt", "--consensus"]).arg(old.path().join("backup")));
    node.start_control();
    check_objects(&node, old.path());
    check_consensus(&node, old.path());
    check_mqtt(&node);
}

/// A node that has stopped, and the unpacked archive. `None` if a tool is missing.
fn stopped_node() -> Option<(Node, tempfile::TempDir)> {
    let faketime = format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH);
    if !Path::new(&faketime).exists() || Command::new("mosquitto_sub").arg("--help").output().is_err() {
        let _ =
            writeln!(std::io::stderr(), "skipped the store of 0.1.0: it needs libfaketime and mosquitto_sub");
        return None;
    }
    let old = tempfile::tempdir().expect("a folder");
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/0.1.0.tar.gz");
    output(Command::new("tar").args(["--no-same-owner", "-xzf", archive, "-C"]).arg(old.path()));
    let tables =
        "[[listener]]\ntransport = 'mqtt'\naddress = '127.0.0.1:0'\n[consensus]\nbootstrap_expect = 1";
    let made =
        std::fs::metadata(old.path().join("backup")).and_then(|file| file.modified()).expect("its time");
    let offset = format!("-{}", made.elapsed().unwrap_or_default().as_secs().saturating_sub(10));
    let environment =
        [("LD_PRELOAD", &*faketime), ("FAKETIME", &offset), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let mut node = Node::with(Setup { environment, ..Setup::tables(tables) });
    node.terminate();
    node.wait();
    Some((node, old))
}

fn check_objects(node: &Node, old: &Path) {
    let secret = |name| std::fs::read_to_string(old.join(name)).expect(name).trim().to_owned();
    let (admin, web) = (node.admin().expect("its address"), node.address(Wire::web(Wire::PLAIN.serializer)));
    let realm =
        http::request_as(admin, &secret("token"), "GET", "/realms/com.example.open", "").expect("HTTP");
    assert!(realm.body.contains("anybody") && realm.body.contains("com.example.log"), "{realm:?}");
    let me = http::request_as(admin, &secret("token"), "GET", "/me", "").expect("HTTP");
    assert!(me.body.contains("grafana"), "{me:?}");

    let login = |user| Client::with_password(node.address(Wire::PLAIN), SHOP, user, "correct horse");
    let mut ann = login("ann").expect("the password holds");
    assert!(ann.may_publish("com.example.news") && !ann.may_publish("com.example.secret"));
    assert!(login("disabled").is_err() && login("deleted").is_err());
    assert!(output(&mut node.command(&["source", "list", "--realm", SHOP])).contains("127.0.0.0/8"));
    let path = format!("/publish/com.example.news?realm={SHOP}");
    let published = http::request_as(web, &secret("api-key"), "POST", &path, "[]").expect("HTTP");
    assert!(published.body.contains("publication_id"), "{published:?}");
    let published = http::request_as(web, &secret("ticket"), "POST", &path, "[]").expect("HTTP");
    assert!(published.body.contains("publication_id"), "the key that signed the ticket: {published:?}");

    assert!(http::get(web, "/shop/v1/greeting").expect("HTTP").body.contains("Hello, you"));
    assert!(output(&mut node.command(&["kv", "get", "shape", "--store", "crdt"])).contains("round"));
}

fn check_consensus(node: &Node, old: &Path) {
    let answer = |arguments: &[&str]| {
        let output = node.command(arguments).output().expect("the command");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    assert!(eventually("the core has a leader", || answer(&["kv", "get", "colour"])).contains("green"));
    let token = |text: &str| text.trim().parse::<u64>().expect("a token");
    let before = token(&std::fs::read_to_string(old.join("lock-token")).expect("the token"));
    let after = token(&answer(&["lock", "acquire", "other", "--ttl-ms", "1000"]).expect("a lock"));
    assert!(after > before, "fencing tokens go on rising");
}

fn check_mqtt(node: &Node) {
    let status = node.status();
    let listeners = status["data_plane"]["listeners"].as_array().expect("listeners");
    let mqtt = listeners.iter().find(|listener| listener["transport"] == "mqtt").expect("MQTT");
    let address: SocketAddr = mqtt["address"].as_str().expect("an address").parse().expect("an address");
    let received = |arguments: &str| {
        let mut command = Command::new("mosquitto_sub");
        command.args(["-h", "127.0.0.1", "-p", &address.port().to_string(), "-W", "30"]);
        output(command.args(arguments.split(' ')))
    };
    assert_eq!(received("-t plant/state -C 1"), "running\n");
    // These two get what their stored subscriptions have queued.
    assert_eq!(received("-i meter -c -t unused -C 2"), "paid\nshipped\n");
    assert_eq!(received("-i worker -c -t unused -C 1"), "42\n");
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("the command runs");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}
