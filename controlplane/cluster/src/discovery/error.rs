//! Why a look-up of other nodes found nothing.

use crate::discovery::kubernetes::ApiError;
use hickory_resolver::net::NetError;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Why a look-up found nothing.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("no answer within {0:?}")]
    Slow(Duration),
    #[error("{name}: no answer within {time:?}")]
    Silent { name: String, time: Duration },
    #[error("{target}: {source}")]
    Host { target: String, source: io::Error },
    #[error("{0} has no address")]
    Empty(String),
    #[error("cannot read /etc/resolv.conf")]
    Resolver(#[source] NetError),
    #[error("{name}: {source}")]
    Name { name: String, source: NetError },
    #[error("{name} has no {records}")]
    NoRecords { name: String, records: &'static str },
    #[error(transparent)]
    Kubernetes(#[from] ApiError),
    #[error("{group}: {source}")]
    Multicast { group: SocketAddr, source: io::Error },
}
