//! `signalbox cluster rebalance`: repeats the node's step until the nodes are even, or no longer get closer.

use crate::commands::{Admin, OperatorError, Output, call, lines, write_out};
use crate::print_message;
use procedures::table::{ClusterRebalance, ShowCluster};
use procedures::types::{NodeSessions, Rebalancing};
use serde_json::json;
use std::time::{Duration, Instant};

/// Longer than the pause of common clients before their first attempt to reconnect.
const STANDSTILL_MAX: Duration = Duration::from_secs(30);

/// Evens out each pool of nodes that serve the same realms, one after the other.
pub fn rebalance(admin: &Admin, rate: u64, is_dry_run: bool) -> Output {
    let untagged = call(admin, ClusterRebalance { rate: Some(0), keep: None, pool: None })?;
    if untagged.pools.is_empty() {
        return even_out(admin, None, rate, is_dry_run);
    }
    let first = (!untagged.nodes.is_empty()).then_some(None);
    let mut failed = 0;
    for pool in first.into_iter().chain(untagged.pools.iter().map(|pool| Some(pool.as_str()))) {
        if !admin.json {
            let tags = pool.map_or("no tag of a realm".into(), |it| format!("tags {it}"));
            write_out(&format!("nodes with {tags}:\n"))?;
        }
        match even_out(admin, pool, rate, is_dry_run) {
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

fn even_out(admin: &Admin, pool: Option<&str>, rate: u64, is_dry_run: bool) -> Output {
    let ask =
        |rate, keep| call(admin, ClusterRebalance { rate: Some(rate), keep, pool: pool.map(str::to_owned) });
    let mut step = ask(0, None)?;
    if is_dry_run {
        let above = step.nodes.iter().map(|node| node.sessions.saturating_sub(step.keep));
        let count: u64 = if step.even { 0 } else { above.sum() };
        let result = json!({ "pool": pool, "nodes": step.nodes, "to_move": count });
        return Ok(admin.output(&result, || format!("{}sessions to move: {count}\n", table(admin, &step))));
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
                table(admin, &step).trim_end()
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
    let text = || format!("{}the nodes are even; sessions sent away: {ended}\n", table(admin, &step));
    Ok(admin.output(&json!({ "pool": pool, "nodes": step.nodes, "sent_away": ended }), text))
}

/// For the last clients of a step to reconnect.
const RETURN_TIME: Duration = Duration::from_millis(100);

/// The sessions that the nodes below `target` lack.
fn lack(step: &Rebalancing, target: u64) -> u64 {
    step.nodes.iter().map(|node| target.saturating_sub(node.sessions)).sum()
}

fn table(admin: &Admin, step: &Rebalancing) -> String {
    let members = call(admin, ShowCluster {}).map(|cluster| cluster.nodes).unwrap_or_default();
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
