//! Tables about the other nodes of a cluster.

use super::kind::{
    DAY, HOUR,
    Kind::{self, Integer, Size, Text, Time},
    MINUTE, YEAR, ms,
};
use super::listener::ADDRESS;
use super::table::table;
use base::choice;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// How the addresses of other nodes are found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Discovery {
    /// No cluster: the port stays closed.
    None,
    /// `seeds`.
    Static,
    /// All addresses of `dns`.
    Dns,
    /// Whoever answers in the group `multicast`: for development.
    Multicast,
    /// The endpoints of the service `kubernetes`.
    Kubernetes,
}

choice! {
    Discovery {
        None = "none", Static = "static", Dns = "dns", Multicast = "multicast", Kubernetes = "kubernetes"
    }
}

table! {
    /// Nodes that work as one router.
    ///
    /// The control plane reads the keys of the cluster when it starts.
    "[cluster]" Cluster {
        /// How other nodes are found: `"none"` (a node by itself, whose cluster port is closed), `"static"`
        /// (`seeds`), `"dns"` (`dns`), `"multicast"` (`multicast`; for development) or `"kubernetes"`
        /// (`kubernetes`).
        discovery: Discovery = "none", Kind::Choice(Discovery::NAMES), Both;
        /// Name of the environment; nodes of another one are refused.
        ///
        /// Staging never joins production, even with the same keys and addresses.
        env: String = "default",
            Text("1 to 64 bytes of printable text", |env| !env.is_empty() && is_text(env)), Both;
        /// Address and port of the control plane, UDP and TCP.
        address: SocketAddr = "127.0.0.1:18083", ADDRESS, Both;
        /// Where other nodes reach `address`, if not there. Needed when `address` is `0.0.0.0` or `[::]`, or
        /// behind a NAT.
        advertise: Option<SocketAddr> = "", ADVERTISED, Control;
        /// File with the keys of the cluster, the same on all nodes: 64 hexadecimal digits a line, such as
        /// those of `openssl rand -hex 32`. Needed in a cluster. Only its owner and group may have access to
        /// it.
        ///
        /// Whoever holds a key can add and remove nodes, so no configuration that people share has it. The
        /// first key seals, any opens. To change it, add the new one last on all nodes, then move it to the
        /// front on all nodes, then remove the old one.
        key_file: PathBuf = "", FILE, Both;
        /// With `"static"`: hosts and ports of at most 64 nodes, such as `["10.0.0.1:18083",
        /// "node2.example.com:18083"]`.
        ///
        /// Two or three are enough: members tell each other of the rest.
        seeds: Vec<String> = [], Kind::List {
            max: 64, allowed: "of host and port, such as [\"10.0.0.1:18083\"]", is_valid: is_host }, Control;
        /// With `"dns"`: a name whose addresses are the nodes, and their port, such as
        /// `"nodes.example.com:18083"`; or the name of a service with SRV records, such as
        /// `"_signalbox._udp.example.com"`.
        dns: String = "", Text("host and port, the name of a service, or \"\"", |text| {
            text.is_empty() || is_host(text) || is_service(text)
        }), Control;
        /// With `"multicast"`: the group and port in which nodes of one network find each other.
        ///
        /// The default is a group of the organisation-local scope (RFC 2365).
        multicast: SocketAddr = "239.255.83.66:18083", ADDRESS, Control;
        /// With `"kubernetes"`: namespace, headless service and port, such as `"default/signalbox:18083"`.
        /// The pod's service account must be allowed to list endpointslices of discovery.k8s.io in that
        /// namespace.
        kubernetes: String = "", Text("namespace/service:port, or \"\"", |text| {
            text.is_empty() || is_kubernetes_service(text)
        }), Control;
        /// Name that nodes share which are likely to fail together, such as a rack or a zone.
        ///
        /// The voters of the consensus core are spread over the domains.
        failure_domain: String = "", Text("at most 64 bytes of printable text", is_text), Control;
        /// Time between two probes; each probes one other node.
        ///
        /// Several rounds of probes must fit into 5 s together with `suspicion`, so that a crash is noticed
        /// by then.
        probe_interval: Duration = "250ms", Time(ms(20), MINUTE), Control;
        /// A node that does not answer for this long is probed through others. At most half of
        /// `probe_interval`.
        ///
        /// Far above a round trip in one data centre, and leaves others time for their probes. Between sites
        /// raise both.
        probe_timeout: Duration = "100ms", Time(ms(10), ms(30_000)), Control;
        /// A node that answers no probe has this long to object before it counts as down.
        ///
        /// A process that stands still for 2 s (a debugger, a slow disk, a live migration) has half a second
        /// to object.
        suspicion: Duration = "2500ms", Time(ms(100), ms(600_000)), Control;
        /// Nodes that are down or have left are forgotten after this time.
        ///
        /// A node that returns within a day is recognised. `signalbox cluster forget` is quicker.
        forget_after: Duration = "1d", Time(MINUTE, Duration::from_secs(30 * 24 * 60 * 60)), Control;
        /// How long a starting node looks for others before it serves alone.
        ///
        /// Enough for two rounds of announcements to the seeds. The first node of a cluster always waits this
        /// long.
        join_wait: Duration = "3s", Time(ms(0), HOUR), Control;
        /// Announcements of changes that nobody asked for are repeated after this time.
        ///
        /// A lost announcement delays a change by this much, where no exchange comes first.
        lazy_tick_period: Duration = "1s", Time(ms(10), HOUR), Control;
        /// Time between two checks of the broadcast tree against the list of members.
        ///
        /// The tree is repaired as members come and go; this catches what was missed.
        exchange_tick_period: Duration = "1m", Time(ms(100), DAY), Control;
    }
}

