//! The read-only pages.

use crate::answer::Failure;
use crate::node::Node;
use crate::reply::{Stopping, hex};
use crate::{changes, console, cores, coverage, metrics, realms};
use axum::http::header::{CONTENT_TYPE, VARY};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use drivers::io::driver::{Handle, View};
use drivers::io::{placement, proc};
use drivers::node::DataPlane;
use model::metrics::Gauge;
use procedures::types::{self, Claims, ControlPlane, Listener, Snapshots, Status, StoreStatus, Warning};
use std::sync::atomic::Ordering::Relaxed;
use store::db::Store;

/// Browsers get the console.
pub fn index(headers: &HeaderMap) -> Response {
    let text = "Signalbox. See /ping, /ready, /metrics, /status, /realms and /cluster.\n";
    let page = if console::page::is_wanted(headers) { console::page::index() } else { text.into_response() };
    ([(VARY, "Accept")], page).into_response()
}

/// 200 while the node fulfils its roles, otherwise 503 with the reason. A second line reports a wrong clock.
pub async fn ready(handle: &Handle) -> Result<Response, Failure> {
    let ready =
        handle.view(|view| view.control_plane.ready().map(|()| view.control_plane.cluster().clocks()));
    Ok(match ready.await.ok_or(Stopping)? {
        Ok(clocks) if clocks.differ() => format!("ready\n{clocks}\n").into_response(),
        Ok(_) => "ready\n".into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    })
}

pub async fn metrics(node: &Node) -> Result<Response, Failure> {
    let (store, facts) = (node.store.clone(), node.facts.clone());
    let cluster = match &node.membership {
        Some(membership) => membership.view().await,
        None => None,
    };
    let raft_group = node.coordination.report().await.ok_or(Stopping)?;
    let inbox = node.inbox.report().await.ok_or(Stopping)?;
    let text = node
        .handle
        .view(move |view| metrics::render(view, &store, &facts, cluster.as_ref(), &raft_group, &inbox))
        .await;
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text.ok_or(Stopping)?).into_response())
}

pub async fn status(node: &Node) -> Result<Status, Stopping> {
    let this = node.clone();
    node.handle.view(move |view| render(view, &this)).await.ok_or(Stopping)
}

fn render(view: &View<'_>, Node { store, facts, reload, .. }: &Node) -> Status {
    let (node, registry, publisher) = (view.node, view.node.registry(), view.node.publisher());
    let (counts, warnings) = (publisher.counts(), reload.warnings().into_iter());
    let warnings = warnings.chain(coverage::warnings(view));
    let warnings = warnings.map(|it| Warning { code: it.code.into(), subject: it.subject, text: it.text });
    Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ready: view.control_plane.ready().is_ok(),
        not_ready_because: view.control_plane.ready().err().map(|reason| reason.to_string()),
        uptime_seconds: view.now.saturating_duration_since(facts.started).as_secs(),
        data_dir: facts.data_dir.display().to_string(),
        roles: facts.roles.names().map(str::to_owned).collect(),
        tags: view.profiles.own().tags.iter().map(str::to_owned).collect(),
        control_plane: ControlPlane {
            pid: facts.pid,
            cpus: placement::allowed().unwrap_or_default(),
            supervises: facts.supervise,
            memory_bytes: proc::memory_bytes(facts.pid),
            admin: facts.address.to_string(),
        },
        data_plane: node.data_plane().map(|data| data_plane(view, data)),
        realms: realms::rows(view, realms::listed(view).take(REALMS_SHOWN_MAX)),
        realms_total: node.catalog().counted(),
        sessions: registry.sessions_len(),
        routes: registry.routes_len(),
        claims: Claims {
            epoch: registry.epoch().map(|epoch| hex(epoch.0)),
            folded: registry.claims_folded(),
            settled: registry.is_settled(),
            received: registry.counts().claims,
            resyncs: registry.counts().resyncs,
        },
        snapshot: Snapshots {
            version: publisher.last().0,
            taken: publisher.taken_version().map(|version| version.0),
            full: counts.full,
            deltas: counts.deltas,
            refused: counts.refused,
            bytes: view.builds.bytes_last,
            build_seconds: view.builds.time_last.as_secs_f64(),
        },
        store: store_status(store),
        warnings: warnings.collect(),
        needs_restart: changes::needs_restart(reload.pending()),
    }
}

fn data_plane(view: &View<'_>, data: &DataPlane) -> types::DataPlane {
    let listeners =
        data.listeners.iter().cloned().map(|(transport, address)| Listener { transport, address });
    types::DataPlane {
        pid: data.pid,
        version: data.version.clone(),
        epoch: hex(data.epoch.0),
        linked_seconds: view.now.saturating_duration_since(data.linked_at).as_secs(),
        draining: data.draining,
        memory_bytes: proc::memory_bytes(data.pid),
        listeners: listeners.collect(),
        shards: data.shards,
        cpus: data.stats.iter().map(|stats| stats.as_ref().map(|stats| stats.cpu)).collect(),
        connections: cores::gauge(data, Gauge::Connections).sum(),
        sessions: cores::gauge(data, Gauge::Sessions).collect(),
        queued_bytes: cores::gauge(data, Gauge::QueuedBytes).sum(),
    }
}

fn store_status(store: &Store) -> StoreStatus {
    let stats = store.stats();
    StoreStatus {
        node: uuid::Uuid::from_bytes(store.actor().node).to_string(),
        epoch: hex(store.actor().epoch),
        poisoned: stats.poisoned.load(Relaxed),
        commits: stats.commits.load(Relaxed),
        corrupt_records: stats.corrupt.load(Relaxed),
        map_bytes: stats.map_bytes.load(Relaxed),
        used_bytes: stats.used_bytes.load(Relaxed),
    }
}

/// Realms listed in `/status`; `/realms` lists all.
const REALMS_SHOWN_MAX: usize = 1_000;
