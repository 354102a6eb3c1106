//! The members of the cluster as `/cluster` has them, each with its load.

use crate::console::troubles;
use crate::node::Node;
use crate::reply::hex;
use crate::sessions::all_rows;
use crate::{cluster, coverage};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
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
    sessions: u32,
    draining: bool,
    busy_us: f64,
    idle_us: f64,
    received: f64,
    sent: f64,
    at_ms: f64,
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
}

impl Nodes {
    /// A node that does not answer in time has no `load`. `None`: the control plane is stopping.
    pub async fn look(&mut self, this: &Node) -> Option<Value> {
        let loads = self.advance(shards(this).await.unwrap_or_default());
        let cluster = cluster::show(this).await.ok()?;
        let own = this.handle.view(|view| {
            let epoch = view.node.data_plane().map(|data| hex(data.epoch.0));
            let not_ready = view.control_plane.ready().err().map(|reason| reason.to_string());
            (epoch, not_ready, view.profiles.own().tags.clone(), coverage::warnings(view))
        });
        let (epoch, not_ready, tags, gaps) = own.await?;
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
        Some(json!({
            "nodes": nodes,
            "not_ready": not_ready,
            "warnings": warnings,
            "consensus": core,
            "partition_troubles": troubles::look(&this.inbox).await,
        }))
    }

    /// The loads since the last look, by the epochs of the data planes.
    fn advance(&mut self, shards: BTreeMap<String, Shard>) -> BTreeMap<String, Load> {
        let mut loads = BTreeMap::<_, Load>::new();
        for (key, new) in &shards {
            let load = loads.entry(new.node.clone()).or_default();
            load.sessions += u64::from(new.sessions);
            load.draining |= new.draining;
            let Some(old) = self.0.get(key).filter(|old| old.at_ms < new.at_ms) else { continue };
            let (seconds, busy_us) = ((new.at_ms - old.at_ms) / 1e3, new.busy_us - old.busy_us);
            let busy = 1e3 * busy_us / (busy_us + new.idle_us - old.idle_us).max(1.0);
            load.busy = Some(busy.max(load.busy.unwrap_or(0.0)));
            *load.received.get_or_insert(0.0) += (new.received - old.received) / seconds;
            *load.sent.get_or_insert(0.0) += (new.sent - old.sent) / seconds;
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
