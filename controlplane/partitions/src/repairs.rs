//! The damaged spans of a replica, which the other members are asked for.

use crate::log::Span;
use crate::wire::Note;
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Repairs {
    /// Each with the nodes that lack it too.
    wanted: BTreeMap<Span, BTreeSet<NodeId>>,
    lost: BTreeSet<Span>,
    ask_at: Option<Instant>,
    asks: u32,
    /// Since the last look.
    pub found: u64,
}

impl Repairs {
    pub fn want(&mut self, now: Instant, span: Span) {
        if !self.is_lost(span) && !self.is_wanted(span) {
            self.wanted.insert(span, BTreeSet::new());
            (self.ask_at, self.found) = (Some(now), self.found + 1);
        }
    }

    pub fn is_wanted(&self, span: Span) -> bool {
        self.wanted.contains_key(&span)
    }

    pub fn is_lost(&self, span: Span) -> bool {
        self.lost.contains(&span)
    }

    pub fn has_losses(&self) -> bool {
        !self.lost.is_empty()
    }

    pub fn is_done(&self) -> bool {
        self.wanted.is_empty()
    }

    pub fn is_overdue(&self) -> bool {
        self.asks > ASKS_MAX
    }

    pub fn repaired(&mut self, span: Span) {
        self.wanted.remove(&span);
    }

    pub fn missing_on(&mut self, node: NodeId, span: Span) {
        self.wanted.get_mut(&span).into_iter().for_each(|nodes| _ = nodes.insert(node));
    }

    /// Gives up the spans that all `others` lack, and asks them for the rest. Returns the number given up.
    pub fn tend(
        &mut self,
        now: Instant,
        others: impl Iterator<Item = NodeId> + Clone,
        outbox: &mut Vec<(NodeId, Note)>,
    ) -> usize {
        let before = self.lost.len();
        self.wanted
            .retain(|span, nodes| !(others.clone().all(|it| nodes.contains(&it)) && self.lost.insert(*span)));
        if self.wanted.is_empty() {
            self.ask_at = None;
        } else if self.ask_at.is_none_or(|at| at <= now) {
            (self.ask_at, self.asks) = (Some(now + ASK_PERIOD), self.asks.saturating_add(1));
            let spans = || self.wanted.keys().copied().take(ASKED_SPANS_MAX).collect();
            outbox.extend(others.map(|node| (node, Note::Fetch { spans: spans(), is_for_snapshot: false })));
        }
        self.lost.len() - before
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.ask_at
    }
}

const ASK_PERIOD: Duration = Duration::from_millis(500);
const ASKS_MAX: u32 = 20;
const ASKED_SPANS_MAX: usize = 1_024;
