//! Messages that wait for a shard because its channel is full.
//!
//! Invariants: messages keep their order. A snapshot or list of nodes is dropped only if a later one replaces
//! all of it. `Stats` and `Drain` wait at most once each. While [`MAILBOX_MAX`] messages wait, the socket is
//! not read.

use crate::io::Waker;
use base::ids::SHARDS_MAX;
use crossbeam_channel::{Sender, TrySendError};
use shard::feed::{FeedDown, SharedSnapshot};
use std::collections::VecDeque;
use std::mem::discriminant;

/// Number of waiting messages at which the socket is no longer read.
pub(super) const MAILBOX_MAX: usize = 64;

pub(super) struct Mailbox {
    feed: Sender<FeedDown>,
    waker: Waker,
    waiting: VecDeque<FeedDown>,
}

impl Mailbox {
    pub fn new((feed, waker): (Sender<FeedDown>, Waker)) -> Self {
        Self { feed, waker, waiting: VecDeque::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.waiting.len() < MAILBOX_MAX
    }

    pub fn put(&mut self, down: FeedDown) {
        match &down {
            FeedDown::Snapshot(new) => {
                self.waiting.retain(|old| !matches!(old, FeedDown::Snapshot(old) if replaces(new, old)));
            }
            FeedDown::Renewal(_) | FeedDown::Peers(_) | FeedDown::Watch(_) | FeedDown::Domain(_) => {
                self.waiting.retain(|old| discriminant(old) != discriminant(&down));
            }
            FeedDown::Stats | FeedDown::Drain
                if self.waiting.iter().any(|old| discriminant(old) == discriminant(&down)) =>
            {
                return;
            }
            // The position of a new uplink among the changes matters. It replaces those that brought nothing.
            FeedDown::Linked(_) => {
                while matches!(self.waiting.back(), Some(FeedDown::Linked(_) | FeedDown::LinkLost)) {
                    self.waiting.pop_back();
                }
            }
            _ => {}
        }
        self.waiting.push_back(down);
    }

    pub fn deliver(&mut self) {
        let mut sent = false;
        while let Some(down) = self.waiting.pop_front() {
            match self.feed.try_send(down) {
                Ok(()) => sent = true,
                Err(TrySendError::Full(down)) => {
                    self.waiting.push_front(down);
                    break;
                }
                // The shard has ended; `UplinkPlan::failed` returns the reason.
                Err(TrySendError::Disconnected(_)) => self.waiting.clear(),
            }
        }
        if sent {
            self.waker.wake();
        }
    }
}

/// Whether `new` replaces all of `old`. After a restart, a control plane publishes snapshots that lack
/// claims. A shard ignores the routes of those shards and keeps the ones it has.
fn replaces(new: &SharedSnapshot, old: &SharedSnapshot) -> bool {
    (0..SHARDS_MAX).all(|shard| new.claims_folded(shard) >= old.claims_folded(shard))
}

const _: () = assert!(MAILBOX_MAX > 2, "Stats and Drain wait once each");

#[cfg(test)]
mod tests {
    use super::*;
    use base::ids::{BootEpoch, Match, RealmId, SnapshotVersion};
    use model::snapshot::{Delta, Snapshot, Source, build};
    use std::sync::Arc;

    fn snapshot(version: u64, claims_folded: u64) -> FeedDown {
        let source = Source {
            version: SnapshotVersion(version),
            epoch: BootEpoch(1),
            claims_folded: vec![claims_folded],
            ..Source::default()
        };
        let bytes = bytes::Bytes::from_owner(build(&source, 1));
        FeedDown::Snapshot(Arc::new(Snapshot::check(bytes).expect("a built snapshot is valid")))
    }

    fn delta(version: u64) -> FeedDown {
        let (version, follows) = (SnapshotVersion(version), SnapshotVersion(version - 1));
        FeedDown::Delta(Arc::new(Delta { version, follows, realms_put: vec![], realms_removed: vec![] }))
    }

    fn routes(first_seq: u64) -> FeedDown {
        FeedDown::Routes { first_seq, changes: Arc::new([]) }
    }

    fn revoke() -> FeedDown {
        FeedDown::Revoke { realm: RealmId(1), policy: Match::Exact, uri: "p".into() }
    }

    fn shown(down: &FeedDown) -> String {
        match down {
            FeedDown::Snapshot(snapshot) => format!("S{}", snapshot.version().0),
            FeedDown::Delta(delta) => format!("D{}", delta.version.0),
            FeedDown::Routes { first_seq, .. } => format!("R{first_seq}"),
            FeedDown::Unroute { seq, .. } => format!("U{seq}"),
            FeedDown::Linked(link) => format!("L{}", link.0),
            FeedDown::Peers(peers) => format!("P{}", peers.len()),
            FeedDown::Watch(peers) => format!("W{}", peers.len()),
            other => format!("{other:?}").split(' ').next().unwrap_or_default().to_owned(),
        }
    }

    /// Delivers all messages to a shard that has read nothing so far.
    fn delivered(messages: Vec<FeedDown>) -> String {
        let (feed, shard) = crossbeam_channel::bounded(1);
        feed.send(FeedDown::Stats).unwrap();
        let mut mailbox = Mailbox::new((feed, Waker::new().unwrap()));
        messages.into_iter().for_each(|down| mailbox.put(down));
        let mut all = Vec::new();
        while !mailbox.is_empty() {
            let first = shard.recv().unwrap();
            all.push(shown(&first));
            mailbox.deliver();
        }
        all.extend(shard.try_iter().map(|down| shown(&down)));
        all[1..].join(" ")
    }

    #[test]
    fn a_snapshot_replaces_only_snapshots_it_covers() {
        assert_eq!(delivered(vec![snapshot(1, 5), snapshot(2, 5)]), "S2");
        assert_eq!(delivered(vec![snapshot(1, 5), snapshot(2, 0)]), "S1 S2", "the second one lacks claims");
        assert_eq!(delivered(vec![snapshot(1, 5), snapshot(2, 0), snapshot(3, 6)]), "S3");
    }

    #[test]
    fn deltas_and_changes_stay_in_order_around_snapshots() {
        let messages =
            vec![delta(2), routes(1), snapshot(3, 1), routes(4), revoke(), snapshot(4, 1), routes(9)];
        assert_eq!(delivered(messages), "D2 R1 R4 Revoke S4 R9");
    }

    #[test]
    fn a_new_uplink_keeps_its_position() {
        let linked = |number| FeedDown::Linked(model::uplink::UplinkId(number));
        let messages = vec![
            linked(1),
            FeedDown::LinkLost,
            linked(2),
            FeedDown::Stats,
            routes(7),
            FeedDown::LinkLost,
            linked(3),
            FeedDown::Stats,
            routes(1),
        ];
        assert_eq!(delivered(messages), "L2 Stats R7 L3 R1");
    }

    #[test]
    fn a_later_list_of_nodes_replaces_earlier_ones() {
        let peers = |count| {
            let peer = model::uplink::Peer {
                node: base::ids::NodeId([1; 16]),
                epoch: BootEpoch(1),
                relay: String::new(),
            };
            vec![peer; count].into()
        };
        let messages = vec![
            FeedDown::Peers(peers(1)),
            FeedDown::Watch(peers(2)),
            routes(1),
            FeedDown::Peers(peers(2)),
            FeedDown::Watch(peers(1)),
            FeedDown::Drain,
            FeedDown::Drain,
        ];
        assert_eq!(delivered(messages), "R1 P2 W1 Drain");
    }
}
