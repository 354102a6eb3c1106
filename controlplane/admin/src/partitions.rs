//! `/partitions`: where the replicas are; move, pause, resume and recover.

use crate::consensus::node_id;
use crate::reply::{Stopping, invalid};
use base::ids::NodeId;
use drivers::io::inbox::{InboxHandle, Report};
use model::security::order::Reply;
use partitions::{Health, Order, PartitionView};
use procedures::table::{PartitionMove, PartitionRecover};
use procedures::types::{Partition, PartitionHealth, PartitionReplica, Partitions};
use security::refusal::Refusal;

pub async fn list(inbox: &InboxHandle) -> Result<Partitions, Stopping> {
    let Report { node, partitions, disk, is_migrating, .. } = inbox.report().await.ok_or(Stopping)?;
    Ok(Partitions {
        node: node.to_string(),
        paused: partitions.iter().any(|partition| partition.is_paused),
        migrating: is_migrating,
        disk_error: disk.error,
        partitions: partitions.iter().map(show).collect(),
    })
}

fn show(view: &PartitionView) -> Partition {
    let name = |node: Option<NodeId>| node.map(|node| node.to_string());
    let replicas = view.replicas.iter().map(|it| PartitionReplica {
        node: it.node.to_string(),
        voter: it.is_voter,
        working: it.is_working,
        lag: it.lag,
    });
    Partition {
        id: view.id.to_string(),
        tag: Some(view.tag.clone()).filter(|tag| !tag.is_empty()),
        health: match view.health {
            Health::Healthy => PartitionHealth::Healthy,
            Health::Degraded => PartitionHealth::Degraded,
            Health::Unavailable => PartitionHealth::Unavailable,
        },
        leader: name(view.leader),
        replicas: replicas.collect(),
        moving_from: name(view.moving_from),
        moving_to: name(view.moving_to),
        bytes: view.bytes,
    }
}

async fn views(inbox: &InboxHandle) -> Result<Vec<PartitionView>, Reply> {
    let views = inbox.with_partitions(|partitions| partitions.view()).await.ok_or(Stopping)?;
    let none =
        || Refusal::not_found("there are no partitions yet; they begin with the first persistent session");
    if views.is_empty() { Err(none().into()) } else { Ok(views) }
}

/// Returns once the move has begun.
pub async fn begin_move(inbox: &InboxHandle, it: PartitionMove) -> Result<Partitions, Reply> {
    let (from, to) = (node_id(it.from)?, node_id(it.to)?);
    let view = views(inbox).await?.into_iter().find(|view| view.id.to_string() == it.partition);
    let view = view.ok_or_else(|| Refusal::not_found("there is no such partition"))?;
    let id = view.id;
    let can_take = inbox.with_partitions(move |partitions| partitions.can_take_replica(to, id)).await;
    match () {
        () if view.moving_from.or(view.moving_to).is_some() => {
            return Err(invalid("the partition is moving already"));
        }
        () if !view.has_replica_on(from) => return Err(invalid(format!("node {from} has no replica of it"))),
        () if view.has_replica_on(to) => {
            return Err(invalid(format!("node {to} has a replica of it already")));
        }
        () if can_take != Some(true) => {
            let causes = "is unknown, down, leaving or full, or lacks the storage role or the tag";
            return Err(invalid(format!("node {to} {causes}")));
        }
        () => {}
    }
    let has_begun = inbox.await_partitions(move |partitions| {
        let has_begun = partitions.view_of(id).has_replica_on(to);
        if !has_begun {
            partitions.order(id, Order::Move { from, to });
        }
        has_begun
    });
    confirmed(inbox, has_begun.await).await
}

/// The balancer rests while any partition says so.
pub async fn set_paused(inbox: &InboxHandle, is_paused: bool) -> Result<Partitions, Reply> {
    views(inbox).await?;
    let is_done = inbox.await_partitions(move |partitions| {
        let mut views = partitions.view();
        for view in views.iter().filter(|view| view.is_paused != is_paused) {
            partitions.order(view.id, Order::Pause(is_paused));
        }
        views.retain(|view| !is_paused || view.health != Health::Unavailable);
        !views.is_empty() && views.iter().all(|view| view.is_paused == is_paused)
    });
    confirmed(inbox, is_done.await).await
}

pub async fn recover(inbox: &InboxHandle, it: PartitionRecover) -> Result<Partitions, Reply> {
    if it.accept_data_loss != Some(true) {
        return Err(invalid(
            "messages and sessions that only the lost nodes had will be gone: set accept_data_loss",
        ));
    }
    let lost: Vec<_> =
        views(inbox).await?.into_iter().filter(|it| !it.has_majority()).map(|it| it.id).collect();
    if lost.is_empty() {
        return Err(invalid("every partition has a majority of its voters"));
    }
    inbox.with_partitions(|partitions| lost.into_iter().for_each(|id| partitions.order_recovery(id))).await;
    let is_done = inbox
        .await_partitions(|partitions| partitions.view().iter().all(|it| it.health != Health::Unavailable));
    confirmed(inbox, is_done.await).await
}

async fn confirmed(inbox: &InboxHandle, is_confirmed: bool) -> Result<Partitions, Reply> {
    if !is_confirmed {
        return Err(
            Refusal::unavailable("a partition has not confirmed it; see `signalbox partition list`").into()
        );
    }
    Ok(list(inbox).await?)
}
