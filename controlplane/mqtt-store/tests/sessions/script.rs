//! Steps for tests that act one at a time.

use crate::cluster::{Cluster, Connection};
use crate::shard::Event;
use base::ids::{Match, RealmId};
use model::inbox::{Body, Delivery, Deposit, Down, Filter, Open, Opened, Reason, Request};
use mqtt_store::Settings;
use std::time::Duration;

pub const REALM: RealmId = RealmId(7);
/// It is never bound.
pub const OTHER_REALM: RealmId = RealmId(8);
pub const GROUP: &str = "$share/g/jobs";
/// Longer than any clock is wrong.
pub const EXPIRY_S: u32 = 5 * 86_400;
pub const CLOSE: Request = Request::Close { expiry_s: None, with_will: true };

pub fn settings(copies: u8) -> Settings {
    Settings { copies, stand_in_after: Duration::from_secs(1), ..Settings::default() }
}

pub fn open(client: &str) -> Open {
    let (expiry_s, client) = (if client.is_empty() { 0 } else { EXPIRY_S }, client.to_owned());
    Open { realm: REALM, client, user: "ann".into(), clean_start: false, expiry_s, window: 20, will: None }
}

pub fn filter(text: &str) -> Filter {
    Filter {
        text: text.into(),
        policy: if text.ends_with('.') { Match::Wildcard } else { Match::Exact },
        pattern: text.into(),
        is_shared: text == GROUP,
        qos: 2,
        no_local: false,
        retain_as_published: false,
        identifier: 0,
    }
}

pub fn body(text: &str) -> Body {
    Body(text.as_bytes().into())
}

pub fn text(body: &Body) -> String {
    String::from_utf8(body.0.to_vec()).unwrap()
}

pub fn deposit(uri: &str, text: &str) -> Deposit {
    let (uri, shares, body) = (Some(uri.into()), Vec::new(), body(text));
    Deposit { realm: REALM, uri, shares, qos: 1, retain: false, expires_ms: None, packet: None, body }
}

impl Cluster {
    /// Runs until the connection has an event that `pick` takes, for at most `span_ms`.
    pub fn wait<T>(&mut self, on: Connection, span_ms: u64, pick: impl Fn(&Event) -> Option<T>) -> Option<T> {
        let end = self.now + span_ms;
        while self.now < end {
            let events = &mut self.nodes[on.node].shard.lines.get_mut(&on.number).unwrap().events;
            if let Some(at) = events.iter().position(|event| pick(event).is_some()) {
                return pick(&events.remove(at)?);
            }
            self.step();
        }
        None
    }

    pub fn opened(&mut self, connection: Connection) -> Result<Opened, Reason> {
        let answer = self.wait(connection, 20_000, |event| match event {
            Event::Down(Down::Opened { opened, .. }) => Some(Ok(Opened::clone(opened))),
            Event::Down(Down::Closed { reason, .. }) => Some(Err(*reason)),
            _ => None,
        });
        answer.expect("the connection is opened or closed")
    }

    pub fn closed(&mut self, connection: Connection) -> Reason {
        self.opened(connection).unwrap_err()
    }

    pub fn connect(&mut self, node: usize, open: Open) -> Connection {
        let connection = self.open(node, open);
        self.opened(connection).unwrap();
        connection
    }

    pub fn is_present(&mut self, node: usize, open: Open) -> Result<bool, Reason> {
        let connection = self.open(node, open);
        self.opened(connection).map(|opened| opened.is_present)
    }

    /// Whether the next request was done or refused. None: it is unanswered.
    pub fn answer(&mut self, connection: Connection) -> Option<bool> {
        self.wait(connection, 5_000, |event| match event {
            Event::Done(_) => Some(true),
            Event::Refused(_) => Some(false),
            Event::Down(_) => None,
        })
    }

    pub fn ask(&mut self, connection: Connection, request: Request) -> Option<bool> {
        self.request(connection, request);
        self.answer(connection)
    }

    pub fn subscriber(&mut self, node: usize, client: &str, topic: &str) -> Connection {
        let connection = self.connect(node, open(client));
        assert_eq!(self.ask(connection, Request::Subscribe(vec![filter(topic)])), Some(true));
        connection
    }

    pub fn absent_subscriber(&mut self, node: usize, client: &str, topic: &str) {
        let connection = self.subscriber(node, client, topic);
        self.close(connection);
    }

    pub fn close(&mut self, connection: Connection) {
        self.request(connection, CLOSE);
        assert_eq!(self.closed(connection), Reason::Asked);
    }

    /// Returns the number of messages that were not refused.
    pub fn publish(&mut self, node: usize, topic: &str, texts: &[&str]) -> usize {
        let outbox = self.connect(node, open(""));
        texts.iter().filter(|text| self.ask(outbox, Request::Deposit(deposit(topic, text))).unwrap()).count()
    }

    pub fn delivery(&mut self, connection: Connection) -> Option<Delivery> {
        self.wait(connection, 2_000, |event| match event {
            Event::Down(Down::Deliver { delivery, .. }) => Some(delivery.clone()),
            _ => None,
        })
    }

    pub fn drain(&mut self, connection: Connection) -> Vec<String> {
        let mut texts = Vec::new();
        while let Some(delivery) = self.delivery(connection) {
            self.request(connection, Request::Acknowledged(delivery.packet));
            texts.push(text(&delivery.body));
        }
        texts
    }

    pub fn collect(&mut self, node: usize, client: &str) -> Vec<String> {
        let connection = self.connect(node, open(client));
        self.drain(connection)
    }

    pub fn take_wills(&mut self) -> Vec<String> {
        self.run(1_000);
        self.nodes.iter_mut().flat_map(|node| node.shard.wills.drain(..)).map(|will| text(&will)).collect()
    }
}
