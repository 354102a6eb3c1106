//! The value of `Date` (RFC 9110, 5.6.7).

use std::time::{Duration, UNIX_EPOCH};

/// A time as HTTP writes it. Setting it again within the same second costs a comparison.
#[derive(Clone, Default, Debug)]
pub struct Date {
    second: u64,
    text: String,
}

impl Date {
    pub fn at(unix_ms: u64) -> Self {
        let second = (unix_ms / 1_000).min(LAST_SECOND);
        Self { second, text: httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second)) }
    }

    pub fn set(&mut self, unix_ms: u64) {
        if self.second != unix_ms / 1_000 || self.text.is_empty() {
            *self = Self::at(unix_ms);
        }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// The end of the year 9999; `httpdate` panics beyond it.
const LAST_SECOND: u64 = 253_402_300_799;
