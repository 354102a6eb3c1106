//! Exchanges on the store: each step runs on the store thread, between two groups, on committed data.

use crate::db::engine::{EngineError, Place};
use crate::db::error::StoreError;
use crate::db::stage::{Change, Overlay};
use crate::db::sums;
use crate::db::worker::{Changes, Worker};
use crate::hlc::{DRIFT_MS_MAX, Hlc};
use crate::record::{Object, place};
use crate::replica::announcement::Stamps;
use crate::replica::exchange::{self, Exchange, ExchangeError, Next, SCAN_MAX};
use crate::replica::hashtree::{HashTree, bucket_of, shard_of};
use crate::replica::horizon::Stale;
use crate::replica::message::{Message, State};
use crate::replica::objects::{Found, MergeTally, Objects, Unreadable};
use base::ids::NodeId;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tracing::error;

/// The result of a request of another node.
#[derive(Debug)]
pub struct Answered {
    /// To be sent back.
    pub reply: Option<Message>,
    pub changes: Changes,
}

/// The result of an answer of another node.
#[derive(Debug)]
pub struct Stepped {
    pub next: Result<Option<Next>, ExchangeError>,
    pub changes: Changes,
}

impl Worker {
    /// Begins an exchange with `peer`: see [`Exchange::start`].
    pub fn exchange_start(
        &mut self,
        peer: NodeId,
        round: u64,
        now: Instant,
        timeout: Duration,
    ) -> (Exchange, Message) {
        self.meet(peer);
        Exchange::start(round, self, now, timeout)
    }

    /// Takes an answer of `peer` in an exchange that this node began: see [`Exchange::handle`].
    pub fn exchange_step(
        &mut self,
        peer: NodeId,
        exchange: &mut Exchange,
        message: Message,
        now: Instant,
    ) -> Stepped {
        self.peer = Some(peer);
        let next = exchange.handle(self, message, now);
        self.peer = None;
        Stepped { next, changes: self.take_changes() }
    }

    /// Answers a message in an exchange that `peer` began: see [`exchange::answer`].
    pub fn exchange_answer(&mut self, peer: NodeId, message: Message) -> Answered {
        self.meet(peer);
        self.peer = Some(peer);
        let reply = exchange::answer(self, message).unwrap_or_else(|error| {
            error!(%error, "an exchange is not answered");
            None
        });
        self.peer = None;
        Answered { reply, changes: self.take_changes() }
    }

    fn meet(&mut self, peer: NodeId) {
        self.note_contact();
        self.horizon.met(peer, self.stamp_now());
    }

    /// A page of objects from a place on, and the place of the next page.
    pub fn page(&mut self, from: &Place) -> Result<(Vec<Object>, Option<Place>), StoreError> {
        let (mut objects, mut next) = (Vec::new(), None);
        let walked = self.walk(from, &mut |place, _, record| {
            if objects.len() >= SCAN_MAX {
                next = Some(*place);
                return ControlFlow::Break(());
            }
            objects.extend(Object::decode(record).ok());
            ControlFlow::Continue(())
        });
        walked.map_err(|error| StoreError::Read(error.0))?;
        Ok((objects, next))
    }
}

impl Objects for Worker {
    fn tree(&self) -> &HashTree {
        &self.tree
    }

    fn state(&self) -> State {
        State {
            fingerprint: self.key.fingerprint(),
            promise: self.horizon.promise(),
            horizons: Box::new(*self.horizon.horizons()),
            marks: Box::new(*self.horizon.marks()),
            bounds: Box::new(self.horizon.bounds(self.stamp_now())),
        }
    }

    fn epoch(&self) -> u64 {
        self.identity.actor.epoch
    }

    fn adopt(&mut self, horizons: &Stamps) -> Result<(), Stale> {
        self.adopt_horizons(horizons)
    }

    fn begins(&mut self, bounds: &Stamps) {
        let now = self.stamp_now();
        self.peer.into_iter().for_each(|peer| self.horizon.begins(peer, bounds, now));
    }

    fn synced(&mut self, shard: usize, promise: Hlc, mark: Hlc) {
        // Limits promises of a node whose clock is ahead, which cannot keep them.
        let latest = Hlc::at(self.wall_ms().saturating_add(DRIFT_MS_MAX));
        let (promise, mark) = (promise.min(latest), mark.min(latest));
        self.peer.into_iter().for_each(|peer| self.horizon.synced(peer, shard, promise, mark));
    }

    fn walk(&mut self, from: &Place, found: Found<'_>) -> Result<(), Unreadable> {
        let walked = self.engine.walk(from, &mut |at, record| match sums::sound(at, record) {
            Some((place, object)) if self.counts(&place, &object) => {
                found(&place, self.key.hash(&place, record).sum, record)
            }
            _ => ControlFlow::Continue(()),
        });
        walked.map_err(unreadable)
    }

    fn record(&mut self, place: &Place) -> Result<Option<Vec<u8>>, Unreadable> {
        let record = self.engine.get(place).map_err(unreadable)?;
        let is_there = |record: &Vec<u8>| {
            sums::sound(place, record).is_some_and(|(place, object)| self.counts(&place, &object))
        };
        Ok(record.filter(is_there))
    }

    fn merge(&mut self, records: &[Vec<u8>]) -> MergeTally {
        let all_refused = MergeTally { changed: 0, refused: records.len() as u32 };
        if self.poisoned {
            return all_refused;
        }
        let (mut tally, mut changed) = (MergeTally::default(), Vec::new());
        let (mut overlay, clock) = (Overlay::new(), self.clock);
        for record in records {
            let merged = match Object::decode(record) {
                Ok(theirs) => {
                    let shard = shard_of(bucket_of(&place(theirs.kind, &theirs.key)));
                    self.peer.into_iter().for_each(|peer| self.horizon.takes(peer, shard));
                    self.apply(&Change::Merge(theirs), &mut overlay).ok()
                }
                Err(_) => None,
            };
            match merged {
                Some(object) => changed.extend(object),
                None => tally.refused += 1,
            }
        }
        self.stats.refused.fetch_add(tally.refused.into(), Relaxed);
        if self.commit(overlay).is_err() {
            self.clock = clock;
            return all_refused;
        }
        self.stats.operations.fetch_add(changed.len() as u64, Relaxed);
        tally.changed = changed.len() as u32;
        self.changed.append(&mut changed);
        tally
    }
}

fn unreadable(error: EngineError) -> Unreadable {
    Unreadable(error.to_string())
}
