//! Waits for the deadline of a state machine.

use std::time::Instant;

/// Without a deadline it waits for ever.
pub async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
