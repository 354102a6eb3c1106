//! The command line and its validation.

use crate::mqtt::options::MqttOptions;
use crate::results::collect::ReportOptions;
use crate::results::compare::CompareOptions;
use crate::results::curve::CurveOptions;
use crate::tls::TlsTarget;
use clap::{Args, Parser, Subcommand, ValueEnum};
use codec::transport::Framing;
use codec::wamp::Serializer;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

/// Generates WAMP or MQTT load and reports throughput, latency and the router's resource usage.
///
/// Without a command: one publisher, one subscriber, 128 bytes, RawSocket with MessagePack, 1024 in flight.
/// Exit codes: 0 everything arrived once and in order; 1 it did not, or the run failed; 2 invalid options.
#[derive(Parser, Debug)]
#[command(name = "loadgen", bin_name = "loadgen", version, args_conflicts_with_subcommands = true)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub default: Common,
}

#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    #[command(flatten)]
    Run(Scenario),
    /// Runs a set of loads, or takes saved results, and writes JSON and an HTML page with figures by core.
    Report(ReportOptions),
    /// Says what changed beyond the noise between two results; exits with 1 on a regression.
    Compare(CompareOptions),
    /// Starts nodes with 1, 2, 4... cores on this machine, and draws throughput against the number of cores.
    Curve(CurveOptions),
}

#[derive(Subcommand, Clone, Debug)]
pub enum Scenario {
    /// Publishers and subscribers; publisher p and subscriber s share topic p % T = s % T.
    Pubsub(PubSubOptions),
    /// Callers and callees; callees return the arguments of the call.
    Rpc(RpcOptions),
    /// Idle sessions, optionally with churn.
    Connect(ConnectOptions),
}

#[derive(Args, Clone, Debug)]
pub struct PubSubOptions {
    /// Number of publishers.
    #[arg(short = 'P', long, default_value_t = 1)]
    pub publishers: u32,
    /// Number of subscribers.
    #[arg(short = 'S', long, default_value_t = 1)]
    pub subscribers: u32,
    /// Number of topics.
    #[arg(short = 'T', long, default_value_t = 1)]
    pub topics: u32,
    /// Each publisher uses N topics of its own in turn, below the topic that it shares with its subscribers.
    /// These subscribe with one wildcard.
    #[arg(long, value_name = "N", conflicts_with_all = ["relay", "subtopics", "wildcard"])]
    pub topics_each: Option<u32>,
    /// Request PUBLISHED; a message then also stays in the window until it is acknowledged.
    #[arg(long, conflicts_with = "peer")]
    pub acknowledge: bool,
    /// Serializer of the publishers [default: that of --serializer].
    #[arg(long, value_enum, conflicts_with = "peer")]
    pub publisher_serializer: Option<SerializerName>,
    #[command(flatten)]
    pub load: Load,
    #[command(flatten)]
    pub common: Common,
}

#[derive(Args, Clone, Debug)]
pub struct RpcOptions {
    /// Number of callers; caller c calls procedure c % R.
    #[arg(short = 'C', long, default_value_t = 1)]
    pub callers: u32,
    /// Number of callees; callee e serves the procedures p with p % E = e.
    #[arg(short = 'E', long, default_value_t = 1)]
    pub callees: u32,
    /// Number of procedures [default: as many as callees].
    #[arg(short = 'R', long)]
    pub procedures: Option<u32>,
    /// Serializer of the callees [default: that of --serializer].
    #[arg(long, value_enum, conflicts_with = "peer")]
    pub callee_serializer: Option<SerializerName>,
    #[command(flatten)]
    pub load: Load,
    #[command(flatten)]
    pub common: Common,
}

#[derive(Args, Clone, Debug)]
pub struct ConnectOptions {
    /// Number of idle sessions.
    #[arg(short = 'N', long, default_value_t = 1_000)]
    pub sessions: u32,
    /// Sessions closed and opened again per second, oldest first.
    #[arg(long, default_value_t = 0.0)]
    pub churn: f64,
    /// Subscribe each session to a topic of its own.
    #[arg(long)]
    pub subscribe: bool,
    #[command(flatten)]
    pub common: Common,
}

