//! Calls between clients and the control plane, as the uplink sees them: long messages in parts, and an
//! answer for every call, also when the control plane goes away.

use base::ids::{SHARDS_MAX, ShardId};
use base::uri::wamp;
use model::security::order::{Order, Reply};
use model::uplink::{Collector, Up, parts};
use shard::feed::FeedDown;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug)]
pub struct Orders {
    /// Calls of clients that were sent and not answered.
    open: BTreeSet<(ShardId, u64)>,
    answers: Collector<(ShardId, u64)>,
    asked: Collector<u64>,
}

impl Default for Orders {
    fn default() -> Self {
        Self {
            open: BTreeSet::new(),
            answers: Collector::new(SHARDS_MAX, REPLY_BYTES_MAX),
            asked: Collector::new(ASKED_MAX, ASKED_BYTES_MAX),
        }
    }
}

impl Orders {
    /// The frames of a client's call.
    pub fn send(&mut self, shard: ShardId, number: u64, order: &Order) -> Vec<Up> {
        self.open.insert((shard, number));
        parts(&order.encode()).map(|(bytes, more)| Up::Order { shard, number, bytes, more }).collect()
    }

    /// Takes a part of [`model::uplink::Down::Answer`]. Returns the answer once it is complete.
    ///
    /// # Errors
    /// The control plane breaks the protocol.
    pub fn answer(
        &mut self,
        shard: ShardId,
        number: u64,
        bytes: Vec<u8>,
        more: bool,
    ) -> Result<Option<FeedDown>, String> {
        let reply = self.answers.take((shard, number), bytes, more).map_err(|error| error.to_string())?;
        let Some(reply) = reply else { return Ok(None) };
        let reply = Reply::decode(&reply).map_err(|error| format!("no reply: {error}"))?;
        let is_open = self.open.remove(&(shard, number));
        Ok(is_open.then(|| FeedDown::Answer { number, reply: Arc::new(reply) }))
    }

    /// Takes a part of [`model::uplink::Down::Ask`]. Returns the question once it is complete.
    ///
    /// # Errors
    /// The control plane breaks the protocol.
    pub fn ask(&mut self, number: u64, bytes: Vec<u8>, more: bool) -> Result<Option<FeedDown>, String> {
        let order = self.asked.take(number, bytes, more).map_err(|error| error.to_string())?;
        let Some(order) = order else { return Ok(None) };
        let order = Order::decode(&order).map_err(|error| format!("no order: {error}"))?;
        Ok(Some(FeedDown::Ask { number, order: Arc::new(order) }))
    }

    /// The control plane is gone: answers all calls that it has not answered.
    pub fn lose(&mut self) -> impl Iterator<Item = (ShardId, FeedDown)> {
        self.answers.clear();
        self.asked.clear();
        std::mem::take(&mut self.open).into_iter().map(|(shard, number)| (shard, away(number)))
    }
}

/// The answer to a call while there is no control plane that understands it.
pub fn away(number: u64) -> FeedDown {
    let text = "the control plane is away; it may or may not have done this. Try again later";
    FeedDown::Answer { number, reply: Arc::new(Reply::failed(wamp::UNAVAILABLE, text)) }
}

/// The frames of an answer to the control plane.
pub fn told(number: u64, reply: &Reply) -> Vec<Up> {
    let mut reply = reply.encode();
    if reply.len() > REPLY_BYTES_MAX {
        reply = Reply::failed(wamp::PAYLOAD_SIZE_EXCEEDED, "the answer is too long; ask for less").encode();
    }
    parts(&reply).map(|(bytes, more)| Up::Told { number, bytes, more }).collect()
}

/// As the control plane has them in `io/calls.rs`.
const REPLY_BYTES_MAX: usize = 4 << 20;
const ASKED_BYTES_MAX: usize = 512 << 10;
const ASKED_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::order::Asker;

    #[test]
    fn every_call_gets_one_answer() {
        let mut orders = Orders::default();
        let (args, kwargs) = ("[]".to_owned(), "{}".to_owned());
        let order = Order { asker: Asker::default(), procedure: "ping".into(), args, kwargs };
        let shard = ShardId(1);
        for number in [1, 2] {
            assert_eq!(orders.send(shard, number, &order).len(), 1);
        }
        let reply = Reply::Done { result: "x".repeat(100_000) };
        let mut answers = vec![];
        for (bytes, more) in parts(&reply.encode()) {
            answers.extend(orders.answer(shard, 1, bytes, more).unwrap());
        }
        assert!(matches!(&answers[..], [FeedDown::Answer { number: 1, reply: given }] if **given == reply));
        let left: Vec<_> = orders.lose().collect();
        assert!(matches!(left[..], [(ShardId(1), FeedDown::Answer { number: 2, .. })]));
        let late = orders.answer(shard, 2, reply.encode()[..9].to_vec(), false);
        assert!(late.is_err(), "it is cut short");
        assert!(orders.answer(shard, 2, Reply::failed("a", "b").encode(), false).unwrap().is_none());
    }
}
