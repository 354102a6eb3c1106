//! A collector that reads the spans of its requests. `traced.py` checks them with the official definitions.

use super::server::{Seen, Server, answer};
use base::hex;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use testkit::eventually;

pub struct Collector {
    server: Server,
    spans: Arc<Mutex<Vec<Span>>>,
}

/// Ids are hexadecimal.
#[derive(Clone, Debug)]
pub struct Span {
    trace: String,
    pub id: String,
    pub parent: String,
    pub name: String,
    pub duration_ns: u64,
    /// Its own and those of its resource.
    attributes: BTreeMap<String, String>,
    pub request: Seen,
}

impl Collector {
    pub fn start() -> Self {
        let spans = Arc::new(Mutex::new(Vec::new()));
        let found = Arc::clone(&spans);
        let server = Server::start(move |seen| {
            let of_resource = field(&seen.bytes, 1);
            let spans = fields(field(of_resource, 2), 2).into_iter();
            found.lock().unwrap().extend(spans.map(|span| Span::read(span, field(of_resource, 1), seen)));
            answer(200, "")
        });
        Self { server, spans }
    }

    pub fn url(&self) -> &str {
        &self.server.url
    }

    /// Waits for the spans in the trace of a `traceparent`, and sorts them by name.
    pub fn trace<const N: usize>(&self, parent: &str) -> [Span; N] {
        let mut spans: Vec<_> = eventually("spans arrive", || {
            let all = self.spans.lock().unwrap();
            let spans: Vec<_> = all.iter().filter(|span| span.trace == parent[3..35]).cloned().collect();
            (spans.len() >= N).then_some(spans)
        });
        spans.sort_by(|one, other| one.name.cmp(&other.name));
        spans.try_into().unwrap()
    }
}

impl Span {
    fn read(span: &[u8], resource: &[u8], request: &Seen) -> Self {
        let text = |bytes| str::from_utf8(bytes).unwrap().to_owned();
        let time = |number| u64::from_le_bytes(field(span, number).try_into().unwrap());
        let attributes = [fields(span, 9), fields(resource, 1)].concat().into_iter().map(|pair| {
            let (key, value) = (text(field(pair, 1)), field(pair, 2));
            match field(value, 3) {
                [] => (key, text(field(value, 1))),
                mut number => (key, varint(&mut number).to_string()),
            }
        });
        let [trace, id, parent] = [1, 2, 4].map(|number| hex::encode(field(span, number)));
        let (name, duration_ns) = (text(field(span, 5)), time(8) - time(7));
        Self {
            trace,
            id,
            parent,
            name,
            duration_ns,
            attributes: attributes.collect(),
            request: request.clone(),
        }
    }

    /// An attribute; empty if it is absent.
    pub fn get(&self, key: &str) -> &str {
        self.attributes.get(key).map_or("", String::as_str)
    }
}

/// The values of one field of a message in Protocol Buffers.
fn fields(mut message: &[u8], number: u64) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let tag = varint(&mut message);
        let length = match tag & 7 {
            0 => message.iter().position(|byte| *byte < 0x80).unwrap() + 1,
            1 => 8,
            2 => varint(&mut message) as usize,
            _ => 4,
        };
        found.extend(message.split_off(..length).filter(|_| tag >> 3 == number));
    }
    found
}

fn field(message: &[u8], number: u64) -> &[u8] {
    fields(message, number).pop().unwrap_or_default()
}

fn varint(bytes: &mut &[u8]) -> u64 {
    let digits = bytes.split_off(..=bytes.iter().position(|byte| *byte < 0x80).unwrap()).unwrap();
    digits.iter().rev().fold(0, |number, byte| number << 7 | u64::from(byte & 0x7f))
}
