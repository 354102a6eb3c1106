//! Loads with many topics and wildcard subscribers, on one core, two cores and two nodes: WAMP and MQTT
//! beside NATS.

use crate::{Settings, cell};
use benchkit::loads::{Figure, Loadgen, median};
use benchkit::servers::{Cpus, Result, START_TIME, Server, signalbox};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;
use testkit::cluster::{free_ports, key_file};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    OneCore,
    /// The load shares them.
    TwoCores,
    /// Both on one core, with the senders on one node and the receivers on the other.
    TwoNodes,
}

/// Name, options of the load generator, layout, and the least ratio to NATS.
type Row = (&'static str, &'static str, Layout, f64);

const PAIRS: &str = "pubsub -P 16 -S 16 -T 16 --topics-each 100 --window 256";
const FAN_OUT: &str = "pubsub -P 4 -S 200 --topics-each 100 --window 16";
const DEVICES: &str = "pubsub -P 1000 -S 2 --topics-each 20 --window 1";
const CALLS: &str = "rpc -C 16 -E 16 --window 64";
const ROWS: [Row; 9] = [
    ("pairs", PAIRS, Layout::OneCore, 4.0),
    ("fan-out", FAN_OUT, Layout::OneCore, 4.0),
    ("devices", DEVICES, Layout::OneCore, 4.0),
    ("calls", CALLS, Layout::OneCore, 6.3),
    ("pairs", PAIRS, Layout::TwoCores, 3.5),
    ("fan-out", FAN_OUT, Layout::TwoCores, 3.5),
    ("devices", DEVICES, Layout::TwoCores, 2.5),
    ("calls", CALLS, Layout::TwoCores, 5.0),
    ("pairs", PAIRS, Layout::TwoNodes, 5.0),
];

/// The columns of the figures. "0" marks the baseline.
const TARGETS: [&str; 5] = ["WAMP", "MQTT", "NATS", "WAMP 0", "MQTT 0"];
/// The columns of the ratios. The goals apply to the first two.
const RATIOS: [(&str, &str); 4] =
    [("WAMP", "NATS"), ("MQTT", "NATS"), ("WAMP", "WAMP 0"), ("MQTT", "MQTT 0")];

pub fn names() -> impl Iterator<Item = String> {
    ROWS.iter().map(name)
}

fn name((load, _, layout, _): &Row) -> String {
    let layout = match layout {
        Layout::OneCore => "1 core",
        Layout::TwoCores => "2 cores",
        Layout::TwoNodes => "2 nodes",
    };
    format!("{load} on {layout}")
}

pub fn run(settings: &Settings) -> Result<()> {
    let (options, Cpus { server, load }) = (&settings.options, settings.cpus);
    let rows: Vec<_> = ROWS.iter().filter(|row| name(row).contains(&options.only)).collect();
    if rows.is_empty() {
        return Ok(());
    }
    println!("\nservers on CPU {server}, with 2 cores also on CPU {load}; load on CPU {load}");
    println!("128 B; medians of {} rounds of {} s; 0 is the baseline", options.rounds, options.seconds);
    println!("\nmillion deliveries per CPU-second\n{}", line("load", TARGETS.map(String::from)));
    let mut ratios = vec![line("load", RATIOS.map(|(ours, of)| format!("{ours}/{of}"))) + "  goal"];
    for rows in rows.chunk_by(|one, two| one.2 == two.2) {
        let layout = rows[0].2;
        if layout == Layout::TwoCores && server == load {
            println!("skipped side_by_side, 2 cores: only one CPU is allowed");
            continue;
        }
        let stage = Stage::start(settings, layout)?;
        for row in rows {
            let figures = stage.rounds(row.1)?;
            let millions =
                |target| Some(figures.of(target)).filter(|of| !of.is_empty()).map(|of| median(of) / 1e6);
            println!("{}", line(&name(row), TARGETS.map(|target| cell(millions(target), 3))));
            ratios.push(figures.ratios(row));
        }
    }
    println!("\nratios\n{}", ratios.join("\n"));
    Ok(())
}

