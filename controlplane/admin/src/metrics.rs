//! `/metrics`: the Prometheus text format, version 0.0.4.

mod consensus;
mod links;
mod mqtt;
mod partitions;
mod replication;
mod text;

use crate::metrics::text::{Text, histogram, labelled};
use cluster::swim::{DropReason, State};
use drivers::io::coordination::Report;
use drivers::io::driver::View;
use drivers::io::swim::MembershipView;
use drivers::io::{inbox, proc};
use drivers::node::Stats;
use drivers::reload::Facts;
use model::metrics::{Counter, Gauge, INSIDE_MICROS, INSIDE_SLOTS};
use model::roles::Roles;
use prometheus::proto::{Metric, MetricType};
use std::collections::HashMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use store::db::{COMMIT_MS, Store};
use store::value::Rule;

pub fn render(
    view: &View<'_>,
    store: &Store,
    facts: &Facts,
    cluster: Option<&MembershipView>,
    raft_group: &Report,
    inbox: &inbox::Report,
) -> String {
    let mut text = Text::default();
    process(&mut text, view, facts);
    link(&mut text, view);
    realms_and_claims(&mut text, view);
    snapshots(&mut text, view);
    stored(&mut text, store);
    consensus::render(&mut text, raft_group);
    mqtt::render(&mut text, inbox);
    partitions::render(&mut text, inbox);
    if let Some(members) = cluster {
        membership(&mut text, members);
        links::render(&mut text, members);
        replication::render(&mut text, &view.cluster());
    }
    if let Some(data) = view.node.data_plane() {
        time_inside(&mut text, &data.stats);
        let histogram = Counter::InsideMicros as usize..INSIDE_SLOTS.end;
        let names = Counter::ALL.iter().enumerate().filter(|(slot, _)| !histogram.contains(slot));
        shards(
            &mut text,
            MetricType::COUNTER,
            names.map(|(slot, name)| (slot, name.describe())),
            &data.stats,
            |stats| &stats.counters,
        );
        let names = Gauge::ALL.iter().enumerate();
        shards(
            &mut text,
            MetricType::GAUGE,
            names.map(|(slot, name)| (slot, name.describe())),
            &data.stats,
            |stats| &stats.gauges,
        );
    }
    text.encode()
}

fn process(text: &mut Text, view: &View<'_>, facts: &Facts) {
    text.gauge(
        "signalbox_ready",
        "1 while the node is ready: it serves clients, if that is one of its roles.",
        u8::from(view.control_plane.ready().is_ok()),
    );
    text.head("signalbox_role", MetricType::GAUGE, "1 for each role that the node has, 0 for the others.");
    for role in Roles::NAMES {
        text.sample(&[("role", role)], u8::from(facts.roles.names().any(|own| own == role)));
    }
    let uptime = view.now.saturating_duration_since(facts.started).as_secs_f64();
    text.gauge("signalbox_uptime_seconds", "Seconds since the control plane started.", uptime);
    let pids = [("control", Some(facts.pid)), ("data", view.node.data_plane().map(|data| data.pid))];
    text.head(
        "signalbox_process_cpu_seconds_total",
        MetricType::COUNTER,
        "CPU time of a process, user and system.",
    );
    for (plane, pid) in pids {
        if let Some(seconds) = pid.and_then(proc::cpu_seconds) {
            text.sample(&[("plane", plane)], seconds);
        }
    }
    text.head("signalbox_process_memory_bytes", MetricType::GAUGE, "Resident memory of a process.");
    for (plane, pid) in pids {
        if let Some(bytes) = pid.and_then(proc::memory_bytes) {
            text.sample(&[("plane", plane)], bytes);
        }
    }
}

fn link(text: &mut Text, view: &View<'_>) {
    let up = u8::from(view.node.data_plane().is_some());
    text.gauge("signalbox_link_up", "1 while a data plane is linked.", up);
    let counts = view.node.counts();
    text.counter("signalbox_link_frames_total", "Frames received from data planes.", counts.frames);
    text.counter("signalbox_links_refused_total", "Data planes refused.", counts.links_refused);
    text.counter(
        "signalbox_link_violations_total",
        "Links closed because of a bad frame.",
        counts.violations,
    );
}

fn realms_and_claims(text: &mut Text, view: &View<'_>) {
    let registry = view.node.registry();
    let counts = registry.counts();
    text.gauge("signalbox_realms", "Realms of the node.", view.node.catalog().counted());
    text.gauge("signalbox_claimed_sessions", "Sessions the data plane has claimed.", registry.sessions_len());
    text.gauge("signalbox_claimed_routes", "Routes the data plane has claimed.", registry.routes_len());
    let settled = u8::from(registry.is_settled());
    text.gauge("signalbox_claims_settled", "1 while no claims are known to be missing.", settled);
    text.counter("signalbox_claims_received_total", "Claims received.", counts.claims);
    text.counter("signalbox_claims_gaps_total", "Times claims were found missing.", counts.gaps);
    text.counter("signalbox_claims_sets_total", "Whole claim sets received.", counts.resyncs);
}

