//! Calls between clients and the control plane, over the uplink.
//!
//! ```text
//! client ─ CALL signalbox.user.add ─▶ shard ─ Request::Order ─▶ Asked ─▶ admin ─ Answer::Order ─▶ shard
//! admin ─ ToData::Order (wamp.session.list) ─▶ shard ─▶ all shards and nodes ─ ToControl::Reply ─▶ admin
//! ```
//! Invariant: these messages leave room for other frames in the uplink's queue.

use crate::io::driver::Handle;
use base::ids::ShardId;
use base::uri::wamp;
use model::security::order::{Order, Reply};
use model::uplink::{Answer, Channel, Class, Failure, Pending, ToData, UplinkId};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// A procedure of the control plane that a client has called.
#[derive(Debug)]
pub struct Asked {
    pub from: Asking,
    pub order: Order,
}

/// The caller that waits for the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Asking {
    pub(super) uplink: UplinkId,
    pub(super) shard: ShardId,
    pub(super) id: u64,
}

/// The driver's part of both kinds of calls.
#[derive(Debug, Default)]
pub(super) struct Calls {
    asked: Option<mpsc::Sender<Asked>>,
    /// The callers of [`Handle::call_router`].
    channel: Channel<oneshot::Sender<Reply>>,
}

impl Calls {
    /// Hands an order to the task that performs it, or returns its caller if too many wait.
    pub fn take_order(&self, from: Asking, order: Order) -> Result<(), Asking> {
        self.asked.as_ref().and_then(|to| to.try_send(Asked { from, order }).ok()).ok_or(from)
    }

    pub fn take_reply(&mut self, id: u64, reply: Reply) {
        if let Some(call) = self.channel.close(id) {
            let _ = call.waiter.send(reply);
        }
    }

    /// Returns true if this is another uplink than before.
    pub fn follow(&mut self, link: Option<UplinkId>) -> bool {
        let has_changed = self.channel.link() != link;
        if has_changed {
            self.channel.set_link(link).for_each(|call| fail(call, Failure::LinkLost));
        }
        has_changed
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.channel.deadline()
    }

    pub fn expire(&mut self, now: Instant) {
        let (expired, failure) = self.channel.expire(now);
        expired.into_iter().for_each(|call| fail(call, failure));
    }

    /// Returns the uplink and the id for a new call. None: the caller gets an error.
    fn open(&mut self, now: Instant, caller: oneshot::Sender<Reply>) -> Option<(UplinkId, u64)> {
        let abandoned = self.channel.pending(Class::Meta).filter(|call| call.waiter.is_closed());
        for id in abandoned.map(|call| call.id).collect::<Vec<_>>() {
            self.channel.close(id);
        }
        if !self.channel.has_room(Class::Meta, 1) {
            let _ = caller.send(unavailable("too many questions to the data plane are under way"));
            return None;
        }
        let id = self.channel.open(now, Class::Meta, caller);
        Some((self.channel.link()?, id))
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
        let answers = vec![Answer::Order { id: to.id, reply: reply.clone() }];
        self.send(to.uplink, vec![ToData::Answers { shard: to.shard, answers }]).await;
    }

    pub(super) async fn refuse_busy(self, to: Asking) {
        self.answer(to, &unavailable("the control plane is busy; try again later")).await;
    }

    /// Calls a procedure of the meta API, for example `wamp.session.list`, in the asker's realm. The result
    /// has the keys `value`, `more` and `partial`.
    pub async fn call_router(&self, order: Order) -> Reply {
        let (caller, answer) = oneshot::channel();
        let opened = self.run(|driver| {
            if driver.control_plane.node().roles().has_data_plane() {
                return driver.calls.open(Instant::now(), caller);
            }
            let _ = caller.send(unavailable("this node's roles need no data plane; ask a node with one"));
            None
        });
        if let Some(Some((uplink, id))) = opened.await {
            self.send(uplink, vec![ToData::Order { id, order: Box::new(order) }]).await;
        }
        answer.await.unwrap_or_else(|_| unavailable("the control plane is stopping"))
    }

