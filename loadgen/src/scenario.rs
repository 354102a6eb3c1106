//! Divides the work of a run among the threads.

use crate::blob::{PAYLOAD_BYTES_MAX, SOURCES_MAX, STAMP_BYTES};
use crate::client::Setup;
use crate::connections::{Connections, RelayRole};
use crate::idle::Idle;
use crate::io::{SOURCE_CONNECTIONS_MAX, Target};
use crate::options::{
    Common, ConnectOptions, Endpoint, Load, OptionsError, PeerName, PubSubOptions, RpcOptions,
};
use crate::pubsub::PubSub;
use crate::rpc::Rpc;
use crate::run::Part;
use crate::senders::{Pace, Plan, Side};
use crate::topics::Below;
use codec::transport::Framing;
use std::net::{IpAddr, Ipv4Addr};

/// Creates the parts of a `pubsub` run.
///
/// # Errors
/// The options are not valid together.
pub fn pubsub(options: &PubSubOptions, endpoint: &Endpoint) -> Result<Vec<Part<PubSub>>, OptionsError> {
    let (publishers, subscribers, topics) = (options.publishers, options.subscribers, options.topics);
    check_load(&options.load, endpoint)?;
    let connections = Connections::new(endpoint, &options.common, Some(&options.load))?;
    if connections.is_bare() && (options.acknowledge || options.publisher_serializer.is_some()) {
        return refuse("--acknowledge and --publisher-serializer are for WAMP; MQTT has --qos");
    }
    check_count("topics", topics)?;
    check_count("publishers", publishers)?;
    let topics_each = options.topics_each;
    if topics_each.is_some_and(|count| !(1..=OWN_TOPICS_MAX / publishers).contains(&count)) {
        return refuse(format!("--topics-each must be at least 1, and at most {OWN_TOPICS_MAX} in all"));
    }
    if topics_each.is_some() && options.load.peer == Some(PeerName::Redis) {
        return refuse("--topics-each is for WAMP, MQTT and NATS");
    }
    if options.load.relay && (publishers > topics || topics > 1 << 16 || options.acknowledge) {
        return refuse("--relay allows one publisher per topic, 65536 topics and no acknowledgements");
    }
    if options.load.rate.is_none() && !options.acknowledge && publishers.min(topics) > subscribers.min(topics)
    {
        return refuse("every published topic needs a subscriber, unless --rate or --acknowledge is used");
    }
    let subscriber_serializer = options.common.serializer.into();
    let publisher_serializer = options.publisher_serializer.unwrap_or(options.common.serializer).into();
    let threads = options.common.threads.clamp(1, topics);
    let part = |thread: u32| {
        let side = |total, serializer| Side {
            here: (0..total).filter(|index| index % topics % threads == thread).collect(),
            total,
            serializer,
        };
        let sides = [side(subscribers, subscriber_serializer), side(publishers, publisher_serializer)];
        let plan = Plan { topics_each, ..plan(topics, sides, &options.common, &options.load, &connections) };
        let subscriber = |index: &u32| {
            let (setup, below) = match topics_each {
                Some(_) => (Setup::SubscribePrefix { prefix: plan.topic(*index) + "." }, Below::All),
                None => (Setup::Subscribe { topic: plan.topic(*index) }, Below::Nothing),
            };
            connections.plan_below(subscriber_serializer, setup, RelayRole::Sink, index % topics, below)
        };
        let publisher = |index: &u32| {
            let below = topics_each.map_or(Below::Nothing, |count| Below::Own { publisher: *index, count });
            connections.plan_below(
                publisher_serializer,
                Setup::Nothing,
                RelayRole::Source,
                index % topics,
                below,
            )
        };
        let plans = plan.receivers.here.iter().map(subscriber).chain(plan.senders.here.iter().map(publisher));
        Part { plans: plans.collect(), workload: PubSub::new(plan, options.acknowledge) }
    };
    Ok((0..threads).map(part).collect())
}

