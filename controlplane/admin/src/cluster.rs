//! `/cluster`: the nodes as this one sees them, and how far they agree; join, leave and forget.

use crate::access::is_named;
use crate::answer::{Answer, fail, refusal, stopping};
use crate::arguments::of_query;
use crate::consensus;
use crate::node::Node;
use crate::request::read_body;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State as From};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use base::ids::NodeId;
use cluster::swim::identity::Identity;
use cluster::swim::{ForgetError, State};
use cluster::{BroadcastStatus, ClaimsStatus, ClusterStatus, ExchangeStatus, MemberStatus};
use drivers::io::driver::View;
use drivers::io::swim::{JoinError, MembershipView};
use model::metrics::Gauge;
use model::security::order::Asker;
use procedures::Page;
use procedures::table::ListConflicts;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::conflict::{Conflict, Sibling};
use uuid::Uuid;

pub async fn show(From(this): From<Node>) -> Answer {
    let mut cluster = members(&this).await?;
    consensus::describe_cluster(&mut cluster, &this.coordination.report().await.ok_or_else(stopping)?);
    Ok(cluster)
}

async fn members(this: &Node) -> Answer {
    let Some(membership) = &this.membership else {
        return Ok(Json(json!({ "configured": false, "nodes": [], "note": NOT_CONFIGURED })));
    };
    let members = membership.view().await.ok_or_else(stopping)?;
    let machine = this.handle.view(|view| (view.cluster(), Local::of(view))).await;
    let (status, local) = machine.ok_or_else(stopping)?;
    Ok(Json(render(&members, &status, &local)))
}

/// The last conflicts of stored objects, the newest first.
pub async fn conflicts(
    From(this): From<Node>,
    Extension(asker): Extension<Asker>,
    RawQuery(query): RawQuery,
) -> Answer {
    let ListConflicts { limit, search } = of_query(query).map_err(refusal)?;
    let page = Page { search, ..Page::default() };
    let listed = this.store.conflicts().await;
    let listed = listed.map_err(|error| fail(StatusCode::SERVICE_UNAVAILABLE, error))?;
    let stats = this.store.stats();
    let rows = listed.iter().rev().map(|found| conflict(found, is_named(&asker)));
    let is_wanted = |row: &Value| page.finds(row["name"].as_str().unwrap_or_default());
    let rows: Vec<_> = rows.filter(is_wanted).take(limit.unwrap_or(usize::MAX)).collect();
    let total: u64 = stats.conflicts.iter().map(|count| count.load(Relaxed)).sum();
    Ok(Json(json!({ "conflicts": rows, "total": total, "competing": stats.siblings.load(Relaxed) })))
}

/// `shows_users`: of users and what belongs to them, others see the realm only.
fn conflict(conflict: &Conflict, shows_users: bool) -> Value {
    let realm = conflict.key.split(' ').next().filter(|_| conflict.kind.is_document() && !shows_users);
    let value = |bytes: &Option<Vec<u8>>| if bytes.is_some() { "value" } else { "deletion" };
    let sibling = |sibling: &Sibling| {
        json!({
            "node": Uuid::from_bytes(sibling.actor.node).to_string(),
            "store_epoch": hex(sibling.actor.epoch),
            "stamp_ms": sibling.stamp.wall_ms(),
            "wrote": value(&sibling.bytes),
        })
    };
    json!({
        "type": conflict.kind.name(),
        "name": realm.unwrap_or(&conflict.key),
        "found_ms": conflict.at_ms,
        "siblings": conflict.siblings.iter().map(sibling).collect::<Vec<_>>(),
        "rule": conflict.rule.name(),
        "used": value(&conflict.used),
    })
}

/// Which node to ask.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    /// Host and port of its `cluster.address`.
    target: String,
}

pub async fn join(From(this): From<Node>, body: Body) -> Answer {
    let wanted = serde_json::from_slice::<Wanted>(&read_body(body).await?);
    let wanted = wanted.map_err(|error| fail(StatusCode::BAD_REQUEST, format!("the body: {error}")))?;
    let asked =
        this.membership.as_ref().ok_or_else(not_configured)?.join(&wanted.target).await.map_err(|error| {
            let status = match error {
                JoinError::Resolve { .. } | JoinError::Useless { .. } => StatusCode::BAD_REQUEST,
                JoinError::Left | JoinError::Many => StatusCode::CONFLICT,
                JoinError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
            };
            fail(status, error)
        })?;
    Ok(Json(json!({ "asked": asked })))
}

