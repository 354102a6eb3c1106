//! The goals for persistent MQTT sessions: QoS 1 with 128 bytes, beside NATS JetStream if `nats-server` is on
//! the `PATH`. Nothing is pinned. Data goes to the temporary folder, so `TMPDIR` chooses the disk.
//!
//! `cargo bench --bench durable -- [--rounds N] [--seconds S] [--only PART]`

mod jetstream;

use benchkit::loads::{Figure, Loadgen, Options, median, number};
use benchkit::servers::{Cpus, Result, signalbox};
use codec::mqtt::{Kind, Message, Packet, Qos, Reason, Version};
use jetstream::JetStream;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;
use testkit::console::operate;
use testkit::mqtt::{Client, persistent};
use testkit::node::signal;
use testkit::{Node, Setup};

type Part = fn(&Options) -> Result<()>;

const PARTS: [(&str, Part); 5] = [
    ("one node", one_node),
    ("one at a time", one_at_a_time),
    ("three nodes", three_nodes),
    ("faults", faults),
    ("backlog", backlog),
];
const PAIRS: &str =
    "pubsub --protocol mqtt --qos 1 --lasting -P 100 -S 100 -T 100 --window 32 --patience=30s";
const IN_FLIGHT: usize = 100 * 32;
const PAYLOAD: [u8; 128] = [7; 128];

fn main() -> ExitCode {
    let run = || -> Result<()> {
        let options = Options::parse(&std::env::args().skip(1).collect::<Vec<_>>())?;
        for (name, part) in PARTS.iter().filter(|(name, _)| name.contains(&options.only)) {
            println!("{name}");
            part(&options)?;
        }
        Ok(())
    };
    run().inspect_err(|error| eprintln!("durable: {error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn one_node(options: &Options) -> Result<()> {
    let (node, mut figures) = (Node::with(setup("")?), [const { Vec::new() }; 3]);
    for _ in 0..options.rounds {
        let totals = || -> Result<_> {
            Ok((
                of_process(node.control_pid(), "io", "write_bytes:")?,
                node.metric("signalbox_mqtt_deposited_total"),
            ))
        };
        let (before, report, after) = (totals()?, pairs(&node, None, options)?, totals()?);
        figures[0].push(Figure::PerCpuSecond.of(&report)?);
        figures[1].push(number(&report, "/delivered")? / options.seconds);
        figures[2].push((after.0 - before.0) / (after.1 - before.1));
    }
    let [by_cpu, by_clock, bytes] = figures.map(|figures| median(&figures));
    println!("  {by_cpu:.0} per CPU-second of all processes (goal 250000), {by_clock:.0} a second");
    println!("  {bytes:.0} bytes written for each (goal 400)");
    Ok(())
}

fn one_at_a_time(options: &Options) -> Result<()> {
    let node = Node::with(setup("")?);
    let mut publisher = publisher_to_absent_session(&node);
    let own = || {
        let (began, mut count) = (Instant::now(), 0.0);
        while began.elapsed().as_secs_f64() < options.seconds {
            count += f64::from(u8::from(publisher.publish("t", PAYLOAD, Qos::One) == Reason::SUCCESS));
        }
        Ok(count / options.seconds)
    };
    compare(options, own, JetStream::start(1)?, 1)
}

/// Signalbox also delivers each message and stores its acknowledgement. JetStream only stores it.
fn three_nodes(options: &Options) -> Result<()> {
    let cluster = Cluster::start_with(3, &setup("")?);
    let own = || {
        Ok(number(&pairs(&cluster.nodes[0], Some(&cluster.nodes[1]), options)?, "/delivered")?
            / options.seconds)
    };
    compare(options, own, JetStream::start(3)?, IN_FLIGHT)
}

fn compare(
    options: &Options,
    mut own: impl FnMut() -> Result<f64>,
    mut peer: Option<JetStream>,
    window: usize,
) -> Result<()> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        ours.push(own()?);
        theirs.extend(peer.as_mut().map(|peer| peer.publish(&PAYLOAD, window, options.seconds)).transpose()?);
    }
    println!("  {:.0} a second", median(&ours));
    if theirs.is_empty() {
        println!("skipped durable, JetStream: nats-server is not on the PATH");
    } else {
        println!("  {:.0} a second for JetStream with sync_interval: always", median(&theirs));
    }
    Ok(())
}

fn faults(options: &Options) -> Result<()> {
    for (role, is_leader) in [("leader", true), ("follower", false)] {
        for (fault, number) in [("killed", libc::SIGKILL), ("paused", libc::SIGSTOP)] {
            let waits =
                (0..options.rounds).map(|_| longest_wait(is_leader, number)).collect::<Result<Vec<_>>>()?;
            println!("  the {role} is {fault}: the longest wait for PUBACK is {:.3} s", median(&waits));
        }
    }
    Ok(())
}