#[derive(Args, Clone, Debug)]
pub struct Load {
    /// Size of the payload in bytes (the first 16 hold time, source and sequence number).
    #[arg(long, default_value_t = 128)]
    pub payload: usize,
    /// Messages in flight per publisher or caller.
    #[arg(long, default_value_t = 1_024, conflicts_with = "rate")]
    pub window: u32,
    /// Messages per second of all publishers or callers together, sent at fixed times regardless of the
    /// router's speed; latency counts from the time a message was due.
    #[arg(long)]
    pub rate: Option<f64>,
    /// The target is a relay without WAMP: the same frames without a session.
    #[arg(long)]
    pub relay: bool,
    /// The target is a broker of this protocol, at --address. Calls and results use a pair of topics.
    #[arg(long, value_enum, requires = "address")]
    #[arg(conflicts_with_all = ["relay", "serializer", "transport", "authid", "protocol"])]
    pub peer: Option<PeerName>,
}

#[derive(Args, Clone, Debug)]
pub struct Common {
    /// [default: wamp, or what --url says]
    #[arg(long, value_enum)]
    pub protocol: Option<ProtocolName>,
    #[arg(long, value_enum, default_value_t = TransportName::Rawsocket)]
    pub transport: TransportName,
    #[arg(long, value_enum, default_value_t = SerializerName::Msgpack)]
    pub serializer: SerializerName,
    /// Where to connect: rs://host:port or ws://host:port/path, with TLS rss:// or wss://; for
    /// MQTT also mqtt:// or mqtts://. Sets --transport and --tls too.
    #[arg(long, conflicts_with_all = ["address", "transport"])]
    pub url: Option<String>,
    /// Encrypt the connections.
    #[arg(long)]
    pub tls: bool,
    /// PEM file with the authorities that may have signed the router's certificate.
    #[arg(long, value_name = "FILE", conflicts_with = "insecure")]
    pub ca: Option<PathBuf>,
    /// Accept any certificate.
    #[arg(long)]
    pub insecure: bool,
    /// Where to connect: host:port [default: 127.0.0.1:18082 for RawSocket, 127.0.0.1:18080 for WebSocket,
    /// 127.0.0.1:1883 for MQTT].
    #[arg(long)]
    pub address: Option<String>,
    /// Where subscribers and callees connect, if that is another node of the cluster: host:port.
    #[arg(long)]
    pub far_address: Option<String>,
    /// Pids of that node's processes, such as 71,72. Their CPU time is added to that of --router-pid.
    #[arg(long, requires = "far_address", value_delimiter = ',')]
    pub far_router_pid: Vec<u32>,
    #[arg(long, default_value = REALM)]
    pub realm: String,
    /// Log in as this user by the method trust, which a source of the realm must allow [default: anonymous].
    #[arg(long, value_name = "USER")]
    pub authid: Option<String>,
    /// Duration of the measurement, for example 10s or 500ms.
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    pub duration: Duration,
    /// Duration of the same load before the measurement.
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub warmup: Duration,
    /// Time without any arrival after which messages in flight count as lost.
    #[arg(long, default_value = "5s", value_parser = parse_duration)]
    pub patience: Duration,
    /// Number of threads, which share the topics, or the callees with their callers.
    #[arg(long, default_value_t = 1)]
    pub threads: u32,
    /// CPUs to pin the threads to, in order, for example 1 or 1,3.
    #[arg(long, value_delimiter = ',')]
    pub pin: Vec<usize>,
    /// Never sleep while waiting: lowers the latency of this program but uses a whole CPU per thread.
    #[arg(long)]
    pub spin: bool,
    /// Processes whose CPU time is reported: auto (all processes of the node at --admin), pids such as 71,72,
    /// or none. Memory is that of the data plane, or of the first pid. The default is auto, but without an
    /// answer the run continues.
    #[arg(long)]
    pub router_pid: Option<RouterPid>,
    /// The node's admin address, for --router-pid auto and for figures by core.
    #[arg(long, default_value = "127.0.0.1:18081")]
    pub admin: String,
    /// Also write the result as JSON to a file; with -, write JSON to standard output instead of the text.
    #[arg(long)]
    pub json: Option<String>,
    /// Add figures by core to the JSON, for loadgen report. The warm-up then takes at least 1.2s.
    #[arg(long, requires = "json")]
    pub by_core: bool,
    /// First part of all topics and procedures.
    #[arg(long, default_value = "loadgen")]
    pub prefix: String,
    /// Print no progress to standard error.
    #[arg(long, short)]
    pub quiet: bool,
    #[command(flatten)]
    pub mqtt: MqttOptions,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum ProtocolName {
    Wamp,
    Mqtt,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum PeerName {
    Nats,
    Mqtt,
    Redis,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum TransportName {
    #[value(alias = "tcp")]
    Rawsocket,
    Websocket,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum SerializerName {
    Json,
    Msgpack,
    Cbor,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RouterPid {
    Pids(Vec<u32>),
    Auto,
    None,
}

/// Invalid or contradictory options.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct OptionsError(pub String);

/// The validated target.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub framing: Framing,
    pub address: SocketAddr,
    /// The value of the HTTP Host header.
    pub host: String,
    pub path: String,
    pub tls: Option<TlsTarget>,
}

impl Cli {
    pub fn scenario(&self) -> Option<Scenario> {
        match &self.command {
            Some(Command::Run(scenario)) => Some(scenario.clone()),
            _ => None,
        }
    }
}

impl Scenario {
    /// Reads a command line of this program's own, such as `rpc --window 256`.
    pub fn of_line(line: &str, common: Common) -> Self {
        let cli = Cli::parse_from(["loadgen"].into_iter().chain(line.split(' ')));
        let mut scenario = cli.scenario().expect("the line names a scenario");
        *scenario.common_mut() = common;
        scenario
    }

    pub fn common_mut(&mut self) -> &mut Common {
        match self {
            Self::Pubsub(options) => &mut options.common,
            Self::Rpc(options) => &mut options.common,
            Self::Connect(options) => &mut options.common,
        }
    }
}

impl Common {
    pub fn is_mqtt(&self) -> bool {
        let by_url = self.url.as_ref().is_some_and(|url| url.starts_with("mqtt"));
        self.protocol.map_or(by_url, |protocol| protocol == ProtocolName::Mqtt)
    }

    /// Resolves the target address.
    ///
    /// # Errors
    /// The URL or address is not valid.
    pub fn endpoint(&self) -> Result<Endpoint, OptionsError> {
        let (framing, has_tls, host, path) = match &self.url {
            Some(url) => parse_url(url)?,
            None => {
                let (framing, standard) = match self.transport {
                    TransportName::Rawsocket if self.is_mqtt() => (Framing::RawSocket, "127.0.0.1:1883"),
                    TransportName::Rawsocket => (Framing::RawSocket, "127.0.0.1:18082"),
                    TransportName::Websocket => (Framing::WebSocket, "127.0.0.1:18080"),
                };
                let host = self.address.clone().unwrap_or_else(|| standard.into());
                (framing, false, host, if self.is_mqtt() { "/mqtt" } else { "/ws" }.into())
            }
        };
        let address = resolve(&host)?;
        let tls = match (self.tls || has_tls, &self.ca, self.insecure) {
            (false, None, false) => None,
            (true, None, false) => return Err(OptionsError("TLS needs --ca or --insecure".into())),
            (true, ca, _) => Some(TlsTarget::new(&host, ca.as_deref())?),
            (false, ..) => return Err(OptionsError("--ca and --insecure are for TLS: add --tls".into())),
        };
        Ok(Endpoint { framing, address, host, path, tls })
    }

    /// Resolves the address of the other node.
    ///
    /// # Errors
    /// The address is not valid.
    pub fn far(&self) -> Result<Option<SocketAddr>, OptionsError> {
        self.far_address.as_deref().map(resolve).transpose()
    }
}

fn resolve(host: &str) -> Result<SocketAddr, OptionsError> {
    let resolved = host.to_socket_addrs().map_err(|error| OptionsError(format!("{host}: {error}")))?;
    resolved
        .min_by_key(|address| !address.is_ipv4())
        .ok_or_else(|| OptionsError(format!("{host} has no address")))
}

/// The transport, whether it is encrypted, host with port, and path.
fn parse_url(url: &str) -> Result<(Framing, bool, String, String), OptionsError> {
    let wrong = || {
        OptionsError(format!(
            "--url {url}: must be rs://host:port or ws://host:port/path, or rss://, wss://, mqtt://, mqtts://"
        ))
    };
    let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
    let (host, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
    let (framing, has_tls) = match scheme {
        "rs" | "mqtt" => (Framing::RawSocket, false),
        "ws" => (Framing::WebSocket, false),
        "rss" | "mqtts" => (Framing::RawSocket, true),
        "wss" => (Framing::WebSocket, true),
        _ => return Err(wrong()),
    };
    host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).ok_or_else(wrong)?;
    Ok((framing, has_tls, host.into(), path.into()))
}

/// Parses `10s`, `500ms`, `2m` or a number of seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|character: char| !character.is_ascii_digit() && character != '.');
    let (number, unit) = text.split_at(digits.unwrap_or(text.len()));
    let number: f64 = number.parse().map_err(|_| format!("{text}: no number"))?;
    let seconds = match unit {
        "ms" => number / 1e3,
        "" | "s" => number,
        "m" => number * 60.0,
        "h" => number * 3_600.0,
        _ => return Err(format!("{text}: the unit must be ms, s, m or h")),
    };
    if seconds > DURATION_S_MAX {
        return Err(format!("{text}: must be at most a day"));
    }
    Ok(Duration::from_secs_f64(seconds))
}

pub const REALM: &str = "realm1";
const DURATION_S_MAX: f64 = 86_400.0;

impl From<SerializerName> for Serializer {
    fn from(name: SerializerName) -> Self {
        match name {
            SerializerName::Json => Self::Json,
            SerializerName::Msgpack => Self::MsgPack,
            SerializerName::Cbor => Self::Cbor,
        }
    }
}

impl std::str::FromStr for RouterPid {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "none" => Ok(Self::None),
            pids => {
                let pids: Result<_, _> = pids.split(',').map(str::parse).collect();
                pids.map(Self::Pids).map_err(|_| "must be a pid, a list of pids, auto or none".into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(std::iter::once(&"loadgen").chain(arguments))
    }

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Cli::command().debug_assert();
    }

    #[test]
    fn no_argument_is_a_valid_command_line() {
        let cli = parse(&[]).unwrap();
        assert!(cli.scenario().is_none());
        let endpoint = cli.default.endpoint().unwrap();
        assert_eq!((endpoint.framing, endpoint.address.port()), (Framing::RawSocket, 18_082));
        assert_eq!(parse(&["--duration", "250ms"]).unwrap().default.duration, Duration::from_millis(250));
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(parse_duration("1.5s"), Ok(Duration::from_millis(1_500)));
        assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_duration("3"), Ok(Duration::from_secs(3)));
        for wrong in ["", "s", "5 parsecs", "1e9", "99999h", "-1s"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn urls_name_transport_and_path() {
        let url = |url: &str| parse(&["pubsub", "--url", url]).unwrap();
        let endpoint = |cli: Cli| match cli.scenario() {
            Some(Scenario::Pubsub(options)) => options.common.endpoint(),
            other => panic!("{other:?}"),
        };
        let found = endpoint(url("ws://127.0.0.1:8080/a/b")).unwrap();
        assert_eq!(
            (found.framing, &*found.path, &*found.host),
            (Framing::WebSocket, "/a/b", "127.0.0.1:8080")
        );
        assert_eq!(endpoint(url("rs://127.0.0.1:1")).unwrap().framing, Framing::RawSocket);
        for wrong in ["http://127.0.0.1:1", "127.0.0.1:1", "ws://127.0.0.1/x", "rs://127.0.0.1:99999"] {
            assert!(endpoint(url(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn tls_needs_an_authority_or_none_at_all() {
        let endpoint = |arguments: &[&str]| parse(arguments).unwrap().default.endpoint();
        let insecure = ["--url", "wss://127.0.0.1:1/ws", "--insecure"];
        assert!(endpoint(&insecure).unwrap().tls.is_some());
        assert!(endpoint(&["--tls", "--insecure"]).unwrap().tls.is_some());
        for wrong in [&["--tls"][..], &["--insecure"], &["--url", "rss://127.0.0.1:1"]] {
            assert!(endpoint(wrong).is_err(), "{wrong:?}");
        }
        assert!(endpoint(&["--tls", "--ca", "/nonexistent"]).is_err());
    }

    #[test]
    fn a_window_and_a_rate_exclude_each_other() {
        assert!(parse(&["rpc", "--rate", "100", "--window", "5"]).is_err());
        assert!(parse(&["rpc", "--rate", "100"]).is_ok());
    }

    #[test]
    fn a_router_pid_is_a_number_or_a_word() {
        assert_eq!("12".parse(), Ok(RouterPid::Pids(vec![12])));
        assert_eq!("12,7".parse(), Ok(RouterPid::Pids(vec![12, 7])));
        assert_eq!("auto".parse(), Ok(RouterPid::Auto));
        assert!("x".parse::<RouterPid>().is_err());
    }
}
