//! The connections of the admin endpoint.
//!
//! Invariants: at most [`CONNECTIONS_MAX`] are served; idle ones never keep a new client out, because the one
//! that has been idle longest is closed for it.

use crate::request::Client;
use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use drivers::io::ports;
use drivers::reload::Reload;
use hyper::Request;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

/// None while a request is being answered.
type IdleSince = watch::Sender<Option<Instant>>;

struct Connection {
    router: Router,
    client: Client,
    head_bytes_max: usize,
    idle_since: IdleSince,
}

/// The body of an answer. Its connection becomes idle when it is dropped.
struct Sending {
    body: Body,
    idle_since: IdleSince,
}

/// Serves for ever.
pub(super) async fn serve(listener: TcpListener, router: Router, reload: Reload) {
    let mut open = Vec::new();
    loop {
        let (stream, client) = match ports::accept(&listener).await {
            Ok(accepted) => accepted,
            Err(error) => {
                // The client has gone, or descriptors are short; both pass.
                warn!(%error, "could not accept an admin connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        make_room(&mut open).await;
        // An answer is one small write; it must not wait for the client's acknowledgement of the last.
        let _ = stream.set_nodelay(true);
        let (idle_since, tls) = (IdleSince::new(Some(Instant::now())), reload.admin_tls());
        let connection = Connection {
            router: router.clone(),
            client: Client(client),
            head_bytes_max: reload.http_head_max(),
            idle_since: idle_since.clone(),
        };
        let task = tokio::spawn(async move {
            let Some(tls) = tls else { return connection.serve(stream).await };
            match timeout(HEAD_MAX, TlsAcceptor::from(tls).accept(stream)).await {
                Ok(Ok(stream)) => connection.serve(stream).await,
                Ok(Err(error)) => debug!(%error, "admin connection refused"),
                Err(_) => debug!("admin connection refused: its handshake took too long"),
            }
        });
        open.push((task, idle_since));
    }
}

async fn make_room(open: &mut Vec<(JoinHandle<()>, IdleSince)>) {
    loop {
        open.retain(|(task, _)| !task.is_finished());
        if open.len() < CONNECTIONS_MAX {
            return;
        }
        let idle =
            open.iter().enumerate().filter_map(|(at, (_, since))| Some(((*since.borrow())?, at))).min();
        match idle.filter(|(since, _)| since.elapsed() >= IDLE_MIN) {
            Some((_, at)) => open.swap_remove(at).0.abort(),
            None => sleep(ACCEPT_PAUSE).await,
        }
    }
}

impl Connection {
    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let router = TowerToHyperService::new(self.router);
        let service = service_fn(move |mut request: Request<Incoming>| {
            self.idle_since.send_replace(None);
            request.extensions_mut().insert(self.client);
            let (answer, idle_since) = (router.call(request), self.idle_since.clone());
            async move { answer.await.map(|answer| answer.map(|body| Sending { body, idle_since })) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_MAX)
            .max_headers(HEADERS_MAX)
            .max_header_size(self.head_bytes_max)
            .max_buf_size(self.head_bytes_max)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        let mut ended = timeout(CONNECTION_LIFE, connection.as_mut()).await;
        if ended.is_err() {
            // A busy client may finish its request and must then reconnect.
            connection.as_mut().graceful_shutdown();
            ended = timeout(LAST_REQUEST_MAX, connection).await;
        }
        if let Ok(Err(error)) = ended {
            debug!(%error, "admin connection ended");
        }
    }
}

impl hyper::body::Body for Sending {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.idle_since.send_replace(Some(Instant::now()));
    }
}

const CONNECTIONS_MAX: usize = 256;
/// Time for a client to send its request before it may lose its place.
const IDLE_MIN: Duration = Duration::from_millis(250);
/// How long a head may take to arrive, which is also how long a connection may be idle.
const HEAD_MAX: Duration = Duration::from_secs(20);
const HEADERS_MAX: usize = 64;
const CONNECTION_LIFE: Duration = Duration::from_secs(300);
const LAST_REQUEST_MAX: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
