//! Sampled traffic, live topics, and the sorted lists of the console.

use crate::json::Object;
use serde::Serialize;

json_types! {
    [derive(Serialize)]

    struct RouteRows {
        rows: Vec<Object>,
        /// The keyword `after` for the next page, if there is one.
        next: Option<String>,
        /// A node has not answered.
        partial: bool,
        /// The number of items that were searched.
        checked?: u64,
        /// Sorted by `holders`, the list ends before the last route.
        truncated?: bool,
    }

    struct TrafficPage {
        rows: Vec<TrafficRow>,
        next: Option<String>,
        /// A node has not answered, so its traffic is missing.
        partial: bool,
        /// The list ends before the last row that was sampled.
        truncated: bool,
        /// Always true: the figures come from samples.
        estimated: bool,
        /// The time since sampling began.
        watched_ms: u64,
    }
    /// Rates are moving averages over about 10 s.
    struct TrafficRow {
        realm?: String,
        session?: u64,
        authid?: String,
        node?: String,
        /// Absent if the session has ended.
        transport?: Object,
        uri?: String,
        /// The topic as MQTT writes it, if an MQTT client has used it.
        mqtt?: String,
        /// Publications and calls a second.
        rate: f64,
        /// Their payload bytes a second.
        bytes_rate: f64,
        /// Bytes a second to the clients of a realm or session.
        sent_bytes_rate: f64,
        /// Failed calls and refused publications a second.
        error_rate: f64,
        messages: u64,
        errors: u64,
        /// The mean time from a call to its answer.
        latency_us: Option<u64>,
        p50_us: Option<u64>,
        p99_us: Option<u64>,
    }

    struct TopicPage {
        rows: Vec<TopicRow>,
        next: Option<String>,
        /// A node has not answered, so its topics are missing.
        partial: bool,
        /// Always true: the figures come from samples.
        estimated: bool,
        /// The time since sampling began.
        watched_ms: u64,
        /// How long the caller still sees payloads.
        values_left_ms: u64,
    }
    /// The figures include all topics below this one.
    struct TopicRow {
        level: String,
        uri: String,
        mqtt: Option<String>,
        has_children: bool,
        rate: f64,
        bytes_rate: f64,
        messages: u64,
        /// The last publication: `at_ms`, `bytes` and `session`; with payloads `value`, `encoding` and `cut`.
        last: Option<Object>,
    }
    struct ValuesShown { left_ms: u64, partial: bool }
}
