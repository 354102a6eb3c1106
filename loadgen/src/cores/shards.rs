//! Activity by shard between two readings of `/metrics`. Figures that the node does not count are `None`.

use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize)]
pub struct Shard {
    shard: u32,
    cpu: u32,
    busy: Option<f64>,
    received_per_second: Option<f64>,
    sent_per_second: Option<f64>,
    cross_core: Option<f64>,
    inputs_per_turn: Option<f64>,
    batches_sent_per_second: Option<f64>,
    dropped: Option<f64>,
    queued_bytes: Option<f64>,
    /// Upper bounds of the time that a message spent inside the shard.
    inside_us_p50: Option<f64>,
    inside_us_p99: Option<f64>,
    /// The growth of every counter that grew, by name without `signalbox_` and `_total`.
    counters: BTreeMap<String, f64>,
}

/// The series of one shard, summed over their other labels.
#[derive(Default)]
struct Series<'a> {
    values: BTreeMap<&'a str, f64>,
    /// Upper bounds in seconds, ascending, with cumulative counts.
    buckets: Vec<(f64, f64)>,
}

pub fn between(before: &str, after: &str, seconds: f64) -> Vec<Shard> {
    let (before, after) = (parse(before), parse(after));
    after.iter().filter_map(|(key, after)| Some(Shard::new(*key, before.get(key)?, after, seconds))).collect()
}

pub fn memory_bytes(metrics: &str) -> Option<f64> {
    let series = "signalbox_process_memory_bytes{plane=\"data\"} ";
    metrics.lines().find_map(|line| line.strip_prefix(series)?.parse().ok())
}

impl Shard {
    fn new((shard, cpu): (u32, u32), before: &Series<'_>, after: &Series<'_>, seconds: f64) -> Self {
        let growth = after.values.iter().filter_map(|(name, value)| {
            Some((name.strip_suffix("_total")?, value - before.values.get(name)?))
        });
        let growth: BTreeMap<&str, f64> = growth.collect();
        let grown = |name: &str| growth.get(name).copied();
        let sum = |one, two| Some(grown(one)? + grown(two)?);
        let per = |name, whole: Option<f64>| Some(grown(name)? / whole.filter(|whole| *whole > 0.0)?);
        // The shard's own clock tells the exact span of its counters.
        let span_us = sum("busy_microseconds", "idle_microseconds");
        let seconds = Some(span_us.map_or(seconds, |us| us / 1e6));
        let buckets = after.buckets.iter().zip(&before.buckets);
        let buckets: Vec<_> = buckets.map(|((bound, now), (_, then))| (*bound, now - then)).collect();
        let counters = growth.iter().filter(|(_, count)| **count > 0.0);
        Self {
            shard,
            cpu,
            busy: per("busy_microseconds", span_us),
            received_per_second: per("messages_received", seconds),
            sent_per_second: per("messages_sent", seconds),
            cross_core: per("mesh_messages", sum("mesh_messages", "messages_sent")),
            inputs_per_turn: per("inputs", grown("turns")),
            batches_sent_per_second: per("mesh_batches_sent", seconds),
            dropped: grown("events_dropped"),
            queued_bytes: after.values.get("queued_bytes").copied(),
            inside_us_p50: quantile_us(&buckets, 0.5),
            inside_us_p99: quantile_us(&buckets, 0.99),
            counters: counters.map(|(name, count)| ((*name).to_owned(), *count)).collect(),
        }
    }
}

fn quantile_us(buckets: &[(f64, f64)], quantile: f64) -> Option<f64> {
    let (_, total) = buckets.last().filter(|(_, total)| *total > 0.0)?;
    let (bound, _) = buckets.iter().find(|(_, count)| *count >= total * quantile)?;
    bound.is_finite().then_some(bound * 1e6)
}

/// The series by shard and CPU.
fn parse(metrics: &str) -> BTreeMap<(u32, u32), Series<'_>> {
    let mut shards = BTreeMap::new();
    for line in metrics.lines() {
        add_line(line, &mut shards);
    }
    shards
}

/// Returns `None` for a line that is not about a shard.
fn add_line<'a>(line: &'a str, shards: &mut BTreeMap<(u32, u32), Series<'a>>) -> Option<()> {
    let (name, rest) = line.strip_prefix("signalbox_")?.split_once('{')?;
    let (labels, value) = rest.rsplit_once("} ")?;
    let value: f64 = value.parse().ok()?;
    let label = |key: &str| {
        labels.split(',').find_map(|pair| pair.strip_prefix(key)?.strip_prefix("=\"")?.strip_suffix('"'))
    };
    let series = shards.entry((label("shard")?.parse().ok()?, label("cpu")?.parse().ok()?)).or_default();
    match name {
        "message_seconds_bucket" => series.buckets.push((label("le")?.parse().ok()?, value)),
        _ => *series.values.entry(name).or_default() += value,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Name, further labels, and the values before and after.
    const SERIES: [(&str, &str, [u32; 2]); 9] = [
        ("messages_sent_total", "", [100, 400]),
        ("mesh_messages_total", "", [50, 150]),
        ("events_dropped_total", ",reason=\"a\"", [1, 2]),
        ("events_dropped_total", ",reason=\"b\"", [1, 3]),
        ("busy_microseconds_total", "", [0, 750_000]),
        ("idle_microseconds_total", "", [0, 2_250_000]),
        ("message_seconds_bucket", ",le=\"0.001\"", [9_000, 9_060]),
        ("message_seconds_bucket", ",le=\"0.002\"", [9_000, 9_100]),
        ("message_seconds_bucket", ",le=\"+Inf\"", [9_000, 9_100]),
    ];

    fn shard(series: &[(&str, &str, [u32; 2])]) -> Shard {
        let [before, after] = [0, 1].map(|index| {
            let lines = series.iter().map(|(name, labels, values)| {
                format!("signalbox_{name}{{shard=\"1\",cpu=\"5\"{labels}}} {}", values[index])
            });
            lines.collect::<Vec<_>>().join("\n")
        });
        between(&before, &after, 2.0).remove(0)
    }

    #[test]
    fn figures_are_differences_by_the_shards_own_clock() {
        let shard = shard(&SERIES);
        assert_eq!((shard.shard, shard.cpu, shard.busy), (1, 5, Some(0.25)));
        assert_eq!([shard.sent_per_second, shard.cross_core, shard.dropped], [100.0, 0.25, 3.0].map(Some));
        assert_eq!([shard.inside_us_p50, shard.inside_us_p99], [1_000.0, 2_000.0].map(Some));
    }

    #[test]
    fn an_older_node_gives_the_figures_that_it_has() {
        let shard = shard(&SERIES[..4]);
        assert_eq!([shard.sent_per_second, shard.busy, shard.inside_us_p99], [Some(150.0), None, None]);
    }
}
