//! The input for building a snapshot. It shares the routes with their tables, so any thread can build it
//! while the tables change.

use crate::routes::registry::Holders;
use crate::routes::remote;
use crate::routes::table::{Row, Table};
use base::ids::{NodeId, ShardSet};
use model::snapshot::{NodeShare, RouteRef, Source, build_sorted};
use std::cmp::Ordering;
use std::collections::HashMap;

#[derive(Clone, PartialEq, Debug)]
pub struct SnapshotInput {
    /// Without routes.
    pub head: Source,
    pub local: Table<Holders>,
    pub remote: remote::Shared,
}

impl SnapshotInput {
    /// The bytes of the snapshot; `seed` keys the hashes of its indexes. Takes about a microsecond a route.
    pub fn build(&self, seed: u64) -> impl AsRef<[u8]> + use<> {
        let (routes, lists) = self.routes();
        let head = Source { shares: self.shares(), ..self.head.clone() };
        build_sorted(&head, routes, &lists, seed)
    }

    /// How the callees of other nodes share procedures.
    pub fn shares(&self) -> Vec<NodeShare> {
        let shares = self.remote.shares.rows().flat_map(|Row { realm, policy, uri, value, .. }| {
            value.iter().map(|&(node, share)| NodeShare {
                realm: *realm,
                policy: *policy,
                uri: uri.clone(),
                node,
                share,
            })
        });
        shares.collect()
    }

    /// The routes in order, and the lists of nodes they name by index.
    pub fn routes(&self) -> (Vec<RouteRef<'_>>, Vec<Vec<NodeId>>) {
        let mut routes = Vec::with_capacity(self.local.len() + self.remote.routes.len());
        // Equal sets of nodes are one allocation, so its address identifies a list.
        let (mut lists, mut indexes) = (vec![Vec::new()], HashMap::new());
        let mut list_of = |nodes: &remote::Nodes| {
            *indexes.entry(nodes.as_ptr()).or_insert_with(|| {
                lists.push(nodes.to_vec());
                lists.len() as u32 - 1
            })
        };
        let mut local = self.local.rows().peekable();
        let mut remote = self.remote.routes.rows().peekable();
        loop {
            let order = match (local.peek(), remote.peek()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(local), Some(remote)) => local.key().cmp(&remote.key()),
            };
            let here = local.next_if(|_| order.is_le());
            let there = remote.next_if(|_| order.is_ge());
            let list = there.map_or(0, |row| list_of(&row.value));
            let shards = here.map_or(ShardSet::EMPTY, |row| row.value.shards);
            routes.extend(
                here.map(|row| route(row, shards, list)).or(there.map(|row| route(row, shards, list))),
            );
        }
        (routes, lists)
    }
}

fn route<V>(row: &Row<V>, shards: ShardSet, list: u32) -> RouteRef<'_> {
    RouteRef { realm: row.realm, kind: row.kind, policy: row.policy, uri: &row.uri, shards, list }
}
