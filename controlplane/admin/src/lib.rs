//! The admin endpoint: HTTP/1.1 for operators and scrapers. Never on a request's path.
//!
//! ```text
//! connections ─▶ routes ─▶ access ─▶ a handler, or arguments ─▶ orders
//!                  └▶ openapi
//! ```
//! Connections, their duration, heads and bodies are bounded.

mod access;
mod apis;
mod arguments;
pub mod audit;
mod backup;
mod changes;
mod cluster;
mod connections;
mod consensus;
mod console;
mod coordination;
mod cores;
mod endpoints;
pub mod files;
mod fingerprints;
pub mod first;
mod guard;
mod inventory;
mod keywords;
mod leftovers;
mod livez;
mod metrics;
mod mqtt;
mod openapi;
pub mod orders;
mod pages;
mod passwords;
mod realms;
mod route;
mod routes;
mod security;
mod sessions;
mod shape;
mod shapes;
mod tokens;
mod webhooks;

use crate::access::write_secret;
use crate::first::FirstAdmin;
use crate::orders::Orders;
use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use drivers::io::coordination::CoordinationHandle;
use drivers::io::driver::Handle;
use drivers::io::swim::MembershipHandle;
use drivers::reload::{Facts, Reload};
use local::admin::OPERATOR_FILE;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use store::db::Store;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tracing::warn;

/// State shared by the pages.
#[derive(Clone)]
pub struct Admin {
    pub handle: Handle,
    pub store: Store,
    pub coordination: CoordinationHandle,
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
    pub console: Arc<console::Console>,
    /// `admin.open`
    pub is_open: bool,
    /// `admin.origins`
    pub origins: Arc<[String]>,
}

/// The address of the client.
#[derive(Clone, Copy, Debug)]
struct Client(SocketAddr);

impl Admin {
    /// Serves for ever.
    pub async fn serve(self, listener: TcpListener) {
        tokio::spawn(console::Console::run(self.clone()));
        let reload = self.reload.clone();
        connections::serve(listener, routes::router(self), reload).await;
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

/// Longest request body.
const BODY_BYTES_MAX: usize = 64 * 1_024;
/// How long a body may take to arrive.
const BODY_MAX: Duration = Duration::from_secs(5);
