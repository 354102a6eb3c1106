//! Passes tasks to the store thread and returns the results in the order of the tasks.
//!
//! Tasks are submitted without waiting for earlier ones, so changes share a commit. Results keep their order
//! because the catalog applies them one after the other.

use cluster::STORE_TASKS_MAX;
use std::collections::VecDeque;
use std::future::{pending, poll_fn, ready};
use std::pin::{Pin, pin};
use std::task::Poll;
use store::db::Store;
use store::db::task::{StoreDone, StoreTask, Token};
use store::{entries, retained};
use tokio::sync::mpsc;

/// A task and its token.
pub type Work = (Token, StoreTask);

/// Wraps a batch of results.
type MakeEvent<E> = fn(Vec<(Token, StoreDone)>) -> E;

/// A task that was submitted, and its answer.
type Doing = (Token, Pin<Box<dyn Future<Output = StoreDone> + Send>>);

/// Starts the task. It ends with the senders of work, or with the receiver of `events`.
pub fn start<E: Send + 'static>(
    store: Store,
    events: mpsc::Sender<E>,
    event: MakeEvent<E>,
) -> mpsc::Sender<Work> {
    let (sender, work) = mpsc::channel(WORK_MAX);
    tokio::spawn(run(store, work, events, event));
    sender
}

async fn run<E>(store: Store, mut work: mpsc::Receiver<Work>, events: mpsc::Sender<E>, event: MakeEvent<E>) {
    let mut line: VecDeque<Doing> = VecDeque::new();
    loop {
        tokio::select! {
            next = work.recv(), if line.len() < WORK_MAX => {
                let Some((token, task)) = next else { return };
                let store = store.clone();
                let mut doing: Pin<Box<dyn Future<Output = _> + Send>> =
                    Box::pin(async move { store.perform(task).await });
                // The first poll submits the task to the store.
                if let Some(done) = at_once(&mut doing).await {
                    doing = Box::pin(ready(done));
                }
                line.push_back((token, doing));
            }
            next = first(&mut line), if !line.is_empty() => {
                line.pop_front();
                let mut all = vec![next];
                while all.len() < ANSWERS_MAX
                    && let Some(next) = at_once(first(&mut line)).await
                {
                    line.pop_front();
                    all.push(next);
                }
                if events.send(event(all)).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Waits for the oldest task, without removing it. Must not be called again once it is done.
async fn first(line: &mut VecDeque<Doing>) -> (Token, StoreDone) {
    let Some((token, doing)) = line.front_mut() else { return pending().await };
    (*token, doing.await)
}

/// The future's output, if it is ready.
async fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let polled = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await;
    if let Poll::Ready(done) = polled { Some(done) } else { None }
}

/// Most tasks at a time: those of the coordinator, retained events, orders, entries, and a few single ones.
pub const WORK_MAX: usize =
    STORE_TASKS_MAX + retained::PUTS_MAX + security::PUTS_MAX + entries::PUTS_MAX + 256;
/// Most results per event.
const ANSWERS_MAX: usize = 256;
