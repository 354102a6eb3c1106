//! Types shared by all kinds of look-up.

use crate::discovery::error::DiscoveryError;
use crate::swim::SEEDS_MAX;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::mpsc;

/// Takes all known addresses whenever they change.
pub type Found = mpsc::Sender<Vec<SocketAddr>>;

pub async fn within<T, E: Into<DiscoveryError>>(
    time: Duration,
    look: impl Future<Output = Result<T, E>>,
) -> Result<T, DiscoveryError> {
    match tokio::time::timeout(time, look).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(DiscoveryError::Slow(time)),
    }
}

/// All addresses, each once, in an order that does not depend on the resolver's.
pub fn merge(found: impl IntoIterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let mut all: Vec<_> = found.into_iter().collect();
    all.sort_unstable();
    all.dedup();
    all.truncate(SEEDS_MAX);
    all
}

pub const LOOKUP_MAX: Duration = Duration::from_secs(10);
