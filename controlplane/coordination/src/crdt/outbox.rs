//! Writes on their way to the disk, in batches. A batch that fails is repeated, since readers have seen it.

use crate::context::Context;
use crate::values::{BUSY, Output, Refusal, UNAVAILABLE, UNKNOWN};
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};
use store::db::StoreError;
use store::entries::PUTS_MAX;

#[derive(Default)]
pub struct Outbox {
    puts: VecDeque<Put>,
    /// The store is working on this many of the first puts.
    under_way: usize,
    /// The number of puts of each path.
    paths: BTreeMap<String, usize>,
    bytes: usize,
    /// Why the last batch failed, and when to repeat it.
    failure: Option<(StoreError, Instant)>,
}

pub struct Put {
    pub path: String,
    pub bytes: Vec<u8>,
    /// The call to answer after the flush, and its result.
    pub waiter: Option<(u64, Value)>,
}

impl Outbox {
    pub fn check_room(&self) -> Result<(), Refusal> {
        if let Some((error, _)) = &self.failure {
            return Err(Refusal::new(UNAVAILABLE, format!("this node cannot store keys: {error}")));
        }
        if self.puts.len() >= WAITING_MAX || self.bytes >= WAITING_BYTES_MAX {
            return Err(Refusal::new(BUSY, "too many writes wait for the disk"));
        }
        Ok(())
    }

    /// Purges have room beyond that of writes, so that writers cannot hold them up.
    pub fn takes_purges(&self) -> bool {
        self.under_way == 0 && self.failure.is_none() && self.puts.len() < 2 * WAITING_MAX
    }

    pub fn has(&self, path: &str) -> bool {
        self.paths.contains_key(path)
    }

    pub fn push(&mut self, put: Put) {
        *self.paths.entry(put.path.clone()).or_default() += 1;
        self.bytes += put.bytes.len();
        self.puts.push_back(put);
    }

    pub fn flush(&mut self, cx: &mut Context) {
        if self.under_way == 0 && !self.puts.is_empty() && self.deadline().is_none_or(|at| at <= cx.now) {
            self.under_way = self.puts.len().min(PUTS_MAX);
            let batch = self.puts.iter().take(PUTS_MAX).map(|put| (put.path.clone(), put.bytes.clone()));
            cx.output(Output::PutEntries(batch.collect()));
        }
    }

    pub fn saved(&mut self, cx: &mut Context, result: &Result<(), StoreError>) {
        let count = std::mem::take(&mut self.under_way);
        self.failure = result.clone().err().map(|error| (error, cx.now + RETRY));
        if let Err(error) = result {
            let refusal = Refusal::new(UNKNOWN, format!("the change is not on disk yet: {error}"));
            let waiters = self.puts.iter_mut().filter_map(|put| put.waiter.take());
            return waiters.for_each(|(id, _)| cx.reply(id, Err(refusal.clone())));
        }
        for put in self.puts.drain(..count) {
            self.bytes -= put.bytes.len();
            if let Some(count @ 2..) = self.paths.remove(&put.path) {
                self.paths.insert(put.path, count - 1);
            }
            if let Some((id, result)) = put.waiter {
                cx.reply(id, Ok(result));
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.failure.as_ref().filter(|_| self.under_way == 0).map(|(_, at)| *at)
    }
}

const WAITING_MAX: usize = 16_384;
const WAITING_BYTES_MAX: usize = 32 << 20;
const RETRY: Duration = Duration::from_secs(1);
