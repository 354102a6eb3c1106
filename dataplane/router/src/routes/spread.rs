//! Announcing this shard's routes to the other shards, the other nodes and the control plane.

use crate::env::ShardEnv;
use crate::mesh::{Item, Owner};
use crate::relay::Relay;
use base::ids::{Match, RealmId, RouteKind, ShardSet};
use model::names::LOCAL_PROCEDURES;
use model::relay::RouteUpdate;
use model::uplink::Claim;

/// The acknowledgements that an announced subscription or registration needs.
#[derive(Debug)]
pub(crate) struct RouteAcks {
    /// Shards that have not sent theirs. This shard is among them while it waits for something else.
    pub missing: ShardSet,
    /// Identifies the announcement in `RouteAck`.
    pub token: u64,
    /// Requests to answer once no shard is missing.
    pub waiting: Vec<Waiting>,
}

#[derive(Clone, Copy, Debug)]
pub struct Waiting {
    pub owner: Owner,
    pub request: u64,
}

/// Announces a route to the control plane, and to the other shards and nodes, which acknowledge it with
/// `token`.
pub(crate) fn announce(
    env: &mut ShardEnv,
    relay: &mut Relay,
    claim: Claim,
    (realm, kind, policy, uri): (RealmId, RouteKind, Match, &str),
    token: u64,
) {
    tell_nodes(env, relay, &claim, Some(token));
    let seq = env.claims.push(claim, &mut env.metrics);
    for shard in env.others().iter() {
        let batch = env.mesh(shard);
        let route = batch.put_route(realm, kind, policy, uri);
        batch.push(Item::RouteAdd { route, seq, token });
    }
}

/// Withdraws a route. Nodes acknowledge it if there is a `token`.
pub(crate) fn withdraw_confirmed(
    env: &mut ShardEnv,
    relay: &mut Relay,
    (realm, kind, policy, uri): (RealmId, RouteKind, Match, &str),
    token: Option<u64>,
) {
    let claim = Claim::Unrouted { realm, kind, policy, uri: uri.to_owned() };
    tell_nodes(env, relay, &claim, token);
    let seq = env.claims.push(claim, &mut env.metrics);
    for shard in env.others().iter() {
        let batch = env.mesh(shard);
        let route = batch.put_route(realm, kind, policy, uri);
        batch.push(Item::RouteRemove { route, seq });
    }
}

/// Announces that the callees of a shared registration have changed. Nodes acknowledge it if there is a
/// `token`.
pub(crate) fn announce_share(env: &mut ShardEnv, relay: &mut Relay, claim: Claim, token: Option<u64>) {
    tell_nodes(env, relay, &claim, token);
    env.claims.push(claim, &mut env.metrics);
}

fn tell_nodes(env: &mut ShardEnv, relay: &mut Relay, claim: &Claim, token: Option<u64>) {
    let (realm, kind, policy, uri, share) = match *claim {
        Claim::Routed { realm, kind, policy, ref uri } | Claim::Unrouted { realm, kind, policy, ref uri } => {
            (realm, kind, policy, uri, None)
        }
        Claim::Shared { realm, policy, ref uri, share } => {
            (realm, RouteKind::Procedure, policy, uri, Some(share))
        }
        Claim::Joined { .. } | Claim::Left { .. } => return,
    };
    if !uri.starts_with(LOCAL_PROCEDURES) {
        let wanted = !matches!(claim, Claim::Unrouted { .. });
        let update = RouteUpdate { kind, policy, uri, wanted, share, wants_ack: token.is_some() };
        relay.send_route(env, realm, &update, token.unwrap_or_default());
    }
}