table! {
    /// Anti-entropy: nodes compare their stored objects and repair the differences.
    "[aae]" Aae {
        /// Without it nodes only learn of changes as they happen. Off only for measurements.
        enabled: bool = true, Kind::Boolean, Control;
        /// Time between two exchanges; each is with one other node.
        ///
        /// After a network failure nodes agree within two of these periods.
        exchange_timer: Duration = "10s", Time(ms(100), DAY), Control;
        /// An exchange that takes longer is given up.
        ///
        /// A whole store is sent in less.
        data_exchange_timeout: Duration = "1m", Time(ms(1_000), HOUR), Control;
        /// Bytes a second that a node sends for exchanges with nodes it is in touch with.
        ///
        /// A sixtieth of a gigabit, which clients do not notice. A thousand exchanges without a difference
        /// fit into a second, or the repair of some 1,500 records of a kilobyte. What exceeds it waits
        /// (`signalbox_exchange_messages_held_total`). A node that joins or returns gets all it lacks without
        /// this bound, because others wait for that.
        exchange_rate: u64 = "2MiB", Size(128 << 10, 1 << 40), Control;
        /// Time between two checks whether a part of the store has to be verified.
        ///
        /// A check costs nothing when no part is due.
        hashtree_timer: Duration = "10s", Time(ms(100), DAY), Control;
        /// Each of the 64 parts of the store is verified once in this time.
        ///
        /// One part every two and a half hours.
        hashtree_ttl: Duration = "1w", Time(MINUTE, YEAR), Control;
        /// How long deletions are remembered.
        ///
        /// They are kept longer until every member has seen them, and shorter when there are many.
        tombstone_grace: Duration = "1d", Time(ms(1_000), YEAR), Control;
        /// Remembered deletions of one type of object at which new objects of that type are refused.
        ///
        /// Beyond a 32nd of this number, the oldest are forgotten as soon as every member has seen them. The
        /// log warns at a quarter. Use the same value on all nodes.
        tombstones_max: u32 = 4_000_000, Integer(1_000, 1_000_000_000), Control;
    }
}