fn snapshots(text: &mut Text, view: &View<'_>) {
    let publisher = view.node.publisher();
    let counts = publisher.counts();
    let name = "signalbox_snapshot_published_version";
    text.gauge(name, "Version of the last snapshot or delta published.", publisher.last().0);
    let name = "signalbox_snapshots_published_total";
    text.head(name, MetricType::COUNTER, "Snapshots and deltas published.");
    text.sample(&[("kind", "full")], counts.full);
    text.sample(&[("kind", "delta")], counts.deltas);
    text.counter("signalbox_snapshots_refused_total", "Snapshots and deltas not taken.", counts.refused);
    let builds = view.builds;
    text.counter("signalbox_snapshots_failed_total", "Snapshots that could not be built.", builds.failed);
    let name = "signalbox_snapshot_build_seconds_total";
    text.counter(name, "Time spent building snapshots.", builds.time_sum.as_secs_f64());
    let name = "signalbox_snapshot_build_seconds";
    text.gauge(name, "Time the last snapshot took to build.", builds.time_last.as_secs_f64());
    text.gauge("signalbox_snapshot_bytes", "Size of the last full snapshot.", builds.bytes_last);
}

fn stored(text: &mut Text, store: &Store) {
    let stats = store.stats();
    let get = |number: &AtomicU64| number.load(Relaxed);
    let poisoned = u8::from(stats.poisoned.load(Relaxed));
    text.gauge("signalbox_store_poisoned", "1 after a commit failed: no write is taken.", poisoned);
    text.counter("signalbox_store_operations_total", "Changes stored.", get(&stats.operations));
    text.counter("signalbox_store_refused_total", "Changes refused by the store.", get(&stats.refused));
    text.counter("signalbox_store_corrupt_records_total", "Damaged records found.", get(&stats.corrupt));
    let name = "signalbox_store_sum_differences_total";
    let help = "Hash-tree buckets that disagreed with their records.";
    text.counter(name, help, get(&stats.sum_differences));
    let name = "signalbox_store_buckets_scrubbed_total";
    text.counter(name, "Hash-tree buckets compared with their records.", get(&stats.scrubbed));
    let name = "signalbox_store_conflicts_total";
    text.head(
        name,
        MetricType::COUNTER,
        "Values found that were written without knowledge of each other, by rule.",
    );
    for (rule, count) in Rule::ALL.iter().zip(&stats.conflicts) {
        text.sample(&[("rule", rule.name())], get(count));
    }
    let name = "signalbox_store_competing_objects";
    text.gauge(name, "Objects with values that compete and are not settled yet.", get(&stats.siblings));
    let name = "signalbox_store_future_stamps_total";
    text.counter(name, "Objects refused because another node's clock is ahead.", get(&stats.future));
    let name = "signalbox_store_reused_dots_total";
    text.counter(
        name,
        "Writes of one node under one number that differ: a store was used twice.",
        get(&stats.clashes),
    );
    text.gauge("signalbox_store_deletions", "Deletions that are remembered.", get(&stats.tombstones));
    text.counter("signalbox_store_deletions_forgotten_total", "Deletions forgotten.", get(&stats.purged));
    text.gauge(
        "signalbox_store_deletions_limit_ratio",
        "Remembered deletions of the type that has the most, as a part of aae.tombstones_max.",
        get(&stats.tombstones_fullest) as f64 / get(&stats.tombstones_max) as f64,
    );
    let name = "signalbox_store_resets_total";
    text.counter(name, "Times this node was away for too long and began anew.", get(&stats.resets));
    text.gauge("signalbox_store_map_bytes", "Address space of the store.", get(&stats.map_bytes));
    text.gauge("signalbox_store_used_bytes", "Bytes of the store in use.", get(&stats.used_bytes));
    let name = "signalbox_store_commit_seconds";
    text.head(name, MetricType::HISTOGRAM, "Time of a commit, flush included.");
    let counts: Vec<_> = stats.commit_buckets.iter().map(get).collect();
    let mut histogram =
        histogram(&COMMIT_MS.map(|ms| ms as f64 / 1e3), &counts, get(&stats.commit_us_sum) as f64 / 1e6);
    histogram.set_sample_count(get(&stats.commits));
    let mut metric = Metric::default();
    metric.set_histogram(histogram);
    text.add(metric);
}

