//! The admin endpoint: HTTP/1.1 for operators and scrapers. Never on a request's path.
//!
//! ```text
//! GET /ping /ready /metrics /status /cores /realms /cluster /cluster/conflicts   anybody who reaches it
//! PUT, DELETE /realms/{name}                                   loopback peers or a token, see `access`
//! POST /reload, /restart/data                                  the same
//! POST /cluster/join, /cluster/leave, /cluster/forget/{node}   the same
//! POST /first-admin                                            the one-time token, see `first`
//! POST /security                                               a token, see `files`
//! /realms/{name}/users and so on, /tokens, /backups, /call     a token, see `routes`
//! ```
//! Connections, their duration, heads and bodies are bounded.

pub mod access;
pub mod audit;
mod backup;
mod changes;
mod cluster;
pub mod commands;
mod cores;
pub mod files;
mod fingerprints;
pub mod first;
mod guard;
mod inventory;
mod metrics;
pub mod orders;
mod pages;
mod passwords;
mod realms;
mod routes;
mod rules;
mod sessions;
mod tokens;

pub use realms::show_wanted;

use crate::admin::access::{Need, OPERATOR_FILE, write_secret};
use crate::admin::first::FirstAdmin;
use crate::admin::orders::Orders;
use crate::io::driver::Handle;
use crate::io::ports;
use crate::io::swim::MembershipHandle;
use crate::objects::store::Store;
use crate::reload::{Facts, Reload};
use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{MethodRouter, get, post, put};
use axum::{Extension, Router, middleware};
use bytes::Bytes;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

/// State shared by the pages.
#[derive(Clone)]
pub struct Admin {
    pub handle: Handle,
    pub store: Store,
    /// None: the node is in no cluster.
    pub membership: Option<MembershipHandle>,
    pub reload: Reload,
    pub facts: Arc<Facts>,
    pub orders: Orders,
    pub first: FirstAdmin,
    /// The hash of the operator's token.
    pub operator: blake3::Hash,
    pub passwords: Arc<passwords::Attempts>,
    /// Held while `POST /security` loads a file.
    pub loading: Arc<tokio::sync::Mutex<()>>,
    /// `admin.open`
    pub is_open: bool,
}

/// The address of the client.
#[derive(Clone, Copy, Debug)]
struct Client(SocketAddr);

impl Admin {
    fn router(self) -> Router {
        let guard = |methods: MethodRouter<Self>, need| {
            methods.route_layer(middleware::from_fn_with_state((self.clone(), need), access::check))
        };
        let read = |methods| guard(methods, Need::Read);
        let change = |methods| guard(methods, Need::Change);
        let realm = change(put(realms::put).delete(realms::remove));
        Router::new()
            .route("/", get(pages::index))
            .route("/ping", get(pages::ping))
            .route("/ready", get(pages::ready))
            .route("/metrics", read(get(pages::metrics)))
            .route("/status", read(get(pages::status)))
            .route("/cores", read(get(cores::show)))
            .route("/reload", change(post(changes::reload)))
            .route("/restart/data", change(post(changes::restart_data)))
            .route("/realms", read(get(realms::list)))
            .route("/realms/{realm}", realm)
            .route("/cluster", read(get(cluster::show)))
            .route("/cluster/conflicts", read(get(cluster::conflicts)))
            .route("/cluster/join", change(post(cluster::join)))
            .route("/cluster/leave", change(post(cluster::leave)))
            .route("/cluster/forget/{node}", change(post(cluster::forget)))
            .route("/first-admin", post(first::post))
            .route("/security", guard(post(files::post), Need::Token))
            .merge(routes::routes(guard))
            .fallback(pages::not_found)
            .with_state(self)
    }

    /// Serves for ever.
    pub async fn serve(self, listener: TcpListener) {
        let router = self.clone().router();
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let slot = Arc::clone(&slots).acquire_owned().await.expect("the semaphore is never closed");
            let (stream, client) = match ports::accept(&listener).await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // The client has gone, or descriptors are short; both pass.
                    warn!(%error, "could not accept an admin connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            // An answer is one small write; it must not wait for the client's acknowledgement of the last.
            let _ = stream.set_nodelay(true);
            let router = router.clone().layer(Extension(Client(client)));
            let tls = self.reload.admin_tls();
            tokio::spawn(async move {
                match tls {
                    None => serve_connection(router, stream).await,
                    Some(tls) => match timeout(HEAD_MAX, TlsAcceptor::from(tls).accept(stream)).await {
                        Ok(Ok(stream)) => serve_connection(router, stream).await,
                        Ok(Err(error)) => debug!(%error, "admin connection refused"),
                        Err(_) => debug!("admin connection refused: its handshake took too long"),
                    },
                }
                drop(slot);
            });
        }
    }
}

/// Makes the token with which the node's own operator uses the endpoint, and returns its hash.
pub fn operator_token(data_dir: &Path) -> blake3::Hash {
    let token = tokens::random();
    let path = data_dir.join(OPERATOR_FILE);
    if let Err(error) = write_secret(&path, &token) {
        warn!(%error, path = %path.display(), "cannot write the operator's token");
    }
    tokens::hash(&token)
}

/// A request's body, bounded in bytes and time.
async fn read_body(body: Body) -> Result<Bytes, Response> {
    read_bounded(body, BODY_BYTES_MAX).await
}

async fn read_bounded(body: Body, bytes_max: usize) -> Result<Bytes, Response> {
    let Ok(bytes) = timeout(BODY_MAX, to_bytes(body, bytes_max)).await else {
        return Err(pages::fail(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time"));
    };
    let too_long = format!("the body is broken or longer than {bytes_max} bytes");
    bytes.map_err(|_| pages::fail(StatusCode::PAYLOAD_TOO_LARGE, too_long))
}

async fn serve_connection(router: Router, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = tokio::time::sleep(CONNECTION_LIFE) => {
            // A busy client may finish its request and must then reconnect.
            connection.as_mut().graceful_shutdown();
            match timeout(LAST_REQUEST_MAX, connection).await {
                Ok(ended) => ended,
                Err(_) => return,
            }
        }
    };
    if let Err(error) = ended {
        debug!(%error, "admin connection ended");
    }
}

const CONNECTIONS_MAX: usize = 64;
/// How long a head may take to arrive, which is also how long a connection may be idle.
const HEAD_MAX: Duration = Duration::from_secs(20);
const HEADERS_MAX: usize = 64;
const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// Longest request body.
const BODY_BYTES_MAX: usize = 64 * 1_024;
/// How long a body may take to arrive.
const BODY_MAX: Duration = Duration::from_secs(5);
const CONNECTION_LIFE: Duration = Duration::from_secs(300);
const LAST_REQUEST_MAX: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
