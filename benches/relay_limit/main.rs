//! Compares the router with the minimum cost of moving its bytes.
//!
//! `cargo bench --bench relay_limit` measures the release router and two relays, side by side and with the
//! same load generator. The relays forward the same bytes without parsing them:
//! - `bare`: one thread with one ring, the upper limit;
//! - `driven`: the same relay in place of a shard, which shows the cost of the data plane's loop.
//!
//! The loads and required ratios are in [`loads`]. Options: `-- --rounds N`, `-- --seconds S` and `--
//! --only WORD`. Without `--bench` it only checks that both relays work. `-- --serve bare|driven ADDRESS CPU`
//! starts just one relay.
//!
//! A connection to a relay begins with eight bytes: `RLY1`, its role (0 sink, 1 source, 2 both), a zero byte,
//! and its group in 16 bits, little endian. Bytes from the sources of a group go to all its sinks, in order.
//! Bytes from a `both` member go to the other one of its group. There are no acknowledgements, and bytes
//! without a receiver are dropped.

mod compare;
mod driven;

use std::error::Error;
use std::net::{SocketAddr, TcpListener};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("relay_limit: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    match arguments {
        [serve, kind, address, cpu] if serve == "--serve" => {
            let (address, cpu): (SocketAddr, u32) = (address.parse()?, cpu.parse()?);
            match kind.as_str() {
                "bare" => Ok(benchkit::bare::relay(TcpListener::bind(address)?, cpu, None)?),
                "driven" => Ok(driven::serve(address, cpu)?),
                _ => Err("--serve bare|driven ADDRESS CPU".into()),
            }
        }
        // `cargo test` passes no argument; `cargo bench` passes `--bench`.
        [] => compare::smoke(),
        _ => compare::run(&benchkit::loads::Options::parse(arguments)?),
    }
}
