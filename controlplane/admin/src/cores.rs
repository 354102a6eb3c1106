//! `/cores`: what each shard has done since its start, as of its last report.

use drivers::io::driver::View;
use drivers::node::{DataPlane, Stats};
use model::metrics::{Counter, Gauge, INSIDE_MICROS, INSIDE_SLOTS};
use procedures::types::{Core, Cores};

/// One value for each shard that has reported.
pub fn gauge(data: &DataPlane, gauge: Gauge) -> impl Iterator<Item = u64> {
    data.stats.iter().flatten().map(move |stats| stats.gauges.get(gauge as usize).copied().unwrap_or(0))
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
    let queues = [Gauge::QueuedBytes, Gauge::MeshBacklogBytes, Gauge::RelayQueuedBytes];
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
        queued_bytes: queues.map(gauge).iter().sum(),
        inside: counters.get(INSIDE_SLOTS).unwrap_or_default().into(),
    }
}
