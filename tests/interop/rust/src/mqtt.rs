//! rumqttc behind the commands that ../mqtt/clients.py describes.

use crate::{Inbox, PATIENCE_S, take};
use rumqttc::v5::mqttbytes::v5::{self as packets, Packet, PublishProperties};
use rumqttc::{Event, Incoming, Outgoing, v5};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::error::Error;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

type Outcome<T> = Result<T, Box<dyn Error>>;

const PACKET_BYTES_MAX: usize = 1 << 20;
const REQUESTS_MAX: usize = 8;

/// Answers commands until the input ends.
pub async fn serve() {
    println!("{}", json!({ "ready": true }));
    let (mut lines, mut connections) = (BufReader::new(tokio::io::stdin()).lines(), HashMap::new());
    while let Ok(Some(line)) = lines.next_line().await {
        match obey(&mut connections, &line).await {
            Ok(value) => println!("{}", json!({ "ok": value })),
            Err(error) => println!("{}", json!({ "error": error.to_string() })),
        }
    }
}

async fn obey(connections: &mut HashMap<String, Connection>, line: &str) -> Outcome<Value> {
    let command: Value = serde_json::from_str(line)?;
    let (action, id) = (text(&command["do"]), text(&command["id"]));
    if action == "connect" {
        connections.insert(id.to_owned(), Connection::open(&command)?);
    }
    let connection = connections.get_mut(id).ok_or("no such connection")?;
    let filter = text(&command["filter"]);
    match (action, &connection.client) {
        ("connect", _) => {}
        ("subscribe", Client::V4(client)) => client.subscribe(filter, rumqttc::QoS::ExactlyOnce).await?,
        ("subscribe", Client::V5(client)) => {
            client.subscribe(filter, v5::mqttbytes::QoS::ExactlyOnce).await?
        }
        ("publish", client) => client.publish(&command).await?,
        ("leave", Client::V4(client)) => client.disconnect().await?,
        ("leave", Client::V5(client)) => client.disconnect().await?,
        ("receive", _) => return next(&mut connection.messages).await,
        ("drop", _) => {
            connection.task.abort();
            return Ok(Value::Null);
        }
        _ => return Err(format!("there is no command {action}").into()),
    }
    next(&mut connection.answers).await
}

/// A string in an inbox is an error.
async fn next(inbox: &mut Inbox) -> Outcome<Value> {
    match take(inbox, 1, PATIENCE_S).await.pop().ok_or("nothing came")? {
        Value::String(error) => Err(error.into()),
        value => Ok(value),
    }
}

struct Connection {
    client: Client,
    /// One value for each finished request.
    answers: Inbox,
    messages: Inbox,
    task: JoinHandle<()>,
}

impl Connection {
    fn open(command: &Value) -> Outcome<Self> {
        let ((answer, answers), (message, messages)) = (unbounded_channel(), unbounded_channel());
        let (host, port) =
            text(&command["url"]).trim_start_matches("mqtt://").split_once(':').ok_or("no port")?;
        let (id, is_lasting) = (text(&command["id"]), command["lasting"] == true);
        let (user, password) = (command["user"].as_str(), text(&command["password"]));
        let (client, task) = if command["version"] == "5" {
            let mut options = v5::MqttOptions::new(id, host, port.parse()?);
            options.set_clean_start(!is_lasting).set_session_expiry_interval(is_lasting.then_some(600));
            options.set_max_packet_size(Some(PACKET_BYTES_MAX as u32));
            if let Some(user) = user {
                options.set_credentials(user, password);
            }
            if let Some(topic) = command["will"].as_str() {
                let qos = v5::mqttbytes::QoS::AtLeastOnce;
                options.set_last_will(packets::LastWill::new(topic, "gone", qos, false, None));
            }
            let (client, events) = v5::AsyncClient::new(options, REQUESTS_MAX);
            (Client::V5(client), tokio::spawn(poll_v5(events, answer, message)))
        } else {
            let mut options = rumqttc::MqttOptions::new(id, host, port.parse()?);
            options.set_clean_session(!is_lasting).set_max_packet_size(PACKET_BYTES_MAX, PACKET_BYTES_MAX);
            if let Some(user) = user {
                options.set_credentials(user, password);
            }
            if let Some(topic) = command["will"].as_str() {
                options.set_last_will(rumqttc::LastWill::new(
                    topic,
                    "gone",
                    rumqttc::QoS::AtLeastOnce,
                    false,
                ));
            }
            let (client, events) = rumqttc::AsyncClient::new(options, REQUESTS_MAX);
            (Client::V4(client), tokio::spawn(poll_v4(events, answer, message)))
        };
        Ok(Self { client, answers, messages, task })
    }
}

