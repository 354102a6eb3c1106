//! Metrics of the consensus core. A node without one has them too, at zero.

use crate::metrics::text::{Text, flush_times};
use consensus::{Counters, Role, Status};
use coordination::names::values::NameCounts;
use drivers::io::coordination::Report;
use prometheus::proto::MetricType;
use std::time::Duration;

/// Name, help and value.
type Gauge = (&'static str, &'static str, fn(&Status) -> u64);

const GAUGES: &[Gauge] = &[
    ("signalbox_consensus_enabled", "1 if the node knows a core or waits for one.", |_| 1),
    ("signalbox_consensus_has_leader", "1 while a leader is known.", |raft_group| {
        raft_group.leader.is_some().into()
    }),
    ("signalbox_consensus_candidate", "1 while the node asks for votes.", |raft_group| {
        raft_group.is_candidate.into()
    }),
    ("signalbox_consensus_term", "The current term.", |raft_group| raft_group.term),
    ("signalbox_consensus_voters", "Members with a vote.", |raft_group| members(raft_group, true)),
    ("signalbox_consensus_voters_missing", "Voters without a link to this node.", |raft_group| {
        raft_group.members.iter().filter(|member| member.is_voter && !member.is_linked).count() as u64
    }),
    ("signalbox_consensus_standbys", "Members without a vote.", |raft_group| members(raft_group, false)),
    ("signalbox_consensus_commit_index", "Last entry that a majority has.", |raft_group| {
        raft_group.commit_index
    }),
    ("signalbox_consensus_applied_index", "Last entry applied here.", |raft_group| raft_group.applied_index),
    ("signalbox_consensus_last_index", "Last entry in this node's log.", |raft_group| raft_group.last_index),
    ("signalbox_consensus_lag", "Committed entries not yet applied here.", |raft_group| raft_group.lag),
    ("signalbox_consensus_snapshot_bytes", "Size of the last snapshot.", |raft_group| {
        raft_group.snapshot_bytes
    }),
    ("signalbox_consensus_disk_failing", "1 while writes fail or hang.", |raft_group| {
        raft_group.is_disk_failing.into()
    }),
];

pub fn render(text: &mut Text, report: &Report) {
    let status = report.status.as_ref();
    for (name, help, value) in GAUGES {
        text.gauge(name, help, status.map_or(0, value));
    }
    text.gauge("signalbox_consensus_voters_max", "Most voters.", report.voters_max);
    text.head("signalbox_consensus_role", MetricType::GAUGE, "1 for the role of this node.");
    for role in [Role::Leader, Role::Voter, Role::Standby, Role::Client] {
        text.sample(&[("role", role.as_str())], u8::from(status.is_some_and(|status| status.role == role)));
    }
    text.head(
        "signalbox_consensus_member_lag",
        MetricType::GAUGE,
        "Entries that a member lacks. Only the leader knows those of others.",
    );
    text.sample(&[("node", &report.node.to_string())], status.map_or(0, |status| status.lag));
    for member in status.iter().flat_map(|status| &status.members) {
        if let Some(lag) = member.lag.filter(|_| member.node != report.node) {
            text.sample(&[("node", &member.node.to_string())], lag);
        }
    }
    let seconds =
        |time: fn(&Status) -> Option<Duration>| status.and_then(time).unwrap_or_default().as_secs_f64();
    let name = "signalbox_consensus_last_contact_seconds";
    text.gauge(name, "Time since the leader was heard.", seconds(|status| status.last_contact));
    let name = "signalbox_consensus_election_seconds";
    text.gauge(name, "Time that the last election took.", seconds(|status| status.last_election));
    for (name, help, count) in status.map_or(&Counters::default(), |status| &status.counters).rows() {
        text.counter(&format!("signalbox_consensus_{name}_total"), help, count);
    }
    text.gauge("signalbox_consensus_locks", "Locks that are held.", report.locks);
    text.gauge("signalbox_consensus_keys", "Keys in the raft store.", report.keys);
    text.gauge("signalbox_consensus_key_bytes", "Size of the raft store.", report.key_bytes);
    names(text, &report.names);
    text.gauge("signalbox_groups", "Groups with members.", report.groups.groups);
    text.counter("signalbox_group_joins_total", "Joins of this node's sessions.", report.groups.joins);
    text.counter("signalbox_group_leaves_total", "Those joins that have ended.", report.groups.leaves);
    disk(text, report);
}

fn names(text: &mut Text, counts: &NameCounts) {
    text.head("signalbox_names", MetricType::GAUGE, "Names that sessions of this node hold.");
    for (scope, held) in ["local", "eventual", "consistent", "strong"].into_iter().zip(counts.held) {
        text.sample(&[("scope", scope)], held);
    }
    text.counter("signalbox_names_granted_total", "Names given to sessions of this node.", counts.grants);
    text.counter(
        "signalbox_names_revoked_total",
        "Names that sessions of this node lost.",
        counts.revocations,
    );
    text.gauge("signalbox_names_pending", "Strong registrations under way in the cluster.", counts.reserved);
    text.head(
        "signalbox_names_failed_total",
        MetricType::COUNTER,
        "Failed strong registrations in the cluster.",
    );
    text.sample(&[("reason", "rejected")], counts.rejections);
    text.sample(&[("reason", "timeout")], counts.timeouts);
}

fn disk(text: &mut Text, Report { disk, .. }: &Report) {
    let name = "signalbox_consensus_log_damaged";
    text.gauge(name, "1 if a damaged log was set aside at this start.", u8::from(disk.was_damaged));
    let name = "signalbox_consensus_flush_seconds";
    flush_times(text, name, "Time of a write to the log, flush included.", disk);
}

fn members(status: &Status, is_voter: bool) -> u64 {
    status.members.iter().filter(|member| member.is_voter == is_voter).count() as u64
}
