//! Other brokers: their defaults, but without persistence and without Nagle's algorithm where it can be
//! switched off.

use crate::servers::{Result, Server, pin_to};
use serde_json::json;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub struct Peer {
    pub name: &'static str,
    pub program: &'static str,
    /// The value of the load generator's `--peer`; `None` for WAMP.
    protocol: Option<&'static str>,
    /// Writes the configuration to the working folder and returns the arguments.
    configure: fn(&Path, u16) -> Result<String>,
}

pub const PEERS: [Peer; 5] = [
    Peer { name: "nats", program: "nats-server", protocol: Some("nats"), configure: nats },
    Peer { name: "redis", program: "redis-server", protocol: Some("redis"), configure: redis },
    Peer { name: "mosquitto", program: "mosquitto", protocol: Some("mqtt"), configure: mosquitto },
    Peer { name: "rumqttd", program: "rumqttd", protocol: Some("mqtt"), configure: rumqttd },
    Peer { name: "crossbar", program: "crossbar", protocol: None, configure: crossbar },
];

impl Peer {
    pub fn find(&self) -> Option<PathBuf> {
        let path = std::env::var_os("PATH")?;
        let mut files = std::env::split_paths(&path).map(|folder| folder.join(self.program));
        std::path::absolute(files.find(|file| file.is_file())?).ok()
    }

    pub fn start(&self, program: &Path, cpu: u32) -> Result<Server> {
        self.start_with(program, vec![cpu], &[])
    }

    /// Pins the peer before it starts, so that its runtime sizes itself for these CPUs.
    pub fn start_with(&self, program: &Path, cpus: Vec<u32>, arguments: &[String]) -> Result<Server> {
        let mut server = Server::start(self.name, |folder, address| {
            let mut command = Command::new(program);
            command
                .args((self.configure)(folder, address.port())?.split(' '))
                .args(arguments)
                .current_dir(folder);
            // SAFETY: the closure makes one system call and does not allocate.
            unsafe { command.pre_exec(move || pin_to(&cpus)) };
            Ok(command)
        })?;
        // Crossbar routes in a worker process, and other programs may be started by a wrapper.
        let pid = child_of(server.child.id()).unwrap_or(server.child.id());
        server.pids = vec![pid];
        server.extra.push(format!("--router-pid={pid}"));
        server.extra.extend(self.protocol.map(|protocol| format!("--peer={protocol}")));
        Ok(server)
    }
}

fn child_of(parent: u32) -> Option<u32> {
    let line = format!("\nPPid:\t{parent}\n");
    let entries = fs::read_dir("/proc").ok()?;
    let mut pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.find(|pid| fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|text| text.contains(&line)))
}

fn nats(_: &Path, port: u16) -> Result<String> {
    Ok(format!("--addr 127.0.0.1 --port {port}"))
}

fn redis(folder: &Path, port: u16) -> Result<String> {
    fs::write(folder.join("redis.conf"), format!("bind 127.0.0.1\nport {port}\nsave \"\"\n"))?;
    Ok("redis.conf".into())
}

fn mosquitto(folder: &Path, port: u16) -> Result<String> {
    // The default queue of 1,000 messages is smaller than the largest window.
    let settings = "allow_anonymous true\nset_tcp_nodelay true\nmax_queued_messages 10000";
    fs::write(folder.join("mosquitto.conf"), format!("listener {port} 127.0.0.1\n{settings}\n"))?;
    Ok("-c mosquitto.conf".into())
}

fn rumqttd(folder: &Path, port: u16) -> Result<String> {
    // It has no defaults. These are the values of its sample file, with less memory for each topic's log.
    let settings = format!(
        "id = 0\n[router]\nid = 0\nmax_connections = 10010\nmax_outgoing_packet_count = 200\n\
         max_segment_size = 4194304\nmax_segment_count = 3\n\
         [v4.1]\nname = 'v4'\nlisten = '127.0.0.1:{port}'\nnext_connection_delay_ms = 1\n\
         [v4.1.connections]\nconnection_timeout_ms = 60000\nmax_payload_size = 20480\n\
         max_inflight_count = 100\ndynamic_filters = true\n"
    );
    fs::write(folder.join("rumqttd.toml"), settings)?;
    Ok("-q -c rumqttd.toml".into())
}

fn crossbar(folder: &Path, port: u16) -> Result<String> {
    let allow = json!({"call": true, "register": true, "publish": true, "subscribe": true});
    let permission = json!({"uri": "", "match": "prefix", "allow": allow, "cache": true});
    let endpoint = json!({"type": "tcp", "interface": "127.0.0.1", "port": port, "backlog": 1024});
    let router = json!({
        "type": "router",
        "realms": [{"name": "realm1", "roles": [{"name": "anonymous", "permissions": [permission]}]}],
        "transports": [{"type": "rawsocket", "endpoint": endpoint, "serializers": ["msgpack"]}],
    });
    fs::write(folder.join("config.json"), json!({"version": 2, "workers": [router]}).to_string())?;
    Ok("start --cbdir .".into())
}