table! {
    /// Connections between the data planes of a cluster.
    ///
    /// New certificates, and new keys of the cluster, apply to connections that are opened later.
    "[relay]" Relay {
        /// Address and port, TCP; `""`: the IP address of `cluster.address` and the port after its port.
        address: Option<SocketAddr> = "", Text(
            "an IP address and a port, such as \"10.0.0.1:18084\", or \"\"",
            |text| text.is_empty() || text.parse::<SocketAddr>().is_ok()), Data;
        /// Where other nodes reach it; `""`: the IP address of `cluster.advertise` and the port of `address`.
        advertise: Option<SocketAddr> = "", ADVERTISED, Control;
        /// Connections of each shard to each other node.
        ///
        /// One TCP stream carries what one shard routes. More help where a network limits each stream. A
        /// session stays on one, so its order holds.
        connections: u32 = 1, Integer(1, 16), Data;
        /// Bytes each shard may hold for one other node; beyond it new events for that node are dropped and
        /// calls to it fail.
        ///
        /// A node that pauses for a moment loses nothing; a longer pause costs no more than this on each
        /// shard. Queued events are in order, so dropping the newest needs no search. It is part of
        /// `memory.max`, of which all queues to other nodes together get at most half: the first quarter as
        /// needed, the rest in even parts (`signalbox_relay_memory_full_total`). So slow nodes hold back
        /// nobody here unless slow clients fill the other half.
        queue_max: u32 = "16MiB", Size(1 << 20, 1 << 30), Data;
        /// TLS with certificates on both sides.
        ///
        /// Without it nodes still prove that they hold the key of the cluster, which is enough inside a
        /// trusted network, but others on the network can read what they send.
        tls: bool = false, Kind::Boolean, Data;
        /// Certificate chain of this node, PEM. Needed with `tls`.
        tls_certificate: PathBuf = "", FILE, Now;
        /// Private key of this node, PEM. Needed with `tls`.
        ///
        /// In a file of its own, which only the node may read.
        tls_key: PathBuf = "", FILE, Now;
        /// Authorities that must have signed the certificates of other nodes, PEM. Needed with `tls`.
        ///
        /// Those of the system do not count. Whoever has a certificate of these authorities and a key of the
        /// cluster can be a node.
        tls_authorities: PathBuf = "", FILE, Now;
    }
}

impl Cluster {
    /// Where others reach the membership port.
    pub fn advertised(&self) -> SocketAddr {
        self.advertise.unwrap_or(self.address)
    }
}

pub(super) const FILE: Kind = Text("the path of a file", |path| !path.contains('\0'));

const ADVERTISED: Kind =
    Text("an IP address and a port others can reach, such as \"10.0.0.1:18083\", or \"\"", |text| {
        text.is_empty() || is_advertised(text)
    });

fn is_text(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.chars().any(char::is_control)
}

fn is_advertised(text: &str) -> bool {
    text.parse().is_ok_and(is_reachable)
}

/// True when one node can be sent packets at `address`.
pub(super) fn is_reachable(address: SocketAddr) -> bool {
    address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
}

/// An IP address or a name, and a port.
fn is_host(text: &str) -> bool {
    let name = |host: &str| {
        !host.is_empty()
            && host.len() <= HOST_BYTES_MAX
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
    };
    match (text.parse::<SocketAddr>(), text.rsplit_once(':')) {
        (Ok(address), _) => is_reachable(address),
        (_, Some((host, port))) => name(host) && port.parse::<u16>().is_ok_and(|port| port != 0),
        _ => false,
    }
}

/// `_name._udp.domain` (RFC 2782).
fn is_service(text: &str) -> bool {
    text.starts_with('_')
        && text.len() <= SERVICE_BYTES_MAX
        && text.split('.').count() >= 3
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
}

