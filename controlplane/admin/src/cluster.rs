//! `/cluster`: the nodes as this one sees them, and how far they agree; join, leave and forget.

use crate::access::is_named;
use crate::answer::{Failure, fail};
use crate::node::Node;
use crate::reply::{Stopping, hex};
use crate::{consensus, cores};
use axum::http::StatusCode;
use base::ids::NodeId;
use cluster::swim::identity::Identity;
use cluster::swim::{ForgetError, State};
use cluster::{BroadcastStatus, ClaimsStatus, ExchangeStatus, MemberStatus};
use drivers::io::driver::View;
use drivers::io::profiles::Profile;
use drivers::io::swim::{JoinError, MembershipHandle, MembershipView};
use model::metrics::Gauge;
use model::security::order::Asker;
use partitions::PartitionView;
use procedures::Page;
use procedures::table::ListConflicts;
use procedures::types::{self, Cluster, Conflicts, Member, Membership, NodeState, Peer, Relays, Wrote};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use store::conflict::{Conflict, Sibling};
use store::db::Store;
use uuid::Uuid;

pub async fn show(this: &Node) -> Result<Cluster, Stopping> {
    let mut cluster = Cluster { note: Some(NOT_CONFIGURED.to_owned()), ..Cluster::default() };
    if let Some(membership) = &this.membership {
        let members = membership.view().await.ok_or(Stopping)?;
        cluster = this.handle.view(move |view| render(view, members)).await.ok_or(Stopping)?;
    }
    consensus::describe_cluster(&mut cluster, this.coordination.report().await.ok_or(Stopping)?);
    Ok(cluster)
}

/// This node comes first.
pub fn members(view: &View<'_>) -> Vec<Member> {
    let own = (Uuid::from_bytes(view.store.actor().node), State::Alive);
    let others = view.cluster().members.into_iter().map(|row| (row.member.identity.node, row.member.state));
    [own].into_iter().chain(others).map(|(id, it)| Member { id: id.to_string(), state: state(it) }).collect()
}

/// The last conflicts of stored objects, the newest first.
pub async fn conflicts(store: &Store, asker: &Asker, it: ListConflicts) -> Result<Conflicts, Failure> {
    let (page, stats) = (Page { search: it.search, ..Page::default() }, store.stats());
    let listed = store.conflicts().await.map_err(|error| fail(StatusCode::SERVICE_UNAVAILABLE, error))?;
    let rows = listed.iter().rev().map(|found| conflict(found, is_named(asker)));
    let conflicts = rows.filter(|row| page.finds(&row.name)).take(it.limit.unwrap_or(usize::MAX)).collect();
    let total = stats.conflicts.iter().map(|count| count.load(Relaxed)).sum();
    Ok(Conflicts { conflicts, total, competing: stats.siblings.load(Relaxed) })
}

/// `shows_users`: of users and what belongs to them, others see the realm only.
fn conflict(conflict: &Conflict, shows_users: bool) -> types::Conflict {
    let realm = conflict.key.split(' ').next().filter(|_| conflict.kind.is_document() && !shows_users);
    let wrote = |bytes: &Option<Vec<u8>>| if bytes.is_some() { Wrote::Value } else { Wrote::Deletion };
    let sibling = |sibling: &Sibling| types::Sibling {
        node: Uuid::from_bytes(sibling.actor.node).to_string(),
        store_epoch: hex(sibling.actor.epoch),
        stamp_ms: sibling.stamp.wall_ms(),
        wrote: wrote(&sibling.bytes),
    };
    types::Conflict {
        r#type: conflict.kind.name().to_owned(),
        name: realm.unwrap_or(&conflict.key).to_owned(),
        found_ms: conflict.at_ms,
        siblings: conflict.siblings.iter().map(sibling).collect(),
        rule: conflict.rule.name().to_owned(),
        used: wrote(&conflict.used),
    }
}

pub async fn join(this: &Node, body: &[u8]) -> Result<types::Joining, Failure> {
    let wanted = serde_json::from_slice::<types::JoinTarget>(body);
    let wanted = wanted.map_err(|error| fail(StatusCode::BAD_REQUEST, format!("the body: {error}")))?;
    let asked = membership(this)?.join(&wanted.target).await.map_err(|error| match error {
        JoinError::Resolve { .. } | JoinError::Useless { .. } => fail(StatusCode::BAD_REQUEST, error),
        JoinError::Left | JoinError::Many => fail(StatusCode::CONFLICT, error),
        JoinError::Stopping => fail(StatusCode::SERVICE_UNAVAILABLE, error),
    })?;
    Ok(types::Joining { asked: asked.iter().map(ToString::to_string).collect() })
}