pub async fn leave(From(this): From<Node>) -> Answer {
    let membership = this.membership.clone().ok_or_else(not_configured)?;
    // A caller that hangs up must not leave the node half gone.
    let leaving = tokio::spawn(async move {
        let began = Instant::now();
        let view = membership.view().await.ok_or_else(stopping)?;
        let has_others =
            view.members.iter().any(|member| matches!(member.state, State::Alive | State::Suspect));
        // The last node keeps the core, because nobody else could.
        if has_others && !view.left {
            consensus::give_up_membership(&this.coordination).await?;
        }
        this.handle.leave().await.ok_or_else(stopping)?;
        let time_left = DEPARTURE_MAX.saturating_sub(began.elapsed());
        let kept = this.inbox.depart(time_left).await.ok_or_else(stopping)?;
        membership.leave().await.map(|()| kept).ok_or_else(stopping)
    });
    let kept = leaving.await.map_err(|_| stopping())??;
    Ok(Json(json!({ "left": true, "kept_sessions": kept.sessions, "kept_messages": kept.messages })))
}

pub async fn forget(From(this): From<Node>, Path(node): Path<String>) -> Answer {
    let node: Uuid = node.parse().map_err(|_| fail(StatusCode::BAD_REQUEST, "a node id is a UUID"))?;
    let id = NodeId(node.into_bytes());
    // Deletions are kept for a node until an operator forgets it: also after `cluster.forget_after`, and
    // when this node is in no cluster any more.
    let is_awaited = this.store.is_member(id).await == Ok(true);
    match &this.membership {
        Some(membership) => match membership.forget(node).await.ok_or_else(stopping)? {
            Err(ForgetError::Unknown) if is_awaited => {}
            answer => answer.map_err(|error| fail(StatusCode::CONFLICT, error))?,
        },
        None if is_awaited => {}
        None => return Err(not_configured()),
    }
    this.store.forget(id).await.map_err(|error| fail(StatusCode::SERVICE_UNAVAILABLE, error))?;
    this.inbox.forget(id).await;
    Ok(Json(json!({ "forgotten": node.to_string() })))
}

fn not_configured() -> Response {
    fail(StatusCode::CONFLICT, NOT_CONFIGURED)
}

/// This node's own row.
struct Local {
    relay: String,
    data_epoch: Option<u64>,
    shards: Option<u8>,
    /// Connections of its data plane to other nodes: those that are open, and those that cannot be made.
    relays: [u64; 2],
}

impl Local {
    fn of(view: &View<'_>) -> Self {
        let data = view.node.data_plane();
        let sum = |gauge: Gauge| {
            let stats = data.iter().flat_map(|data| data.stats.iter().flatten());
            stats.map(|stats| stats.gauges.get(gauge as usize).copied().unwrap_or(0)).sum()
        };
        Self {
            relay: view.control_plane.about().relay,
            data_epoch: data.map(|data| data.epoch.0),
            shards: data.map(|data| data.shards),
            relays: [Gauge::RelayConnections, Gauge::RelayConnectionsMissing].map(sum),
        }
    }
}

fn render(members: &MembershipView, status: &ClusterStatus, local: &Local) -> Value {
    let mut nodes = vec![own_row(members, status, local)];
    nodes.extend(status.members.iter().map(row));
    json!({
        "configured": true,
        "env": members.env,
        "local": members.local.node.to_string(),
        "health_score": members.health_score,
        "waiting_for": status.waiting.map(|(waiting, _)| waiting.to_string()),
        "waiting_seconds": status.waiting.map(|(_, since)| since.as_secs()),
        "without": status.without.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "clock_ahead_ms": status.clocks.cluster_ms.map(|behind_ms| 0_i64.saturating_sub(behind_ms)),
        "clocks": status.clocks.to_string(),
        "nodes": nodes,
        "objects": { "records": status.objects.records, "digest": hex(status.objects.digest) },
        "claims": claims(&status.claims),
        "cuts": status.partitions,
        "cut_seconds": status.partition_time.as_secs(),
        "exchange": exchange(&status.exchange),
        "broadcast": broadcast(&status.broadcast),
        "relays": { "open": local.relays[0], "missing": local.relays[1] },
    })
}

fn own_row(members: &MembershipView, status: &ClusterStatus, local: &Local) -> Value {
    let mut row = identity(&members.local, if members.left { State::Left } else { State::Alive });
    row["relay"] = json!(local.relay);
    row["data_epoch"] = json!(local.data_epoch.map(hex));
    row["shards"] = json!(local.shards);
    row["routes"] = json!(status.claims.routes);
    row
}