fn membership(text: &mut Text, view: &MembershipView) {
    let name = "signalbox_cluster_members";
    text.head(name, MetricType::GAUGE, "Other nodes by state.");
    for state in State::ALL {
        let count = view.members.iter().filter(|member| member.state == state).count();
        text.sample(&[("state", state.name())], count);
    }
    let name = "signalbox_cluster_health_score";
    text.gauge(name, "0 when this node probes well, up to 7 when it may be slow itself.", view.health_score);
    let counts = &view.counts;
    text.counter("signalbox_cluster_packets_received_total", "Membership packets received.", counts.received);
    text.counter("signalbox_cluster_packets_sent_total", "Membership packets sent.", counts.sent);
    let name = "signalbox_cluster_packets_dropped_total";
    text.head(name, MetricType::COUNTER, "Membership packets dropped, by reason.");
    for (reason, count) in DropReason::ALL.iter().zip(counts.dropped) {
        text.sample(&[("reason", reason.name())], count);
    }
    text.counter("signalbox_cluster_probes_failed_total", "Probes that got no answer.", counts.probes_failed);
    text.counter(
        "signalbox_cluster_suspicions_refuted_total",
        "Times others suspected this node.",
        counts.refuted,
    );
    let name = "signalbox_cluster_fallback_packets_total";
    text.counter(name, "Membership packets for links, because UDP brought no answer.", counts.fallbacks);
    text.counter("signalbox_cluster_stalls_total", "Times this process stood still.", counts.stalls);
    text.counter("signalbox_cluster_rejoins_total", "Times others took this node for dead.", counts.rejoins);
}

/// One line a shard for each of `names`: (slot, (metric, extra labels, help)).
fn shards(
    text: &mut Text,
    kind: MetricType,
    names: impl Iterator<Item = (usize, (&'static str, &'static str, &'static str))>,
    stats: &[Option<Stats>],
    values: impl Fn(&Stats) -> &Vec<u64>,
) {
    let mut names: Vec<_> = names.collect();
    // Metrics of one name stand together where the first of them is.
    let firsts: HashMap<_, _> = names.iter().rev().map(|(slot, (name, ..))| (*name, *slot)).collect();
    names.sort_by_key(|(slot, (name, ..))| (firsts[name], *slot));
    let mut last = "";
    for (slot, (name, labels, help)) in names {
        if name != last {
            text.head(name, kind, help);
            last = name;
        }
        for (shard, stats) in stats.iter().enumerate() {
            let Some(stats) = stats else { continue };
            let Some(value) = values(stats).get(slot) else { continue };
            let (shard, cpu) = (shard.to_string(), stats.cpu.to_string());
            let extra = labels.split_once('=').map(|(label, value)| (label, value.trim_matches('"')));
            let labels: Vec<_> = [("shard", &*shard), ("cpu", &cpu)].into_iter().chain(extra).collect();
            text.sample(&labels, *value);
        }
    }
}

/// One histogram a shard, unless the data plane is too old to have it.
fn time_inside(text: &mut Text, stats: &[Option<Stats>]) {
    let (name, _, help) = Counter::InsideMicros.describe();
    text.head(name, MetricType::HISTOGRAM, help);
    for (shard, stats) in stats.iter().enumerate() {
        let Some(Stats { cpu, counters, .. }) = stats else { continue };
        let Some(counts) = counters.get(INSIDE_SLOTS) else { continue };
        let bounds = INSIDE_MICROS.map(|micros| micros as f64 / 1e6);
        let mut metric = labelled(&[("shard", &shard.to_string()), ("cpu", &cpu.to_string())]);
        metric.set_histogram(histogram(
            &bounds,
            counts,
            counters[Counter::InsideMicros as usize] as f64 / 1e6,
        ));
        text.add(metric);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_told_apart_and_heads_come_once() {
        let mut text = Text::default();
        let stats = |cpu, first| Some(Stats { cpu, counters: vec![first, 7, 8], gauges: vec![] });
        let names = [
            (0, ("b_total", "reason=\"x\"", "Other.")),
            (1, ("a_total", "", "Help.")),
            (2, ("b_total", "reason=\"y\"", "Other.")),
        ];
        shards(&mut text, MetricType::COUNTER, names.into_iter(), &[stats(4, 5), None, stats(6, 9)], |s| {
            &s.counters
        });
        let expected = "# HELP b_total Other.\n# TYPE b_total counter\n\
            b_total{shard=\"0\",cpu=\"4\",reason=\"x\"} 5\nb_total{shard=\"2\",cpu=\"6\",reason=\"x\"} 9\n\
            b_total{shard=\"0\",cpu=\"4\",reason=\"y\"} 8\nb_total{shard=\"2\",cpu=\"6\",reason=\"y\"} 8\n\
            # HELP a_total Help.\n# TYPE a_total counter\n\
            a_total{shard=\"0\",cpu=\"4\"} 7\na_total{shard=\"2\",cpu=\"6\"} 7\n";
        assert_eq!(text.encode(), expected);
    }
}