pub async fn leave(this: Node) -> Result<types::Left, Failure> {
    // A caller that hangs up must not leave the node half gone.
    let leaving = tokio::spawn(async move {
        let membership = membership(&this)?;
        let view = membership.view().await.ok_or(Stopping)?;
        let has_others = view.members.iter().any(|it| matches!(it.state, State::Alive | State::Suspect));
        // A migration must end first, and needs majorities too.
        if !view.left && (has_others || this.inbox.report().await.ok_or(Stopping)?.is_migrating) {
            check_partitions(&this).await?;
        }
        if has_others && !view.left {
            // The last node keeps the core, because nobody else could.
            consensus::give_up_membership(&this.coordination).await?;
        }
        this.handle.leave().await.ok_or(Stopping)?;
        let kept = this.inbox.leave().await.ok_or(Stopping)?;
        membership.leave().await.ok_or(Stopping)?;
        this.inbox.left().await;
        Ok(types::Left { left: true, kept_sessions: kept.sessions, kept_messages: kept.messages })
    });
    let Ok(left) = tokio::time::timeout(ANSWER_MAX, leaving).await else { return Ok(types::Left::default()) };
    left.map_err(|_| Stopping)?
}

/// A partition without a majority can move no replica, and the others may need this node's vote.
async fn check_partitions(this: &Node) -> Result<(), Failure> {
    let (_, own) = this.inbox.with_partitions(|partitions| partitions.evacuation()).await.ok_or(Stopping)?;
    let text = "a partition on this node has no majority, so its replica cannot move. Bring the missing \
                nodes back or forget them, then leave again; see `signalbox partition list`";
    if own.iter().all(PartitionView::has_majority) { Ok(()) } else { Err(fail(StatusCode::CONFLICT, text)) }
}

pub async fn forget(this: &Node, node: &str) -> Result<types::Forgotten, Failure> {
    let node: Uuid = node.parse().map_err(|_| fail(StatusCode::BAD_REQUEST, "a node id is a UUID"))?;
    let id = NodeId(node.into_bytes());
    // Deletions are kept for a node until an operator forgets it: also after `cluster.forget_after`, and
    // when this node is in no cluster any more.
    let is_awaited = this.store.is_member(id).await == Ok(true);
    if this.membership.is_some() || !is_awaited {
        match membership(this)?.forget(node).await.ok_or(Stopping)? {
            Err(ForgetError::Unknown) if is_awaited => {}
            answer => answer.map_err(|error| fail(StatusCode::CONFLICT, error))?,
        }
    }
    this.store.forget(id).await.map_err(|error| fail(StatusCode::SERVICE_UNAVAILABLE, error))?;
    this.inbox.forget(id).await;
    Ok(types::Forgotten { forgotten: node.to_string() })
}

fn membership(this: &Node) -> Result<&MembershipHandle, Failure> {
    this.membership.as_ref().ok_or_else(|| fail(StatusCode::CONFLICT, NOT_CONFIGURED))
}

fn render(view: &View<'_>, members: MembershipView) -> Cluster {
    let (status, data) = (view.cluster(), view.node.data_plane());
    let sum = |gauge| data.map_or(0, |data| cores::gauge(data, gauge).sum());
    let detours = members.links.detours();
    let own = types::Node {
        relay: Some(view.control_plane.about().relay),
        data_epoch: data.map(|data| hex(data.epoch.0)),
        shards: data.map(|data| data.shards),
        routes: status.claims.routes,
        ..identity(&members.local, view.profiles.own(), if members.left { State::Left } else { State::Alive })
    };
    let membership = Some(Membership {
        env: members.env,
        local: own.id.clone(),
        health_score: members.health_score,
        waiting_for: status.waiting.map(|(waiting, _)| waiting.to_string()),
        waiting_seconds: status.waiting.map(|(_, since)| since.as_secs()),
        without: status.without.iter().map(ToString::to_string).collect(),
        clock_ahead_ms: status.clocks.cluster_ms.map(|behind_ms| 0_i64.saturating_sub(behind_ms)),
        clocks: status.clocks.to_string(),
        objects: types::Objects { records: status.objects.records, digest: hex(status.objects.digest) },
        claims: claims(status.claims),
        cuts: status.partitions,
        cut_seconds: status.partition_time.as_secs(),
        exchange: exchange(status.exchange),
        broadcast: broadcast(status.broadcast),
        relays: Relays { open: sum(Gauge::RelayConnections), missing: sum(Gauge::RelayConnectionsMissing) },
    });
    let others = status.members.into_iter().map(|it| row(view, it, &detours));
    let nodes = [own].into_iter().chain(others).collect();
    Cluster { configured: true, nodes, membership, ..Cluster::default() }
}

