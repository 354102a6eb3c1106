//! A client of the console's data sources.

use super::{Node, PATIENCE, http};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// Status and body of the answer to a request such as `GET /me`.
pub fn ask(node: &Node, token: &str, request: &str, body: &Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').expect("method and path");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer =
        http::request_as(node.admin().expect("an address"), token, method, path, &body).expect(request);
    (answer.status, serde_json::from_str(&answer.body).expect("JSON"))
}

/// A request of the node's operator that must succeed.
pub fn operate(node: &Node, request: &str, body: &Value) -> Value {
    let (status, answer) = ask(node, &node.operator_token(), request, body);
    assert!((200..300).contains(&status), "{request}: {answer}");
    answer
}

/// A page of `/console/{query}`.
pub fn list(node: &Node, query: &str) -> Value {
    operate(node, &format!("GET /console/{query}"), &Value::Null)
}

pub fn new_token(node: &Node, wanted: &Value) -> String {
    operate(node, "POST /tokens", wanted)["token"].as_str().expect("a token").to_owned()
}

/// Names and data of server-sent events. A keep-alive comment has an empty name.
pub struct Events(BufReader<TcpStream>);

impl Events {
    /// The error is the status of a refusal.
    pub fn open(node: &Node, token: &str) -> Result<Self, u16> {
        let mut stream = TcpStream::connect(node.admin().expect("an address")).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        // HTTP/1.0 has no chunks.
        write!(stream, "GET /console/events HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n")
            .expect("sent");
        let (mut reader, mut line) = (BufReader::new(stream), String::new());
        reader.read_line(&mut line).expect("an answer");
        let status = line[9..12].parse().expect("a status");
        if status == 200 { Ok(Self(reader)) } else { Err(status) }
    }
}

impl Iterator for Events {
    type Item = (String, Value);

    fn next(&mut self) -> Option<Self::Item> {
        let mut name = String::new();
        for line in (&mut self.0).lines() {
            match line.expect("a line in time").split_once(':') {
                Some(("event", text)) => text.trim().clone_into(&mut name),
                Some(("data", data)) => return Some((name, serde_json::from_str(data).expect("JSON"))),
                Some(("", _)) => return Some((name, Value::Null)),
                _ => {}
            }
        }
        None
    }
}
