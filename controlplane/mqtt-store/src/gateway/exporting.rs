//! Sends a node's [export](crate::import) to the partitions, one batch at a time to each.

use crate::command::Command;
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::routes::Place;
use crate::import::{Export, Import};
use model::inbox::Body;
use partitions::Batch;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct Exporting {
    /// Until the partitions are known.
    export: Option<Export>,
    streams: BTreeMap<Place, Stream>,
}

#[derive(Default)]
struct Stream {
    imports: VecDeque<Import<Body>>,
    /// The last imports, which wait until the partition has the sessions of all nodes.
    withheld: usize,
    /// The length of the unanswered batch.
    sent: Option<usize>,
    ask_at: Option<Instant>,
}

/// The number of each shared payload that a stream has, by the stream and the payload's address.
type Numbers = BTreeMap<(Place, usize), u64>;

impl Exporting {
    pub fn detached(&mut self, place: Place) {
        self.streams.get_mut(&place).into_iter().for_each(|stream| stream.sent = None);
    }

    pub fn answered(&mut self, now: Instant, place: Place, may_forward: bool) {
        let Some(stream) = self.streams.get_mut(&place) else { return };
        stream.imports.drain(..stream.sent.take().unwrap_or(0));
        stream.withheld =
            if may_forward && stream.imports.len() == stream.withheld { 0 } else { stream.withheld };
        stream.ask_at = Some(if stream.imports.len() == stream.withheld { now + ASK_PERIOD } else { now });
        if stream.imports.is_empty() {
            self.streams.remove(&place);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.streams.values().filter_map(|stream| stream.ask_at).min()
    }
}

impl Gateway {
    /// The gateway serves no shard until [`Self::is_exporting`] is false again.
    pub fn export(&mut self, export: Export) {
        self.counters.records_damaged += export.damaged;
        self.counters.dropped_ended += export.dropped;
        self.exporting = Some(Exporting { export: Some(export), streams: BTreeMap::new() });
    }

    pub fn is_exporting(&self) -> bool {
        self.exporting.is_some()
    }

    pub(super) fn tend_export(&mut self) {
        let (now, Some(exporting)) = (self.partitions.now(), &mut self.exporting) else { return };
        if let Some(set) = self.attachments.primary()
            && let Some(Export { id, nodes, sessions, forwarded, .. }) = exporting.export.take()
        {
            let places = set.partitions().filter_map(|id| self.attachments.place(id));
            exporting.streams = places.map(|place| (place, Stream::default())).collect();
            let first = [(None, Import::Begin(id, nodes))]
                .into_iter()
                .chain(sessions)
                .chain([(None, Import::SessionsDone)]);
            let second = forwarded.into_iter().chain([(None, Import::End(id))]);
            let mut numbers = Numbers::new();
            for (is_withheld, (key, import)) in first.map(|it| (false, it)).chain(second.map(|it| (true, it)))
            {
                let home = key.and_then(|key| self.attachments.by_hash("", key));
                let places = home.unwrap_or(0)..=home.unwrap_or(Place::MAX);
                for (&place, stream) in exporting.streams.range_mut(places) {
                    let before = stream.imports.len();
                    stream.push(import.clone(), place, &mut numbers);
                    stream.withheld += if is_withheld { stream.imports.len() - before } else { 0 };
                }
            }
        }
        for (&place, stream) in &mut exporting.streams {
            stream.ask_at.take_if(|at| *at <= now);
            if stream.sent.is_none()
                && stream.ask_at.is_none()
                && self.attachments[place].stage != Stage::Detached
            {
                self.partitions.propose(self.attachments[place].id, &mut stream.next_batch());
            }
        }
        if exporting.export.is_none() && exporting.streams.is_empty() {
            self.exporting = None;
        }
    }
}

impl Stream {
    /// A partition gets a shared payload once, however many of its queues have it.
    fn push(&mut self, import: Import<Body>, place: Place, numbers: &mut Numbers) {
        let import = match import {
            Import::Message(message) if message.is_shared => Import::Sharer(Box::new(message.map(|body| {
                let next = numbers.len() as u64;
                *numbers.entry((place, Arc::as_ptr(&body.0).addr())).or_insert_with(|| {
                    self.imports.push_back(Import::Payload(next, body));
                    next
                })
            }))),
            other => other,
        };
        self.imports.push_back(import);
    }

    fn next_batch(&mut self) -> Batch {
        let (mut batch, mut count) = (Batch::default(), 0);
        for import in self.imports.range(..self.imports.len() - self.withheld) {
            if batch.bytes() >= BATCH_BYTES {
                break;
            }
            let command = Command::Import(import.clone().map(|body| batch.payload(&body.0)));
            batch.push(&command);
            count += 1;
        }
        batch.push(&Command::Import(Import::Mark));
        self.sent = Some(count);
        batch
    }
}

const ASK_PERIOD: Duration = Duration::from_millis(50);
const BATCH_BYTES: usize = 512 << 10;
