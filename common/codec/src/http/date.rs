//! The value of `Date` (RFC 9110, 5.6.7).

use base::time::iso_8601;

/// A time as HTTP writes it. Setting it again within the same second costs a comparison.
#[derive(Clone, Default, Debug)]
pub struct Date {
    second: u64,
    text: String,
}

impl Date {
    pub fn at(unix_ms: u64) -> Self {
        const DAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];
        const MONTHS: [&str; 12] =
            ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
        let second = (unix_ms / 1_000).min(LAST_SECOND);
        let iso = iso_8601(second * 1_000);
        let (year, day, time) = (&iso[..4], &iso[8..10], &iso[11..19]);
        let month = MONTHS[iso[5..7].parse::<usize>().expect("two digits") - 1];
        let weekday = DAYS[(second / 86_400 % 7) as usize];
        Self { second, text: format!("{weekday}, {day} {month} {year} {time} GMT") }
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

/// The end of the year 9999.
const LAST_SECOND: u64 = 253_402_300_799;
