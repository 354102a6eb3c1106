//! Connects callers with [`Coordination`]: sessions by the uplink, operators by the admin endpoint.
//!
//! ```text
//! driver, Front::call ─▶ pass_in ─▶ Coordination ─▶ pass_out ─▶ driver, Front::call
//!                           └─────── CallTable ────────┘
//! ```
//! Each direction has a task and keeps its order, so neither waits for the other. Both work in batches.

mod call_table;

use crate::control_plane::ControlPlane;
use crate::io::coordination::CoordinationHandle;
use crate::io::driver::{Driver, Handle, sleep_until};
use crate::io::front::call_table::{CallTable, Step};
use crate::io::news::News;
use crate::node::DataPlane;
use base::ids::{ShardId, ShardSet};
use coordination::{Call, Coordination, Output, Refusal};
use model::coordination::{BUSY, UNAVAILABLE, UNKNOWN};
use model::security::order::Reply;
use model::uplink::{Class, Request};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc, oneshot};

#[derive(Clone)]
pub struct Front {
    call_table: Arc<Mutex<CallTable>>,
    /// Wakes [`Front::pass_in`].
    changed: Arc<Notify>,
}

/// The driver's end.
pub struct CallIntake {
    front: Front,
    news_at: Option<Instant>,
    stalled: ShardSet,
}

/// Cancels an operator's call when its future is dropped.
struct Waiting<'a>(&'a Front, u64);

impl Front {
    pub fn start(
        driver: &mut Driver,
        handle: Handle,
        coordination: CoordinationHandle,
        outputs: mpsc::Receiver<Output>,
    ) -> Self {
        let call_table = Arc::new(Mutex::new(CallTable::new(Instant::now())));
        let front = Self { call_table, changed: Arc::default() };
        driver.intake =
            Some(CallIntake { front: front.clone(), news_at: None, stalled: ShardSet::default() });
        tokio::spawn(front.clone().pass_in(coordination));
        tokio::spawn(front.clone().pass_out(handle, outputs));
        front
    }

    /// Performs an operator's call.
    pub async fn call(&self, call: Call) -> Reply {
        if self.lock().backlog() >= Class::Coordination.requests_max() {
            return Reply::failed(BUSY, "too many such calls are under way");
        }
        let (reply, answer) = oneshot::channel();
        let _waiting = Waiting(self, self.change(|table| table.call(call, reply)));
        answer.await.unwrap_or_else(|_| Reply::failed(UNKNOWN, "the control plane is stopping"))
    }

    async fn pass_in(self, coordination: CoordinationHandle) {
        loop {
            let steps = self.lock().take_steps(Instant::now());
            if steps.is_empty() {
                let deadline = self.lock().deadline();
                tokio::select! {
                    () = self.changed.notified() => {}
                    () = sleep_until(deadline) => {}
                }
            } else if !coordination.tell(|machine, now| perform(machine, now, steps)).await {
                return;
            }
        }
    }

    async fn pass_out(self, handle: Handle, mut outputs: mpsc::Receiver<Output>) {
        let mut taken = Vec::new();
        while outputs.recv_many(&mut taken, OUTPUTS_MAX).await > 0 {
            for output in &mut taken {
                if let Output::PutEntries(entries) = output {
                    let entries = std::mem::take(entries);
                    handle.run(|driver| driver.control_plane.put_entries(entries)).await;
                }
            }
            let messages = self.lock().deliver(taken.drain(..));
            if let Some((uplink, messages)) = messages {
                tokio::select! {
                    biased;
                    () = handle.send(uplink, messages) => {}
                    () = self.hung() => {
                        // Waiting for room in its uplink would stall this node's Raft replica.
                        let reason = "the data plane hangs and takes no answers".to_owned();
                        handle.run(move |driver| driver.violation(uplink, reason)).await;
                    }
                }
            }
        }
    }

    /// Resolves once the data plane hangs, after a while at the earliest.
    async fn hung(&self) {
        loop {
            tokio::time::sleep(HUNG_CHECK).await;
            if self.lock().is_hung() {
                return;
            }
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut CallTable) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_one();
        result
    }

    fn lock(&self) -> MutexGuard<'_, CallTable> {
        self.call_table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CallIntake {
    /// Replaces the data plane. The calls of the old uplink are cancelled.
    pub fn link(&self, data: Option<&DataPlane>) {
        self.front.change(|table| table.link(Instant::now(), data));
    }

    /// # Errors
    /// The data plane breaks the protocol.
    pub fn take(&self, shard: ShardId, requests: Vec<Request>) -> Result<(), String> {
        self.front.change(|table| table.take(shard, requests))
    }

    /// While the machine is far behind, changes stay in the control plane, where they replace each other.
    pub fn pass_news(&mut self, control_plane: &mut ControlPlane) {
        let stalled = control_plane.node().data_plane().map(|data| data.liveness.stalled).unwrap_or_default();
        if std::mem::replace(&mut self.stalled, stalled) != stalled {
            self.front.change(|table| table.stalled(Instant::now(), stalled));
        }
        let has_room = self.front.lock().backlog() < NEWS_BACKLOG_MAX;
        if has_room && let Some(news) = News::take(control_plane, &mut self.news_at) {
            self.front.change(|table| table.news(news));
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.change(|table| table.abandon(self.1));
    }
}

fn perform(machine: &mut Coordination, now: Instant, steps: Vec<Step>) {
    for step in steps {
        match step {
            Step::Call(id, call) => machine.call(now, id, call),
            Step::Refuse(id, refusal) => machine.answer(now, id, Err(refusal)),
            Step::Ping(id) if machine.is_synced() => machine.answer(now, id, Ok("null".into())),
            Step::Ping(id) => {
                machine.answer(now, id, Err(Refusal::new(UNAVAILABLE, "the core is not reached")))
            }
            Step::News(news) => news.tell(machine, now),
            Step::Ended(realm, session) => machine.session_ended(now, &realm, session),
            Step::Hung(sessions) => machine.sessions_hung(now, &sessions),
            Step::DataPlane(epoch, sessions) => machine.data_plane(now, epoch, sessions),
        }
    }
}

/// Waiting steps beyond which no news are added.
const NEWS_BACKLOG_MAX: usize = 8_192;
/// Outputs that are sent together.
const OUTPUTS_MAX: usize = 512;
const HUNG_CHECK: Duration = Duration::from_secs(1);
