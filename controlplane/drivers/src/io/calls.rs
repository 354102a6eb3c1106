//! Calls between clients and the control plane, over the uplink.
//!
//! ```text
//! client ─ CALL signalbox.user.add ─▶ shard ─ Up::Order ─▶ Asked ─▶ admin ─ Down::Answer ─▶ shard ─▶ RESULT
//! admin ─ Down::Ask (wamp.session.list) ─▶ shard ─▶ all shards and nodes ─ Up::Told ─▶ admin
//! ```
//! Invariants: a message is as long as its bound at most; answers leave room for other frames in the queue.

use crate::io::driver::{Driver, Handle};
use crate::node::UplinkId;
use base::ids::{SHARDS_MAX, ShardId};
use base::uri::wamp;
use model::security::order::{Order, Reply};
use model::uplink::{Collector, Down, Up, parts};
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// A procedure of the control plane that a client has called.
#[derive(Debug)]
pub struct Asked {
    pub from: Asking,
    pub order: Order,
}

/// The caller that waits for the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Asking {
    uplink: UplinkId,
    shard: ShardId,
    number: u64,
}

/// The driver's part of both kinds of calls.
#[derive(Debug)]
pub struct Calls {
    orders: Collector<(ShardId, u64)>,
    asked: Option<mpsc::Sender<Asked>>,
    replies: Collector<u64>,
    /// Callers of [`Handle::call_router`], by number.
    waiting: HashMap<u64, oneshot::Sender<Reply>>,
    last_number: u64,
}

impl Default for Calls {
    fn default() -> Self {
        Self {
            orders: Collector::new(SHARDS_MAX, ORDER_BYTES_MAX),
            asked: None,
            replies: Collector::new(WAITING_MAX, REPLY_BYTES_MAX),
            waiting: HashMap::new(),
            last_number: 0,
        }
    }
}

