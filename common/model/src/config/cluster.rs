//! Tables about the other nodes of a cluster.

use super::kind::{
    DAY, HOUR,
    Kind::{self, Integer, Size, Text, Time},
    MINUTE, YEAR, ms,
};
use super::listener::ADDRESS;
use super::table::table;
use base::labels;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

labels! {
    /// How the addresses of other nodes are found.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Discovery {
        /// No cluster: the port stays closed.
        None = "none",
        /// `seeds`.
        Static = "static",
        /// All addresses of `dns`.
        Dns = "dns",
        /// Nodes that answer in the group `multicast`; meant for development.
        Multicast = "multicast",
        /// The endpoints of the service `kubernetes`.
        Kubernetes = "kubernetes",
    }
}

table! {
    /// Nodes that work as one router.
    ///
    /// The control plane reads the cluster keys only at startup.
    "[cluster]" Cluster {
        /// How other nodes are found: `"none"` (a standalone node, with no cluster port), `"static"`
        /// (`seeds`), `"dns"` (`dns`), `"multicast"` (`multicast`; for development) or `"kubernetes"`
        /// (`kubernetes`).
        discovery: Discovery = "none", Kind::Choice(Discovery::NAMES), Both;
        /// Name of the environment. Nodes with a different name are refused.
        ///
        /// This keeps staging from joining production, even with the same keys and addresses.
        env: String = "default",
            Text("1 to 64 bytes of printable text", |env| !env.is_empty() && is_text(env)), Both;
        /// Address and port of the control plane, UDP and TCP.
        address: SocketAddr = "127.0.0.1:18083", ADDRESS, Both;
        /// The address that other nodes use to reach this one, if it differs from `address`. Needed when
        /// `address` is `0.0.0.0` or `[::]`, or behind a NAT.
        advertise: Option<SocketAddr> = "", ADVERTISED, Control;
        /// File with the cluster keys, the same on all nodes. Each line is one key of 64 hexadecimal digits,
        /// as printed by `openssl rand -hex 32`. Needed in a cluster. Only its owner and group may have
        /// access to it.
        ///
        /// Whoever holds a key can add and remove nodes, so keys are kept out of the configuration file. A
        /// node encrypts with the first key and accepts all. To rotate the key, add the new one last on all
        /// nodes, then move it to the front on all nodes, then remove the old one.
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
        /// Give the same name to nodes that are likely to fail together, such as those in one rack or zone.
        ///
        /// The voters of the consensus core and the replicas of each partition are spread over the domains.
        failure_domain: String = "", Text("at most 64 bytes of printable text", is_text), Control;
        /// Time between failure-detection probes. Each probe checks one other node.
        ///
        /// Several rounds of probes must fit into 5 s together with `suspicion`, so that a crash is noticed
        /// by then.
        probe_interval: Duration = "250ms", Time(ms(20), MINUTE), Control;
        /// A node that does not answer for this long is probed indirectly, through other nodes. At most half
        /// of `probe_interval`.
        ///
        /// The default is far above a round trip within one data centre, and leaves time for the indirect
        /// probes. Between sites, raise both this and `probe_interval`.
        probe_timeout: Duration = "100ms", Time(ms(10), ms(30_000)), Control;
        /// How long a node that answers no probe stays suspect before it is declared down.
        ///
        /// A process that pauses for 2 s (a debugger, a slow disk, a live migration) still has half a second
        /// to show that it is alive.
        suspicion: Duration = "2500ms", Time(ms(100), ms(600_000)), Control;
        /// Nodes that are down or have left are forgotten after this time, or sooner if a new node needs the
        /// place.
        ///
        /// A node that returns within a day is recognised. `signalbox cluster forget` is quicker.
        forget_after: Duration = "1d", Time(MINUTE, Duration::from_secs(30 * 24 * 60 * 60)), Control;
        /// How long a starting node looks for others before it serves alone.
        ///
        /// Enough for two rounds of announcements to the seeds. The first node of a cluster always waits this
        /// long.
        join_wait: Duration = "3s", Time(ms(0), HOUR), Control;
        /// Interval at which a node repeats its announcements of changes that peers have not fetched.
        ///
        /// A lost announcement delays a change by this much, unless anti-entropy repairs it first.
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
        /// Run anti-entropy. Without it, nodes learn of changes only as they happen, so turn it off only for
        /// measurements.
        enabled: bool = true, Kind::Boolean, Control;
        /// Time between exchanges. In an exchange, the node compares its objects with one other node.
        ///
        /// After a network failure nodes agree within two of these periods.
        exchange_timer: Duration = "10s", Time(ms(100), DAY), Control;
        /// Abort an exchange that takes longer than this.
        ///
        /// The default is enough to send a whole store.
        data_exchange_timeout: Duration = "1m", Time(ms(1_000), HOUR), Control;
        /// Bytes per second that a node may send for routine exchanges.
        ///
        /// The default is a sixtieth of a gigabit link, which clients do not notice. Each second it allows a
        /// thousand exchanges that find no difference, or the repair of about 1,500 records of one kilobyte.
        /// Excess messages wait (`signalbox_exchange_messages_held_total`). The limit does not apply to a
        /// node that joins or returns, because others wait for it.
        exchange_rate: u64 = "2MiB", Size(128 << 10, 1 << 40), Control;
        /// How often the node checks whether a part of the store is due for verification.
        ///
        /// A check costs nothing when no part is due.
        hashtree_timer: Duration = "10s", Time(ms(100), DAY), Control;
        /// Each of the 64 parts of the store is verified once in this time.
        ///
        /// The default verifies one part about every two and a half hours.
        hashtree_ttl: Duration = "1w", Time(MINUTE, YEAR), Control;
        /// How long tombstones (records of deletions) are kept.
        ///
        /// They are kept longer until every member has seen them, and shorter when there are many.
        tombstone_grace: Duration = "1d", Time(ms(1_000), YEAR), Control;
        /// Maximum number of tombstones of one object type. At this number, new objects of that type are
        /// refused.
        ///
        /// Above 1/32 of this number (125,000 by default), the oldest are removed early, once every member
        /// has seen them. The log warns at a quarter of it. Use the same value on all nodes.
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
        /// The address that other nodes use to reach the relay; `""`: the IP address of `cluster.advertise`
        /// and the port of `address`.
        advertise: Option<SocketAddr> = "", ADVERTISED, Control;
        /// Connections that each shard may have to each other node.
        ///
        /// One TCP connection can carry all that a shard routes. More help on networks that limit the rate of
        /// each connection. A session always uses the same one, so its messages stay in order.
        connections: u32 = 1, Integer(1, 16), Data;
        /// A connection that has carried nothing for this long is closed. `"0s"`: every shard connects to
        /// every node at once and stays connected.
        ///
        /// One connection to each other node is always open. The others are opened by their first message,
        /// which waits for the handshake.
        idle_timeout: Duration = "1m", Kind::TimeOrZero(Relay::IDLE_TIMEOUT_MIN, DAY), Data;
        /// Bytes that each shard may queue for one other node. Beyond that, new events for that node are
        /// dropped and calls to it fail.
        ///
        /// A node that pauses briefly loses nothing, and a longer pause costs each shard at most this much
        /// memory. The newest events are dropped, because that needs no search of the queue. The queues count
        /// towards `memory.max`, and together normally get at most half of it. The first quarter goes to
        /// whichever queue needs it, and the second is divided equally among them
        /// (`signalbox_relay_memory_full_total`). So slow nodes do not slow down local clients, unless slow
        /// clients fill the other half.
        queue_max: u32 = "16MiB", Size(1 << 20, 1 << 30), Data;
        /// Encrypt relay connections with mutual TLS.
        ///
        /// Without it nodes still prove that they hold the cluster key, which is enough in a trusted network.
        /// But anyone on the network can read the traffic.
        tls: bool = false, Kind::Boolean, Data;
        /// Certificate chain of this node, PEM. Needed with `tls`.
        tls_certificate: PathBuf = "", FILE, Now;
        /// Private key of this node, PEM. Needed with `tls`.
        ///
        /// Keep it in a separate file that only the node may read.
        tls_key: PathBuf = "", FILE, Now;
        /// CAs that must have signed the certificates of other nodes, PEM. Needed with `tls`.
        ///
        /// The system's CAs are not trusted. Anyone with a certificate from these CAs and a cluster key can
        /// act as a node.
        tls_authorities: PathBuf = "", FILE, Now;
    }
}

impl Relay {
    /// No request waits longer for its answer, except calls, which keep their connection open.
    const IDLE_TIMEOUT_MIN: Duration = Duration::from_secs(30);

    /// The keys that name TLS files, with their values.
    pub(crate) fn tls_files(&self) -> [(&'static str, &PathBuf); 3] {
        let Self { tls_certificate, tls_key, tls_authorities, .. } = self;
        [("tls_certificate", tls_certificate), ("tls_key", tls_key), ("tls_authorities", tls_authorities)]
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
            idle_timeout = "45s"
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
            idle_timeout: Duration::from_secs(45),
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