fn row(status: &MemberStatus) -> Value {
    let seconds = |since: Instant| since.elapsed().as_secs();
    let mut row = identity(&status.member.identity, status.member.state);
    row["relay"] = json!(status.relay);
    row["state_seconds"] = json!(seconds(status.member.since));
    row["data_epoch"] = json!(status.data_plane.map(|(epoch, _)| hex(epoch)));
    row["shards"] = json!(status.data_plane.map(|(_, shards)| shards));
    row["relay_connected"] = json!(status.reached);
    row["link_seconds"] = json!(status.link.map(|link| seconds(link.since)));
    row["rtt_ms"] = json!(status.link.and_then(|link| link.rtt).map(|rtt| rtt.as_secs_f64() * 1_000.0));
    row["clock_ms"] = json!(status.link.and_then(|link| link.clock_ms));
    row["synced_seconds"] = json!(status.synced.map(seconds));
    row["exchange_owed"] = json!(status.owed);
    row["routes"] = json!(status.routes);
    row["routes_whole"] = json!(status.claims_whole);
    row
}

/// A node's description of itself.
fn identity(identity: &Identity, state: State) -> Value {
    let about = &identity.about;
    json!({
        "id": identity.node.to_string(),
        "address": identity.address.to_string(),
        "state": state.name(),
        "pid": about.pid,
        "version": about.version,
        "protocol": about.protocol,
        "failure_domain": about.domain,
        "boot_epoch": hex(identity.epoch),
        "store_epoch": hex(about.store_epoch),
        "generation": identity.generation,
    })
}

fn claims(claims: &ClaimsStatus) -> Value {
    json!({
        "version": claims.version,
        "routes": claims.routes,
        "remote_routes": claims.remote_routes,
        "digest": hex(claims.digest),
        "messages_sent": claims.counts.messages_sent,
        "bytes_sent": claims.counts.bytes_sent,
        "changes": claims.counts.changes,
        "pulls": claims.counts.pulls,
        "gaps": claims.counts.gaps,
        "revoked": claims.counts.revoked,
    })
}

fn exchange(exchange: &ExchangeStatus) -> Value {
    json!({
        "enabled": exchange.enabled,
        "running_with": exchange.running.map(|node| node.to_string()),
        "queued": exchange.queued,
        "inbound": exchange.inbound,
        "begun": exchange.counts.begun,
        "ended": exchange.counts.ended,
        "aborted": exchange.counts.aborted.iter().sum::<u64>(),
        "divergent": exchange.counts.divergent,
        "repaired": exchange.repaired,
        "sent": exchange.counts.sent,
        "refused": exchange.counts.refused,
        "bytes_in": exchange.counts.bytes_in,
        "bytes_out": exchange.counts.bytes_out,
        "held": exchange.counts.held,
        "too_busy": exchange.counts.too_busy,
    })
}

fn broadcast(broadcast: &BroadcastStatus) -> Value {
    let counts = &broadcast.counts;
    json!({
        "peers": broadcast.peers,
        "eager": broadcast.eager,
        "missing": broadcast.missing,
        "sent": counts.sent,
        "delivered": counts.delivered,
        "duplicates": counts.duplicates,
        "merged": broadcast.merged,
        "refused": broadcast.refused,
        "dropped": broadcast.dropped,
    })
}

/// Epochs and digests are no numbers to calculate with, and too long for those of JSON.
fn hex(number: u64) -> String {
    format!("{number:016x}")
}

/// How long leaving the core and handing MQTT sessions over may take; commands wait a little longer.
const DEPARTURE_MAX: Duration = Duration::from_secs(50);
const NOT_CONFIGURED: &str = "this node is in no cluster: cluster.discovery is none";

#[cfg(test)]
mod tests {
    use super::*;
    use store::value::{Kind, Rule};

    #[test]
    fn names_of_users_are_for_those_who_may_see_users() {
        let of = |kind, key: &str| {
            let (siblings, used) = (vec![], Some(b"SECRET".to_vec()));
            Conflict { kind, key: key.to_owned(), at_ms: 0, siblings, used, rule: Rule::of(kind) }
        };
        let user = of(Kind::User, "realm1 ann");
        assert_eq!(conflict(&user, true)["name"], "realm1 ann");
        let shown = conflict(&user, false);
        assert_eq!((&shown["name"], &shown["used"]), (&json!("realm1"), &json!("value")));
        assert_eq!(conflict(&of(Kind::Realm, "realm1"), false)["name"], "realm1");
    }
}
