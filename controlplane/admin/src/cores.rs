//! `/cores`: what each shard has done since its start, as of its last report.

use crate::Admin;
use crate::access::Need;
use crate::pages::{Answer, stopping};
use crate::route::Route;
use axum::Json;
use axum::extract::State;
use drivers::io::driver::View;
use drivers::node::Stats;
use local::admin::cores::{Core, Cores};
use model::metrics::{Counter, Gauge, INSIDE_MICROS, INSIDE_SLOTS};
use serde_json::json;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::handled("GET /cores", show, "Show the cores")
            .needs(Need::Read)
            .answers("{pid: integer|null, inside_us: [integer], cores: [Core]}"),
    ]
}

pub async fn show(State(admin): State<Admin>) -> Answer {
    Ok(Json(json!(admin.handle.view(report).await.ok_or_else(stopping)?)))
}

pub fn report(view: &View<'_>) -> Cores {
    let data = view.node.data_plane();
    let stats = data.iter().flat_map(|data| data.stats.iter().enumerate());
    let cores = stats.filter_map(|(shard, stats)| Some(core(shard, stats.as_ref()?))).collect();
    Cores { pid: data.map(|data| data.pid), inside_us: INSIDE_MICROS.into(), cores }
}

fn core(shard: usize, Stats { cpu, counters, gauges }: &Stats) -> Core {
    let count = |counter: Counter| counters.get(counter as usize).copied().unwrap_or(0);
    let gauge = |gauge: Gauge| gauges.get(gauge as usize).copied().unwrap_or(0);
    let is_drop = |counter: &Counter| counter.describe().0 == Counter::DroppedSlow.describe().0;
    Core {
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
