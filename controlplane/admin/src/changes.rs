//! `/reload` and `/restart/data`: changes of the configuration come into force.

use crate::access::is_named;
use crate::answer::{Failure, fail};
use crate::node::Node;
use crate::reply::{Stopping, hex};
use axum::http::StatusCode;
use drivers::reload::{Pending, Reload, RestartError};
use model::config::Change;
use model::security::order::Asker;
use procedures::types::{NeedsRestart, Reloaded, Restarting, Setting};

/// Reloads the configuration in both planes; the data plane applies it a moment later.
pub async fn reload(reload: Reload, asker: &Asker) -> Result<Reloaded, Failure> {
    // Large security files take long, and a client that leaves must not stop it halfway.
    let done = tokio::spawn(async move { reload.reload(true).await }).await.map_err(|_| Stopping)?;
    let mut done = done.map_err(|reason| fail(StatusCode::BAD_REQUEST, reason))?;
    // Names of users need a token.
    done.leftovers.names.retain(|_| is_named(asker));
    Ok(Reloaded {
        changed: show(done.changed),
        needs_restart: needs_restart(done.pending),
        note: done.note.map(str::to_owned),
        no_longer_in_files: done.leftovers,
    })
}

/// Drains the data plane. The caller sees by its epoch in `/status` when another one serves.
pub async fn restart_data(node: &Node) -> Result<Restarting, Failure> {
    let epoch = node.reload.restart_data().await.map_err(|error| match error {
        RestartError::Config(_) => fail(StatusCode::BAD_REQUEST, error),
        RestartError::NotNeeded => fail(StatusCode::CONFLICT, error),
        RestartError::NoDataPlane => fail(StatusCode::SERVICE_UNAVAILABLE, error),
    })?;
    Ok(Restarting { epoch: hex(epoch.0), supervised: node.facts.supervise })
}

pub fn needs_restart(pending: Pending) -> NeedsRestart {
    NeedsRestart { data_plane: show(pending.data), control_plane: show(pending.control) }
}

fn show(changes: Vec<Change>) -> Vec<Setting> {
    changes.into_iter().map(|it| Setting { key: it.key, in_use: it.old, configured: it.new }).collect()
}
