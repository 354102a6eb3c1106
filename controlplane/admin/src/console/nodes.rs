//! The members of the cluster as `/cluster` has them, each with its load.

use crate::console::history::{Row, row};
use crate::console::troubles;
use crate::node::Node;
use crate::reply::hex;
use crate::sessions::all_rows;
use crate::{cluster, coverage};
use procedures::types::Core;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::timeout;
use uuid::Uuid;

/// The counters of all shards at the last look.
#[derive(Default, Debug)]
pub struct Nodes(BTreeMap<String, Shard>);

#[derive(Debug, Deserialize)]
struct Shard {
    /// The epoch of its data plane.
    node: String,
    draining: bool,
    at_ms: f64,
    #[serde(flatten)]
    core: Core,
}

/// Rates are unknown until a node has answered twice.
#[derive(Default, Debug, Serialize)]
struct Load {
    sessions: u64,
    draining: bool,
    /// Thousandths, of the busiest core.
    busy: Option<f64>,
    received: Option<f64>,
    sent: Option<f64>,
    cores: Vec<Row>,
}

impl Nodes {
    /// A node that does not answer in time has no `load`. `None`: the control plane is stopping.
    pub async fn look(&mut self, this: &Node) -> Option<Value> {
        let loads = self.advance(shards(this).await.unwrap_or_default());
        let cluster = cluster::show(this).await.ok()?;
        let own = this.handle.view(|view| {
            let epoch = view.node.data_plane().map(|data| hex(data.epoch.0));
            let not_ready = view.control_plane.ready().err().map(|reason| reason.to_string());
            let clocks = view.control_plane.cluster().clocks();
            let clocks = clocks.differ().then(|| clocks.to_string());
            (epoch, not_ready, clocks, view.profiles.own().tags.clone(), coverage::warnings(view))
        });
        let (epoch, not_ready, clocks, tags, gaps) = own.await?;
        let mut nodes = json!(cluster.nodes);
        if !cluster.configured {
            nodes = json!([{
                "id": Uuid::from_bytes(this.store.actor().node).to_string(),
                "address": this.facts.address.to_string(),
                "state": "alive",
                "version": env!("CARGO_PKG_VERSION"),
                "roles": this.facts.roles.names().collect::<Vec<_>>(),
                "tags": tags,
                "data_epoch": epoch,
                "consensus_role": cluster.consensus.role,
            }]);
        }
        for node in nodes.as_array_mut().into_iter().flatten() {
            node["load"] = json!(node["data_epoch"].as_str().and_then(|epoch| loads.get(epoch)));
        }
        let (core, warnings) = (cluster.consensus, [this.reload.warnings(), gaps].concat());
        let pending = this.reload.pending();
        let pending: BTreeSet<_> = pending.data.into_iter().chain(pending.control).map(|it| it.key).collect();
        Some(json!({
            "nodes": nodes,
            "clocks": clocks,
            "store_failed": this.store.stats().poisoned.load(Relaxed),
            "needs_restart": pending,
            "not_ready": not_ready,
            "warnings": warnings,
            "consensus": core,
            "partition_troubles": troubles::look(&this.inbox).await,
        }))
    }

    /// The loads since the last look, by the epochs of the data planes.
    fn advance(&mut self, mut shards: BTreeMap<String, Shard>) -> BTreeMap<String, Load> {
        let mut loads = BTreeMap::<_, Load>::new();
        for (key, new) in &mut shards {
            // The key is `EPOCH-SHARD`.
            new.core.shard = key.rsplit('-').next().and_then(|shard| shard.parse().ok()).unwrap_or(0);
            let old = self.0.get(key).filter(|old| old.at_ms < new.at_ms);
            let load = loads.entry(new.node.clone()).or_default();
            load.sessions += new.core.sessions;
            load.draining |= new.draining;
            load.cores.push(row(old.map_or(&new.core, |old| &old.core), &new.core));
            let Some(old) = old else { continue };
            let grown = |of: fn(&Core) -> u64| of(&new.core).saturating_sub(of(&old.core)) as f64;
            let seconds = (new.at_ms - old.at_ms) / 1e3;
            let busy = 1e3 * grown(|core| core.busy_us) / grown(Core::at_us).max(1.0);
            load.busy = Some(busy.max(load.busy.unwrap_or(0.0)));
            *load.received.get_or_insert(0.0) += grown(|core| core.received) / seconds;
            *load.sent.get_or_insert(0.0) += grown(|core| core.sent) / seconds;
        }
        self.0 = shards;
        loads
    }
}

async fn shards(this: &Node) -> Option<BTreeMap<String, Shard>> {
    Some(timeout(SURVEY_TIME, all_rows(&this.handle, "survey.shards")).await.ok()?.ok()?.0)
}

/// A little longer than the data plane waits for other nodes.
const SURVEY_TIME: Duration = Duration::from_secs(3);
