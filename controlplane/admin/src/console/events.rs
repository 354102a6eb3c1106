//! Server-sent events: `hello` and `history` once, then `cores` and `nodes` each [`PERIOD`].
//!
//! Administrators of one realm get `hello` only. A stream ends when its token is void or its reader lags.

use crate::access::{self, Gate};
use crate::answer::{Failure, fail};
use crate::console::history::{COLUMNS, History, PERIOD};
use crate::console::nodes::Nodes;
use crate::console::page::VERSION;
use crate::cores;
use crate::node::Node;
use crate::request::Client;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::body::Frame;
use local::clock::wall_us;
use model::metrics::INSIDE_MICROS;
use model::security::order::Asker;
use serde::Serialize;
use serde_json::json;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore, broadcast, mpsc};
use tokio::time::{Instant, interval_at, sleep, timeout};

pub struct Console {
    history: Mutex<History>,
    events: broadcast::Sender<Bytes>,
    viewer_came: Notify,
    operator_streams: Arc<Semaphore>,
    /// Counted apart, so that tenants cannot lock operators out.
    realm_streams: Arc<Semaphore>,
}

impl Default for Console {
    fn default() -> Self {
        Self {
            history: Mutex::default(),
            events: broadcast::Sender::new(EVENTS_MAX),
            viewer_came: Notify::new(),
            operator_streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            realm_streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        }
    }
}

impl Console {
    /// Makes events until the control plane stops. A node that answers late does not delay the samples.
    pub async fn run(self: Arc<Self>, node: Node) {
        tokio::join!(self.sample_cores(&node), self.watch_nodes(&node));
    }

    async fn sample_cores(&self, node: &Node) {
        while let Some(cores) = node.handle.view(cores::report).await {
            self.publish("cores", self.history.lock().await.add(wall_us() / 1_000, cores));
            sleep(PERIOD).await;
        }
    }

    async fn watch_nodes(&self, node: &Node) {
        loop {
            self.viewer_came.notified().await;
            let mut nodes = Nodes::default();
            while self.events.receiver_count() > 0 {
                let Some(state) = nodes.look(node).await else { return };
                self.publish("nodes", &state);
                sleep(PERIOD).await;
            }
        }
    }

    fn publish(&self, name: &str, data: &impl Serialize) {
        if self.events.receiver_count() > 0 {
            let _ = self.events.send(event(name, data));
        }
    }
}

pub fn follow(
    console: Arc<Console>,
    gate: Gate,
    asker: Asker,
    client: Client,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let streams = if asker.is_operator { &console.operator_streams } else { &console.realm_streams };
    let full =
        |_| fail(StatusCode::TOO_MANY_REQUESTS, format!("{STREAMS_MAX} consoles follow this node already"));
    let permit = Arc::clone(streams).try_acquire_owned().map_err(full)?;
    let (viewer, queued) = mpsc::channel(EVENTS_MAX);
    let hello = json!({ "version": *VERSION, "columns": COLUMNS, "buckets_us": INSIDE_MICROS });
    let _ = viewer.try_send(event("hello", &hello));
    tokio::spawn(async move {
        tokio::select! {
            _ = forward(&console, &viewer), if asker.is_operator => {}
            _ = timeout(STREAM_LIFE, watch_token(&gate, client, &headers, &viewer)) => {}
            () = viewer.closed() => {}
        }
    });
    Ok(respond(queued, permit))
}

/// A stream of events that holds `permit` while it lasts.
pub fn respond(queued: mpsc::Receiver<Bytes>, permit: OwnedSemaphorePermit) -> Response {
    // Without the last header, nginx would hold events back.
    let headers =
        [("content-type", "text/event-stream"), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
    (headers, Body::new(Stream { queued, _permit: permit })).into_response()
}

/// Returns when the viewer lags.
async fn forward(console: &Console, viewer: &mpsc::Sender<Bytes>) -> Option<Infallible> {
    viewer.try_send(event("history", console.history.lock().await.samples())).ok()?;
    let mut events = console.events.subscribe();
    console.viewer_came.notify_one();
    loop {
        viewer.try_send(events.recv().await.ok()?).ok()?;
    }
}

/// Sends a keep-alive comment after each check. Returns when the token is void or the viewer lags.
async fn watch_token(
    gate: &Gate,
    client: Client,
    headers: &HeaderMap,
    viewer: &mpsc::Sender<Bytes>,
) -> Option<Infallible> {
    let mut checks = interval_at(Instant::now() + TOKEN_PERIOD, TOKEN_PERIOD);
    loop {
        checks.tick().await;
        access::asker(gate, client, headers).await.ok()?;
        viewer.try_send(Bytes::from_static(b":\n\n")).ok()?;
    }
}

/// JSON has no raw line breaks, so no text in it can begin another event.
pub fn event(name: &str, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).expect("all keys are texts");
    format!("event: {name}\ndata: {data}\n\n").into()
}

struct Stream {
    queued: mpsc::Receiver<Bytes>,
    _permit: OwnedSemaphorePermit,
}

impl hyper::body::Body for Stream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.queued.poll_recv(cx).map(|bytes| bytes.map(|bytes| Ok(Frame::data(bytes))))
    }
}

/// Open streams of operators, and as many of realms' administrators.
const STREAMS_MAX: usize = 32;
/// Events that may wait for one viewer.
const EVENTS_MAX: usize = 16;
pub const TOKEN_PERIOD: Duration = Duration::from_secs(4);
/// Shorter than the life of a connection; the page reconnects.
pub const STREAM_LIFE: Duration = Duration::from_secs(280);
