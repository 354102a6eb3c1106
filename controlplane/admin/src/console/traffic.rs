//! Traffic by realm, session, topic and procedure, and the tree of live topics. Each request first renews
//! the lease under which shards sample.

use crate::console::surveys::{Survey, one_of, page_of};
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::Call;
use procedures::table::{ConsoleTopics, ConsoleTraffic};
use procedures::types::{Object, TopicPage, TopicRow, TrafficPage, TrafficRow, ValuesShown};
use serde_json::{Value, json};

const SUBJECTS: [&str; 4] = ["realm", "session", "topic", "procedure"];
const COLUMNS: [&str; 5] = ["rate", "bytes_rate", "sent_bytes_rate", "error_rate", "latency_us"];

struct Lease {
    watched_ms: u64,
    values_left_ms: u64,
    partial: bool,
}

pub async fn list(handle: &Handle, call: &Call, it: ConsoleTraffic) -> Result<TrafficPage, Reply> {
    let by = one_of("by", it.by.as_deref(), &SUBJECTS)?;
    let sort = one_of("sort", it.sort.as_deref(), &COLUMNS)?;
    let survey = Survey::new(handle, call, it.realm.as_deref(), "traffic")?;
    let all = by == "realm" && it.realm.is_none() && call.realm == call.asker.realm && call.asker.is_operator;
    let lease = renew(survey, json!({ "all": all })).await?;
    let terms = json!({ "search": it.page.search, "options": { "by": by, "sort": sort, "all": all } });
    let answer = survey.leaders(terms).await?;
    let mut rows: Vec<_> = answer.rows.values().map(traffic_row).collect();
    let figure = |row: &TrafficRow| match sort {
        "bytes_rate" => row.bytes_rate,
        "sent_bytes_rate" => row.sent_bytes_rate,
        "error_rate" => row.error_rate,
        "latency_us" => row.latency_us.map_or(-1.0, |micros| micros as f64),
        _ => row.rate,
    };
    rows.sort_by(|one, other| figure(other).total_cmp(&figure(one)));
    let (rows, next) = page_of(rows, &it.page)?;
    let (partial, watched_ms) = (lease.partial || answer.partial, lease.watched_ms);
    Ok(TrafficPage { rows, next, partial, truncated: answer.more, estimated: true, watched_ms })
}

pub async fn topics(handle: &Handle, call: &Call, it: ConsoleTopics) -> Result<TopicPage, Reply> {
    let survey = Survey::new(handle, call, it.realm.as_deref(), "topics")?;
    let options = json!({ "under": it.under, "reader": reader(call) });
    let Lease { watched_ms, values_left_ms, partial } = renew(survey, options.clone()).await?;
    let page = it.page;
    let terms =
        json!({ "search": page.search, "after": page.after, "limit": page.limit, "options": options });
    let answer = survey.ask(terms).await?;
    let partial = partial || answer.partial;
    let (rows, next) = answer.into_page(false);
    let rows = rows.iter().map(topic_row).collect();
    Ok(TopicPage { rows, next, partial, estimated: true, watched_ms, values_left_ms })
}

/// Shards show payloads only to those who have called this, so the audit log names everybody who sees them.
pub async fn show_values(handle: &Handle, call: &Call, seconds: Option<u64>) -> Result<ValuesShown, Reply> {
    let seconds = seconds.unwrap_or(u32::MAX.into());
    let options = json!({ "reader": reader(call), "seconds": seconds });
    let lease = renew(Survey::new(handle, call, None, "topics")?, options).await?;
    if lease.values_left_ms == 0 && seconds > 0 {
        return Err(Reply::failed(wamp::UNAVAILABLE, "too many administrators see this realm's payloads"));
    }
    Ok(ValuesShown { left_ms: lease.values_left_ms, partial: lease.partial })
}

/// The name under which shards show payloads. A viewer may have the name of an administrator, so has none.
fn reader(call: &Call) -> Option<String> {
    (!call.asker.is_viewer).then(|| format!("{} {}", call.asker.realm, call.asker.authid))
}

async fn renew(survey: Survey<'_>, options: Value) -> Result<Lease, Reply> {
    let answer = survey.about("watch").ask(json!({ "options": options })).await?;
    let time = |name: &str| answer.rows.values().find_map(|state| state[name].as_u64()).unwrap_or(0);
    let (watched_ms, values_left_ms) = (time("watched_ms"), time("values_left_ms"));
    Ok(Lease { watched_ms, values_left_ms, partial: answer.partial })
}

fn traffic_row(row: &Value) -> TrafficRow {
    let sums = &row["sums"];
    let answers = sums["answer_rate"].as_f64().filter(|answers| *answers > 0.0);
    let latency_us = sums["waiting_us"].as_f64().zip(answers).map(|(sum, answers)| sum / answers);
    TrafficRow {
        realm: text(&row["realm"]),
        session: row["session"].as_u64(),
        authid: text(&row["authid"]),
        node: text(&row["node"]),
        transport: object(&row["transport"]),
        uri: text(&row["uri"]),
        mqtt: text(&row["mqtt"]),
        rate: rate(&sums["rate"]),
        bytes_rate: rate(&sums["bytes_rate"]),
        sent_bytes_rate: rate(&sums["sent_bytes_rate"]),
        error_rate: rate(&sums["error_rate"]),
        messages: sums["messages"].as_u64().unwrap_or(0),
        errors: sums["errors"].as_u64().unwrap_or(0),
        latency_us: latency_us.map(|micros| micros.round() as u64),
        p50_us: percentile(&sums["latencies"], 0.5),
        p99_us: percentile(&sums["latencies"], 0.99),
    }
}

fn topic_row(row: &Value) -> TopicRow {
    let (uri, mqtt, sums) = (text(&row["uri"]).unwrap_or_default(), text(&row["mqtt"]), &row["sums"]);
    let level = mqtt.as_ref().map_or_else(|| uri.rsplit('.').next(), |topic| topic.rsplit('/').next());
    TopicRow {
        level: level.unwrap_or_default().to_owned(),
        uri,
        mqtt,
        has_children: row["has_children"] == true,
        rate: rate(&sums["rate"]),
        bytes_rate: rate(&sums["bytes_rate"]),
        messages: sums["messages"].as_u64().unwrap_or(0),
        last: object(&row["last"]),
    }
}

/// The latency that this share of calls does not exceed. `buckets` has the calls by microseconds.
fn percentile(buckets: &Value, share: f64) -> Option<u64> {
    let read = |(micros, calls): (&String, &Value)| micros.parse::<u64>().ok().zip(calls.as_f64());
    let mut buckets: Vec<_> = buckets.as_object()?.iter().filter_map(read).collect();
    buckets.sort_unstable_by_key(|(micros, _)| *micros);
    let mut left = share * buckets.iter().map(|(_, calls)| calls).sum::<f64>();
    buckets.into_iter().find_map(|(micros, calls)| {
        left -= calls;
        (left <= 0.0).then_some(micros)
    })
}

/// To a thousandth.
fn rate(value: &Value) -> f64 {
    (value.as_f64().unwrap_or(0.0) * 1e3).round() / 1e3
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn object(value: &Value) -> Option<Object> {
    value.is_object().then(|| value.clone().into())
}
