//! An HTTP client on one connection, curl, and nodes with callees and specifications.

use crate::tls::Folder;
use crate::{Client, Node, PATIENCE, Setup, Wire, http};
use codec::wamp::Serializer;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Instant;

pub struct Web(pub BufReader<TcpStream>);

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Web {
    pub fn to(node: &Node) -> Self {
        Self::at(address(node))
    }

    pub fn at(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        Self(BufReader::new(stream))
    }

    pub fn write(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.get_mut().write_all(bytes.as_ref()).expect("the node reads");
        self
    }

    /// Sends a request; `line` is its method and target.
    pub fn send(&mut self, line: &str, headers: &[&str], body: impl AsRef<[u8]>) -> &mut Self {
        self.write(request(line, headers, body.as_ref()))
    }

    pub fn ask(&mut self, line: &str, headers: &[&str], body: impl AsRef<[u8]>) -> Response {
        self.send(line, headers, body).response()
    }

    pub fn head(&mut self) -> Response {
        let head = self.until("\r\n\r\n");
        assert!(head.starts_with("HTTP/1.1 "), "{head}");
        Response { status: head[9..12].parse().expect("a status"), head, body: Vec::new() }
    }

    pub fn response(&mut self) -> Response {
        let mut response = self.head();
        response.body = vec![0; response.header("content-length").parse().unwrap_or(0)];
        self.0.read_exact(&mut response.body).expect("the body");
        response
    }

    /// Reads lines until they end like this.
    pub fn until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            assert!(self.0.read_line(&mut text).expect(end) > 0, "closed after {text:?}");
        }
        text
    }

    pub fn is_closed(&mut self) -> bool {
        self.0
            .read(&mut [0])
            .map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |n| n == 0)
    }
}

impl Response {
    /// Empty if there is none.
    pub fn header(&self, name: &str) -> &str {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(had, _)| had.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }

    #[track_caller]
    pub fn json(&self, status: u16) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        assert_eq!((self.status, self.header("content-type")), (status, "application/json"), "{text}");
        serde_json::from_str(&text).expect("JSON")
    }

    /// The code of an error in the gateway's shape.
    #[track_caller]
    pub fn error(&self, status: u16) -> String {
        let error = self.json(status);
        assert!(error["message"].as_str().is_some_and(|text| !text.is_empty()), "{error}");
        error["code"].as_str().expect("a code").to_owned()
    }
}

pub fn request(line: &str, headers: &[&str], body: &[u8]) -> Vec<u8> {
    let headers = headers.iter().fold(String::new(), |all, header| all + header + "\r\n");
    let head =
        format!("{line} HTTP/1.1\r\nHost: api.test\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}

pub fn address(node: &Node) -> SocketAddr {
    node.address(Wire::web(Serializer::Json))
}

/// One request on a connection of its own.
pub fn ask(node: &Node, line: &str, headers: &[&str], body: &str) -> Response {
    Web::to(node).ask(line, headers, body)
}

/// Whether a program is installed; says so if it is not.
pub fn has(program: &str, version_flag: &str) -> bool {
    let is_there = Command::new(program).arg(version_flag).output().is_ok();
    if !is_there {
        let _ = writeln!(std::io::stderr(), "skipped: {program} is not installed");
    }
    is_there
}

pub fn curl(node: &Node, arguments: &[&str], path: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--max-time", "30"]).args(arguments);
    String::from_utf8(curl.arg(format!("{}{path}", address(node))).output().expect("curl").stdout)
        .expect("text")
}

/// Serves `com.example.echo`, and `com.example.fail`, which raises its argument, until the node ends.
pub fn serve_echo(mut callee: Client) {
    let echo = callee.register("com.example.echo");
    callee.register("com.example.fail");
    std::thread::spawn(move || {
        while let Some(call) = callee.wait_for(Instant::now() + 4 * PATIENCE, |message| message[0] == 68) {
            let mut result = vec![json!(70), call[1].clone(), json!({})];
            result.extend_from_slice(&call.as_array().expect("a list")[4..]);
            let error = || json!([8, 68, call[1], {}, call[4][0], ["it failed"], {"why": 1}]);
            callee.send(&if call[2] == echo { result.into() } else { error() });
        }
    });
}

pub fn echoing(setup: Setup) -> Node {
    let node = Node::with(setup);
    serve_echo(Client::join(&node, Wire::PLAIN));
    node
}

/// A setup whose WebSocket listener also has the HTTP transports.
pub fn with_transports() -> Setup {
    Setup { websocket: "http = true".to_owned(), ..Setup::default() }
}

/// The callee of `com.example.slow`, which the test answers itself.
pub fn slow_callee(node: &Node) -> Client {
    let mut callee = Client::connect(node, Wire::PLAIN);
    let features = json!({"call_canceling": true, "progressive_call_results": true});
    callee.send(&json!([1, "realm1", {"roles": {"callee": {"features": features}}}]));
    assert_eq!(callee.recv()[0], 2);
    callee.register("com.example.slow");
    callee
}

pub fn admin(node: &Node, method: &str, path: &str, body: &Value) -> Value {
    let at = node.admin().expect("the admin address");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = http::request_as(at, &node.operator_token(), method, path, &body).expect("an answer");
    assert!(answer.status < 300, "{path}: {answer:?}");
    serde_json::from_str(&answer.body).unwrap_or_default()
}

/// Loads a specification with these paths below `/v1`.
pub fn load(node: &Node, paths: &Value) {
    let versions = json!({"1": {"base_path": "/v1", "paths": paths}});
    let spec = json!({"id": "test", "host": "_", "realm_uri": "realm1", "defaults": {"security": {}},
        "status_codes": {"com.example.teapot": 418}, "versions": versions});
    admin(node, "POST", "/api_specs", &spec);
}

/// Ann may do everything below `com.example.`, Bob nothing. Their password is "correct horse".
pub const ANN: &str = "Authorization: Basic YW5uOmNvcnJlY3QgaG9yc2U=";
pub const BOB: &str = "Authorization: Basic Ym9iOmNvcnJlY3QgaG9yc2U=";

/// A node with these users and [`serve_echo`]. `websocket`: keys of its listener.
pub fn secured(websocket: &str) -> Node {
    secured_with(websocket, "")
}

pub fn secured_with(websocket: &str, tables: &str) -> Node {
    let realm = r#"[[realm]]
        uri = "realm1"
        authmethods = ["password", "ticket", "cookie"]
        users = [{ username = "ann", password = "correct horse" }, { username = "bob", password = "correct horse" }]
        [[realm.grants]]
        roles = ["ann"]
        permissions = ["wamp.call", "wamp.register", "wamp.publish"]
        uri = "com.example."
        match = "prefix""#;
    let folder = Folder::new();
    let tables = format!(
        "{tables}\n[security]\nfiles = {:?}\n[gateway]\nrecheck = \"1h\"",
        folder.write("users.toml", realm)
    );
    let node = Node::with(Setup { websocket: websocket.to_owned(), ..Setup::tables(&tables) });
    admin(&node, "PUT", "/realms/realm1/security_enabled", &json!({}));
    serve_echo(user(&node, "ann"));
    node
}

pub fn user(node: &Node, name: &str) -> Client {
    Client::with_password(node.address(Wire::PLAIN), "realm1", name, "correct horse").expect("a session")
}

pub fn ticket(node: &Node) -> String {
    let issued = admin(node, "POST", "/realms/realm1/users/ann/tickets", &json!({}));
    issued["ticket"].as_str().expect("a ticket").to_owned()
}

pub const ECHO: &str = "POST /call/com.example.echo";
pub const SLOW: &str = "POST /call/com.example.slow";
