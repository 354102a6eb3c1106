//! `cluster.rebalance`: one step of moving clients from full nodes to others.
//!
//! A node can only disconnect a client. Its load balancer, or the client itself, picks the next node.
//!
//! A step evens out one *pool*: the nodes that have the same of those tags that realms are bound to. They
//! serve the same realms, so each of them can take any client of another.

use crate::coverage::bound_tags;
use crate::reply::{Stopping, hex, invalid};
use crate::sessions::{all_rows, ask_router};
use base::uri::wamp;
use drivers::io::driver::{Handle, View};
use model::security::order::{ADMIN_REALM, Reply};
use procedures::table::ClusterRebalance;
use procedures::types::{NodeSessions, Rebalancing};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// How long a step takes.
const STEP_MS: u64 = 2_000;
const RATE_DEFAULT: u64 = 100;
const RATE_MAX: u64 = 1_000_000;

#[derive(Deserialize)]
struct Row {
    holders: u64,
    draining: bool,
}

pub async fn step(handle: &Handle, asked: ClusterRebalance) -> Result<Rebalancing, Reply> {
    let rate = asked.rate.unwrap_or(RATE_DEFAULT);
    if rate > RATE_MAX {
        return Err(invalid(format!("rate is at most {RATE_MAX} sessions a second")));
    }
    let (rows, is_partial) = all_rows::<Row>(handle, "survey.nodes").await?;
    if is_partial {
        let text = "a node has not answered, or is of release 0.1.0; see `signalbox cluster members`";
        return Err(Reply::failed(wamp::UNAVAILABLE, text));
    }
    let (mut known, wanted) = (handle.view(pools).await.ok_or(Stopping)?, asked.pool.unwrap_or_default());
    let (mut nodes, mut pools) = (Vec::new(), BTreeSet::new());
    for (data_epoch, row) in rows.into_iter().filter(|(_, row)| !row.draining) {
        let Some(pool) = known.remove(&data_epoch).unwrap_or(Some(String::new())) else { continue };
        if pool == wanted {
            nodes.push(NodeSessions { data_epoch, sessions: row.holders, leaving: 0 });
        }
        if !pool.is_empty() {
            pools.insert(pool);
        }
    }
    let step = plan(nodes, asked.keep, rate * STEP_MS / 1_000);
    for node in step.nodes.iter().filter(|node| node.leaving > 0) {
        let first = uuid::Uuid::new_v4().as_bytes()[0];
        let (search, after) = (&node.data_epoch, first.to_string());
        let order = json!({"search": search, "count": node.leaving, "within_ms": STEP_MS, "after": after});
        ask_router(handle, ADMIN_REALM, "survey.shed".to_owned(), json!([]), order).await?;
    }
    Ok(Rebalancing { pools: pools.into_iter().collect(), ..step })
}

/// The pool of each data plane, by its epoch: tags with commas between them. None: its node has no listeners.
fn pools(view: &View<'_>) -> BTreeMap<String, Option<String>> {
    let bound = bound_tags(view);
    let own = (view.profiles.own().clone(), view.node.data_plane().map(|data| data.epoch.0));
    let members = view.cluster().members.into_iter();
    let others =
        members.map(|it| (view.profiles.of(&it.member.identity), it.data_plane.map(|(epoch, _)| epoch)));
    let pools = others.chain([own]).filter_map(|(profile, epoch)| {
        let tags: Vec<_> = profile.tags.iter().filter(|tag| bound.contains_key(tag)).collect();
        Some((hex(epoch?), profile.roles.serves_clients().then(|| tags.join(","))))
    });
    pools.collect()
}

/// Divides `count_max` departures among the nodes, by how far each is above `keep` and the mean.
fn plan(mut nodes: Vec<NodeSessions>, keep: Option<u64>, count_max: u64) -> Rebalancing {
    let counts = Vec::from_iter(nodes.iter().map(|node| node.sessions));
    let mean = counts.iter().sum::<u64>().div_ceil(counts.len().max(1) as u64);
    let spread = counts.iter().max().zip(counts.iter().min()).map_or(0, |(most, least)| most - least);
    let is_even = spread <= (mean / 20).max(1) || counts.iter().all(|count| *count <= mean);
    let keep = keep.unwrap_or(0).max(mean);
    let mut excess: u64 = counts.iter().map(|count| count.saturating_sub(keep)).sum();
    let mut left = if is_even { 0 } else { count_max.min(excess) };
    for node in nodes.iter_mut().filter(|node| node.sessions > keep) {
        node.leaving = (left * (node.sessions - keep)).div_ceil(excess);
        (left, excess) = (left - node.leaving, excess - (node.sessions - keep));
    }
    Rebalancing { even: is_even, keep, step_ms: STEP_MS, nodes, pools: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaving(counts: &[u64], keep: Option<u64>, count_max: u64) -> Vec<u64> {
        let nodes = counts.iter().map(|&sessions| NodeSessions { sessions, ..NodeSessions::default() });
        plan(nodes.collect(), keep, count_max).nodes.iter().map(|node| node.leaving).collect()
    }

    #[test]
    fn full_nodes_share_a_step_and_none_falls_below_the_mean() {
        assert_eq!(leaving(&[600, 300, 0], None, 100), [100, 0, 0]);
        assert_eq!(leaving(&[500, 400, 0], None, 90), [60, 30, 0]);
        assert_eq!(leaving(&[500, 400, 0], None, 9_000), [200, 100, 0]);
        assert_eq!(leaving(&[500, 400, 0], None, 1), [1, 0, 0]);
    }

    #[test]
    fn nobody_leaves_nodes_that_are_even_or_wait_for_clients_to_return() {
        assert_eq!(leaving(&[1_025, 1_000, 975], None, 100), [0; 3]);
        assert_eq!(leaving(&[300, 300, 0], Some(300), 100), [0; 3]);
        let nodes = [10, 10, 8].map(|sessions| NodeSessions { sessions, ..NodeSessions::default() });
        assert!(plan(nodes.into(), None, 100).even, "no node is above the mean");
        assert_eq!(leaving(&[7], None, 100), [0]);
        assert_eq!(leaving(&[], None, 100), [0; 0]);
    }
}