impl Calls {
    /// Takes [`Up::Order`] and [`Up::Told`]. Returns an answer that can be given at once.
    ///
    /// # Errors
    /// The data plane breaks the protocol.
    pub fn take(&mut self, uplink: UplinkId, frame: Up) -> Result<Option<(Asking, Reply)>, String> {
        match frame {
            Up::Order { shard, number, bytes, more } => {
                let order = self.orders.take((shard, number), bytes, more);
                let Some(order) = order.map_err(|error| error.to_string())? else { return Ok(None) };
                let order = Order::decode(&order).map_err(|error| format!("no order: {error}"))?;
                let from = Asking { uplink, shard, number };
                let sent = self.asked.as_ref().is_some_and(|to| to.try_send(Asked { from, order }).is_ok());
                Ok((!sent).then(|| (from, unavailable("the control plane is busy; try again later"))))
            }
            Up::Told { number, bytes, more } => {
                let reply = self.replies.take(number, bytes, more).map_err(|error| error.to_string())?;
                let Some(reply) = reply else { return Ok(None) };
                let reply = Reply::decode(&reply).map_err(|error| format!("no reply: {error}"))?;
                if let Some(caller) = self.waiting.remove(&number) {
                    let _ = caller.send(reply);
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// The uplink is gone, and with it all answers.
    pub fn clear(&mut self) {
        self.orders.clear();
        self.replies.clear();
        self.waiting.clear();
    }
}

impl Handle {
    /// The calls of clients from now on.
    pub async fn take_calls(&self) -> Option<mpsc::Receiver<Asked>> {
        let (sender, asked) = mpsc::channel(ASKED_MAX);
        self.run(|driver| driver.calls.asked = Some(sender)).await?;
        Some(asked)
    }

    /// Answers a client, unless its data plane is gone.
    pub async fn answer(&self, to: Asking, reply: &Reply) {
        let mut reply = reply.encode();
        if reply.len() > REPLY_BYTES_MAX {
            reply =
                Reply::failed(wamp::PAYLOAD_SIZE_EXCEEDED, "the answer is too long; ask for less").encode();
        }
        let Asking { uplink, shard, number } = to;
        let frames = parts(&reply).map(|(bytes, more)| Down::Answer { shard, number, bytes, more });
        self.send_frames(Some(uplink), frames.collect()).await;
    }

    /// Calls a procedure of the meta API, for example `wamp.session.list`, in the asker's realm. The result
    /// has the keys `value`, `more` and `partial`.
    pub async fn call_router(&self, order: Order) -> Reply {
        let away = || unavailable("no data plane is linked that can answer this");
        let (reply, answer) = oneshot::channel();
        let begin = |driver: &mut Driver| {
            let calls = &mut driver.calls;
            calls.waiting.retain(|_, caller| !caller.is_closed());
            if calls.waiting.len() >= WAITING_MAX {
                return None;
            }
            calls.last_number += 1;
            calls.waiting.insert(calls.last_number, reply);
            Some(calls.last_number)
        };
        let Some(Some(number)) = self.run(begin).await else {
            return unavailable("too many questions to the data plane are under way");
        };
        let order = order.encode();
        let frames = parts(&order).map(|(bytes, more)| Down::Ask { number, bytes, more });
        if !self.send_frames(None, frames.collect()).await {
            return away();
        }
        match timeout(ANSWER_MAX, answer).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => away(),
            Err(_) => unavailable("the data plane has not answered in time"),
        }
    }

    /// Sends frames of protocol 6 as the queue has room. `uplink`: only to this one. False: it is gone.
    pub(super) async fn send_frames(&self, uplink: Option<UplinkId>, mut frames: VecDeque<Down>) -> bool {
        loop {
            match self.run(move |driver| driver.send_some(uplink, frames)).await.flatten() {
                None => return false,
                Some(left) if left.is_empty() => return true,
                Some(left) => frames = left,
            }
            tokio::time::sleep(ROOM_RETRY).await;
        }
    }
}

fn unavailable(text: &str) -> Reply {
    Reply::failed(wamp::UNAVAILABLE, text)
}

/// Calls of clients that wait to be performed.
const ASKED_MAX: usize = 256;
/// Questions to the data plane at a time.
const WAITING_MAX: usize = 256;
/// The arguments have half of this at most: see the shards' bound.
const ORDER_BYTES_MAX: usize = apispec::SPEC_BYTES_MAX + (64 << 10);
const REPLY_BYTES_MAX: usize = 4 << 20;
/// Longer than shards wait for each other when many sessions end.
const ANSWER_MAX: Duration = Duration::from_secs(35);
const ROOM_RETRY: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::order::Asker;

    #[test]
    fn an_order_arrives_in_parts_and_nonsense_is_refused() {
        let (sender, mut asked) = mpsc::channel(1);
        let mut calls = Calls { asked: Some(sender), ..Calls::default() };
        let args = format!("[{:?}]", "x".repeat(100_000));
        let order = Order { asker: Asker::default(), procedure: "a.b".into(), args, kwargs: "{}".into() };
        let (shard, uplink) = (ShardId(1), UplinkId(2));
        for number in [7, 8] {
            let mut answers = vec![];
            for (bytes, more) in parts(&order.encode()) {
                answers.push(calls.take(uplink, Up::Order { shard, number, bytes, more }).unwrap());
            }
            // Nobody takes the first one, so there is no room for the second.
            let refused = answers.pop().flatten().map(|(to, _)| to);
            assert_eq!(refused, (number == 8).then_some(Asking { uplink, shard, number }));
        }
        assert_eq!(asked.try_recv().unwrap().order, order);
        let bad = Up::Order { shard, number: 9, bytes: vec![0xff; 9], more: false };
        assert!(calls.take(uplink, bad).is_err());
        let long = vec![0; ORDER_BYTES_MAX + 1];
        let ends = parts(&long)
            .any(|(bytes, more)| calls.take(uplink, Up::Order { shard, number: 10, bytes, more }).is_err());
        assert!(ends);
    }

    #[test]
    fn a_reply_reaches_whoever_asked() {
        let (caller, mut answer) = oneshot::channel();
        let mut calls = Calls::default();
        calls.waiting.insert(3, caller);
        let reply = Reply::Done { result: "1".into() };
        for number in [2, 3, 3] {
            let told = Up::Told { number, bytes: reply.encode(), more: false };
            assert_eq!(calls.take(UplinkId(1), told), Ok(None));
        }
        assert_eq!(answer.try_recv(), Ok(reply));
    }
}
