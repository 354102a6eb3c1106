//! The read-only pages.

use crate::answer::{Answer, stopping};
use crate::node::Node;
use crate::{changes, console, metrics, realms};
use axum::Json;
use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use drivers::io::driver::View;
use drivers::io::{placement, proc};
use drivers::node::DataPlane;
use drivers::reload::Facts;
use model::metrics::Gauge;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;
use store::db::Store;

/// Browsers get the console.
pub async fn index(headers: HeaderMap) -> impl IntoResponse {
    let text = "Signalbox. See /ping, /ready, /metrics, /status, /realms and /cluster.\n";
    let page = if console::page::is_wanted(&headers) { console::page::index() } else { text.into_response() };
    ([(VARY, "Accept")], page)
}

pub async fn ping() -> &'static str {
    "pong"
}

/// 200 while clients are served, 503 with the reason while they are not. A second line reports a wrong clock.
pub async fn ready(State(node): State<Node>) -> Response {
    let ready = |view: &View<'_>| {
        let clocks = view.control_plane.cluster().clocks();
        view.control_plane
            .ready()
            .map(|()| if clocks.differ() { format!("ready\n{clocks}\n") } else { "ready\n".into() })
    };
    match node.handle.view(ready).await {
        Some(Ok(text)) => text.into_response(),
        Some(Err(reason)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
        None => stopping(),
    }
}

pub async fn metrics(State(node): State<Node>) -> Result<impl IntoResponse, Response> {
    let (store, facts) = (node.store.clone(), node.facts.clone());
    let cluster = match &node.membership {
        Some(membership) => membership.view().await,
        None => None,
    };
    let raft_group = node.coordination.report().await.ok_or_else(stopping)?;
    let inbox = node.inbox.report().await.ok_or_else(stopping)?;
    let text = node
        .handle
        .view(move |view| metrics::render(view, &store, &facts, cluster.as_ref(), &raft_group, &inbox))
        .await;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text.ok_or_else(stopping)?))
}

pub async fn status(State(node): State<Node>) -> Answer {
    let (store, facts) = (node.store.clone(), node.facts.clone());
    let status = node.handle.view(move |view| render(view, &store, &facts)).await;
    let mut status = status.ok_or_else(stopping)?;
    status["warnings"] = json!(node.reload.warnings());
    status["needs_restart"] = changes::needs_restart(&node.reload.pending());
    Ok(Json(status))
}

fn render(view: &View<'_>, store: &Store, facts: &Facts) -> Value {
    let node = view.node;
    let registry = node.registry();
    let publisher = node.publisher();
    let counts = publisher.counts();
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "ready": view.control_plane.ready().is_ok(),
        "not_ready_because": view.control_plane.ready().err().map(|reason| reason.to_string()),
        "uptime_seconds": view.now.saturating_duration_since(facts.started).as_secs(),
        "data_dir": facts.data_dir,
        "control_plane": {
            "pid": facts.pid,
            "cpus": placement::allowed().unwrap_or_default(),
            "supervises": facts.supervise,
            "memory_bytes": proc::memory_bytes(facts.pid),
            "admin": facts.address.to_string(),
        },
        "data_plane": node.data_plane().map(|data| data_plane(view, data)),
        "realms": realms::rows(view, realms::listed(view).take(REALMS_SHOWN_MAX)),
        "realms_total": node.catalog().counted(),
        "sessions": registry.sessions_len(),
        "routes": registry.routes_len(),
        "claims": {
            "epoch": registry.epoch().map(|epoch| format!("{:016x}", epoch.0)),
            "folded": registry.claims_folded(),
            "settled": registry.is_settled(),
            "received": registry.counts().claims,
            "resyncs": registry.counts().resyncs,
        },
        "snapshot": {
            "version": publisher.last().0,
            "taken": publisher.taken_version().map(|version| version.0),
            "full": counts.full,
            "deltas": counts.deltas,
            "refused": counts.refused,
            "bytes": view.builds.bytes_last,
            "build_seconds": view.builds.time_last.as_secs_f64(),
        },
        "store": store_status(store),
    })
}

fn data_plane(view: &View<'_>, data: &DataPlane) -> Value {
    let gauge = |gauge: Gauge| -> Vec<_> {
        let values = data.stats.iter().flatten();
        values.map(|stats| stats.gauges.get(gauge as usize).copied().unwrap_or(0)).collect()
    };
    json!({
        "pid": data.pid,
        "version": data.version,
        "epoch": format!("{:016x}", data.epoch.0),
        "linked_seconds": view.now.saturating_duration_since(data.linked_at).as_secs(),
        "draining": data.draining,
        "memory_bytes": proc::memory_bytes(data.pid),
        "listeners": data.listeners.iter()
            .map(|(transport, address)| json!({ "transport": transport, "address": address }))
            .collect::<Vec<_>>(),
        "shards": data.shards,
        "cpus": data.stats.iter().map(|stats| stats.as_ref().map(|stats| stats.cpu)).collect::<Vec<_>>(),
        "connections": gauge(Gauge::Connections).iter().sum::<u64>(),
        "sessions": gauge(Gauge::Sessions),
        "queued_bytes": gauge(Gauge::QueuedBytes).iter().sum::<u64>(),
    })
}

fn store_status(store: &Store) -> Value {
    let stats = store.stats();
    json!({
        "node": uuid::Uuid::from_bytes(store.actor().node).to_string(),
        "epoch": format!("{:016x}", store.actor().epoch),
        "poisoned": stats.poisoned.load(Relaxed),
        "commits": stats.commits.load(Relaxed),
        "corrupt_records": stats.corrupt.load(Relaxed),
        "map_bytes": stats.map_bytes.load(Relaxed),
        "used_bytes": stats.used_bytes.load(Relaxed),
    })
}

/// Realms listed in `/status`; `/realms` lists all.
const REALMS_SHOWN_MAX: usize = 1_000;
