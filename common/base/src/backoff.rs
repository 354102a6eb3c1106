//! Exponential back-off. The caller counts its failures and adds jitter if peers could retry in step.

use std::time::Duration;

/// A pause that starts at `first` and doubles up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub first: Duration,
    pub max: Duration,
}

impl Backoff {
    /// The pause before a retry. The first retry has the number 0.
    pub fn pause(self, retry: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(retry)).min(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(1) };
        let pauses = [0, 1, 2, 3, 4, 32, u32::MAX].map(|retry| backoff.pause(retry).as_millis());
        assert_eq!(pauses, [100, 200, 400, 800, 1_000, 1_000, 1_000]);
        assert_eq!(Backoff { first: Duration::MAX, ..backoff }.pause(9), backoff.max);
    }
}
