//! Looks several names up concurrently: each has its own time limit, and its result is used without waiting
//! for the others.

use crate::discovery::error::DiscoveryError;
use crate::discovery::lookup::{Found, merge};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;

/// The last addresses of each name, kept when a look-up fails.
#[derive(Default)]
pub struct Names {
    last: BTreeMap<String, Vec<SocketAddr>>,
}

impl Names {
    /// Looks all names up concurrently and sends `found` all addresses whenever they change. Returns the
    /// error of one that failed.
    pub async fn look<F>(
        &mut self,
        names: Vec<String>,
        found: &Found,
        resolve: impl Fn(String) -> F,
    ) -> Option<DiscoveryError>
    where
        F: Future<Output = Result<Vec<SocketAddr>, DiscoveryError>> + Send + 'static,
    {
        self.last.retain(|name, _| names.contains(name));
        let mut lookups = JoinSet::new();
        for name in names {
            let lookup = tokio::time::timeout(RESOLVE_MAX, resolve(name.clone()));
            lookups.spawn(async move { (name, lookup.await) });
        }
        let (mut sent, mut error) = (self.all(), None);
        while let Some(done) = lookups.join_next().await {
            let Ok((name, answer)) = done else { continue };
            match answer {
                Ok(Ok(addresses)) => _ = self.last.insert(name, addresses),
                Ok(Err(failed)) => error = Some(failed),
                Err(_) => error = Some(DiscoveryError::Silent { name, time: RESOLVE_MAX }),
            }
            let all = self.all();
            if all != sent {
                sent.clone_from(&all);
                if found.send(all).await.is_err() {
                    break;
                }
            }
        }
        error
    }

    /// All addresses that are known.
    pub fn all(&self) -> Vec<SocketAddr> {
        merge(self.last.values().flatten().copied())
    }
}

/// For one name of several.
const RESOLVE_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// The names are ports; 0 never answers.
    async fn resolve(name: String) -> Result<Vec<SocketAddr>, DiscoveryError> {
        match name.parse() {
            Ok(0) => std::future::pending().await,
            Ok(port) => Ok(vec![address(port)]),
            Err(_) => Err(DiscoveryError::Empty(name)),
        }
    }

    #[tokio::test]
    async fn a_silent_name_hides_nobody() {
        let (sender, mut found) = mpsc::channel(8);
        let of = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let mut names = Names::default();
        assert!(names.look(of(&["7", "5"]), &sender, resolve).await.is_none());
        assert_eq!(names.all(), [5, 7].map(address));
        while found.try_recv().is_ok() {}
        tokio::select! {
            all = found.recv() => assert_eq!(all, Some([4, 5].map(address).into())),
            _ = names.look(of(&["0", "4", "5", "x"]), &sender, resolve) => panic!("one has not answered"),
        }
        assert_eq!(names.all(), [4, 5].map(address), "7 is no name of it any more");
    }
}