/// `namespace/service:port`
fn is_kubernetes_service(text: &str) -> bool {
    let label = |text: &str| {
        !text.is_empty()
            && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    text.split_once('/').is_some_and(|(namespace, rest)| {
        rest.split_once(':').is_some_and(|(service, port)| {
            label(namespace) && label(service) && port.parse::<u16>().is_ok_and(|port| port != 0)
        })
    })
}

/// Longest name of an env or a failure domain.
const TEXT_BYTES_MAX: usize = 64;
/// Longest name of a service.
const SERVICE_BYTES_MAX: usize = 260;
/// Longest host name (RFC 1035, section 2.3.4).
const HOST_BYTES_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, ConfigErrors};
    use std::path::Path;
    use std::time::Duration;

    fn parse(text: &str) -> Result<Config, ConfigErrors> {
        Config::parse(text, Path::new("test.toml"))
    }

    #[test]
    fn values_come_where_they_belong() {
        let text = r#"
            [cluster]
            discovery = "dns"
            env = "staging"
            address = "0.0.0.0:7"
            advertise = "10.0.0.1:8"
            key_file = "/k"
            seeds = ["a.example:1", "10.0.0.2:2"]
            dns = "nodes.example:3"
            multicast = "239.1.2.3:4"
            kubernetes = "space/service:5"
            failure_domain = "rack 1"
            probe_interval = "1s"
            probe_timeout = "500ms"
            suspicion = "4s"
            forget_after = "1h"
            join_wait = "7s"
            lazy_tick_period = "8s"
            exchange_tick_period = "9s"
            [aae]
            enabled = false
            exchange_timer = "1s"
            data_exchange_timeout = "2s"
            exchange_rate = "3MiB"
            hashtree_timer = "3s"
            hashtree_ttl = "4m"
            tombstone_grace = "5s"
            tombstones_max = 6000
            [relay]
            address = "0.0.0.0:1"
            advertise = "10.0.0.1:2"
            connections = 3
            queue_max = "4MiB"
            tls = true
            tls_certificate = "/c"
            tls_key = "/p"
            tls_authorities = "/a"
        "#;
        let config = parse(text).expect("a good configuration");
        let cluster = Cluster {
            discovery: Discovery::Dns,
            env: "staging".into(),
            address: "0.0.0.0:7".parse().unwrap(),
            advertise: Some("10.0.0.1:8".parse().unwrap()),
            key_file: "/k".into(),
            seeds: vec!["a.example:1".into(), "10.0.0.2:2".into()],
            dns: "nodes.example:3".into(),
            multicast: "239.1.2.3:4".parse().unwrap(),
            kubernetes: "space/service:5".into(),
            failure_domain: "rack 1".into(),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            suspicion: Duration::from_secs(4),
            forget_after: Duration::from_secs(3_600),
            join_wait: Duration::from_secs(7),
            lazy_tick_period: Duration::from_secs(8),
            exchange_tick_period: Duration::from_secs(9),
        };
        assert_eq!(config.cluster, cluster);
        let aae = Aae {
            enabled: false,
            exchange_timer: Duration::from_secs(1),
            data_exchange_timeout: Duration::from_secs(2),
            exchange_rate: 3 << 20,
            hashtree_timer: Duration::from_secs(3),
            hashtree_ttl: Duration::from_secs(240),
            tombstone_grace: Duration::from_secs(5),
            tombstones_max: 6_000,
        };
        assert_eq!(config.aae, aae);
        let relay = Relay {
            address: Some("0.0.0.0:1".parse().unwrap()),
            advertise: Some("10.0.0.1:2".parse().unwrap()),
            connections: 3,
            queue_max: 4 << 20,
            tls: true,
            tls_certificate: "/c".into(),
            tls_key: "/p".into(),
            tls_authorities: "/a".into(),
        };
        assert_eq!(config.relay, relay);
    }

    #[test]
    fn addresses_that_reach_nobody_are_refused() {
        for (text, start) in [
            ("cluster.discovery = \"mdns\"", "cluster.discovery: found \"mdns\", allowed: \"none\", "),
            ("cluster.env = \"\"", "cluster.env: found \"\", allowed: 1 to 64 bytes"),
            ("cluster.advertise = \"0.0.0.0:1\"", "cluster.advertise: found \"0.0.0.0:1\", "),
            ("cluster.seeds = \"a:1\"", "cluster.seeds: found \"a:1\", allowed: at most 64 of host"),
            ("cluster.seeds = [\"a\"]", "cluster.seeds: found \"a\", "),
            ("cluster.seeds = [1]", "cluster.seeds: found 1, "),
            ("cluster.dns = \"a b:1\"", "cluster.dns: found \"a b:1\", "),
            ("cluster.dns = \"a:0\"", "cluster.dns: found \"a:0\", "),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.starts_with(&format!("test.toml:1: {start}")), "{text}: {error}");
        }
    }
}