    /// Sends messages as the uplink's queue has room. They are dropped if the uplink is gone.
    pub(super) async fn send(&self, uplink: UplinkId, messages: Vec<ToData>) {
        let mut frames = VecDeque::new();
        messages.into_iter().for_each(|message| message.encode(&mut frames));
        while let Some(Some(left)) = self.run(move |driver| driver.send_some(uplink, frames)).await
            && !left.is_empty()
        {
            frames = left;
            tokio::time::sleep(ROOM_RETRY).await;
        }
    }
}

fn fail(call: Pending<oneshot::Sender<Reply>>, failure: Failure<'_>) {
    let _ = call.waiter.send(match failure {
        Failure::Refused { uri, text, .. } => Reply::failed(uri, text),
        Failure::TimedOut => unavailable("the data plane has not answered in time"),
        Failure::LinkLost => unavailable("no data plane is linked that can answer this"),
    });
}

fn unavailable(text: &str) -> Reply {
    Reply::failed(wamp::UNAVAILABLE, text)
}

/// Calls of clients that wait to be performed.
const ASKED_MAX: usize = 256;
const ROOM_RETRY: Duration = Duration::from_millis(2);

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::order::Asker;

    #[test]
    fn an_order_is_refused_while_too_many_wait() {
        let (sender, mut asked) = mpsc::channel(1);
        let calls = Calls { asked: Some(sender), ..Calls::default() };
        let (args, kwargs) = ("[]".to_owned(), "{}".to_owned());
        let order = Order { asker: Asker::default(), procedure: "a.b".into(), args, kwargs };
        let from = |id| Asking { uplink: UplinkId(2), shard: ShardId(1), id };
        assert_eq!(calls.take_order(from(7), order.clone()), Ok(()));
        assert_eq!(calls.take_order(from(8), order.clone()), Err(from(8)));
        assert_eq!(asked.try_recv().unwrap().order, order);
    }

    fn call(calls: &mut Calls, now: Instant) -> (u64, oneshot::Receiver<Reply>) {
        let (caller, answer) = oneshot::channel();
        (calls.open(now, caller).map_or(0, |(_, id)| id), answer)
    }

    fn error(answer: &mut oneshot::Receiver<Reply>) -> String {
        let Ok(Reply::Failed { text, .. }) = answer.try_recv() else { panic!("no error") };
        text
    }

    #[test]
    fn a_reply_reaches_whoever_asked() {
        let mut calls = Calls::default();
        calls.follow(Some(UplinkId(1)));
        let (id, mut answer) = call(&mut calls, Instant::now());
        for (id, result) in [(id + 1, "another"), (id, "1"), (id, "repeated")] {
            calls.take_reply(id, Reply::Done { result: result.into() });
        }
        assert_eq!(answer.try_recv(), Ok(Reply::Done { result: "1".into() }));
    }

    #[test]
    fn a_caller_learns_why_there_is_no_reply() {
        let (mut calls, now) = (Calls::default(), Instant::now());
        let (_, mut unlinked) = call(&mut calls, now);
        calls.expire(now);
        assert!(error(&mut unlinked).contains("no data plane"));
        calls.follow(Some(UplinkId(1)));
        let (_, mut late) = call(&mut calls, now);
        calls.expire(calls.deadline().unwrap());
        assert!(error(&mut late).contains("in time"));
        let mut all: Vec<_> = (0..=Class::Meta.requests_max()).map(|_| call(&mut calls, now).1).collect();
        assert!(error(&mut all.pop().unwrap()).contains("too many"));
        all.pop();
        let (_, mut lost) = call(&mut calls, now);
        assert!(!calls.follow(Some(UplinkId(1))) && lost.try_recv().is_err(), "a caller that left made room");
        assert!(calls.follow(Some(UplinkId(2))));
        assert!(error(&mut lost).contains("no data plane"));
    }
}