/// Creates the parts of an `rpc` run.
///
/// # Errors
/// The options are not valid together.
pub fn rpc(options: &RpcOptions, endpoint: &Endpoint) -> Result<Vec<Part<Rpc>>, OptionsError> {
    let (callers, callees) = (options.callers, options.callees);
    let procedures = options.procedures.unwrap_or(callees);
    check_load(&options.load, endpoint)?;
    let connections = Connections::new(endpoint, &options.common, Some(&options.load))?;
    if connections.is_bare() && options.callee_serializer.is_some() {
        return refuse("--callee-serializer is for WAMP");
    }
    check_count("callers", callers)?;
    check_count("callees", callees)?;
    if procedures < callees {
        return refuse(
            "every callee needs a procedure of its own: --procedures must not be less than --callees",
        );
    }
    if options.load.relay && (callers != callees || callers != procedures || callers > 1 << 16) {
        return refuse("--relay needs equal numbers of callers, callees and procedures, at most 65536");
    }
    if connections.is_bare() && (callers != callees || callers != procedures) {
        return refuse("--peer and MQTT need equal numbers of callers, callees and procedures");
    }
    if options.load.peer == Some(PeerName::Redis) {
        return refuse("--peer redis has no calls: a connection that subscribes cannot publish");
    }
    let caller_serializer = options.common.serializer.into();
    let callee_serializer = options.callee_serializer.unwrap_or(options.common.serializer).into();
    let threads = options.common.threads.clamp(1, callees);
    let part = |thread: u32| {
        let side = |total, serializer| {
            let is_here = |index: &u32| index % procedures % callees % threads == thread;
            Side { here: (0..total).filter(is_here).collect(), total, serializer }
        };
        let sides = [side(callees, callee_serializer), side(callers, caller_serializer)];
        let plan = plan(procedures, sides, &options.common, &options.load, &connections);
        let callee = |index: &u32| {
            let setup = Setup::Register { procedures: plan.procedures_of(*index) };
            connections.plan(callee_serializer, setup, RelayRole::Both, *index)
        };
        let caller = |index: &u32| {
            connections.plan(caller_serializer, Setup::Nothing, RelayRole::Both, index % procedures)
        };
        let plans = plan.receivers.here.iter().map(callee).chain(plan.senders.here.iter().map(caller));
        Part { plans: plans.collect(), workload: Rpc::new(plan) }
    };
    Ok((0..threads).map(part).collect())
}

/// Creates the parts of a `connect` run.
///
/// # Errors
/// The options are not valid together.
pub fn connect(options: &ConnectOptions, endpoint: &Endpoint) -> Result<Vec<Part<Idle>>, OptionsError> {
    check_count("sessions", options.sessions)?;
    if !(0.0..=RATE_MAX).contains(&options.churn) {
        return refuse("--churn must be zero or a number of sessions per second");
    }
    let serializer = options.common.serializer.into();
    let connections = Connections::new(endpoint, &options.common, None)?;
    let threads = options.common.threads.clamp(1, options.sessions);
    let part = |thread: u32| {
        let mine: Vec<u32> = (thread..options.sessions).step_by(threads as usize).collect();
        let session = |index: &u32| {
            let topic = format!("{}.idle.{index}", options.common.prefix);
            let setup = if options.subscribe { Setup::Subscribe { topic } } else { Setup::Nothing };
            connections.plan(serializer, setup, RelayRole::Sink, *index)
        };
        let churn_rate = options.churn * mine.len() as f64 / f64::from(options.sessions);
        let plans = mine.iter().map(session).collect();
        Part { workload: Idle::new(mine.len(), serializer, churn_rate), plans }
    };
    Ok((0..threads).map(part).collect())
}

/// Where to open `connections` connections. Raises the limit of open files if necessary.
///
/// # Errors
/// The limit of open files or ports is too low.
pub fn target(connections: usize, endpoint: &Endpoint) -> Result<Target, OptionsError> {
    ensure_descriptors(connections as u64 + DESCRIPTORS_SPARE)?;
    let mut sources = Vec::new();
    if connections > SOURCE_CONNECTIONS_MAX {
        if !matches!(endpoint.address.ip(), IpAddr::V4(address) if address.is_loopback()) {
            return refuse(format!(
                "more than {SOURCE_CONNECTIONS_MAX} connections only work to addresses in 127.0.0.0/8"
            ));
        }
        // One address per block of connections, starting with 127.0.0.2.
        let blocks = connections.div_ceil(SOURCE_CONNECTIONS_MAX) as u32;
        sources =
            (0..blocks).map(|block| Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + 1 + block)).collect();
    }
    let (address, tls) = (endpoint.address, endpoint.tls.clone());
    Ok(Target { address, tls, sources, connections_before: 0 })
}

