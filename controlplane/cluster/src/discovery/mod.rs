//! Where other nodes may be, looked up again and again.
//!
//! ```text
//! static      hosts and ports of the configuration ─ resolver of the system ─┐
//! dns         one name: its addresses, or its SRV records ─ resolv.conf ─────┤
//! kubernetes  endpoints of a service ─ API of the cluster ───────────────────┼─▶ addresses ─▶ swim
//! multicast   whoever announces itself in the group ─────────────────────────┘
//! ```
//! Failed look-ups are repeated with back-off, and the last result stays in use. Several names are looked up
//! independently. Failures are counted and logged at a limited rate.

pub mod dns;
mod error;
pub mod kubernetes;
mod lookup;
pub mod multicast;
mod names;
mod report;

pub use report::DiscoveryCounts;

use crate::discovery::dns::Dns;
use crate::discovery::error::DiscoveryError;
use crate::discovery::kubernetes::Api;
use crate::discovery::lookup::{Found, LOOKUP_MAX, merge, within};
use crate::discovery::multicast::Group;
use crate::discovery::names::Names;
use crate::discovery::report::{Pause, Report};
use crate::swim::SEEDS_MAX;
use std::net::SocketAddr;
use std::sync::Arc;

/// Where to look.
pub enum Source {
    /// `host:port` each.
    Static(Vec<String>, Names),
    Dns(Dns),
    Kubernetes(Api),
    Multicast(Group),
}

/// Repeats look-ups until the receiver is gone.
pub async fn run(mut source: Source, found: Found, counts: Arc<DiscoveryCounts>) {
    let mut report = Report::new(counts);
    let mut pause = Pause::default();
    loop {
        let (addresses, error) = source.look(&found, &report).await;
        let failed = error.is_some();
        match error {
            Some(error) => report.failed(&error),
            None => report.found(addresses.len()),
        }
        // An empty result is ignored: earlier addresses stay in use.
        if !addresses.is_empty() && found.send(addresses).await.is_err() {
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(pause.next(failed)) => {}
            () = found.closed() => return,
        }
    }
}

impl Source {
    pub fn hosts(hosts: Vec<String>) -> Self {
        Self::Static(hosts, Names::default())
    }

    /// Returns the addresses found, and the error of a partial failure. With several names early results are
    /// also sent to `found`. A multicast group sends all there, and is listened to until it fails.
    async fn look(&mut self, found: &Found, report: &Report) -> (Vec<SocketAddr>, Option<DiscoveryError>) {
        match self {
            Self::Static(hosts, names) => {
                let error = names.look(hosts.clone(), found, resolve).await;
                (names.all(), error)
            }
            Self::Dns(dns) => dns.look(found).await.unwrap_or_else(|error| (vec![], Some(error))),
            Self::Kubernetes(api) => match within(LOOKUP_MAX, api.look()).await {
                Ok(addresses) => (merge(addresses), None),
                Err(error) => (vec![], Some(error)),
            },
            Self::Multicast(group) => (vec![], group.listen(found, report).await.err()),
        }
    }
}

async fn resolve(target: String) -> Result<Vec<SocketAddr>, DiscoveryError> {
    let found = tokio::net::lookup_host(&target).await;
    let found = found.map(|found| found.take(SEEDS_MAX).collect::<Vec<_>>());
    match found {
        Ok(found) if found.is_empty() => Err(DiscoveryError::Empty(target)),
        Ok(found) => Ok(found),
        Err(source) => Err(DiscoveryError::Host { target, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::Ordering::Relaxed;
    use tokio::sync::mpsc;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn addresses_count_once() {
        assert_eq!(merge([2, 1, 2].map(address)), [1, 2].map(address));
        assert_eq!(merge((1..=2 * SEEDS_MAX as u16).map(address)).len(), SEEDS_MAX);
    }

    #[tokio::test]
    async fn an_address_needs_no_resolver_and_a_bad_name_does_not_hide_the_others() {
        let hosts = ["127.0.0.1:5", "no such name:5", "127.0.0.1:4"];
        let (sender, _seeds) = mpsc::channel(8);
        let (found, error) =
            Source::hosts(hosts.map(str::to_owned).into()).look(&sender, &Report::new(Arc::default())).await;
        assert_eq!(found, [4, 5].map(address));
        assert!(matches!(error, Some(DiscoveryError::Host { .. })), "{error:?}");
    }

    #[tokio::test]
    async fn failures_are_counted_and_found_addresses_are_told() {
        let counts = Arc::new(DiscoveryCounts::default());
        let (found, mut seeds) = mpsc::channel(1);
        let hosts = vec!["127.0.0.1:5".into(), "no such name:5".into()];
        let task = tokio::spawn(run(Source::hosts(hosts), found, Arc::clone(&counts)));
        for when in ["at once", "when all have answered"] {
            assert_eq!(seeds.recv().await, Some(vec![address(5)]), "{when}");
        }
        assert_eq!(counts.failures.load(Relaxed), 1);
        drop(seeds);
        task.await.expect("it ends when nobody listens");
    }
}
