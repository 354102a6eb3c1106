//! The admin endpoint: HTTP/1.1 for operators and scrapers. Never on a request's path.
//!
//! ```text
//! connections ─▶ routes ─▶ access ─▶ a handler, or arguments ─▶ orders
//!                  └▶ openapi
//! ```
//! The crate `procedures` declares the routes. Connections, their duration, heads and bodies are bounded.

mod access;
mod answer;
mod apis;
mod arguments;
pub mod audit;
mod backup;
mod changes;
pub mod clients;
mod cluster;
mod connections;
mod consensus;
mod console;
mod coordination;
mod cores;
mod coverage;
mod endpoints;
pub mod files;
mod fingerprints;
pub mod first;
mod guard;
mod inventory;
mod leftovers;
mod livez;
mod messages;
mod metrics;
mod mqtt;
mod node;
mod openapi;
pub mod orders;
mod pages;
mod partitions;
mod passwords;
mod realms;
mod rebalance;
mod reply;
mod request;
mod routes;
mod rules;
mod sessions;
mod tokens;
mod webhooks;

use crate::access::{Gate, write_secret};
use crate::console::events::Console;
use crate::first::FirstAdmin;
use crate::messages::client::TestClient;
use crate::node::Node;
use crate::orders::Orders;
use crate::routes::Parts;
use drivers::io::swim::MembershipHandle;
use drivers::reload::{Facts, Reload};
use local::admin::OPERATOR_FILE;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpListener;
use tracing::warn;

/// The inputs of the endpoint. No handler sees this struct: each gets the part that it needs.
pub struct Admin {
    /// None: the node is in no cluster.
    pub membership: Option<MembershipHandle>,
    pub reload: Reload,
    pub facts: Arc<Facts>,
    pub orders: Orders,
    pub first: FirstAdmin,
    /// The hash of the operator's token.
    pub operator: blake3::Hash,
    /// `admin.open`
    pub is_open: bool,
    /// `admin.origins`
    pub origins: Arc<[String]>,
}

impl Admin {
    /// Serves for ever.
    pub async fn serve(self, listener: TcpListener) {
        let Self { membership, reload, facts, orders, first, operator, is_open, origins } = self;
        let Orders { handle, store, coordination, inbox, audit, .. } = orders.clone();
        let gate = Gate::new(handle.clone(), audit, Arc::clone(&facts), operator, is_open, origins);
        let node = Node { handle, store, coordination, inbox, membership, reload: reload.clone(), facts };
        let console = Arc::<Console>::default();
        tokio::spawn(Arc::clone(&console).run(node.clone()));
        let test_client = TestClient::new(orders.clone());
        let parts = Parts { node, orders, gate, first, console, test_client, loading: Arc::default() };
        connections::serve(listener, routes::router(&Arc::new(parts)), reload).await;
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
