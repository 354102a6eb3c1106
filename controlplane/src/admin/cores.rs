//! `/cores`: what each shard has done since its start, as of its last report.

use crate::admin::Admin;
use crate::admin::access::Need;
use crate::admin::pages::{Answer, stopping};
use crate::admin::route::Route;
use crate::io::driver::View;
use crate::node::Stats;
use axum::Json;
use axum::extract::State;
use model::metrics::{Counter, Gauge, INSIDE_MICROS, INSIDE_SLOTS};
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Cores {
    /// The data plane's; its counters begin anew with another one.
    pub pid: Option<u32>,
    /// The upper bounds of [`Core::inside`].
    pub inside_us: Vec<u64>,
    pub cores: Vec<Core>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Core {
    pub shard: usize,
    pub cpu: u32,
    pub busy_us: u64,
    pub idle_us: u64,
    pub sessions: u64,
    pub received: u64,
    pub sent: u64,
    /// Messages passed to other shards.
    pub crossed: u64,
    pub dropped: u64,
    /// Bytes that wait for clients, other shards and other nodes.
    pub queued_bytes: u64,
    /// Messages by the time that they spent in the shard.
    pub inside: Vec<u64>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::handled("GET /cores", show, "Show the cores")
            .needs(Need::Read)
            .answers("{pid: integer|null, inside_us: [integer], cores: [Core]}"),
    ]
}

pub async fn show(State(admin): State<Admin>) -> Answer {
    Ok(Json(json!(admin.handle.view(Cores::of).await.ok_or_else(stopping)?)))
}

impl Cores {
    pub fn of(view: &View<'_>) -> Self {
        let data = view.node.data_plane();
        let stats = data.iter().flat_map(|data| data.stats.iter().enumerate());
        let cores = stats.filter_map(|(shard, stats)| Some(Core::of(shard, stats.as_ref()?))).collect();
        Self { pid: data.map(|data| data.pid), inside_us: INSIDE_MICROS.into(), cores }
    }
}

impl Core {
    fn of(shard: usize, Stats { cpu, counters, gauges }: &Stats) -> Self {
        let count = |counter: Counter| counters.get(counter as usize).copied().unwrap_or(0);
        let gauge = |gauge: Gauge| gauges.get(gauge as usize).copied().unwrap_or(0);
        let is_drop = |counter: &Counter| counter.describe().0 == Counter::DroppedSlow.describe().0;
        Self {
            shard,
            cpu: *cpu,
            busy_us: count(Counter::BusyMicros),
            idle_us: count(Counter::IdleMicros),
            sessions: gauge(Gauge::Sessions),
            received: count(Counter::MessagesReceived),
            sent: count(Counter::MessagesSent),
            crossed: count(Counter::MeshMessages),
            dropped: Counter::ALL.iter().copied().filter(is_drop).map(count).sum(),
            queued_bytes: [Gauge::QueuedBytes, Gauge::MeshBacklogBytes, Gauge::RelayQueuedBytes]
                .map(gauge)
                .iter()
                .sum(),
            inside: counters.get(INSIDE_SLOTS).unwrap_or_default().into(),
        }
    }

    /// The time of the report, counted from the shard's start.
    pub fn at_us(&self) -> u64 {
        self.busy_us + self.idle_us
    }
}

/// The bucket of [`Core::inside`] with the 99th percentile of the messages between two reports, if any.
pub fn p99_bucket(old: &[u64], new: &[u64]) -> Option<usize> {
    let up_to = |buckets: usize| {
        let [old, new] = [old, new].map(|counts| counts.iter().take(buckets).sum::<u64>());
        new.saturating_sub(old)
    };
    let all = up_to(new.len());
    (0..new.len()).find(|at| all > 0 && up_to(at + 1) >= all - all / 100)
}