enum Client {
    V4(rumqttc::AsyncClient),
    V5(v5::AsyncClient),
}

impl Client {
    async fn publish(&self, command: &Value) -> Outcome<()> {
        let (topic, retain) = (text(&command["topic"]), command["retain"] == true);
        let qos = command["qos"].as_u64().ok_or("no QoS")? as u8;
        let payload: Vec<u8> = text(&command["payload"]).chars().map(|byte| byte as u8).collect();
        match self {
            Self::V4(client) => client.publish(topic, rumqttc::qos(qos)?, retain, payload).await?,
            Self::V5(client) => {
                let properties = PublishProperties {
                    response_topic: command["response_topic"].as_str().map(str::to_owned),
                    correlation_data: command["correlation"].as_str().map(|data| data.to_owned().into()),
                    ..PublishProperties::default()
                };
                let qos = v5::mqttbytes::qos(qos).ok_or("no such QoS")?;
                client.publish_with_properties(topic, qos, retain, payload, properties).await?;
            }
        }
        Ok(())
    }
}

async fn poll_v4(
    mut events: rumqttc::EventLoop,
    answers: UnboundedSender<Value>,
    messages: UnboundedSender<Value>,
) {
    events.network_options.set_connection_timeout(PATIENCE_S as u64).set_tcp_nodelay(true);
    let error = loop {
        _ = match events.poll().await {
            Ok(Event::Incoming(Incoming::Publish(got))) => {
                messages.send(json!([got.topic, latin1(&got.payload), got.qos as u8, got.retain, null]))
            }
            Ok(
                Event::Incoming(
                    Incoming::ConnAck(_) | Incoming::SubAck(_) | Incoming::PubAck(_) | Incoming::PubComp(_),
                )
                | Event::Outgoing(Outgoing::Publish(0) | Outgoing::Disconnect),
            ) => answers.send(Value::Null),
            Ok(_) => continue,
            Err(error) => break error,
        };
    };
    _ = answers.send(error.to_string().into());
}

async fn poll_v5(
    mut events: v5::EventLoop,
    answers: UnboundedSender<Value>,
    messages: UnboundedSender<Value>,
) {
    events.options.set_connection_timeout(PATIENCE_S as u64);
    let error = loop {
        _ = match events.poll().await {
            Ok(v5::Event::Incoming(Packet::Publish(got))) => {
                let correlation =
                    got.properties.and_then(|all| all.correlation_data).map(|data| latin1(&data));
                let topic = String::from_utf8_lossy(&got.topic);
                messages.send(json!([topic, latin1(&got.payload), got.qos as u8, got.retain, correlation]))
            }
            Ok(
                v5::Event::Incoming(
                    Packet::ConnAck(_) | Packet::SubAck(_) | Packet::PubAck(_) | Packet::PubComp(_),
                )
                | v5::Event::Outgoing(Outgoing::Publish(0) | Outgoing::Disconnect),
            ) => answers.send(Value::Null),
            Ok(_) => continue,
            Err(error) => break error,
        };
    };
    _ = answers.send(error.to_string().into());
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}
