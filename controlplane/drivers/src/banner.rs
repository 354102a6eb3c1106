//! The banner of a node that serves: addresses, CPUs and open realms. Pure.

use crate::control_plane::RELAY;
use crate::io::placement::show;
use crate::node::{DataPlane, LocalNode};
use model::config::{Config, Discovery};
use model::roles::Roles;
use model::security::order::ADMIN_REALM;
use model::snapshot::Anonymous;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;

/// Facts about the environment of the node.
#[derive(Clone, Debug)]
pub struct Environment {
    pub shard_cpus: Vec<u32>,
    pub control_cpus: Vec<u32>,
    pub admin: SocketAddr,
    pub pid: u32,
    pub config: Config,
}

/// How the address of a Unix-domain socket begins.
const UNIX: &str = "unix:";

/// The lines printed when a data plane has come to serve, or a node that needs none is ready.
pub fn banner(node: &LocalNode, environment: &Environment) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    let mut line = |name: &str, text: &str| _ = writeln!(out, "  {name:<9} {text}");
    let data = node.data_plane();
    let listeners = data.map_or(&[][..], |data| &data.listeners);
    let relay = listeners.iter().find(|(transport, _)| transport == RELAY).map(|(_, address)| address);
    let config = &environment.config;
    if node.roles() != Roles::ALL {
        line("roles", &node.roles().to_string());
    }
    if !config.tags.is_empty() {
        line("tags", &config.tags.to_string());
    }
    let clients = listeners.iter().filter(|(transport, _)| transport != RELAY);
    for (index, (transport, address)) in clients.enumerate() {
        let configured =
            config.listeners.get(index).filter(|listener| listener.transport.name() == transport);
        let path = configured.map_or("/ws", |listener| &listener.path);
        let s = if configured.is_some_and(|listener| listener.tls_files().is_some()) { "s" } else { "" };
        let is_unix = address.starts_with(UNIX);
        let url = match transport.as_str() {
            "websocket" if is_unix => format!("{address} (WebSocket, path {path})"),
            "auto" if is_unix => {
                format!("{address} (WebSocket, path {path}, and RawSocket)")
            }
            "rawsocket" if is_unix => format!("{address} (RawSocket)"),
            "http" if is_unix => format!("{address} (HTTP, long-poll and events)"),
            "http" => format!("http{s}://{address}/wamp/ (long-poll and server-sent events)"),
            "websocket" => format!("ws{s}://{address}{path}"),
            "auto" => format!("ws{s}://{address}{path} and rs{s}://{address} (RawSocket)"),
            "rawsocket" => format!("rs{s}://{address} (RawSocket)"),
            "mqtt" if !is_unix => format!("mqtt{s}://{address}"),
            other => format!("{address} ({other})"),
        };
        let has_mqtt = transport != "mqtt" && configured.is_some_and(|listener| listener.mqtt);
        line(if index == 0 { "connect" } else { "" }, &(url + if has_mqtt { ", also MQTT" } else { "" }));
    }
    let s = if config.admin.tls_files().is_some() { "s" } else { "" };
    line("admin", &format!("http{s}://{}/status (also /ping, /ready, /metrics, /realms)", environment.admin));
    line("console", &format!("http{s}://{}/ in a browser", environment.admin));
    if let Some(data) = data {
        line("shards", &shards(data, &environment.shard_cpus));
    }
    line("control", &format!("CPUs {}", show(&environment.control_cpus)));
    if node.roles().serves_clients() {
        let (open, closed) = access(node);
        line("open", &open);
        line("closed", &closed);
    }
    if config.cluster.discovery != Discovery::None {
        let (env, address) = (&config.cluster.env, config.cluster.advertised());
        let relay = relay.map_or_else(|| "no relay".to_owned(), |relay| format!("relay on tcp {relay}"));
        line("cluster", &format!("{env} on udp and tcp {address}, {relay}"));
    }
    line("data", &shown_path(&config.data_dir));
    let data = data.map_or_else(|| "no data plane".to_owned(), |data| format!("data plane {}", data.pid));
    line("pids", &format!("control plane {}, {data}", environment.pid));
    format!("Signalbox {} serves\n{out}", env!("CARGO_PKG_VERSION"))
}

/// `2 on CPUs 2, 3`
fn shards(data: &DataPlane, cpus: &[u32]) -> String {
    let count = usize::from(data.shards);
    // The reported CPU, or else the configured one.
    let cpu = |shard: usize| {
        let reported = data.stats.get(shard).and_then(|stats| stats.as_ref().map(|stats| stats.cpu));
        reported.or_else(|| cpus.get(shard).copied()).map(|cpu| cpu.to_string())
    };
    let places: Vec<_> = (0..count).take(SHARDS_SHOWN_MAX).filter_map(cpu).collect();
    match (places.len(), places.join(", ")) {
        (0, _) => count.to_string(),
        (shown, places) if shown < count => format!("{count} on CPUs {places} and {} more", count - shown),
        (1, place) => format!("1 on CPU {place}"),
        (_, places) => format!("{count} on CPUs {places}"),
    }
}

