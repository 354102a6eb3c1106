//! `signalbox partition list`, and the progress of a node that leaves.

use crate::commands::{self, Admin, Output, call, lines, show_bytes};
use procedures::table::PartitionList;
use procedures::types::{Partition, PartitionHealth, PartitionReplica, Partitions};
use std::collections::BTreeMap;

pub fn list(admin: &Admin) -> Output {
    commands::show(admin, PartitionList {}, |partitions| show(&partitions))
}

/// None: the node has no replica, or does not say.
pub fn replicas_left(admin: &Admin) -> Option<String> {
    let Partitions { node, mut partitions, .. } = call(admin, PartitionList {}).ok()?;
    partitions.retain(|partition| partition.replicas.iter().any(|replica| replica.node == node));
    let (count, bytes) =
        (partitions.len(), show_bytes(partitions.iter().map(|partition| partition.bytes).sum()));
    (count > 0).then(|| format!("replicas left on this node: {count}, with {bytes}"))
}

pub fn count_without_majority(admin: &Admin) -> usize {
    let all = call(admin, PartitionList {}).unwrap_or_default().partitions;
    all.iter().filter(|partition| partition.health == PartitionHealth::Unavailable).count()
}

fn show(all: &Partitions) -> String {
    let notes = [
        all.migrating.then(|| {
            "this node's MQTT sessions of release 0.1.0 have not moved into the partitions yet".to_owned()
        }),
        all.partitions
            .is_empty()
            .then(|| "no partitions yet; they begin with the first persistent session or will".to_owned()),
        all.paused.then(|| "the balancer is paused; `signalbox partition resume` ends that".to_owned()),
        all.disk_error.as_ref().map(|error| format!("this node cannot write its log: {error}")),
    ];
    let notes: String = notes.into_iter().flatten().map(|note| note + "\n").collect();
    if all.partitions.is_empty() {
        return notes;
    }
    let head = ["PARTITION", "HEALTH", "LEADER", "FOLLOWERS", "SIZE", "MOVING"].map(str::to_owned).into();
    let mut rows: Vec<_> = [head].into_iter().chain(all.partitions.iter().map(row)).collect();
    if all.partitions.iter().any(|partition| partition.tag.is_some()) {
        let tags = all.partitions.iter().map(|partition| partition.tag.as_deref().unwrap_or("-"));
        rows.iter_mut()
            .zip(["TAG"].into_iter().chain(tags))
            .for_each(|(row, tag)| row.insert(1, tag.to_owned()));
    }
    format!("{}\n{}{notes}", lines(&rows), shares(all))
}

fn row(partition: &Partition) -> Vec<String> {
    let followers = partition.replicas.iter().filter(|it| Some(&it.node) != partition.leader.as_ref());
    let followers = followers.map(follower).collect::<Vec<_>>().join(", ");
    let (from, to) = (&partition.moving_from, &partition.moving_to);
    vec![
        partition.id.clone(),
        partition.health.to_string(),
        partition.leader.as_deref().map_or("-", short).to_owned(),
        if followers.is_empty() { "-".to_owned() } else { followers },
        show_bytes(partition.bytes),
        match (from, to) {
            (Some(from), Some(to)) => format!("{} to {}", short(from), short(to)),
            (Some(from), None) => format!("removing {}", short(from)),
            (None, Some(to)) => format!("waiting for {}", short(to)),
            (None, None) => String::new(),
        },
    ]
}

fn follower(replica: &PartitionReplica) -> String {
    let node = short(&replica.node);
    match *replica {
        PartitionReplica { voter: false, .. } => format!("{node} (learner)"),
        PartitionReplica { working: false, .. } => format!("{node} (down)"),
        PartitionReplica { lag: Some(lag @ 1..), .. } => format!("{node} (lag {lag})"),
        _ => node.to_owned(),
    }
}

fn shares(all: &Partitions) -> String {
    let mut nodes = BTreeMap::<&str, (usize, usize, u64)>::new();
    for partition in &all.partitions {
        for replica in &partition.replicas {
            let (replicas, leaders, bytes) = nodes.entry(&replica.node).or_default();
            (*replicas, *bytes) = (*replicas + 1, *bytes + partition.bytes);
            *leaders += usize::from(partition.leader.as_ref() == Some(&replica.node));
        }
    }
    let mut rows = vec![["NODE", "REPLICAS", "LEADERS", "SIZE"].map(str::to_owned).into()];
    for (node, (replicas, leaders, bytes)) in nodes {
        let name = format!("{node}{}", if node == all.node { " (this)" } else { "" });
        rows.push(vec![name, replicas.to_string(), leaders.to_string(), show_bytes(bytes)]);
    }
    lines(&rows)
}

/// The table of nodes has the whole ids.
fn short(node: &str) -> &str {
    node.split('-').next().unwrap_or(node)
}
