//! The report as one HTML page, without scripts or other files. Text enters it only through `chart`, which
//! escapes it.

use super::chart::{bars, element};
use super::{
    DASH, Figure, Load, MESSAGE_FIGURES, NODE_CORES, Results, SESSION_FIGURES, UNKNOWN, number, percent,
};
use crate::report::{MIB, limit_warning};
use serde_json::Value;

pub fn render(results: &Results) -> String {
    let title = results.title.as_deref().unwrap_or("Signalbox load report");
    let facts = ["host", "kernel", "processor", "loadgen", "options"].map(|key| (key, results.context(key)));
    let commit = ("commit", results.commit.clone().unwrap_or_else(|| UNKNOWN.into()));
    let facts: String =
        facts.iter().chain([&commit]).map(|(key, text)| element("dt", key) + &element("dd", text)).collect();
    let overview = curve(results)
        + &overview(results, "Message loads, medians", MESSAGE_FIGURES)
        + &overview(results, "Session loads, medians", SESSION_FIGURES);
    let sections: String = results.loads.iter().map(section).collect();
    let [title, heading] = ["title", "h1"].map(|tag| element(tag, title));
    format!("{HEAD}{title}\n{heading}\n<dl>{facts}</dl>\n{overview}{sections}</html>")
}

/// Caveats about the figures of a load.
pub fn warnings(load: &Load) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, round) in (1..).zip(&load.rounds).filter(|(_, round)| round["ok"] != true) {
        warnings.push(format!("round {index} had faults: {}", round["faults"]));
    }
    warnings.extend(load.summary("/own_busy").and_then(|busy| limit_warning(busy.median)));
    if load.rounds.iter().any(|round| round["node"]["shares_cpus"] == true) {
        warnings.push("the load shared the node's CPUs, so messages per second understate the node".into());
    }
    for pointer in ["/router_fault", "/cores/shards_fault"] {
        warnings
            .extend(load.rounds.iter().find_map(|round| round.pointer(pointer)?.as_str()).map(String::from));
    }
    warnings
}

pub fn cores(count: f64) -> String {
    format!("{count} {}", if count > 1.0 { "cores" } else { "core" })
}

/// The chart of `loadgen curve`; nothing for other results.
fn curve(results: &Results) -> String {
    let point = |load: &Load| {
        Some((cores(load.summary(NODE_CORES)?.median), load.summary("/delivered_per_second")?.median))
    };
    let points: Vec<_> = results.loads.iter().filter_map(point).collect();
    bars("Messages per second by the node's cores", &points, 1.0, number)
}

/// A row for each load that is judged by these figures.
fn overview(results: &Results, caption: &str, figures: &[Figure]) -> String {
    let names: Vec<_> = figures.iter().map(|figure| figure.name).collect();
    let has_figures = |load: &&Load| load.figures().any(|(figure, _)| names.contains(&figure.name));
    let rows = results.loads.iter().filter(has_figures).map(|load| {
        let summaries = figures.iter().map(|figure| load.summary(figure.pointer));
        let mut row = vec![load.workload.clone()];
        row.extend(summaries.map(|summary| summary.map_or_else(|| DASH.into(), |it| number(it.median))));
        row.push(warnings(load).len().to_string());
        row
    });
    table(caption, &[&["load"], &names[..], &["warnings"]].concat(), rows)
}

fn section(load: &Load) -> String {
    let mut html = element("h2", &load.workload);
    html.extend(warnings(load).iter().map(|warning| element("aside", warning)));
    let rows = load
        .figures()
        .map(|(figure, summary)| vec![figure.name.into(), number(summary.median), summary.show_spread()]);
    html += &table(&format!("Rounds: {}", load.rounds.len()), &["figure", "median", "spread"], rows);
    // Sessions land on other shards in each round, so medians by core would hide an uneven spread.
    let (index, round) = middle_round(load);
    let cores = &round["cores"];
    html += &format!("<div class=\"charts\">{}{}</div>\n", load_charts(load), core_charts(round));
    for (key, caption, columns) in TABLES {
        let heads: Vec<_> = columns.iter().map(|(head, ..)| *head).collect();
        let rows = list(&cores[key])
            .map(|row| columns.iter().map(|(_, key, format)| cell(&row[key], *format)).collect());
        html += &table(caption, &heads, rows);
        if key == "shards" && list(&cores[key]).next().is_some() {
            html += &element("p", SHARDS_LEGEND);
        }
    }
    if let Some(rss) = load.summary("/cores/memory_bytes") {
        html += &element("p", &format!("Resident memory (RSS) under load: {:.1} MiB.", rss.median / MIB));
    }
    let note = if cores.is_null() {
        "This result has no figures by core: loadgen --by-core records them.".into()
    } else {
        format!("Figures by core and by thread are from round {index}, the one with the median throughput.")
    };
    format!("<section>{html}{}</section>\n", element("p", &note))
}

