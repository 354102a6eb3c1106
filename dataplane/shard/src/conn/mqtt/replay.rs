//! Sends the retained messages of a new subscription ahead of live ones. Programs rely on this order: they
//! take the first live message for the end of the retained ones.
//!
//! Live messages wait in the client's backlog meanwhile. Once they fill half of `slow_receiver.queue_max`,
//! both kinds are sent as they come, so that the order costs no message.

use crate::conn::mqtt::backlog::Backlog;
use crate::conn::mqtt::flow::Busy;
use crate::conn::mqtt::outlet::{Outlet, PreparedRun, Sending};

#[derive(Debug, Default)]
pub(super) struct Replay {
    /// Retained messages that wait for room.
    queue: Backlog,
    /// It takes no further messages, and ends when its queue is empty.
    is_closed: bool,
}

impl Busy {
    /// Bytes of retained messages that wait, if further ones may overtake the backlog.
    pub(super) fn open_replay_bytes(&self) -> Option<usize> {
        self.replay.as_ref().filter(|replay| !replay.is_closed).map(|replay| replay.queue.bytes())
    }

    fn put_replay(&mut self, replay: Box<Replay>) {
        self.replay_bytes = size_of::<Replay>() + replay.queue.bytes();
        self.replay = Some(replay);
    }
}

impl Outlet<'_> {
    pub(super) fn open_replay(&mut self) {
        let busy = self.client.flow.busy();
        let mut replay = busy.replay.take().unwrap_or_default();
        replay.is_closed = false;
        busy.put_replay(replay);
    }

    pub(super) fn close_replay(&mut self) {
        if let Some(replay) = self.client.flow.busy.as_mut().and_then(|busy| busy.replay.as_mut()) {
            replay.is_closed = true;
            self.refill();
        }
    }

    /// The most bytes of either kind of message that wait for the sake of their order.
    pub(super) fn replay_bytes_max(&self) -> usize {
        self.env.config.slow_receiver.queue_max as usize / 2
    }

    #[inline(never)]
    pub(super) fn send_retained(&mut self, prepared: &PreparedRun<'_>, sending: &Sending<'_>) {
        let waiting = self.client.flow.busy.as_ref().and_then(|busy| busy.open_replay_bytes());
        if waiting.is_none_or(|bytes| bytes > self.replay_bytes_max()) {
            self.close_replay();
            return self.send(prepared, sending);
        }
        let mut replay = self.client.flow.busy().replay.take().unwrap_or_default();
        for payload in prepared.run.payloads {
            replay.queue.push(&mut self.env.pool, prepared.run, payload, sending);
        }
        self.client.flow.busy().put_replay(replay);
        self.refill();
        if waiting == Some(0) && self.client.flow.busy().open_replay_bytes() != Some(0) {
            self.begin_lag();
        }
    }

    /// Sends retained messages while there is room. Returns whether the backlog may follow.
    pub(super) fn refill_replay(&mut self) -> bool {
        let Some(mut replay) = self.client.flow.busy().replay.take() else { return true };
        let before = replay.queue.len();
        self.send_from(&mut replay.queue);
        let busy = self.client.flow.busy();
        if replay.queue.len() < before {
            busy.backlog.moved = self.env.tick;
        }
        let is_over = replay.is_closed && replay.queue.len() == 0;
        if is_over {
            busy.replay_bytes = 0;
        } else {
            busy.put_replay(replay);
        }
        is_over
    }
}
