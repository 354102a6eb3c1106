//! Stored MQTT sessions fit their schemas.

use codec::mqtt::{Connect, Packet, Version};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use testkit::endpoint::Endpoint;
use testkit::{Node, PATIENCE, Setup};

pub const LISTENER: &str = "[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:0\"";

#[test]
fn answers_about_mqtt_clients_fit_their_schemas() {
    let node = Node::with(Setup::tables(LISTENER));
    let (endpoint, _client) = (Endpoint::of(&node), persistent_client(&node, "meter"));
    assert_eq!(endpoint.get("/realms/realm1/sessions")["sessions"][0]["transport"]["version"], "3.1.1");
    assert_eq!(endpoint.get("/realms/realm1/mqtt_sessions")[0]["state"], "online");
    assert_eq!(endpoint.get("/realms/realm1/mqtt_sessions/meter")["filters"], json!([]));
    endpoint.done("DELETE /realms/realm1/mqtt_sessions/meter", json!(null));
    assert_eq!(endpoint.ask("GET /realms/none/mqtt_sessions", json!(null)).0, 404);
}

pub fn persistent_client(node: &Node, client_id: &str) -> TcpStream {
    let status = node.status();
    let mut listeners = status["data_plane"]["listeners"].as_array().unwrap().iter();
    let listener = listeners.find(|listener| listener["transport"] == "mqtt").unwrap();
    let mut stream = TcpStream::connect(listener["address"].as_str().unwrap()).unwrap();
    let (version, mut bytes, mut connack) = (Version::V311, Vec::new(), [0; 4]);
    let connect = Connect { version, client_id: client_id.into(), ..Connect::default() };
    Packet::Connect(Box::new(connect)).write(version, &mut bytes).unwrap();
    stream.write_all(&bytes).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.read_exact(&mut connack).unwrap();
    assert_eq!(connack, [0x20, 2, 0, 0]);
    stream
}
