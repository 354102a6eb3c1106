//! The deliveries of one webhook.
//!
//! ```text
//! event ─▶ queue ─▶ receiver, one at a time
//!            │ full    │ no 2xx    ▲ resend
//!            └─▶ unsaved ─▶ failed list
//! ```
//! Invariant: each accepted event is delivered, waits, is in the failed list or is counted as dropped.

use crate::failed::{Delivery, Failed};
use crate::receiver::Receiver;
use base::backoff::Backoff;
use base::log_limiter::{LOG_INTERVAL, LogLimiter};
use base::time::iso_8601;
use local::bridge_socket::Filter;
use local::clock::wall_us;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, Notify};
use tokio::task::spawn_blocking;
use tracing::warn;

pub struct Webhook {
    /// A reload replaces it; waiting events go to the new one.
    pub receiver: RefCell<Rc<Receiver>>,
    pub role: Cell<Role>,
    state: RefCell<State>,
    failed: Arc<Mutex<Failed>>,
    log_limiter: RefCell<LogLimiter<2>>,
    has_work: Notify,
    has_unsaved: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Connecting,
    /// Another node sends.
    Standby,
    Sending,
}

#[derive(Default)]
struct State {
    /// The first is under way.
    queue: Queue,
    unsaved: Queue,
    /// Ids in the failed list.
    resends: BTreeSet<u64>,
    last_id: u64,
    delivered: u64,
    dropped: u64,
}

/// Deliveries and the memory that they take.
#[derive(Default)]
pub struct Queue {
    deliveries: VecDeque<Delivery>,
    bytes: u64,
}

impl Queue {
    pub fn push(&mut self, delivery: Delivery) {
        self.bytes += Self::bytes_of(&delivery);
        self.deliveries.push_back(delivery);
    }

    pub fn pop(&mut self) -> Option<Delivery> {
        self.deliveries.pop_front().inspect(|delivery| self.bytes -= Self::bytes_of(delivery))
    }

    /// Drops the oldest deliveries while `is_dropped` says so, given the oldest and the size of all.
    pub fn trim(&mut self, is_dropped: impl Fn(&Delivery, u64) -> bool) {
        while self.deliveries.front().is_some_and(|oldest| is_dropped(oldest, self.bytes)) {
            self.pop();
        }
    }

    fn bytes_of(delivery: &Delivery) -> u64 {
        let context: usize = delivery.context.iter().map(|(name, text)| name.len() + text.len()).sum();
        (size_of::<Delivery>() + delivery.topic.len() + delivery.body.len() + context) as u64
    }
}

impl Webhook {
    pub async fn open(receiver: Rc<Receiver>, folder: PathBuf) -> Self {
        let failed = spawn_blocking(|| Failed::open(folder)).await.expect("a panic ends the process");
        Self {
            receiver: receiver.into(),
            role: Role::Connecting.into(),
            state: RefCell::default(),
            failed: Arc::new(failed.into()),
            log_limiter: LogLimiter::new(1, LOG_INTERVAL).into(),
            has_work: Notify::new(),
            has_unsaved: Notify::new(),
        }
    }

    pub fn receiver(&self) -> Rc<Receiver> {
        self.receiver.borrow().clone()
    }

    pub fn next_id(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        state.last_id = wall_us().max(state.last_id + 1);
        state.last_id
    }

    pub fn accept(&self, delivery: Delivery) {
        if self.state.borrow().queue.bytes >= self.receiver().config.queue_max {
            return self.give_up(Delivery { error: "webhook.queue_max was reached".into(), ..delivery });
        }
        self.state.borrow_mut().queue.push(delivery);
        self.has_work.notify_one();
    }

    pub fn count_dropped(&self, count: u64, reason: &str) {
        self.state.borrow_mut().dropped += count;
        if count > 0 && self.log_limiter.borrow_mut().admit(Instant::now(), 0).is_some() {
            warn!(webhook = self.receiver().config.name, reason, "events are dropped");
        }
    }

    fn give_up(&self, delivery: Delivery) {
        if self.state.borrow().unsaved.bytes >= UNSAVED_BYTES_MAX {
            return self.count_dropped(1, "they fail faster than the disk takes them");
        }
        if self.log_limiter.borrow_mut().admit(Instant::now(), 1).is_some() {
            warn!(webhook = self.receiver().config.name, reason = delivery.error, "deliveries fail");
        }
        self.state.borrow_mut().unsaved.push(delivery);
        self.has_unsaved.notify_one();
    }

