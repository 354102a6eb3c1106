//! Runs each load against each of the three servers in turn, for several rounds, and prints the medians.

use benchkit::loads::{Figure, LOADS, Load, Loadgen, Options, median};
use benchkit::servers::{Cpus, START_TIME, Server, signalbox};
use std::error::Error;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Runs all loads and prints the table.
///
/// # Errors
/// A program does not start or answer, or messages are lost.
pub fn run(options: &Options) -> Result<(), Box<dyn Error>> {
    let cpus = Cpus::allowed()?;
    let relay = |name| Server::relay(name, "--relay", cpus.server);
    let loadgen = Loadgen::on(cpus.load);
    let servers = [relay("bare")?, relay("driven")?, Server::node("router", &signalbox(), cpus)?];
    println!(
        "servers on CPU {}, load on CPU {}; 128 B, RawSocket, MessagePack; \
         {} rounds of {} s, medians",
        cpus.server, cpus.load, options.rounds, options.seconds
    );
    println!(
        "{:<26}{:>18}{:>18}{:>18}{:>9}{:>9}  wanted",
        "load", "bare", "driven", "router", "driven", "router"
    );
    let mut all_met = true;
    for load in LOADS.iter().filter(|load| load.name.contains(&options.only)) {
        let mut figures = vec![Vec::new(); servers.len()];
        for _ in 0..options.rounds {
            for (server, figures) in servers.iter().zip(&mut figures) {
                figures.push(measure(&loadgen, load, server, options.seconds)?);
            }
        }
        all_met &= print_row(load, &figures);
    }
    println!("{}", if all_met { "all ratios are met" } else { "some ratios are NOT met" });
    Ok(())
}

/// Sends a few bytes through both relays.
///
/// # Errors
/// The bytes do not arrive unchanged.
pub fn smoke() -> Result<(), Box<dyn Error>> {
    for kind in ["bare", "driven"] {
        let server = Server::relay(kind, "--relay", Cpus::allowed()?.server)?;
        let connect = |preamble: &[u8; 8]| -> Result<TcpStream, Box<dyn Error>> {
            let mut stream = TcpStream::connect(server.address)?;
            stream.set_read_timeout(Some(START_TIME))?;
            stream.write_all(preamble)?;
            Ok(stream)
        };
        let (mut left, mut right) = (connect(b"RLY1\x02\0\x01\0")?, connect(b"RLY1\x02\0\x01\0")?);
        let mut got = [0];
        // The relay drops bytes until both ends are connected.
        right.set_read_timeout(Some(Duration::from_millis(20)))?;
        while right.read(&mut got).is_err() {
            left.write_all(b"?")?;
        }
        let bytes: Vec<u8> = (0..1 << 20).map(|n: u32| (n % 251) as u8).collect();
        let expected = bytes.clone();
        let writer = std::thread::spawn(move || left.write_all(b"!").and_then(|()| left.write_all(&bytes)));
        right.set_read_timeout(Some(START_TIME))?;
        while got != *b"!" {
            right.read_exact(&mut got)?;
        }
        let mut received = vec![0; expected.len()];
        right.read_exact(&mut received)?;
        writer.join().map_err(|_| "the writer panicked")??;
        if received != expected {
            return Err(format!("{kind} changed the relayed bytes").into());
        }
    }
    Ok(())
}

/// Uses the medians of each round's ratios, because the machine's speed changes from minute to minute while
/// the runs of one round follow each other closely.
fn print_row(load: &Load, figures: &[Vec<f64>]) -> bool {
    let ratio =
        |of: &[f64]| median(&of.iter().zip(&figures[0]).map(|(of, bare)| of / bare).collect::<Vec<_>>());
    let (driven, router) = (ratio(&figures[1]), ratio(&figures[2]));
    let (met, sign) = match load.figure {
        Figure::PerCpuSecond => (router >= load.wanted, '≥'),
        Figure::P50 | Figure::P99 => (router <= load.wanted, '≤'),
    };
    let unit = if load.figure == Figure::PerCpuSecond { "/CPU-s" } else { "us" };
    let shown: String =
        figures.iter().map(|of| format!("{:>18}", format!("{:.0} {unit}", median(of)))).collect();
    println!(
        "{:<26}{shown}{driven:>9.2}{router:>9.2}  {sign} {} {}",
        load.name,
        load.wanted,
        if met { "" } else { "MISSED" }
    );
    met
}

fn measure(loadgen: &Loadgen, load: &Load, server: &Server, seconds: f64) -> Result<f64, Box<dyn Error>> {
    let report = loadgen.run(load.arguments, server.address, &server.extra, seconds);
    load.figure.of(&report.map_err(|error| format!("{}: {error}", server.name))?)
}
