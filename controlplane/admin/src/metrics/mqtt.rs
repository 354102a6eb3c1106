//! Metrics of persistent MQTT sessions. All count this node's share, so they add up over a cluster.

use crate::metrics::text::{Text, flush_times};
use drivers::io::inbox::Report;
use mqtt_store::Counters;
use prometheus::proto::MetricType;

pub fn render(text: &mut Text, Report { status, disk, counters: of_log, .. }: &Report) {
    text.head(
        "signalbox_mqtt_stored_sessions",
        MetricType::GAUGE,
        "Persistent sessions in the partitions that this node leads.",
    );
    text.sample(&[("state", "online")], status.connected);
    text.sample(&[("state", "offline")], status.owned.saturating_sub(status.connected));
    for (name, help, value) in [
        ("signalbox_mqtt_queued_messages", "Messages in the queues of sessions.", status.queued),
        (
            "signalbox_mqtt_forwarding_messages",
            "Messages on their way to other partitions.",
            status.forwarding,
        ),
        ("signalbox_mqtt_stored_bytes", "This node's share of the stored messages.", status.bytes),
        ("signalbox_mqtt_copies", "Sessions in the replicas that others lead.", status.copies),
        (
            "signalbox_mqtt_copies_missing",
            "Sessions whose partition lacks a replica.",
            status.short_of_copies,
        ),
        ("signalbox_mqtt_sessions_stalled", "Online sessions whose queue stands still.", status.stalled),
        ("signalbox_mqtt_disk_failing", "1 while writes fail.", disk.error.is_some().into()),
        ("signalbox_mqtt_file_damaged", "1 if the file was set aside at start.", disk.was_damaged.into()),
    ] {
        text.gauge(name, help, value);
    }
    let frames_refused = status.counters.frames_refused + of_log.frames_refused;
    counters(text, &Counters { frames_refused, ..status.counters.clone() });
    flush_times(text, "signalbox_mqtt_flush_seconds", "Time of a write of sessions, flush included.", disk);
}

fn counters(text: &mut Text, counts: &Counters) {
    for (name, help, count) in [
        ("signalbox_mqtt_deposited_total", "Publications stored for persistent sessions.", counts.deposited),
        ("signalbox_mqtt_delivered_total", "Messages delivered from queues.", counts.delivered),
        ("signalbox_mqtt_quota_refusals_total", "Requests refused for lack of room.", counts.refused),
        ("signalbox_mqtt_sessions_expired_total", "Sessions that have expired.", counts.sessions_expired),
        ("signalbox_mqtt_sessions_lost_total", "Sessions lost with a node or disk.", counts.sessions_lost),
        ("signalbox_mqtt_sessions_moved_total", "Sessions handed to another node.", counts.handed_over),
        ("signalbox_mqtt_stand_ins_total", "Copies that replaced a session of a dead node.", counts.stood_in),
        ("signalbox_mqtt_stored_wills_total", "Stored wills that became due.", counts.wills),
        ("signalbox_mqtt_records_damaged_total", "Stored messages lost to damage.", counts.records_damaged),
        ("signalbox_mqtt_frames_refused_total", "Unreadable frames of other nodes.", counts.frames_refused),
    ] {
        text.counter(name, help, count);
    }
    text.head(
        "signalbox_mqtt_queue_dropped_total",
        MetricType::COUNTER,
        "Stored messages dropped, by reason.",
    );
    for (reason, count) in [
        ("full", counts.dropped_full),
        ("expired", counts.dropped_expired),
        ("session_ended", counts.dropped_ended),
        ("undeliverable", counts.dropped_skipped),
    ] {
        text.sample(&[("reason", reason)], count);
    }
}
