//! `signalbox cluster rebalance`: repeats the node's step until the nodes are even, or no longer get closer.

use crate::commands::{OperatorError, Output, call, lines, write_out};
use crate::print_message;
use model::config::Config;
use procedures::table::{ClusterRebalance, ShowCluster};
use procedures::types::{NodeSessions, Rebalancing};
use std::time::{Duration, Instant};

/// Longer than the pause of common clients before their first attempt to reconnect.
const STANDSTILL_MAX: Duration = Duration::from_secs(30);

/// Evens out each pool of nodes that serve the same realms, one after the other.
pub fn rebalance(config: &Config, rate: u64, is_dry_run: bool) -> Output {
    let untagged = call(config, ClusterRebalance { rate: Some(0), keep: None, pool: None })?;
    if untagged.pools.is_empty() {
        return even_out(config, None, rate, is_dry_run);
    }
    let first = (!untagged.nodes.is_empty()).then_some(None);
    let mut failed = 0;
    for pool in first.into_iter().chain(untagged.pools.iter().map(|pool| Some(pool.as_str()))) {
        write_out(&format!(
            "nodes with {}:\n",
            pool.map_or("no tag of a realm".into(), |it| format!("tags {it}"))
        ))?;
        match even_out(config, pool, rate, is_dry_run) {
            Ok(text) => _ = write_out(&text)?,
            Err(error) => {
                print_message(&error.to_string());
                failed += 1;
            }
        }
    }
    match failed {
        0 => Ok(String::new()),
        _ => Err(OperatorError::Refused(format!("pools that are not even: {failed}"))),
    }
}

fn even_out(config: &Config, pool: Option<&str>, rate: u64, is_dry_run: bool) -> Output {
    let ask =
        |rate, keep| call(config, ClusterRebalance { rate: Some(rate), keep, pool: pool.map(str::to_owned) });
    let mut step = ask(0, None)?;
    if is_dry_run {
        let above = step.nodes.iter().map(|node| node.sessions.saturating_sub(step.keep));
        let count: u64 = if step.even { 0 } else { above.sum() };
        return Ok(format!("{}sessions to move: {count}\n", table(config, &step)));
    }
    // The mean falls while clients are on their way, and must not be followed down.
    let target = step.keep;
    let (mut ended, mut least_lack, mut progressed) = (0, lack(&step, target), Instant::now());
    while !step.even {
        step = ask(rate, Some(target))?;
        if lack(&step, target) < least_lack {
            (least_lack, progressed) = (lack(&step, target), Instant::now());
        }
        let leaving: u64 = step.nodes.iter().map(|node| node.leaving).sum();
        ended += leaving;
        if !step.even && progressed.elapsed() >= STANDSTILL_MAX {
            return Err(OperatorError::Refused(format!(
                "the emptier nodes get no more clients: those that were sent away stay away, or return to \
                 the same node. Check how the load balancer picks nodes\n{}",
                table(config, &step).trim_end()
            )));
        }
        if !step.even {
            let counts = step.nodes.iter().map(|node| node.sessions);
            let (least, most) = (counts.clone().min().unwrap_or(0), counts.max().unwrap_or(0));
            let seconds = step.step_ms / 1_000;
            print_message(&format!(
                "nodes have {least} to {most} sessions; up to {leaving} leave in {seconds} s"
            ));
            std::thread::sleep(Duration::from_millis(step.step_ms) + RETURN_TIME);
        }
    }
    Ok(format!("{}the nodes are even; sessions sent away: {ended}\n", table(config, &step)))
}

/// For the last clients of a step to reconnect.
const RETURN_TIME: Duration = Duration::from_millis(100);

/// The sessions that the nodes below `target` lack.
fn lack(step: &Rebalancing, target: u64) -> u64 {
    step.nodes.iter().map(|node| target.saturating_sub(node.sessions)).sum()
}

fn table(config: &Config, step: &Rebalancing) -> String {
    let members = call(config, ShowCluster {}).map(|cluster| cluster.nodes).unwrap_or_default();
    let row = |NodeSessions { data_epoch, sessions, .. }: &NodeSessions| {
        let member = members.iter().find(|member| member.data_epoch.as_ref() == Some(data_epoch));
        let unlisted = if step.nodes.len() == 1 { "this node" } else { "?" };
        let (id, address) = member.map_or((unlisted, ""), |member| (&member.id, &member.address));
        vec![id.to_owned(), address.to_owned(), sessions.to_string()]
    };
    let mut rows = Vec::from_iter(step.nodes.iter().map(row));
    rows.sort();
    rows.insert(0, ["NODE", "ADDRESS", "SESSIONS"].map(str::to_owned).into());
    lines(&rows)
}
