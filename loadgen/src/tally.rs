//! Message counts and latencies of one thread, which can be added up.

use crate::workload::Phases;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::fmt::Display;

/// Maximum latency that the histogram distinguishes, in nanoseconds.
pub const LATENCY_NS_MAX: u64 = 120_000_000_000;

/// Counts cover the whole run, latencies only the measurement. Reports have the counts as `faults`.
#[derive(Clone, Debug, Serialize)]
pub struct Tally {
    /// PUBLISH or CALL messages sent.
    pub sent: u64,
    /// EVENT or RESULT messages received, without duplicates.
    pub delivered: u64,
    pub acknowledged: u64,
    pub lost: u64,
    pub duplicated: u64,
    /// Messages overtaken by a later one of the same source.
    pub reordered: u64,
    /// Results overtaken by a later one, which WAMP allows.
    pub results_reordered: u64,
    /// Messages with a damaged payload.
    pub corrupt: u64,
    /// Messages received by the wrong session.
    pub misrouted: u64,
    pub refused: u64,
    #[serde(rename = "first")]
    pub first_fault: Option<String>,
    /// Latencies in nanoseconds.
    #[serde(skip)]
    pub latency: Histogram<u64>,
    /// Messages that have not arrived yet, once for each receiver.
    #[serde(skip)]
    pub in_flight: u64,
    #[serde(skip)]
    pub phases: Phases,
}

impl Default for Tally {
    fn default() -> Self {
        let latency = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("the bounds are valid");
        Self {
            sent: 0,
            delivered: 0,
            acknowledged: 0,
            lost: 0,
            duplicated: 0,
            reordered: 0,
            results_reordered: 0,
            corrupt: 0,
            misrouted: 0,
            refused: 0,
            first_fault: None,
            latency,
            in_flight: 0,
            phases: Phases::default(),
        }
    }
}

impl Tally {
    pub fn add(&mut self, other: &Self) {
        self.sent += other.sent;
        self.delivered += other.delivered;
        self.acknowledged += other.acknowledged;
        self.lost += other.lost;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.results_reordered += other.results_reordered;
        self.corrupt += other.corrupt;
        self.misrouted += other.misrouted;
        self.refused += other.refused;
        if self.first_fault.is_none() {
            self.first_fault.clone_from(&other.first_fault);
        }
        self.latency.add(&other.latency).expect("all histograms have the same bounds");
    }

    /// Counts the arrival of a message that was due at `due_ns`.
    #[inline]
    pub fn deliver(&mut self, due_ns: u64, now_ns: u64) {
        self.delivered += 1;
        if self.phases.measures(now_ns) {
            self.latency.saturating_record(now_ns.saturating_sub(due_ns));
        }
    }

    pub fn corrupt(&mut self, what: &str) {
        self.corrupt += 1;
        self.fault(what);
    }

    pub fn misrouted(&mut self, what: impl Display) {
        self.misrouted += 1;
        self.fault(what);
    }

    pub fn refused(&mut self, what: impl Display) {
        self.refused += 1;
        self.fault(what);
    }

    /// Records a fault if it is the first.
    #[cold]
    fn fault(&mut self, what: impl Display) {
        self.first_fault.get_or_insert_with(|| what.to_string());
    }

    /// Whether every message arrived once, intact, in order and at the right session.
    pub fn is_clean(&self) -> bool {
        self.lost + self.duplicated + self.reordered + self.corrupt + self.misrouted + self.refused == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_keep_every_count_and_the_first_fault() {
        let mut one = Tally { sent: 1, lost: 2, ..Tally::default() };
        one.latency.saturating_record(5);
        let mut two = Tally { sent: 10, reordered: 1, ..Tally::default() };
        two.fault("first");
        two.fault("second");
        two.latency.saturating_record(u64::MAX);
        one.add(&two);
        assert_eq!((one.sent, one.lost, one.reordered, one.latency.len()), (11, 2, 1, 2));
        assert_eq!(one.first_fault.as_deref(), Some("first"));
        assert!(!one.is_clean());
        assert!(Tally { results_reordered: 4, ..Tally::default() }.is_clean());
    }
}
