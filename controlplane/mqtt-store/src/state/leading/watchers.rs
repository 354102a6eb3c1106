//! Brings a partition's interests to all gateways, and learns when their shards have them in force.

use crate::event::{Event, Holding, Version};
use crate::state::Partition;
use crate::state::leading::Turn;
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Watchers {
    watchers: BTreeMap<NodeId, Watcher>,
    /// Since when each node that is up has left changes unconfirmed.
    owing: BTreeMap<NodeId, Instant>,
}

struct Watcher {
    stage: Stage,
    /// Numbers of changes: the last that it was asked to confirm, and the last that it has.
    asked: Option<u64>,
    confirmed: u64,
}

enum Stage {
    /// With the version that it has.
    New(Option<Version>),
    /// With the last holding that it has got.
    Listing(Option<Holding>),
    Listed,
}

impl Watchers {
    pub fn add(&mut self, node: NodeId, known: Option<Version>) {
        self.watchers.insert(node, Watcher { stage: Stage::New(known), asked: None, confirmed: 0 });
    }

    pub fn remove(&mut self, node: NodeId) {
        self.watchers.remove(&node);
    }

    pub fn has(&self, node: NodeId) -> bool {
        self.watchers.contains_key(&node)
    }

    pub fn is_listed(&self, node: NodeId) -> bool {
        self.watchers.get(&node).is_some_and(|watcher| matches!(watcher.stage, Stage::Listed))
    }

    pub fn confirm(&mut self, node: NodeId, changes: u64) {
        if let Some(watcher) = self.watchers.get_mut(&node) {
            watcher.confirmed = changes;
            self.owing.remove(&node);
        }
    }

    /// Those that get each change.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.watchers.iter().filter(|(_, it)| !matches!(it.stage, Stage::New(_))).map(|(node, _)| *node)
    }
}

impl Partition {
    /// Returns the number of changes that all nodes have in force. Late nodes are not awaited; otherwise one
    /// stalled data plane would block all subscriptions in the cluster.
    pub(super) fn tend_watchers(&mut self, turn: &mut Turn<'_, '_>) -> u64 {
        let (Watchers { watchers, owing }, version) = (&mut self.leading.watchers, self.core.version);
        for (&node, watcher) in watchers.iter_mut() {
            let Some(output) = self.core.effects.outputs.get_mut(&node) else { continue };
            if let Stage::New(known) = watcher.stage {
                self.core.floors.iter().for_each(|(heir, floor)| output.push(&Event::Floor(*heir, *floor)));
                if self.data_planes.get(&node).is_some_and(|it| it.is_unflushed) {
                    output.push(&Event::Unflushed);
                }
                let is_known = known == Some(version);
                output.push(if is_known { &Event::Listed } else { &Event::Listing });
                watcher.stage = if is_known { Stage::Listed } else { Stage::Listing(None) };
            }
            if let Stage::Listing(last) = &mut watcher.stage {
                let (start, mut is_whole) = (last.clone(), true);
                for holding in self.core.index.holdings(start.as_ref()) {
                    is_whole = output.bytes() < turn.leader.room(node);
                    if !is_whole {
                        break;
                    }
                    output.push(&Event::Holding(last.insert(holding.clone()).clone(), true));
                }
                if is_whole {
                    output.push(&Event::Listed);
                    watcher.stage = Stage::Listed;
                }
            }
            if matches!(watcher.stage, Stage::Listed)
                && watcher.asked.replace(version.count) != Some(version.count)
            {
                output.push(&Event::Sync(version));
            }
        }
        let (now, mut spread) = (turn.leader.now(), version.count);
        let confirmed = |node: &NodeId| watchers.get(node).map_or(0, |watcher| watcher.confirmed);
        let behind = turn.leader.nodes_up().iter().filter(|node| confirmed(node) < version.count);
        *owing = behind.map(|node| (*node, owing.get(node).copied().unwrap_or(now))).collect();
        for (node, since) in owing.iter() {
            if !turn.is_due(*since + PATIENCE) {
                spread = spread.min(confirmed(node));
            }
        }
        spread
    }
}

const PATIENCE: Duration = Duration::from_secs(4);
