//! Why a client command ends early, and its exit status.

use std::fmt::Display;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

pub type Result<T = ()> = std::result::Result<T, Failure>;

#[derive(Debug)]
pub struct Failure {
    pub status: Status,
    /// Not escaped; empty if there is nothing to say.
    pub text: String,
}

/// docs/guides/commands.md promises these numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// The reader of the output has all that it wants.
    Done = 0,
    Failed = 1,
    Usage = 2,
    NoConnection = 3,
    Refused = 4,
    CalleeError = 5,
    Timeout = 6,
    Interrupted = 130,
}

impl Status {
    pub fn because(self, text: impl Display) -> Failure {
        Failure { status: self, text: text.to_string() }
    }
}

impl Failure {
    pub fn local(text: impl Display) -> Self {
        Status::Failed.because(text)
    }
}

/// Returns `limit` after `start`. A limit of zero is none.
pub async fn expiry(start: Instant, limit: Duration) {
    if limit.is_zero() { std::future::pending().await } else { sleep_until(start + limit).await }
}
