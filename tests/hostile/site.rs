//! A node with every kind of listener, and connections to them.

use crate::hostile::Witness;
use rustls::{ClientConfig, ClientConnection};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use testkit::tls::{Authority, Folder, plain_client};
use testkit::{Node, PATIENCE, Setup, eventually};

pub const NAME: &str = "node.example";
pub const MESSAGE_BYTES_MAX: usize = 128 << 10;
/// How much a table may add to the memory of both processes.
const GROWTH_BYTES_MAX: u64 = 16 << 20;

pub struct Site {
    pub node: Node,
    pub authority: Authority,
    witness: Witness,
    /// The configuration keys of the node's certificate.
    keys: String,
    resident_at_start: u64,
    _folder: Folder,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    WebSocket,
    RawSocket,
    Http,
    Mqtt,
    MqttWebSocket,
    Admin,
}

/// One protocol on one listener.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub protocol: Protocol,
    pub has_tls: bool,
    /// An IP address with its port, or a path.
    address: String,
}

impl Site {
    /// `login` is the value of `timeouts.login`.
    pub fn start(login: &str) -> Self {
        let (folder, authority) = (Folder::new(), Authority::new());
        let keys = authority.sign(NAME).write(folder.path(), "node");
        let authorities = folder.write("authorities.pem", &authority.pem);
        let lists = folder.write("revoked.pem", &authority.revoke(&[1]));
        let tls = format!(
            "{keys}\ntls_clients = 'requested'\ntls_authorities = {authorities:?}\n\
             tls_revocations = {lists:?}"
        );
        // The witness answers no pings while a table runs.
        let timeouts = format!("[timeouts]\nlogin = '{login}'\nping_interval = '1h'");
        // Receive buffers become resident when they are first used, which must not count as growth.
        let mut text = format!("{timeouts}\n[io]\nreceive_buffers = 16\n");
        for (socket, tls) in [("plain", ""), ("tls", &tls)] {
            for transport in ["websocket", "rawsocket", "http", "mqtt", "auto"] {
                let place = match transport {
                    "auto" => format!("http = true\nmqtt = true\nsocket = {:?}", folder.path().join(socket)),
                    "websocket" => "mqtt = true\naddress = '127.0.0.1:0'".to_owned(),
                    _ => "address = '127.0.0.1:0'".to_owned(),
                };
                text += &format!(
                    "[[listener]]\ntransport = '{transport}'\n{place}\n{tls}\n\
                     message_max = {MESSAGE_BYTES_MAX}\norigins = ['https://app.example']\n"
                );
            }
        }
        let node = Node::with(Setup::tables(&text));
        let witness = Witness::new(&node);
        Self { resident_at_start: resident(&node), node, authority, witness, keys, _folder: folder }
    }

    /// Visits all endpoints, and checks after each that the node is unharmed. Call it once: it leaves the
    /// admin endpoint with TLS.
    pub fn visit(&mut self, mut visit: impl FnMut(&Self, &Endpoint)) {
        for endpoint in self.endpoints() {
            if endpoint.protocol == Protocol::Admin && endpoint.has_tls {
                let path = self.node.config_path();
                let text = std::fs::read_to_string(&path).expect("the configuration");
                let text = text.replace("[admin]", &format!("[admin]\n{}", self.keys));
                std::fs::write(path, text).expect("written");
                self.run("reload");
            }
            visit(self, &endpoint);
            self.witness.check();
            // The allocator returns freed pages over ten seconds.
            eventually(&format!("memory is within its bound after {endpoint:?}"), || {
                (resident(&self.node) < self.resident_at_start + GROWTH_BYTES_MAX).then_some(())
            });
        }
        self.run("status");
        assert!(!self.node.log().contains("panicked"));
    }

    pub fn run(&self, command: &str) {
        let output =
            self.node.command(&command.split(' ').collect::<Vec<_>>()).output().expect("the command");
        assert!(output.status.success(), "{output:?}");
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        let status = self.node.status();
        // The first two are the witness's.
        let listeners = &status["data_plane"]["listeners"].as_array().expect("listeners")[2..];
        let mut all = Vec::new();
        for (listeners, has_tls) in listeners.chunks(5).zip([false, true]) {
            for (protocol, own) in [
                (Protocol::WebSocket, 0),
                (Protocol::MqttWebSocket, 0),
                (Protocol::RawSocket, 1),
                (Protocol::Http, 2),
                (Protocol::Mqtt, 3),
            ] {
                for listener in [&listeners[own], &listeners[4]] {
                    let address = listener["address"].as_str().expect("an address").to_owned();
                    all.push(Endpoint { protocol, has_tls, address });
                }
            }
            let address = self.node.admin().expect("an address").to_string();
            all.push(Endpoint { protocol: Protocol::Admin, has_tls, address });
        }
        assert_eq!(all.len(), 22);
        all
    }