/// A few messages to changing topics, in each protocol.
pub fn smoke(settings: &Settings) -> Result<()> {
    Stage::start(settings, Layout::TwoCores)?.rounds("pubsub -P 4 -S 4 -T 2 --topics-each 12 --window 16")?;
    println!("side_by_side: no message to changing topics was lost");
    Ok(())
}

/// The servers of one layout.
struct Stage<'a> {
    settings: &'a Settings,
    layout: Layout,
    targets: Vec<Target>,
    servers: Vec<Server>,
    /// They hold the cluster keys.
    folders: Vec<tempfile::TempDir>,
}

/// One protocol of a server or of a cluster.
struct Target {
    name: &'static str,
    address: SocketAddr,
    extra: Vec<String>,
}

/// The figure of each round, by target.
struct Figures(Vec<(&'static str, Vec<f64>)>);

impl<'a> Stage<'a> {
    fn start(settings: &'a Settings, layout: Layout) -> Result<Self> {
        let mut stage =
            Self { settings, layout, targets: Vec::new(), servers: Vec::new(), folders: Vec::new() };
        stage.add_signalbox(&signalbox(), ["WAMP", "MQTT"])?;
        stage.add_nats()?;
        if let Some(baseline) = &settings.baseline {
            stage.add_signalbox(baseline, ["WAMP 0", "MQTT 0"])?;
        }
        if layout == Layout::TwoNodes {
            stage.targets.iter().try_for_each(|target| stage.await_cluster(target))?;
        }
        Ok(stage)
    }

    fn cores(&self) -> Vec<u32> {
        let Cpus { server, load } = self.settings.cpus;
        if self.layout == Layout::TwoCores && server != load { vec![server, load] } else { vec![server] }
    }

    /// An address for each node.
    fn free_addresses(&self) -> Vec<SocketAddr> {
        let ports = free_ports(if self.layout == Layout::TwoNodes { 2 } else { 1 });
        ports.into_iter().map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect()
    }

    fn add_signalbox(&mut self, binary: &Path, [wamp, mqtt]: [&'static str; 2]) -> Result<()> {
        let (listeners, links, folder) = (self.free_addresses(), self.free_addresses(), tempfile::tempdir()?);
        let (keys, mut nodes) = (key_file(folder.path()), Vec::new());
        for (listener, link) in listeners.iter().zip(&links) {
            let mut tables = format!("[[listener]]\ntransport = \"mqtt\"\naddress = \"{listener}\"\n");
            if let [first, second] = links[..] {
                tables += &format!(
                    "[cluster]\ndiscovery = \"static\"\nkey_file = {keys:?}\naddress = \"{link}\"\n\
                     seeds = [\"{first}\", \"{second}\"]\njoin_wait = \"500ms\"\n\
                     [relay]\naddress = \"127.0.0.1:0\"\n"
                );
            }
            let cpus = (&self.cores()[..], self.settings.cpus.load);
            nodes.push(Server::node_with("rawsocket", wamp, binary, cpus, &tables)?);
        }
        self.targets.push(Target::new(wamp, &nodes, None));
        let mut target = Target::new(mqtt, &nodes, Some(&listeners));
        target.extra.push("--protocol=mqtt".into());
        self.targets.push(target);
        self.servers.extend(nodes);
        self.folders.push(folder);
        Ok(())
    }

    fn add_nats(&mut self) -> Result<()> {
        let Some((peer, program)) = self.settings.peers.iter().find(|(peer, _)| peer.name == "nats") else {
            return Ok(());
        };
        let (links, mut nodes) = (self.free_addresses(), Vec::new());
        for link in &links {
            let other = links.iter().find(|other| *other != link);
            let cluster = other
                .map(|other| format!("--cluster_name bench --cluster nats://{link} --routes nats://{other}"));
            let arguments: Vec<_> =
                cluster.unwrap_or_default().split_whitespace().map(String::from).collect();
            nodes.push(peer.start_with(program, self.cores(), &arguments)?);
        }
        self.targets.push(Target::new("NATS", &nodes, None));
        self.servers.extend(nodes);
        Ok(())
    }

    /// Waits until a message gets from one node to the other.
    fn await_cluster(&self, target: &Target) -> Result<()> {
        let (loadgen, began) = (Loadgen::on(self.settings.cpus.load), Instant::now());
        loop {
            match loadgen.run(&["pubsub", "--window=1", "--patience=1s"], target.address, &target.extra, 0.1)
            {
                Ok(_) => return Ok(()),
                Err(why) if began.elapsed() > START_TIME => {
                    return Err(format!("{}: {why}", target.name).into());
                }
                Err(_) => {}
            }
        }
    }

    /// Every round starts with another target.
    fn rounds(&self, load: &str) -> Result<Figures> {
        // MQTT has no calls.
        let runs = |target: &&Target| load != CALLS || !target.name.starts_with("MQTT");
        let targets: Vec<_> = self.targets.iter().filter(runs).collect();
        let mut figures: Vec<_> = targets.iter().map(|target| (target.name, Vec::new())).collect();
        for round in 0..self.settings.options.rounds {
            for (index, target) in targets.iter().enumerate().cycle().skip(round).take(targets.len()) {
                figures[index]
                    .1
                    .push(self.measure(load, target).map_err(|why| format!("{}: {why}", target.name))?);
            }
        }
        Ok(Figures(figures))
    }

    fn measure(&self, load: &str, target: &Target) -> Result<f64> {
        let Settings { is_measured, options, cpus, .. } = self.settings;
        let spin = (*is_measured && self.layout != Layout::TwoCores).then_some("--spin");
        let arguments: Vec<_> = load.split(' ').chain(["--patience=30s"]).chain(spin).collect();
        let report =
            Loadgen::on(cpus.load).run(&arguments, target.address, &target.extra, options.seconds)?;
        if *is_measured && report["delivered"] == 0 {
            return Err("nothing arrived within the measurement: raise --seconds".into());
        }
        Figure::PerCpuSecond.of(&report)
    }
}

impl Target {
    /// Clients connect to `listeners`, or else to the nodes' own addresses. Receivers use the second node.
    fn new(name: &'static str, nodes: &[Server], listeners: Option<&[SocketAddr]>) -> Self {
        let address = |index: usize| listeners.map_or(nodes[index].address, |listeners| listeners[index]);
        let mut extra = nodes[0].extra.clone();
        if let Some(far) = nodes.get(1) {
            extra.push(format!("--far-address={}", address(1)));
            extra.extend(far.pids.iter().map(|pid| format!("--far-router-pid={pid}")));
        }
        Self { name, address: address(0), extra }
    }
}

impl Figures {
    /// Empty if the target did not run.
    fn of(&self, target: &str) -> &[f64] {
        self.0.iter().find(|(name, _)| *name == target).map_or(&[], |(_, figures)| figures)
    }

    /// Uses the medians of each round's ratios, because the machine's speed drifts between rounds.
    fn ratios(&self, row: &Row) -> String {
        let (.., goal) = row;
        let ratios = RATIOS.map(|(ours, of)| {
            let ratios: Vec<_> = self.of(ours).iter().zip(self.of(of)).map(|(ours, of)| ours / of).collect();
            (!ratios.is_empty()).then(|| median(&ratios))
        });
        let verdict = match ratios[..2].iter().flatten().copied().reduce(f64::min) {
            Some(ratio) if ratio >= *goal => "met",
            Some(_) => "MISSED",
            None => "not measured",
        };
        format!("{}  {goal} of NATS: {verdict}", line(&name(row), ratios.map(|ratio| cell(ratio, 2))))
    }
}

fn line(name: &str, cells: impl IntoIterator<Item = String>) -> String {
    cells.into_iter().fold(format!("{name:<20}"), |line, cell| format!("{line}{cell:>13}"))
}