fn ensure_descriptors(needed: u64) -> Result<(), OptionsError> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    if limit.maximum.is_none_or(|maximum| maximum >= needed)
        && setrlimit(Resource::Nofile, Rlimit { current: Some(needed), maximum: limit.maximum }).is_ok()
    {
        return Ok(());
    }
    let maximum = limit.maximum.map_or("unlimited".into(), |maximum| maximum.to_string());
    refuse(format!(
        "{needed} open files are needed, but the limit is {maximum}: raise it (ulimit -n) or ask for fewer"
    ))
}

fn plan(uris: u32, sides: [Side; 2], common: &Common, load: &Load, connections: &Connections<'_>) -> Plan {
    let [receivers, senders] = sides;
    let (prefix, pace) = (common.prefix.clone(), pace(load, senders.here.len(), senders.total));
    let (payload_bytes, relay, peer) = (load.payload, load.relay, connections.is_bare());
    Plan { uris, prefix, topics_each: None, receivers, senders, payload_bytes, pace, relay, peer }
}

fn pace(load: &Load, mine: usize, all: u32) -> Pace {
    load.rate.map_or(Pace::Window(load.window), |rate| Pace::Rate(rate * mine as f64 / f64::from(all)))
}

/// # Errors
/// No message can have a payload of this size.
pub fn check_payload(bytes: usize) -> Result<(), OptionsError> {
    if !(STAMP_BYTES..=PAYLOAD_BYTES_MAX).contains(&bytes) {
        return refuse(format!("--payload must be from {STAMP_BYTES} to {PAYLOAD_BYTES_MAX}"));
    }
    Ok(())
}

fn check_load(load: &Load, endpoint: &Endpoint) -> Result<(), OptionsError> {
    check_payload(load.payload)?;
    if !(1..=WINDOW_MAX).contains(&load.window) {
        return refuse(format!("--window must be from 1 to {WINDOW_MAX}"));
    }
    if load.rate.is_some_and(|rate| !(rate > 0.0 && rate <= RATE_MAX)) {
        return refuse(format!("--rate must be more than 0 and at most {RATE_MAX}"));
    }
    if load.relay && endpoint.framing != Framing::RawSocket {
        return refuse("--relay works with RawSocket frames only");
    }
    Ok(())
}

fn check_count(name: &str, count: u32) -> Result<(), OptionsError> {
    if !(1..=SOURCES_MAX as u32).contains(&count) {
        return refuse(format!("--{name} must be from 1 to {SOURCES_MAX}"));
    }
    Ok(())
}

fn refuse<T>(why: impl Into<String>) -> Result<T, OptionsError> {
    Err(OptionsError(why.into()))
}

pub fn connections<W>(parts: &[Part<W>]) -> usize {
    parts.iter().map(|part| part.plans.len()).sum()
}

/// Explains why fewer threads are used than requested.
pub fn thread_note(common: &Common, parts: usize) -> Option<String> {
    let asked = common.threads as usize;
    (asked > parts)
        .then(|| format!("{parts} of {asked} threads are used: the work cannot be divided further"))
}