    /// Connects, with TLS if the endpoint has it.
    pub fn connect(&self, endpoint: &Endpoint) -> Connection {
        endpoint.connect(endpoint.has_tls.then(|| plain_client(&self.authority)))
    }
}

/// Memory of both processes without the pages of the executable.
fn resident(node: &Node) -> u64 {
    let of = |pid: u32| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
        let line = text.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("RssAnon");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") << 10
    };
    of(node.control_pid()) + of(node.data_pid().expect("the data plane runs"))
}

impl Endpoint {
    pub fn connect(&self, tls: Option<Arc<ClientConfig>>) -> Connection {
        let socket = match self.address.parse::<SocketAddr>() {
            Ok(address) => TcpStream::connect(address).and_then(|tcp| tcp.set_nodelay(true).map(|()| tcp)),
            // Only the calls that every stream socket knows are used.
            Err(_) => UnixStream::connect(self.address.trim_start_matches("unix:"))
                .map(|unix| OwnedFd::from(unix).into()),
        };
        let mut socket = socket.expect(&self.address);
        socket.set_read_timeout(Some(PATIENCE)).expect("a time-out");
        socket.set_write_timeout(Some(PATIENCE)).expect("a time-out");
        let tls = tls.map(|config| {
            let mut tls = ClientConnection::new(config, NAME.try_into().expect("a name")).expect("a client");
            tls.set_buffer_limit(None);
            // A refusal shows when the connection is read.
            let _ = tls.complete_io(&mut socket);
            tls
        });
        Connection { socket, tls, heard: Vec::new() }
    }
}

pub struct Connection {
    pub socket: TcpStream,
    pub tls: Option<ClientConnection>,
    pub heard: Vec<u8>,
}

impl Connection {
    /// Returns false once the node has closed the connection.
    pub fn send(&mut self, bytes: &[u8]) -> bool {
        let Some(tls) = &mut self.tls else { return self.socket.write_all(bytes).is_ok() };
        let mut records = Vec::new();
        if tls.writer().write_all(bytes).is_err() {
            return false;
        }
        while tls.wants_write() {
            tls.write_tls(&mut records).expect("written");
        }
        self.socket.write_all(&records).is_ok()
    }

    /// Reads until `wanted` has come. Returns false if it does not come.
    pub fn hears(&mut self, wanted: &[u8]) -> bool {
        self.reads_until(|connection| contains(&connection.heard, wanted))
    }

    /// Returns false if the input ends before `is_done` holds.
    pub fn reads_until(&mut self, is_done: impl Fn(&Self) -> bool) -> bool {
        while !is_done(self) {
            if !matches!(self.read(), Ok(1..)) {
                return false;
            }
        }
        true
    }

    /// Reads until the node closes the connection. Returns false if it does not.
    pub fn ends(&mut self) -> bool {
        loop {
            match self.read() {
                Ok(0) => return true,
                Ok(_) => {}
                Err(error) => return error.kind() != ErrorKind::WouldBlock,
            }
        }
    }

    fn read(&mut self) -> io::Result<usize> {
        let mut chunk = [0; 4_096];
        let count = loop {
            match self.socket.read(&mut chunk) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        let mut bytes = &chunk[..count];
        let Some(tls) = &mut self.tls else { return self.heard.write(bytes) };
        while !bytes.is_empty() && tls.read_tls(&mut bytes)? > 0 {
            tls.process_new_packets().map_err(io::Error::other)?;
            // It ends with an error that says that there is no more.
            let _ = tls.reader().read_to_end(&mut self.heard);
        }
        Ok(count)
    }
}

pub fn contains(bytes: &[u8], wanted: &[u8]) -> bool {
    wanted.is_empty() || bytes.windows(wanted.len()).any(|window| window == wanted)
}

/// Prints and counts the rows that fail, so that one run shows them all.
#[derive(Default)]
pub struct Failures(usize);

impl Failures {
    pub fn check(&mut self, passed: bool, row: &str, endpoint: &Endpoint, heard: &[u8]) {
        if !passed {
            self.0 += 1;
            eprintln!("{row} on {endpoint:?}: heard {}", heard.escape_ascii());
        }
    }

    pub fn finish(self) {
        assert_eq!(self.0, 0, "rows have failed");
    }
}
