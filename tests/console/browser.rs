//! Chromium uses the console of three nodes, behind nginx as a load balancer under `/signalbox/`.
//!
//! `tasks.js` drives the page. It prints a line when it wants something done to clients or nodes.

use crate::console::partitions::{healthy_cluster, kill};
use codec::mqtt::{Qos, Version};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use testkit::cluster::free_ports;
use testkit::console::{ask, new_token, operate};
use testkit::{Client, Node, Wire, eventually, mqtt};

const HOSTILE: &str = "<img src=x onerror=alert(1)>";
const PASSWORD: &str = "correct horse battery";

pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn operators_do_their_daily_tasks_in_a_browser() {
    let modules = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("interop/js/node_modules");
    let tools = (["node", "chromium", "nginx"].map(program), modules.join("playwright-core").exists());
    let ([Some(javascript), Some(chromium), Some(nginx)], true) = tools else {
        let needs = "node, chromium, nginx and `tests/interop/run.sh install`";
        return writeln!(std::io::stderr(), "skipped the console in a browser: it needs {needs}").unwrap();
    };
    let mut cluster = healthy_cluster();
    subscribe_and_leave(&cluster.nodes[2]);
    // More than one page of the list.
    let mut crowd: Vec<_> = (0..22).map(|at| Client::join(&cluster.nodes[at % 3], Wire::PLAIN)).collect();
    let mut victim = hostile_client(&cluster.nodes[2]);
    let tokens = [
        json!({"name": "ann"}),
        json!({"name": "vic", "role": "viewer"}),
        json!({"name": "tim", "realm": "shop"}),
    ]
    .map(|wanted| new_token(&cluster.nodes[0], &wanted));
    for token in &tokens {
        eventually("the token holds", || {
            (ask(&cluster.nodes[1], token, "GET /me", &Value::Null).0 == 200).then_some(())
        });
    }
    let folder = tempfile::tempdir().unwrap();
    let (_balancer, url) = balance(&nginx, folder.path(), &cluster.nodes[..2]);
    let scene = json!({"url": url, "chromium": chromium, "tokens": tokens, "hostile": HOSTILE, "session": victim.session});
    let mut command = Command::new(javascript);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/console/tasks.js"));
    command.env("NODE_PATH", modules).env("SCENE", scene.to_string()).stdout(Stdio::piped());
    let mut driver = Running(command.spawn().unwrap());
    for line in BufReader::new(driver.0.stdout.take().unwrap()).lines() {
        match line.unwrap().as_str() {
            "send a message" => _ = victim.register("cart.<b>traced</b>"),
            "publish" => crowd[2].publish("plant.line1.temp", &json!([HOSTILE])),
            "expect GOODBYE" => assert_eq!(victim.recv()[0], 6),
            "flap" => flap(&cluster.nodes[0]),
            "kill a node" => kill(&mut cluster.nodes[2]),
            "start it again" => cluster.nodes[2].start_control(),
            other => panic!("the driver says: {other}"),
        }
    }
    assert!(driver.0.wait().unwrap().success());

    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let logs = cluster.nodes.iter().map(|node| node.log() + &read(node.data_dir().join("audit.log")));
    let logs = logs.collect::<String>() + &read(folder.path().join("access.log"));
    assert_eq!(
        logs.lines().filter(|line| line.contains("session.kill") && line.contains("token:ann")).count(),
        1
    );
    assert!(!tokens.iter().any(|token| logs.contains(token)));
}

/// Leaves a stored session whose queue takes what is published to `q/#`.
fn subscribe_and_leave(node: &Node) {
    let connect = mqtt::persistent(Version::V311, HOSTILE);
    let (mut client, _) = mqtt::Client::connect_with(mqtt_address(node), connect);
    assert!(!client.subscribe("q/#", Qos::One).is_error());
}

fn flap(node: &Node) {
    let address = mqtt_address(node);
    (0..16).for_each(|_| drop(mqtt::Client::connect(&address, Version::V311, "pump-7")));
}

fn mqtt_address(node: &Node) -> String {
    let status = node.status();
    let mut listeners = status["data_plane"]["listeners"].as_array().unwrap().iter();
    listeners.find(|it| it["transport"] == "mqtt").unwrap()["address"].as_str().unwrap().to_owned()
}

/// A session with markup in its names, and a refused login with control characters too.
fn hostile_client(node: &Node) -> Client {
    let realm = json!({
        "uri": "shop",
        "security_enabled": true,
        "authmethods": ["password"],
        "users": [{"username": HOSTILE, "password": PASSWORD}],
        "sources": [{"usernames": "all", "authmethod": "password", "cidr": "127.0.0.0/8"}],
        "grants": [{"roles": "all", "permissions": ["wamp.register"], "resources": [{"uri": "any"}]}],
    });
    operate(node, "POST /call", &json!({"procedure": "signalbox.realm.create", "args": [realm]}));
    let log_in = |user| Client::with_password(node.address(Wire::PLAIN), "shop", user, PASSWORD);
    let mut client = log_in(HOSTILE).unwrap();
    client.register("cart.<b>add</b>");
    assert!(log_in("<b>eve</b>\n\0\u{202e}").is_err());
    client
}

fn balance(nginx: &Path, folder: &Path, nodes: &[Node]) -> (Running, String) {
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let servers: Vec<_> = nodes.iter().map(|node| format!("server {};", node.admin().unwrap())).collect();
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let config = format!(
        "daemon off; master_process off; pid pid; events {{}}
         http {{ access_log access.log; {} upstream nodes {{ {} }} server {{ listen {address};
           location /signalbox/ {{ proxy_pass http://nodes/; proxy_set_header Host $http_host; }} }} }}",
        paths.concat(),
        servers.concat(),
    );
    std::fs::write(folder.join("nginx.conf"), config).unwrap();
    let running = Running(
        Command::new(nginx).args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder).spawn().unwrap(),
    );
    eventually("nginx listens", || TcpStream::connect(&address).ok());
    (running, format!("http://{address}/signalbox/"))
}

pub fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into()])
        .map(|folder| folder.join(name))
        .find(|file| file.is_file())
}
