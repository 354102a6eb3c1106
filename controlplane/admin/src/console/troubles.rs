//! The troubles of partitions and their queues, which the console shows in its overview.

use drivers::io::inbox::{InboxHandle, Report};
use partitions::Health;
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

/// The page words them; see `assets/cluster/troubles.js`.
#[derive(Debug, Serialize)]
pub struct Troubles {
    /// Partitions of the cluster.
    unavailable: usize,
    degraded: usize,
    /// Of this node.
    disk_low: bool,
    disk_error: Option<String>,
    /// Online sessions whose queue stands still, in the partitions that this node leads.
    stalled: u64,
}

/// `None`: the partitions' thread does not answer in time.
pub async fn look(inbox: &InboxHandle) -> Option<Troubles> {
    let Report { partitions, status, disk, is_short_of_room, .. } =
        timeout(REPORT_TIME, inbox.report()).await.ok()??;
    let count = |health| partitions.iter().filter(|it| it.health == health).count();
    Some(Troubles {
        unavailable: count(Health::Unavailable),
        degraded: count(Health::Degraded),
        disk_low: is_short_of_room,
        disk_error: disk.error,
        stalled: status.stalled,
    })
}

/// The state of the nodes waits this long at most.
const REPORT_TIME: Duration = Duration::from_secs(2);
