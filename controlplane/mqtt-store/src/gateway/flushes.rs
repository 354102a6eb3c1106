//! Tells partitions whose sessions move when this node's shards have the answers to all deposits so far. A
//! shard never repeats those.

use crate::command::Line;
use crate::event::Tell;
use crate::gateway::Gateway;
use crate::gateway::routes::Place;
use model::inbox::Request;

#[derive(Default)]
pub struct Flushes {
    /// They came too late for the flush under way.
    waiting: Vec<Asker>,
    running: Option<(Vec<Asker>, Step)>,
}

struct Asker {
    place: Place,
    attachment: u32,
    ticket: u64,
}

enum Step {
    /// Once the shards have confirmed this update, the requests that they repeat after a hello are here.
    Collecting(u64),
    /// The last deposit of each line.
    Answering(Vec<(Line, u64)>),
    /// This update follows the answers.
    Confirming(u64),
}

impl Flushes {
    /// Shards may repeat their requests.
    pub fn restart(&mut self) {
        self.waiting.extend(self.running.take().into_iter().flat_map(|(askers, _)| askers));
    }
}

impl Gateway {
    pub(super) fn ask_flush(&mut self, place: Place, ticket: u64) {
        self.flushes.waiting.retain(|asker| asker.place != place);
        self.flushes.waiting.push(Asker { place, attachment: self.attachments[place].attachments, ticket });
    }

    /// The caller updates the shards afterwards.
    pub(super) fn tend_flushes(&mut self) {
        loop {
            let Some((askers, step)) = &mut self.flushes.running else {
                let knows_shards = self.shards.epoch().is_some() || self.attachments.has_no_data_plane;
                if self.flushes.waiting.is_empty() || !knows_shards {
                    return;
                }
                let step = Step::Collecting(self.shards.ask_for_sync());
                self.flushes.running = Some((std::mem::take(&mut self.flushes.waiting), step));
                continue;
            };
            match step {
                Step::Collecting(sync) | Step::Confirming(sync) if self.shards.confirmed() < *sync => return,
                Step::Collecting(_) => {
                    let last = self.lines.iter().filter_map(|(&line, state)| {
                        let last = state.pending.iter().rfind(|it| matches!(it.request, Request::Deposit(_)));
                        Some((line, last?.number))
                    });
                    *step = Step::Answering(last.collect());
                }
                Step::Answering(last) => {
                    last.retain(|(line, number)| {
                        let first = self.lines.get(line).and_then(|state| state.pending.front());
                        first.is_some_and(|first| first.number <= *number)
                    });
                    if !last.is_empty() {
                        return;
                    }
                    *step = Step::Confirming(self.shards.ask_for_sync());
                }
                Step::Confirming(_) => {
                    let askers = std::mem::take(askers);
                    self.flushes.running = None;
                    for Asker { place, attachment, ticket } in askers {
                        if self.attachments[place].attachments == attachment {
                            self.tell(place, &Tell::Flushed(ticket));
                        }
                    }
                }
            }
        }
    }
}
