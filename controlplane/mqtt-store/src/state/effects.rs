//! What applied commands leave for the leader to do. A follower collects nothing.

use crate::command::Line;
use crate::event::Event;
use crate::values::Counters;
use base::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tracing::warn;

#[derive(Default)]
pub struct Effects {
    pub is_leading: bool,
    /// Of the attached nodes.
    pub outputs: BTreeMap<NodeId, Output>,
    /// Answers that wait until all nodes have this many changes of the interests, each with its request.
    pub held: BTreeMap<(NodeId, Line), (u64, u64)>,
    /// Keys of sessions whose new connection waits for its answer, each with such a count.
    pub greetings: BTreeMap<u64, u64>,
    /// Keys of sessions with a run of messages to pack, and with a page at the front.
    pub to_pack: BTreeSet<u64>,
    pub to_unpack: BTreeSet<u64>,
    /// Keys of the queues of shared subscriptions.
    pub groups: BTreeSet<u64>,
    pub counters: Counters,
    /// Drops are not logged before this time.
    quiet_until_ms: u64,
}

#[derive(Default)]
pub struct Output {
    events: Vec<u8>,
    /// The last event, which the next one of its line replaces.
    done: Option<(Line, u64)>,
    /// Keys of sessions with deliveries to send.
    pub due: VecDeque<u64>,
}

impl Output {
    pub fn push(&mut self, event: &Event<'_>) {
        self.end_done();
        base::compact::append(&mut self.events, event);
    }

    fn end_done(&mut self) {
        if let Some((line, number)) = self.done.take() {
            base::compact::append(&mut self.events, &Event::Done(line, number));
        }
    }

    pub fn bytes(&self) -> usize {
        self.events.len()
    }

    pub fn take(&mut self) -> Vec<u8> {
        self.end_done();
        std::mem::take(&mut self.events)
    }
}

impl Effects {
    pub fn emit(&mut self, node: NodeId, event: &Event<'_>) {
        self.outputs.get_mut(&node).into_iter().for_each(|output| output.push(event));
    }

    pub fn done(&mut self, node: NodeId, line: Line, number: u64) {
        let Some(output) = self.outputs.get_mut(&node) else { return };
        if let Some((_, held)) = self.held.get_mut(&(node, line)) {
            return *held = number;
        }
        if output.done.is_some_and(|(last, _)| last != line) {
            output.end_done();
        }
        output.done = Some((line, number));
    }

    /// As [`Effects::done`], once all nodes have `changes` changes of the interests.
    pub fn done_when_spread(&mut self, node: NodeId, line: Line, number: u64, changes: u64) {
        if self.outputs.contains_key(&node) {
            self.held.insert((node, line), (changes, number));
        }
    }

    pub fn release(&mut self, node: NodeId, line: Line) {
        if let Some((_, number)) = self.held.remove(&(node, line)) {
            self.done(node, line, number);
        }
    }

    pub fn count(&mut self, counter: impl FnOnce(&mut Counters) -> &mut u64, more: u64) {
        if self.is_leading {
            *counter(&mut self.counters) += more;
        }
    }

    /// Logs a loss, unless one was logged a moment ago. The counters have them all.
    pub fn report(&mut self, now_ms: u64, client: &str, text: &str) {
        if self.is_leading
            && (self.quiet_until_ms <= now_ms || self.quiet_until_ms > now_ms + REPORT_INTERVAL_MS)
        {
            self.quiet_until_ms = now_ms + REPORT_INTERVAL_MS;
            warn!(?client, "{text}");
        }
    }
}

const REPORT_INTERVAL_MS: u64 = 10_000;
