//! `/reload` and `/restart/data`: changes of the configuration come into force.

use crate::access::is_named;
use crate::answer::{Answer, fail, stopping};
use crate::node::Node;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use drivers::reload::{Pending, Reloaded, RestartError};
use model::config::Change;
use model::security::order::Asker;
use serde_json::{Value, json};

/// Reloads the configuration in both planes; the data plane applies it a moment later.
pub async fn reload(State(node): State<Node>, Extension(asker): Extension<Asker>) -> Answer {
    // Large security files take long, and a client that leaves must not stop it halfway.
    let reloaded =
        tokio::spawn(async move { node.reload.reload(true).await }).await.map_err(|_| stopping())?;
    let Reloaded { changed, pending, note, leftovers } =
        reloaded.map_err(|reason| fail(StatusCode::BAD_REQUEST, reason))?;
    let needs_restart = needs_restart(&pending);
    // Names of users need a token.
    let names = if is_named(&asker) { leftovers.names } else { Vec::new() };
    Ok(Json(json!({
        "changed": show(&changed), "needs_restart": needs_restart, "note": note,
        "no_longer_in_files": { "count": leftovers.count, "names": names, "removed": leftovers.are_removed },
    })))
}

/// Drains the data plane. The caller sees by its epoch in `/status` when another one serves.
pub async fn restart_data(State(node): State<Node>) -> Answer {
    let epoch = node.reload.restart_data().await.map_err(|error| match error {
        RestartError::Config(_) => fail(StatusCode::BAD_REQUEST, error),
        RestartError::NoDataPlane => fail(StatusCode::SERVICE_UNAVAILABLE, error),
    })?;
    Ok(Json(json!({ "epoch": format!("{:016x}", epoch.0), "supervised": node.facts.supervise })))
}

pub fn needs_restart(pending: &Pending) -> Value {
    json!({ "data_plane": show(&pending.data), "control_plane": show(&pending.control) })
}

fn show(changes: &[Change]) -> Vec<Value> {
    let change =
        |Change { key, old, new, .. }: &Change| json!({ "key": key, "in_use": old, "configured": new });
    changes.iter().map(change).collect()
}
