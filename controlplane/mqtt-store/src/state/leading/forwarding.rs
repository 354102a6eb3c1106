//! Offers the front of each tray of the outbox to its target, through the leader's own gateway.

use crate::command::Upkeep;
use crate::event::{Event, Version};
use crate::state::Partition;
use crate::state::leading::Turn;
use crate::state::session::WINDOW_MESSAGES_MAX;
use model::inbox::Body;
use partitions::Read;
use partitions::log::Span;
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Tray {
    /// The target has the messages up to this sequence.
    taken: u64,
    /// That of the target's interests then.
    version: Version,
    /// When the open offer is made again.
    again_at: Option<Instant>,
}

impl Tray {
    pub fn set_taken(&mut self, through: u64, version: Version) {
        if through > self.taken {
            *self = Self { taken: through, version, again_at: None };
        }
    }
}

impl Partition {
    pub(super) fn forward(&mut self, turn: &mut Turn<'_, '_>) {
        let (node, now) = (turn.leader.node(), turn.leader.now());
        for (target, letters) in self.core.outbox.trays(self.core.id) {
            let tray = self.leading.trays.entry(target).or_default();
            let taken = letters.partition_point(|letter| letter.sequence <= tray.taken);
            if taken > 0 {
                turn.propose(|_| Upkeep::Forwarded(target, tray.taken, tray.version));
            }
            let Some(output) = self.core.effects.outputs.get_mut(&node) else { continue };
            if output.bytes() >= turn.leader.room(node) || tray.again_at.is_some_and(|at| !turn.is_due(at)) {
                continue;
            }
            let bodies =
                read_first(turn, letters.range(taken..).map(|letter| letter.item.span), WINDOW_MESSAGES_MAX);
            let offered =
                letters.range(taken..).zip(bodies).map(|(it, body)| (it.sequence, it.envelope.clone(), body));
            let offered: Vec<_> = offered.collect();
            if !offered.is_empty() {
                output.push(&Event::Forward(target, offered));
                turn.is_due(*tray.again_at.insert(now + OFFER_PERIOD));
            }
        }
    }
}

/// The first payloads, up to `count` and a size. It ends before one that is being repaired; a lost one is
/// empty.
pub fn read_first(turn: &mut Turn<'_, '_>, spans: impl Iterator<Item = Span>, count: usize) -> Vec<Body> {
    let (mut payload, mut bytes) = (Vec::new(), 0);
    let read = |span: Span| {
        payload.clear();
        let is_read =
            bytes < BATCH_BYTES && (span.bytes == 0 || turn.leader.read(span, &mut payload) != Read::Waiting);
        bytes += payload.len();
        is_read.then(|| Body(payload[..].into()))
    };
    spans.take(count).map_while(read).collect()
}

const OFFER_PERIOD: Duration = Duration::from_millis(500);
const BATCH_BYTES: usize = 256 << 10;