fn longest_wait(is_leader: bool, fault: libc::c_int) -> Result<f64> {
    let cluster = Cluster::start_with(3, &setup("[partitions]\ncount = 1")?);
    publisher_to_absent_session(&cluster.nodes[0]);
    let leads = |node: &Node| {
        let list = operate(node, "GET /partitions", &Value::Null);
        list["partitions"][0]["leader"] == list["node"]
    };
    let at = cluster.nodes.iter().position(|node| leads(node) == is_leader).ok_or("no leader")?;
    let pids = [cluster.nodes[at].control_pid(), cluster.nodes[at].data_pid().ok_or("no data plane")?];
    let mut publisher = Client::connect(mqtt(&cluster.nodes[(at + 1) % 3]), Version::V5, "publisher");
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    pids.iter().for_each(|pid| signal(*pid, fault));
    while began.elapsed() < Duration::from_secs(6) {
        let sent = Instant::now();
        if publisher.publish("t", PAYLOAD, Qos::One) != Reason::SUCCESS {
            return Err("a message was refused".into());
        }
        longest = longest.max(sent.elapsed());
    }
    pids.iter().filter(|_| fault == libc::SIGSTOP).for_each(|pid| signal(*pid, libc::SIGCONT));
    Ok(longest.as_secs_f64())
}

fn backlog(_: &Options) -> Result<()> {
    const SESSIONS: usize = 1_024;
    let mut node = Node::with(setup("[mqtt]\nstored_bytes_max = \"8GiB\"")?);
    for session in (0..SESSIONS).map(|session| session.to_string()) {
        Client::connect_with(mqtt(&node), persistent(Version::V5, &session)).0.subscribe(&session, Qos::One);
    }
    let (mut publisher, began) = (Client::connect(mqtt(&node), Version::V311, "publisher"), Instant::now());
    for _ in 0..4_096 {
        for id in 1..=SESSIONS as u16 {
            publisher.send(&Packet::Publish(Message {
                id,
                ..Message::new((id - 1).to_string(), [7; 1_024], Qos::One)
            }));
        }
        (1..=SESSIONS as u16).for_each(|id| _ = publisher.wait_for_ack(Kind::Puback, id));
    }
    let mebibytes = |node: &Node| of_process(node.control_pid(), "status", "VmHWM:").map(|it| it / 1_024.0);
    let (queued, seconds) = (node.metric("signalbox_mqtt_queued_messages"), began.elapsed().as_secs_f64());
    let on_disk = node.metric("signalbox_partition_log_bytes") / f64::from(1 << 30);
    println!("  {queued} messages of 1 KiB in {seconds:.0} s take {on_disk:.1} GiB of disk");
    println!("  the control plane had {:.0} MiB at most (goal 256)", mebibytes(&node)?);
    node.terminate();
    node.wait();
    let began = Instant::now();
    node.start_control();
    node.wait_ready();
    Client::connect_with(mqtt(&node), persistent(Version::V5, "0")).0.message();
    println!(
        "  it delivers {:.1} s after a start (goal 3), with {:.0} MiB",
        began.elapsed().as_secs_f64(),
        mebibytes(&node)?
    );
    Ok(())
}

/// Publishers are on `near`, and subscribers on `far` if that is given.
fn pairs(near: &Node, far: Option<&Node>, options: &Options) -> Result<Value> {
    let admin = near.admin().ok_or("no admin address")?;
    let extra: Vec<_> = far
        .map(|far| format!("--far-address={}", mqtt(far)))
        .into_iter()
        .chain([format!("--admin={admin}")])
        .collect();
    Loadgen::on(Cpus::allowed()?.load).run(
        &Vec::from_iter(PAIRS.split(' ')),
        mqtt(near),
        &extra,
        options.seconds,
    )
}

fn publisher_to_absent_session(node: &Node) -> Client {
    let (mut subscriber, _) = Client::connect_with(mqtt(node), persistent(Version::V5, "absent"));
    subscriber.subscribe("t", Qos::One);
    subscriber.disconnect();
    Client::connect(mqtt(node), Version::V5, "publisher")
}

/// One shard.
fn setup(tables: &str) -> Result<Setup> {
    let tables = format!("[[listener]]\ntransport = \"mqtt\"\naddress = \"127.0.0.1:0\"\n{tables}");
    Ok(Setup {
        binary: signalbox().canonicalize()?,
        cores: Cpus::allowed()?.server.to_string(),
        ..Setup::tables(&tables)
    })
}

fn mqtt(node: &Node) -> SocketAddr {
    let status = node.status();
    let mut listeners = status["data_plane"]["listeners"].as_array().into_iter().flatten();
    let address =
        listeners.find(|it| it["transport"] == "mqtt").and_then(|it| it["address"].as_str()?.parse().ok());
    address.expect("the node has an MQTT listener")
}

fn of_process(pid: u32, file: &str, name: &str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    Ok(text.split_whitespace().skip_while(|word| *word != name).nth(1).ok_or(name)?.parse()?)
}