const WINDOW_MAX: u32 = 1 << 24;
/// Of all publishers together. For MQTT, each is a string in memory.
const OWN_TOPICS_MAX: u32 = 10_000_000;
const RATE_MAX: f64 = 1e9;
/// Descriptors reserved for purposes other than connections.
const DESCRIPTORS_SPARE: u64 = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{ClientPlan, Opening};
    use crate::options::{Cli, Scenario};
    use clap::Parser;

    fn endpoint() -> Endpoint {
        Endpoint {
            framing: Framing::RawSocket,
            address: "127.0.0.1:1".parse().unwrap(),
            host: "h".into(),
            path: "/".into(),
            tls: None,
        }
    }

    fn scenario(line: &str) -> Scenario {
        Cli::try_parse_from(std::iter::once("loadgen").chain(line.split(' '))).unwrap().scenario().unwrap()
    }

    fn pubsub_parts(line: &str) -> Result<Vec<Part<PubSub>>, OptionsError> {
        let Scenario::Pubsub(options) = scenario(line) else { panic!() };
        pubsub(&options, &endpoint())
    }

    fn rpc_parts(line: &str) -> Result<Vec<Part<Rpc>>, OptionsError> {
        let Scenario::Rpc(options) = scenario(line) else { panic!() };
        rpc(&options, &endpoint())
    }

    #[test]
    fn topics_are_not_split_between_threads() {
        let parts = pubsub_parts("pubsub -P 5 -S 7 -T 3 --threads 2").unwrap();
        let topics = |part: &Part<PubSub>| {
            let topic = |plan: &ClientPlan| match &plan.opening {
                Opening::Session { setup: Setup::Subscribe { topic }, .. } => Some(topic.clone()),
                _ => None,
            };
            part.plans.iter().filter_map(topic).collect::<Vec<_>>()
        };
        assert_eq!(topics(&parts[1]), ["loadgen.topic.1", "loadgen.topic.1"]);
        assert_eq!(topics(&parts[0]).len(), 5);
        assert_eq!(connections(&parts), 12);
    }

    #[test]
    fn one_wildcard_covers_the_topics_of_a_group_in_every_protocol() {
        for (protocol, wildcard, topic) in [
            ("--protocol wamp", "prefix: \"loadgen.topic.1.\"", "Nothing"),
            ("--protocol mqtt", "[\"loadgen/x/topic1/#\"]", "\"loadgen/x/topic1/3/19\"]"),
            ("--peer nats --address 127.0.0.1:1", "\"loadgen.topic.1.>\"", "count: 20"),
        ] {
            let parts = pubsub_parts(&format!("pubsub -P 4 -S 2 -T 2 --topics-each 20 {protocol}")).unwrap();
            let [subscriber, publisher] = [1, 5].map(|index| format!("{:?}", parts[0].plans[index]));
            assert!(subscriber.contains(wildcard) && publisher.contains(topic), "{subscriber}\n{publisher}");
        }
    }

    #[test]
    fn more_threads_than_topics_are_not_used() {
        let parts = pubsub_parts("pubsub --threads 4").unwrap();
        assert_eq!(parts.len(), 1);
        let Scenario::Pubsub(options) = scenario("pubsub --threads 4") else { panic!() };
        assert!(thread_note(&options.common, parts.len()).unwrap().starts_with("1 of 4 threads"));
    }

    #[test]
    fn invalid_loads_are_errors() {
        for wrong in [
            "pubsub -P 2 -S 1 -T 2",
            "pubsub -T 0",
            "pubsub --topics-each 0",
            "pubsub -P 1000 --topics-each 10001",
            "pubsub --topics-each 2 --peer redis --address 127.0.0.1:1",
            "pubsub --payload 15",
            "pubsub --payload 16777216",
            "pubsub --window 0",
            "pubsub --rate 0",
            "pubsub --rate NaN",
            "pubsub --relay -P 2",
            "pubsub --qos 1",
            "pubsub --protocol mqtt --acknowledge",
            "pubsub --protocol mqtt --serializer json",
            "pubsub --protocol mqtt --prefix a/#",
            "pubsub --protocol mqtt --lasting --mqtt-version 3.1.1",
            "pubsub --relay --acknowledge",
        ] {
            assert!(pubsub_parts(wrong).is_err(), "{wrong}");
        }
        assert!(pubsub_parts("pubsub -P 2 -S 1 -T 2 --rate 10").is_ok());
        for wrong in ["rpc -E 2 -R 1", "rpc -C 2 --relay", "rpc -C 0"] {
            assert!(rpc_parts(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn relay_connections_start_with_role_and_group() {
        let parts = pubsub_parts("pubsub -P 300 -S 300 -T 300 --relay").unwrap();
        let last = |index: usize| match parts[0].plans[index].opening {
            Opening::Relay { preamble } => preamble,
            ref other => panic!("{other:?}"),
        };
        assert_eq!(last(299), *b"RLY1\0\0\x2b\x01");
        assert_eq!(last(599), *b"RLY1\x01\0\x2b\x01");
        let parts = rpc_parts("rpc --relay").unwrap();
        assert!(
            parts[0].plans.iter().all(|plan| plan.opening == Opening::Relay { preamble: *b"RLY1\x02\0\0\0" })
        );
    }

    #[test]
    fn rates_are_divided_among_threads() {
        let options = Load { payload: 128, window: 1, rate: Some(100.0), relay: false, peer: None };
        assert_eq!(pace(&options, 1, 4), Pace::Rate(25.0));
    }

    #[test]
    fn the_limit_of_open_files_is_checked() {
        let error = ensure_descriptors(u64::MAX).unwrap_err();
        assert!(error.0.contains("ulimit -n"), "{error}");
    }
}
