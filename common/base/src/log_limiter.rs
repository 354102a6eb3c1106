//! Rate-limits log lines that peers can cause.

use std::time::{Duration, Instant};

/// Limits each of `N` kinds of log lines on its own.
#[derive(Debug)]
pub struct LogLimiter<const N: usize> {
    lines_max: u32,
    interval: Duration,
    kinds: [Kind; N],
}

#[derive(Clone, Copy, Default, Debug)]
struct Kind {
    /// Start of the current interval.
    since: Option<Instant>,
    lines: u32,
    /// Number of lines suppressed since the last one written.
    suppressed: u64,
}

impl<const N: usize> LogLimiter<N> {
    /// Admits up to `lines_max` lines of each kind per `interval`.
    pub fn new(lines_max: u32, interval: Duration) -> Self {
        Self { lines_max, interval, kinds: [Kind::default(); N] }
    }

    /// `None` if the line must be suppressed; otherwise the number of lines suppressed before it.
    pub fn admit(&mut self, now: Instant, kind: usize) -> Option<u64> {
        let kind = &mut self.kinds[kind];
        if kind.since.is_none_or(|since| now >= since + self.interval) {
            (kind.since, kind.lines) = (Some(now), 0);
        }
        if kind.lines >= self.lines_max {
            kind.suppressed += 1;
            return None;
        }
        kind.lines += 1;
        Some(std::mem::take(&mut kind.suppressed))
    }
}

/// Admits ten lines of each kind in the usual interval.
impl<const N: usize> Default for LogLimiter<N> {
    fn default() -> Self {
        Self::new(10, LOG_INTERVAL)
    }
}

/// The usual interval.
pub const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "an `Instant` can only be made by reading the clock")]
    fn suppressed_lines_of_each_kind_are_counted() {
        let (mut limiter, now) = (LogLimiter::<2>::new(10, LOG_INTERVAL), Instant::now());
        let admitted = (0..1_000).filter_map(|_| limiter.admit(now, 0)).collect::<Vec<_>>();
        assert_eq!(admitted, [0; 10]);
        assert_eq!(limiter.admit(now, 1), Some(0));
        let later = now + LOG_INTERVAL;
        assert_eq!([limiter.admit(later, 0), limiter.admit(later, 0)], [Some(990), Some(0)]);
    }
}
