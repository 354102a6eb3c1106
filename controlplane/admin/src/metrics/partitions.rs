//! Metrics of the partitions, as this node sees them.

use crate::metrics::text::Text;
use drivers::io::inbox::Report;
use partitions::{Health, PartitionView};
use prometheus::proto::MetricType;

pub fn render(text: &mut Text, report: &Report) {
    let Report { node, partitions, counters, log_bytes, is_short_of_room, is_migrating, .. } = report;
    let count =
        |is_it: &dyn Fn(&PartitionView) -> bool| partitions.iter().filter(|it| is_it(it)).count() as u64;
    text.head("signalbox_partitions", MetricType::GAUGE, "Partitions of the cluster, by health.");
    for (name, health) in
        [("healthy", Health::Healthy), ("degraded", Health::Degraded), ("unavailable", Health::Unavailable)]
    {
        text.sample(&[("health", name)], count(&|it| it.health == health));
    }
    let own = partitions.iter().flat_map(|it| &it.replicas).filter(|it| it.node == *node);
    let lag = own.filter_map(|it| it.lag).max().unwrap_or(0);
    for (name, help, value) in [
        ("signalbox_partition_replicas", "Replicas on this node.", count(&|it| it.has_replica_on(*node))),
        (
            "signalbox_partition_leaders",
            "Partitions that this node leads.",
            count(&|it| it.leader == Some(*node)),
        ),
        (
            "signalbox_partition_moves",
            "Moves under way.",
            count(&|it| it.moving_from.or(it.moving_to).is_some()),
        ),
        ("signalbox_partition_lag_entries", "Greatest lag of a replica on this node.", lag),
        ("signalbox_partition_balancer_paused", "1 while it is paused.", count(&|it| it.is_paused).min(1)),
        ("signalbox_partition_log_bytes", "Size of this node's log on disk.", *log_bytes),
        ("signalbox_partition_disk_low", "1 while the disk is nearly full.", (*is_short_of_room).into()),
        (
            "signalbox_partition_migrating",
            "1 while sessions of 0.1.0 have not moved.",
            (*is_migrating).into(),
        ),
    ] {
        text.gauge(name, help, value);
    }
    for (name, help, value) in [
        (
            "signalbox_partition_elections_won_total",
            "Elections that this node has won.",
            counters.elections_won,
        ),
        (
            "signalbox_partition_snapshots_total",
            "Snapshots taken from other nodes.",
            counters.snapshots_installed,
        ),
        ("signalbox_partition_fetched_bytes_total", "Payloads fetched for them.", counters.fetched_bytes),
        ("signalbox_partition_damaged_total", "Records that failed their checksum.", counters.damaged),
        ("signalbox_partition_repaired_total", "Records repaired from other replicas.", counters.repaired),
        (
            "signalbox_partition_recoveries_total",
            "Partitions continued without a majority.",
            counters.recoveries,
        ),
    ] {
        text.counter(name, help, value);
    }
}