fn row(view: &View<'_>, status: MemberStatus, detours: &BTreeMap<NodeId, NodeId>) -> types::Node {
    let seconds = |since: Instant| since.elapsed().as_secs();
    types::Node {
        relay: status.relay,
        data_epoch: status.data_plane.map(|(epoch, _)| hex(epoch)),
        shards: status.data_plane.map(|(_, shards)| shards),
        routes: status.routes,
        peer: Some(Peer {
            state_seconds: seconds(status.member.since),
            relay_connected: status.reached,
            link_seconds: status.link.map(|link| seconds(link.since)),
            rtt_ms: status.link.and_then(|link| link.rtt).map(|rtt| rtt.as_secs_f64() * 1_000.0),
            clock_ms: status.link.and_then(|link| link.clock_ms),
            synced_seconds: status.synced.map(seconds),
            exchange_owed: status.owed,
            routes_whole: status.claims_whole,
            detour_through: detours.get(&status.member.identity.id()).map(ToString::to_string),
        }),
        ..identity(&status.member.identity, &view.profiles.of(&status.member.identity), status.member.state)
    }
}

/// A node's description of itself.
fn identity(identity: &Identity, profile: &Profile, liveness: State) -> types::Node {
    let about = &identity.about;
    types::Node {
        id: identity.node.to_string(),
        address: identity.address.to_string(),
        state: state(liveness),
        pid: about.pid,
        version: about.version.clone(),
        protocol: vec![about.protocol.0, about.protocol.1],
        failure_domain: about.domain.clone(),
        roles: profile.roles.names().map(str::to_owned).collect(),
        tags: profile.tags.iter().map(str::to_owned).collect(),
        boot_epoch: hex(identity.epoch),
        store_epoch: hex(about.store_epoch),
        generation: identity.generation,
        ..types::Node::default()
    }
}

const fn state(state: State) -> NodeState {
    match state {
        State::Alive => NodeState::Alive,
        State::Suspect => NodeState::Suspect,
        State::Down => NodeState::Down,
        State::Left => NodeState::Left,
    }
}

fn claims(ClaimsStatus { version, routes, remote_routes, digest, counts }: ClaimsStatus) -> types::Routes {
    types::Routes {
        version,
        routes,
        remote_routes,
        digest: hex(digest),
        messages_sent: counts.messages_sent,
        bytes_sent: counts.bytes_sent,
        changes: counts.changes,
        pulls: counts.pulls,
        gaps: counts.gaps,
        revoked: counts.revoked,
    }
}

fn exchange(exchange: ExchangeStatus) -> types::Exchanges {
    types::Exchanges {
        enabled: exchange.enabled,
        running_with: exchange.running.map(|node| node.to_string()),
        queued: exchange.queued,
        inbound: exchange.inbound,
        begun: exchange.counts.begun,
        ended: exchange.counts.ended,
        aborted: exchange.counts.aborted.iter().sum(),
        divergent: exchange.counts.divergent,
        repaired: exchange.repaired,
        sent: exchange.counts.sent,
        refused: exchange.counts.refused,
        bytes_in: exchange.counts.bytes_in,
        bytes_out: exchange.counts.bytes_out,
        held: exchange.counts.held,
        too_busy: exchange.counts.too_busy,
    }
}

fn broadcast(status: BroadcastStatus) -> types::Broadcasts {
    let BroadcastStatus { peers, eager, missing, merged, refused, dropped, counts, .. } = status;
    let (sent, delivered, duplicates) = (counts.sent, counts.delivered, counts.duplicates);
    types::Broadcasts { peers, eager, missing, sent, delivered, duplicates, merged, refused, dropped }
}

/// A node that takes longer to leave goes on after its answer; commands wait a little longer.
const ANSWER_MAX: Duration = Duration::from_secs(50);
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
        assert_eq!(conflict(&user, true).name, "realm1 ann");
        let shown = conflict(&user, false);
        assert_eq!((shown.name.as_str(), shown.used), ("realm1", Wrote::Value));
        assert_eq!(conflict(&of(Kind::Realm, "realm1"), false).name, "realm1");
    }
}
