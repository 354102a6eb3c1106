//! Detects stalled shards of the data plane. Pure.
//!
//! A stopped process or a hanging shard keeps its connections open, so only missing reports reveal it. Each
//! shard reports once a second and is watched from its first report on.
//!
//! ```text
//! heard ─▶ runs ── silent for SILENCE_MAX ──▶ is this process late too? ── no ──▶ stalled ── heard ──▶ runs
//!                                              └─ yes: SPARED_TIME more, once ─┘
//! ```

use base::ids::{ShardId, ShardSet};
use std::time::{Duration, Instant};

#[derive(Clone, Default, Debug)]
pub struct Liveness {
    /// When each shard last sent a frame; none: it has not reported yet.
    heard: Vec<Option<Instant>>,
    pub stalled: ShardSet,
    /// When to call [`Liveness::look`].
    pub look_at: Option<Instant>,
    /// The shards got extra time because this process was delayed itself.
    spared: bool,
}

impl Liveness {
    pub fn new(shards: usize) -> Self {
        Self { heard: vec![None; shards], ..Self::default() }
    }

    /// The shard sent a frame. `reports`: it was a periodic report.
    pub fn heard(&mut self, now: Instant, shard: ShardId, reports: bool) {
        if let Some(heard) = self.heard.get_mut(shard.index()).filter(|heard| reports || heard.is_some()) {
            *heard = Some(now);
            self.stalled = self.stalled.without(shard);
            self.spared = false;
            self.look_at.get_or_insert(now + SILENCE_MAX);
        }
    }

    /// Checks for silent shards. True when the first one has stalled.
    pub fn look(&mut self, now: Instant) -> bool {
        let Some(due) = self.look_at.filter(|due| *due <= now) else { return false };
        let moving = |(shard, heard): (u8, &Option<Instant>)| {
            heard.filter(|_| !self.stalled.contains(ShardId(shard))).map(|heard| (heard + SILENCE_MAX, shard))
        };
        let mut rows: Vec<_> = (0..).zip(&self.heard).filter_map(moving).collect();
        let is_silent = |(until, _): &(Instant, u8)| *until <= now;
        if rows.iter().any(is_silent) && now - due > LATE_MAX && !self.spared {
            self.spared = true;
            self.look_at = Some(now + SPARED_TIME);
            return false;
        }
        let before = self.stalled;
        for (_, shard) in rows.extract_if(.., |row| is_silent(row)) {
            self.stalled = self.stalled.with(ShardId(shard));
        }
        self.look_at = rows.iter().map(|(until, _)| *until).min();
        before.is_empty() && !self.stalled.is_empty()
    }
}

/// A shard is stalled after this silence: nearly two reports, so `/ready` shows it within two seconds.
pub const SILENCE_MAX: Duration = Duration::from_millis(1_900);
/// A timer this late means that the machine is overloaded, so the shards may only be delayed.
const LATE_MAX: Duration = Duration::from_millis(100);
/// Extra time for the shards in that case.
const SPARED_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const S0: ShardId = ShardId(0);
    const S1: ShardId = ShardId(1);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Two shards that have reported.
    fn liveness(now: Instant) -> Liveness {
        let mut liveness = Liveness::new(2);
        [S0, S1].into_iter().for_each(|shard| liveness.heard(now, shard, true));
        liveness
    }

    /// Looks when it is time, until then.
    fn run(liveness: &mut Liveness, until: Instant) -> Vec<Instant> {
        let due = |liveness: &Liveness| liveness.look_at.filter(|due| *due <= until);
        std::iter::from_fn(|| due(liveness).map(|due| (due, liveness.look(due))))
            .filter_map(|(due, fell)| fell.then_some(due))
            .collect()
    }

    #[test]
    fn shards_that_report_every_second_run() {
        let start = Instant::now();
        let mut liveness = liveness(start);
        for second in 1..10 {
            let now = start + ms(1_000 * second);
            assert_eq!(run(&mut liveness, now + ms(700)), [start; 0]);
            // A busy machine: reports are late by most of a second.
            [S0, S1].into_iter().for_each(|shard| liveness.heard(now + ms(700), shard, true));
        }
        assert!(liveness.stalled.is_empty());
    }

    #[test]
    fn one_silent_shard_is_found_within_two_seconds_and_runs_again_with_its_next_message() {
        let start = Instant::now();
        let mut liveness = liveness(start);
        let (second, third) = (start + ms(1_000), start + ms(2_000));
        liveness.heard(second, S0, true);
        assert_eq!(run(&mut liveness, third), [start + SILENCE_MAX]);
        assert_eq!(liveness.stalled, ShardSet::one(S1));
        assert_eq!(run(&mut liveness, start + ms(9_000)), [start; 0], "said once");
        assert_eq!(liveness.stalled.len(), 2);
        [S0, S1].into_iter().for_each(|shard| liveness.heard(start + ms(9_000), shard, false));
        assert!(liveness.stalled.is_empty());
        assert_eq!(run(&mut liveness, start + ms(20_000)), [start + ms(9_000) + SILENCE_MAX]);
    }

    #[test]
    fn a_process_that_is_late_itself_waits_longer_and_not_for_ever() {
        let start = Instant::now();
        let mut liveness = liveness(start);
        let late = start + ms(5_000);
        assert!(!liveness.look(late), "their reports wait to be read");
        assert_eq!(liveness.look_at, Some(late + SPARED_TIME));
        assert!(liveness.look(late + SPARED_TIME + ms(500)));
    }

    #[test]
    fn who_never_reported_is_not_missed() {
        let start = Instant::now();
        let mut liveness = Liveness::new(1);
        liveness.heard(start, S0, false);
        liveness.heard(start, ShardId(7), true);
        assert_eq!((liveness.look_at, liveness.look(start + ms(9_000))), (None, false));
    }
}
