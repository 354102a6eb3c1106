//! The interface between the driver and a [`crate::Shard`], or a test double.

use crate::feed::{FeedDown, FeedUp};
use crate::{Dial, Flow, Origin, Output, SendBuf, SendKey, Vitals};
use auth::values::Request;
use base::ids::{ShardId, ShardSet};
use identity::ConnId;
use model::metrics::Metrics;
use std::io;
use std::time::{Duration, Instant};

/// The implementation for [`crate::Shard`] describes the methods. The driver also guarantees: `closed`
/// is called at most once per connection. If a send fails, `sent` is called with `ok` false and then
/// `closed`, unless it was called before. After [`Output::Close`] and [`Output::Park`], no method is called
/// for the connection. `sent` may be delayed until the next event, so `take_send` should return all queued
/// bytes.
pub trait Machine {
    type Batch: Send + 'static;

    fn accept(&mut self, now: Instant, conn: ConnId, listener: usize, origin: Origin) -> bool;
    fn receive(&mut self, now: Instant, conn: ConnId, bytes: &mut [u8]) -> Flow;
    fn closed(&mut self, now: Instant, conn: ConnId);
    fn take_send(&mut self, conn: ConnId) -> SendBuf;
    fn sent(&mut self, now: Instant, conn: ConnId, buf: SendBuf, ok: bool);
    fn mesh_in(&mut self, now: Instant, from: ShardId, batch: Self::Batch);
    fn mesh_ready(&self) -> ShardSet;
    fn take_batch(&mut self, to: ShardId) -> Self::Batch;
    /// After `mesh_in`: the emptied batch, if the machine has enough of them. It goes back to its sender.
    fn surplus_batch(&mut self) -> Option<Self::Batch> {
        None
    }
    /// Before `take_batch`: takes such a batch from `returned`, if the machine has no empty one.
    fn refill_batches(&mut self, _returned: impl FnOnce() -> Option<Self::Batch>) {}
    fn batch_bytes(_batch: &Self::Batch) -> usize {
        0
    }

    fn mesh_full(&mut self, now: Instant, full: ShardSet);
    fn feed(&mut self, now: Instant, down: FeedDown);
    fn take_feed(&mut self) -> Option<FeedUp>;
    /// The next request of a client that is logging in; its answer is [`FeedDown::Login`].
    fn take_login(&mut self) -> Option<Request> {
        None
    }

    fn poll(&mut self) -> Option<Output>;
    fn deadline(&self) -> Option<Instant>;
    fn timeout(&mut self, now: Instant);
    fn metrics_mut(&mut self) -> &mut Metrics;

    /// Sets the wall-clock time, as time since 1970-01-01 UTC. Called at start and then regularly.
    fn set_clock(&mut self, _now: Instant, _unix: Duration) {}

    /// Called only after [`Output::Connect`], like `dial_failed`.
    fn connected(&mut self, _now: Instant, _dial: Dial, _conn: ConnId) -> bool {
        false
    }

    fn dial_failed(&mut self, _now: Instant, _dial: Dial, _error: &io::Error) {}

    /// Whether the input of a connection still counts after its peer has reset it. Its sends are then
    /// discarded as if they had succeeded, and `closed` follows the last received byte.
    fn hears_out(&mut self, _conn: ConnId) -> bool {
        false
    }

    /// Called only after [`Output::Examine`].
    fn examined(&mut self, _now: Instant, _conn: ConnId, _vitals: Vitals) {}

    /// Called only after [`Output::OffloadTls`], like `tls_offloaded` and `sends_tls_alert`.
    fn take_tls_key(&mut self, _conn: ConnId) -> Option<SendKey> {
        None
    }

    fn tls_offloaded(&mut self, _conn: ConnId) {}

    fn sends_tls_alert(&mut self, _conn: ConnId) -> bool {
        false
    }
}
