//! The kinds of values that keys have.

use super::units::{self, Bytes};
use std::fmt;
use std::time::Duration;

/// The kind of a value. Numbers and times have a smallest and a largest allowed value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Boolean,
    Integer(u64, u64),
    /// An integer that is a power of two.
    Power(u64, u64),
    /// Bytes: an integer, or a string with a unit.
    Size(u64, u64),
    /// A string with a unit.
    Time(Duration, Duration),
    /// The same, or `"0s"`, which turns something off.
    TimeOrZero(Duration, Duration),
    Choice(&'static [&'static str]),
    /// A string that the function accepts, and what it accepts in words.
    Text(&'static str, fn(&str) -> bool),
    /// A list of at most `max` such strings.
    List {
        max: usize,
        allowed: &'static str,
        is_valid: fn(&str) -> bool,
    },
}

impl Kind {
    /// The bounds of a number, as documentation writes them: `512B to 16MiB`.
    pub fn range(self) -> Option<String> {
        match self {
            Self::Integer(min, max) => Some(format!("{min} to {max}")),
            Self::Power(min, max) => Some(format!("a power of two from {min} to {max}")),
            Self::Size(min, max) => Some(format!("{} to {}", Bytes(min), Bytes(max))),
            Self::Time(min, max) => Some(format!("{} to {}", units::Time(min), units::Time(max))),
            Self::TimeOrZero(min, max) => Some(format!("0s, or {}", Self::Time(min, max).range()?)),
            _ => None,
        }
    }
}

/// Describes the allowed values, for error messages.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = self.range().unwrap_or_default();
        match self {
            Self::Boolean => f.write_str("true or false"),
            Self::Integer(..) => write!(f, "an integer from {range}"),
            Self::Power(..) | Self::TimeOrZero(..) => f.write_str(&range),
            Self::Size(..) => write!(f, "a size from {range}, such as \"64KiB\""),
            Self::Time(..) => write!(f, "a time from {range}, such as \"10s\""),
            Self::Choice(names) => {
                let (last, others) = names.split_last().expect("a choice has names");
                write!(f, "\"{}\" or \"{last}\"", others.join("\", \""))
            }
            Self::Text(allowed, _) => f.write_str(allowed),
            Self::List { max, allowed, .. } => write!(f, "at most {max} {allowed}"),
        }
    }
}

/// Most files that one key names.
pub(super) const FILES_MAX: usize = 64;

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(60 * 60);
pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub(super) const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

pub(super) fn is_line(text: &str) -> bool {
    !text.contains(char::is_control)
}

pub(super) fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
}

pub(super) fn is_url(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let authority = rest.and_then(|rest| rest.split(['/', '?']).next());
    authority.is_some_and(|authority| !authority.is_empty() && !authority.contains('@'))
        && text.bytes().all(|c| c.is_ascii_graphic() && !b"#\\{}".contains(&c))
}

pub(super) const fn list(allowed: &'static str, is_valid: fn(&str) -> bool) -> Kind {
    Kind::List { max: 64, allowed, is_valid }
}

pub(super) const HEADERS: Kind = list("headers, such as [\"X-Key: ${env:KEY}\"]", |text| {
    text.split_once(':').is_some_and(|(name, value)| is_name(name) && is_line(value))
});