/// Which realms are open to anonymous sessions, and which are closed.
fn access(node: &LocalNode) -> (String, String) {
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    for entry in node.catalog().iter().filter(|entry| entry.config.name != ADMIN_REALM) {
        let realm = &entry.config;
        let degree = realm.degree();
        match realm.anonymous {
            Anonymous::Nobody => closed.push(realm.name.clone()),
            Anonymous::Loopback => open.push(format!("{}: anonymous from loopback, {degree}", realm.name)),
            Anonymous::Anybody => open.push(format!("{}: anonymous from anywhere, {degree}", realm.name)),
        }
    }
    let closed = match shorten(closed, ", ").as_str() {
        "" => "every other realm; publishing and registering below wamp.".to_owned(),
        realms => format!("{realms} (no anonymous sessions); every other realm"),
    };
    let open = shorten(open, "; ");
    (if open.is_empty() { "nothing".into() } else { open }, closed)
}

fn shorten(mut items: Vec<String>, separator: &str) -> String {
    let more = items.len().saturating_sub(REALMS_SHOWN_MAX);
    items.truncate(REALMS_SHOWN_MAX);
    let text = items.join(separator);
    if more > 0 { format!("{text}{separator}and {more} more") } else { text }
}

fn shown_path(path: &Path) -> String {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).display().to_string()
}

const REALMS_SHOWN_MAX: usize = 4;
const SHARDS_SHOWN_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::UplinkId;
    use base::ids::{BootEpoch, SnapshotVersion};
    use cluster::routes::publisher::Policy;
    use model::config::{RealmConfig, Transport};
    use model::uplink::{LINK_PROTOCOL, Up};
    use std::time::{Duration, Instant};
    use store::catalog::Catalog;

    #[test]
    fn a_stranger_learns_where_to_connect_and_what_is_open() {
        let realms = [
            RealmConfig::named("realm1"),
            RealmConfig { anonymous: Anonymous::Nobody, ..RealmConfig::named("b") },
        ];
        let policy = Policy { min_interval: Duration::ZERO, fold_min: 1 };
        let mut node = LocalNode::new(1, Catalog::new(&realms, 9).unwrap(), policy, SnapshotVersion(0));
        let now = Instant::now();
        let hello = Up::Hello {
            protocol: LINK_PROTOCOL,
            epoch: BootEpoch(1),
            pid: 7,
            shards: 2,
            version: "1".into(),
        };
        node.frame(now, UplinkId(1), hello);
        let listeners =
            [("websocket", "127.0.0.1:80"), ("rawsocket", "127.0.0.1:81"), (RELAY, "127.0.0.1:84")];
        let listeners = listeners.map(|(name, address)| (name.to_owned(), address.to_owned())).to_vec();
        node.frame(now, UplinkId(1), Up::Listening { listeners });
        let mut config = Config { data_dir: "/d".into(), ..Config::default() };
        (config.listeners[0].transport, config.listeners[0].path) = (Transport::WebSocket, "/x".into());
        config.listeners[1].tls_certificate = vec!["a.pem".into()];
        (config.cluster.env, config.cluster.discovery) = ("e".into(), Discovery::Static);
        config.cluster.advertise = Some("127.0.0.1:83".parse().unwrap());
        let environment = Environment {
            shard_cpus: vec![2, 3],
            control_cpus: vec![0, 1],
            admin: "127.0.0.1:82".parse().unwrap(),
            pid: 6,
            config,
        };
        let text = banner(&node, &environment);
        let expected = format!(
            "Signalbox {} serves
  connect   ws://127.0.0.1:80/x
            rss://127.0.0.1:81 (RawSocket)
  admin     http://127.0.0.1:82/status (also /ping, /ready, /metrics, /realms)
  console   http://127.0.0.1:82/ in a browser
  shards    2 on CPUs 2, 3
  control   CPUs 0-1
  open      realm1: anonymous from loopback, compatible
  closed    b (no anonymous sessions); every other realm
  cluster   e on udp and tcp 127.0.0.1:83, relay on tcp 127.0.0.1:84
  data      /d
  pids      control plane 6, data plane 7
",
            env!("CARGO_PKG_VERSION")
        );
        assert_eq!(text, expected);
    }
}
