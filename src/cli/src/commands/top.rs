//! `signalbox top`: a live table of the cores, and the nodes below it.

use crate::commands::cluster;
use crate::commands::{Admin, Output, call, lines, show_bytes, write_out};
use procedures::table::ShowCores;
use procedures::types::{Core, Cores, p99_bucket};
use std::io::{self, IsTerminal};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Shows `count` tables, one each `interval`. Without a count: until it is interrupted, or one if the output
/// is no terminal.
pub fn top(admin: &Admin, interval: Duration, count: Option<u64>) -> Output {
    let is_live = io::stdout().is_terminal() && count.is_none() && !admin.json;
    let mut before = call(admin, ShowCores {})?;
    for _ in 0..count.unwrap_or(if io::stdout().is_terminal() { u64::MAX } else { 1 }) {
        let text = match next_table(admin, interval, &mut before) {
            // The node may be restarting.
            Err(error) if is_live => format!("{error}\n"),
            text => text?,
        };
        if !write_out(&format!("{}{text}\n", if is_live { CLEAR } else { "" }))? {
            break;
        }
    }
    Ok(String::new())
}

/// Waits until every shard has reported again, or one is overdue.
fn next_table(admin: &Admin, interval: Duration, before: &mut Cores) -> Output {
    sleep(interval);
    let (until, mut now) = (Instant::now() + REPORT_TIME, call(admin, ShowCores {})?);
    while Instant::now() < until && now.cores.iter().zip(&before.cores).any(|(a, b)| a.at_us() == b.at_us()) {
        sleep(POLL);
        now = call(admin, ShowCores {})?;
    }
    let table = show_cores(before, &now);
    *before = now;
    if admin.json {
        return Ok(serde_json::json!(before).to_string());
    }
    Ok(format!("{table}\n{}", cluster::members(admin)?))
}

fn show_cores(before: &Cores, now: &Cores) -> String {
    if now.cores.is_empty() {
        return "no data plane is linked\n".to_owned();
    }
    let head = ["SHARD", "CPU", "SESSIONS", "QUEUED", "BUSY", "IN/S", "OUT/S", "CROSS", "DROPS/S", "P99"];
    let (mut table, start) = (vec![head.map(str::to_owned).into()], Core::default());
    for core in &now.cores {
        let old = before.cores.iter().find(|old| old.shard == core.shard && before.pid == now.pid);
        table.push(row(old.unwrap_or(&start), core, &now.inside_us).into());
    }
    lines(&table)
}

/// A shard that has not reported since has dashes.
fn row(old: &Core, new: &Core, inside_us: &[u64]) -> [String; 10] {
    let grown = |of: fn(&Core) -> u64| of(new).saturating_sub(of(old)) as f64;
    let ratio = |part: f64, whole: f64, unit| {
        if whole > 0.0 { format!("{:.0}{unit}", part / whole) } else { "-".to_owned() }
    };
    let (micros, crossed) = (grown(Core::at_us), grown(|core| core.crossed));
    let rate = |of| ratio(grown(of) * 1e6, micros, "");
    [
        new.shard.to_string(),
        new.cpu.to_string(),
        new.sessions.to_string(),
        show_bytes(new.queued_bytes),
        ratio(100.0 * grown(|core| core.busy_us), micros, "%"),
        rate(|core| core.received),
        rate(|core| core.sent),
        ratio(100.0 * crossed, crossed + grown(|core| core.sent), "%"),
        rate(|core| core.dropped),
        p99(&old.inside, &new.inside, inside_us),
    ]
}

/// The bound of the bucket that has the 99th percentile.
fn p99(old: &[u64], new: &[u64], bounds_us: &[u64]) -> String {
    match p99_bucket(old, new).map(|at| bounds_us.get(at)) {
        None => "-".to_owned(),
        Some(Some(bound)) => format!("<{:?}", Duration::from_micros(*bound)),
        Some(None) => format!(">{:?}", Duration::from_micros(bounds_us.last().copied().unwrap_or(0))),
    }
}

/// Shards report once a second.
const REPORT_TIME: Duration = Duration::from_millis(1_500);
const POLL: Duration = Duration::from_millis(100);
/// Moves the cursor home and erases the screen (ECMA-48).
const CLEAR: &str = "\x1b[H\x1b[J";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_shows_what_happened_between_two_reports() {
        let old = Core { busy_us: 7, received: 50, inside: vec![0, 0, 900], ..Core::default() };
        let (busy_us, idle_us, inside) = (500_007, 1_500_000, vec![980, 10, 910]);
        let new =
            Core { busy_us, idle_us, received: 850, sent: 600, crossed: 200, dropped: 4, inside, ..old };
        assert_eq!(row(&old, &new, &[5, 2_500])[4..], ["25%", "400", "300", "25%", "2", "<2.5ms"]);
        assert_eq!(row(&new, &new, &[5, 2_500])[4..], ["-"; 6]);
        assert_eq!(p99(&[], &new.inside, &[5, 2_500]), ">2.5ms");
    }
}
