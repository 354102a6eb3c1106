//! Nodes with listeners for MQTT.
#![allow(dead_code, reason = "each user takes its own part")]

use std::net::SocketAddr;
use std::path::PathBuf;
use testkit::cluster::Cluster;
use testkit::{Node, Setup};

/// Adds an MQTT listener, and MQTT on the WebSocket one. Keys at the beginning of `tables` are those of the
/// MQTT listener.
pub fn setup(tables: &str) -> Setup {
    let tables = format!("[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:0\"\n{tables}");
    Setup { websocket: "mqtt = true".to_owned(), tables, ..Setup::default() }
}

pub fn node(tables: &str) -> Node {
    Node::with(setup(tables))
}

pub fn cluster(nodes: usize, tables: &str) -> Cluster {
    Cluster::start_with(nodes, &setup(tables))
}

/// The first MQTT listener.
pub fn tcp(node: &Node) -> SocketAddr {
    addresses(node, "mqtt")[0]
}

/// The first WebSocket listener; its path is `/mqtt`.
pub fn websocket(node: &Node) -> SocketAddr {
    addresses(node, "websocket")[0]
}

/// The listeners of a transport, in the order of the file.
pub fn addresses(node: &Node, transport: &str) -> Vec<SocketAddr> {
    let status = node.status();
    let listeners = status["data_plane"]["listeners"].as_array().expect("the listeners").iter();
    let own = listeners.filter(|listener| listener["transport"] == transport);
    own.filter_map(|listener| listener["address"].as_str()?.parse().ok()).collect()
}

/// The files of the partitions' log.
pub fn segments(node: &Node) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(node.data_dir().join("store/partitions"));
    entries.into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

/// Flips a bit wherever the file has this text.
pub fn spoil(file: PathBuf, text: &[u8]) {
    let mut bytes = std::fs::read(&file).unwrap();
    for at in 0..bytes.len() {
        bytes[at] ^= u8::from(bytes[at..].starts_with(text));
    }
    std::fs::write(file, bytes).unwrap();
}