    /// Delivers and saves, for ever.
    pub async fn work(&self) {
        let deliver = async {
            loop {
                while self.resend_next().await || self.deliver_next().await {}
                self.has_work.notified().await;
            }
        };
        let save = async {
            loop {
                self.has_unsaved.notified().await;
                self.save().await;
            }
        };
        tokio::join!(deliver, save);
    }

    async fn deliver_next(&self) -> bool {
        let Some(mut delivery) = self.state.borrow().queue.deliveries.front().cloned() else { return false };
        for retry in 0.. {
            let receiver = self.receiver();
            let Err(asked) = receiver.attempt(&mut delivery).await else {
                self.state.borrow_mut().delivered += 1;
                break;
            };
            if retry >= receiver.config.retries {
                self.give_up(delivery);
                break;
            }
            self.state.borrow_mut().queue.deliveries[0].clone_from(&delivery);
            let pause = Backoff { first: receiver.config.retry_wait, max: PAUSE_MAX }.pause(retry);
            tokio::time::sleep(pause.max(asked).min(PAUSE_MAX)).await;
        }
        self.state.borrow_mut().queue.pop();
        true
    }

    /// A delivery stays in the failed list until the receiver has accepted it.
    async fn resend_next(&self) -> bool {
        let Some(id) = self.state.borrow().resends.first().copied() else { return false };
        if let Ok(mut delivery) = self.on_disk(move |failed| failed.read(id)).await {
            if self.receiver().attempt(&mut delivery).await.is_ok() {
                self.on_disk(move |failed| failed.remove(id)).await;
                self.state.borrow_mut().delivered += 1;
            } else {
                self.put(delivery).await;
            }
        }
        self.state.borrow_mut().resends.remove(&id);
        true
    }

    async fn save(&self) {
        let first = || self.state.borrow().unsaved.deliveries.front().cloned();
        while let Some(delivery) = first() {
            self.put(delivery).await;
            self.state.borrow_mut().unsaved.pop();
        }
    }

    async fn put(&self, delivery: Delivery) {
        let bytes_max = self.receiver().config.failed_max;
        match self.on_disk(move |failed| failed.put(&delivery, bytes_max)).await {
            Ok(evicted) => self.count_dropped(evicted, "webhook.failed_max was reached"),
            Err(error) => self.count_dropped(1, &error.to_string()),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.state.borrow().queue.deliveries.is_empty()
    }

    /// Moves waiting events to the failed list, after [`Webhook::work`] was canceled.
    pub async fn close(&self) {
        self.save().await;
        let queue = std::mem::take(&mut self.state.borrow_mut().queue);
        for delivery in queue.deliveries {
            self.put(Delivery { error: "the webhook was stopped".into(), ..delivery }).await;
        }
    }

    pub async fn summary(&self) -> Value {
        let failed = self.failed.lock().await.count();
        let (receiver, state) = (self.receiver(), self.state.borrow());
        json!({
            "name": receiver.config.name,
            "realm": receiver.config.realm,
            "topic": receiver.config.topic,
            "target": receiver.origin(),
            "state": self.role.get(),
            "queued": state.queue.deliveries.len() + state.resends.len(),
            "delivered": state.delivered,
            "failed": failed,
            "dropped": state.dropped,
        })
    }

    /// A page of the failed list. It has no payloads: viewers may read it.
    pub async fn list(&self, filter: Filter, limit: usize) -> Value {
        let row = |Delivery { id, message_id, topic, status, error, attempts, .. }| {
            json!({
                "id": id, "message_id": message_id, "time": iso_8601(id / 1_000), "topic": topic,
                "status": status, "error": error, "attempts": attempts,
            })
        };
        let page = self.on_disk(move |failed| {
            let mut selected = failed.select(filter);
            let ids: Vec<u64> = selected.by_ref().take(limit).collect();
            let rows: Vec<_> = ids.iter().filter_map(|id| failed.read(*id).ok()).map(row).collect();
            json!({ "failed": rows, "more": selected.next().is_some(), "after": ids.last() })
        });
        page.await
    }

    pub async fn resend(&self, filter: Filter) -> Value {
        let ids: Vec<u64> = self.failed.lock().await.select(filter).collect();
        self.state.borrow_mut().resends.extend(&ids);
        self.has_work.notify_one();
        json!({ "queued": ids.len() })
    }

    async fn on_disk<T: Send + 'static>(&self, act: impl FnOnce(&mut Failed) -> T + Send + 'static) -> T {
        let mut failed = Arc::clone(&self.failed).lock_owned().await;
        spawn_blocking(move || act(&mut failed)).await.expect("a panic ends the process")
    }
}

const PAUSE_MAX: Duration = Duration::from_secs(300);
const UNSAVED_BYTES_MAX: u64 = 8 << 20;