fn middle_round(load: &Load) -> (usize, &Value) {
    let rate = |round: &Value| round["delivered_per_second"].as_f64().unwrap_or_default();
    let mut rounds: Vec<_> = (1..).zip(&load.rounds).collect();
    rounds.sort_by(|(_, one), (_, two)| rate(one).total_cmp(&rate(two)));
    rounds[rounds.len() / 2]
}

fn load_charts(load: &Load) -> String {
    let median = |label: &str, pointer: &str| {
        Some((label.to_owned(), load.summary(pointer)?.median)).filter(|(_, median)| *median > 0.0)
    };
    let latencies: Vec<_> =
        PERCENTILES.iter().filter_map(|name| median(name, &format!("/latency_us/{name}"))).collect();
    let memory: Vec<_> = MEMORY.iter().filter_map(|(label, pointer)| median(label, pointer)).collect();
    bars("Latency percentiles", &latencies, 1.0, |us| number(us) + " µs")
        + &bars("Memory of the router (PSS)", &memory, 1.0, |bytes| format!("{:.1} MiB", bytes / MIB))
}

fn core_charts(round: &Value) -> String {
    let by_cpu = |part: &str, key: &str| -> Vec<_> {
        let rows = list(&round["cores"][part]);
        rows.filter_map(|row| Some((format!("CPU {}", row["cpu"]), row[key].as_f64()?))).collect()
    };
    let share = |row: &Value| {
        let share = row["seconds"].as_f64()? / round["measured_seconds"].as_f64()?;
        Some((row["name"].as_str()?.to_owned(), share))
    };
    let shares = |part: &str| list(&round["router"][part]).filter_map(share).collect::<Vec<_>>();
    [
        bars("Busy time of each shard", &by_cpu("shards", "busy"), 1.0, percent),
        bars("Messages that each shard sent per second", &by_cpu("shards", "sent_per_second"), 1.0, number),
        bars("Busy time of each CPU, all processes", &by_cpu("cpus", "busy"), 1.0, percent),
        bars("CPU time of the router by process", &shares("processes"), 1.0, percent),
        bars("CPU time of the router by thread", &shares("threads"), 1.0, percent),
    ]
    .concat()
}

/// A table, or nothing if it has no rows.
fn table(caption: &str, heads: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut body = String::new();
    for row in rows {
        body += &format!("<tr>{}</tr>\n", row.iter().map(|cell| element("td", cell)).collect::<String>());
    }
    if body.is_empty() {
        return body;
    }
    let heads: String = heads.iter().map(|head| element("th", head)).collect();
    let caption = element("caption", caption);
    format!("<div class=\"table\"><table>{caption}<tr>{heads}</tr>\n{body}</table></div>\n")
}

fn cell(value: &Value, format: fn(f64) -> String) -> String {
    value.as_f64().map_or_else(|| value.as_str().unwrap_or(DASH).into(), format)
}

fn upper_bound(value: f64) -> String {
    format!("≤ {}", number(value))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The heading, the field, and how to format it if it is a number.
type Column = (&'static str, &'static str, fn(f64) -> String);

const HEAD: &str = include_str!("head.html");
const PERCENTILES: [&str; 6] = ["p50", "p90", "p99", "p99.9", "p99.99", "max"];
const MEMORY: [(&str, &str); 2] =
    [("before", "/connecting/memory_before_bytes"), ("connected", "/connecting/memory_bytes")];
const TABLES: [(&str, &str, &[Column]); 3] = [
    ("shards", "Shards, from the node", SHARDS),
    ("cpus", "CPUs of loadgen's host, from the kernel", CPUS),
    ("threads", "Threads of the router, from the kernel", THREADS),
];
const SHARDS_LEGEND: &str = "A turn is one pass of a shard's event loop; more inputs a turn mean better \
    batching. Inside is a message's time in the shard, as the upper bound of its histogram bucket.";
const SHARDS: &[Column] = &[
    ("shard", "shard", number),
    ("CPU", "cpu", number),
    ("busy", "busy", percent),
    ("received/s", "received_per_second", number),
    ("sent/s", "sent_per_second", number),
    ("cross-core", "cross_core", percent),
    ("batches to other shards/s", "batches_sent_per_second", number),
    ("inputs a turn", "inputs_per_turn", number),
    ("queued bytes", "queued_bytes", number),
    ("dropped", "dropped", number),
    ("inside p50, µs", "inside_us_p50", upper_bound),
    ("inside p99, µs", "inside_us_p99", upper_bound),
];
const CPUS: &[Column] = &[
    ("CPU", "cpu", number),
    ("user", "user", percent),
    ("system", "system", percent),
    ("in interrupts", "interrupt", percent),
    ("stolen", "steal", percent),
    ("interrupts/s", "interrupts_per_second", number),
];
const THREADS: &[Column] = &[
    ("thread", "name", number),
    ("process", "process", number),
    ("allowed CPUs", "allowed_cpus", number),
    ("CPU time", "busy", percent),
    ("voluntary switches/s", "voluntary_switches_per_second", number),
    ("forced switches/s", "forced_switches_per_second", number),
];
