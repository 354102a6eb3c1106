//! Measures how soon changes on one node take effect on others, with real nodes on loopback and default
//! settings.
//!
//! `cargo bench --bench propagation` starts three nodes, repeats each case and prints the median, the 99th
//! percentile and the longest time:
//! - from SUBSCRIBE on one node to the first publication on another node that reaches the subscriber;
//! - from the answer that a realm was added on one node to WELCOME for that realm on the others;
//! - from the request that loads an API specification on one node until all nodes serve it;
//! - until a new node that joins a node with 100,000 objects is ready.
//!
//! Options: `-- --tries N`, `-- --objects N`. Without `--bench` each case runs only a few times, as a test.
//! The nodes share the machine with this program, so it should be idle otherwise.

use codec::wamp::Serializer;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use testkit::cluster::{Cluster, get};
use testkit::{Client, Node, Wire, http};

/// Time between publications and between attempts to join.
const POLL_INTERVAL: Duration = Duration::from_micros(250);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Number of concurrent requests to the admin endpoint while creating objects.
const PUTS_MAX: usize = 32;

const ROUTE_WANTED: Duration = Duration::from_millis(20);
const REALM_WANTED: Duration = Duration::from_millis(50);
const API_WANTED: Duration = Duration::from_millis(250);
const READY_WANTED: Duration = Duration::from_secs(15);

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let measure = args.iter().any(|arg| arg == "--bench");
    let value = |name: &str| {
        let at = args.iter().position(|arg| arg == name)?;
        args.get(at + 1)?.parse::<usize>().ok()
    };
    let tries = value("--tries").unwrap_or(if measure { 1_000 } else { 3 });
    let objects = value("--objects").unwrap_or(if measure { 100_000 } else { 50 });

    println!("{:<58} {:>6} {:>9} {:>9} {:>9}  wanted", "milliseconds", "tries", "p50", "p99", "longest");
    let cluster = Cluster::start(3, "");
    let times = (0..tries).map(|n| route(&cluster.nodes, n)).collect();
    print("SUBSCRIBE on one node to routed from another", times, ROUTE_WANTED);
    let times = (0..tries).flat_map(|n| realm(&cluster.nodes, n)).collect();
    print("realm in force on one node to joined on another", times, REALM_WANTED);
    for paths in [10, if measure { 1_000 } else { 20 }] {
        let times = (0..tries).map(|n| api(&cluster.nodes, n, paths)).collect();
        print(&format!("API of {paths} paths sent to one node to served by all"), times, API_WANTED);
    }
    drop(cluster);
    joining(objects);
}

fn print(name: &str, mut times: Vec<Duration>, wanted: Duration) {
    times.sort();
    let at = |share: f64| {
        let index = (times.len() as f64 * share) as usize;
        times[index.min(times.len() - 1)].as_secs_f64() * 1e3
    };
    let (p50, p99, longest) = (at(0.5), at(0.99), at(1.0));
    println!("{name:<58} {:>6} {p50:>9.2} {p99:>9.2} {longest:>9.2}  ≤ {wanted:?}", times.len());
}

fn deadline() -> Instant {
    Instant::now() + POLL_INTERVAL
}

/// Each publication carries its time, so the first event that arrives shows when the route took effect.
fn route(nodes: &[Node], n: usize) -> Duration {
    let topic = format!("com.example.topic{n}");
    let mut subscriber = Client::join(&nodes[n % nodes.len()], Wire::PLAIN);
    let mut publisher = Client::join(&nodes[(n + 1) % nodes.len()], Wire::PLAIN);
    let began = Instant::now();
    subscriber.subscribe(&topic);
    while began.elapsed() < TIMEOUT {
        publisher.publish(&topic, &json!([began.elapsed().as_nanos() as u64]));
        if let Some(event) = subscriber.wait_for(deadline(), |message| message[0] == 36) {
            return Duration::from_nanos(event[4][0].as_u64().expect("the time of the publication"));
        }
    }
    panic!("{topic} is not routed within {TIMEOUT:?}");
}

/// The times for each of the other nodes.
fn realm(nodes: &[Node], n: usize) -> Vec<Duration> {
    let (made, name) = (n % nodes.len(), format!("com.example.realm{n}"));
    put_realm(nodes[made].admin().expect("the admin address"), &name);
    let began = Instant::now();
    std::thread::scope(|scope| {
        let others = nodes.iter().enumerate().filter(|(at, _)| *at != made);
        let joins: Vec<_> = others
            .map(|(_, node)| {
                let (address, name) = (node.address(Wire::PLAIN), &name);
                scope.spawn(move || join(address, name, began))
            })
            .collect();
        joins.into_iter().map(|join| join.join().expect("joined")).collect()
    })
}

fn join(address: SocketAddr, realm: &str, began: Instant) -> Duration {
    while began.elapsed() < TIMEOUT {
        let mut client = Client::connect_to(address, Wire::PLAIN).expect("a connection");
        client.send(&json!([1, realm, {"roles": {"subscriber": {}}}]));
        if client.recv()[0] == 2 {
            return began.elapsed();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    panic!("{realm} cannot be joined within {TIMEOUT:?}");
}

/// Each try replaces the specification by one with another base path.
fn api(nodes: &[Node], n: usize, paths: usize) -> Duration {
    let get = json!({ "action": { "type": "static" }, "response": { "on_result": { "body": n } } });
    let base = format!("/v{paths}.{n}");
    let paths: Value = (0..paths).map(|path| (format!("/p{path}"), json!({ "get": get }))).collect();
    let versions = json!({ "1": { "base_path": base, "paths": paths } });
    let spec =
        json!({ "id": "a", "realm_uri": "realm1", "defaults": { "security": {} }, "versions": versions });
    let (first, text, path) = (&nodes[n % nodes.len()], spec.to_string(), format!("{base}/p0"));
    let (admin, token) = (first.admin().expect("the admin address"), first.operator_token());
    let began = Instant::now();
    let answer = http::request_as(admin, &token, "POST", "/api_specs", &text).expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.body);
    for node in nodes {
        while http::get(node.address(Wire::web(Serializer::Json)), &path).expect("an answer").status != 200 {
            assert!(began.elapsed() < TIMEOUT, "{path} is not served within {TIMEOUT:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    began.elapsed()
}

fn put_realm(admin: SocketAddr, name: &str) {
    let answer = http::request(admin, "PUT", &format!("/realms/{name}"), "").expect("an answer");
    assert_eq!(answer.status, 200, "{}", answer.body);
}

/// A node without objects joins a node with many.
fn joining(objects: usize) {
    let mut cluster = Cluster::with_room(2, 1, "[limits]\nrealms_max = 100000\n");
    cluster.add();
    let admin = cluster.nodes[0].admin().expect("the admin address");
    let next = AtomicUsize::new(1);
    std::thread::scope(|scope| {
        for _ in 0..PUTS_MAX {
            scope.spawn(|| {
                while let n = next.fetch_add(1, Ordering::Relaxed)
                    && n < objects
                {
                    put_realm(admin, &format!("com.example.realm{n}"));
                }
            });
        }
    });
    let began = Instant::now();
    cluster.add();
    let ready = began.elapsed();
    let count = |node: &Node| get(node, "/status")["realms_total"].clone();
    assert_eq!(count(&cluster.nodes[1]), count(&cluster.nodes[0]), "a ready node has all objects");
    println!(
        "process started to ready, joining a node with {objects} objects: {ready:.2?}  ≤ {READY_WANTED:?}"
    );
}
