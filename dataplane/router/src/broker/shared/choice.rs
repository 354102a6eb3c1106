//! The choice of a member.
//!
//! A message's key ranks the members, equally on all shards, so a shard that cannot deliver it goes on where
//! the last one stopped. For `$share` the key is the place in the ring of members where the shard's turn is.
//! For `$oshare` it stands for publisher and topic, and a member that comes or goes moves only its own keys.
//!
//! In a realm with `prefer_local`, a message's first try is among the nearest members. Distances differ from
//! node to node, so further tries go over all members, in the order that all shards agree on.
//!
//! A node that has died stays live for seconds, but its broken connections show at once. Its members are
//! chosen only if there are no others.

use crate::broker::keys::score;
use crate::env::ShardEnv;
use crate::env::nodes::{NodeSet, Nodes};
use crate::mesh::Address;
use crate::routes::groups::{Group, GroupId, Member};
use crate::routes::overlay::Source;

/// Up to this try a message starts over at the first rank, where a member may have joined meanwhile.
const RESTART_TRIES_MAX: u8 = 8;
/// Estimated cost of ranking a member.
const RANK_NS: usize = 4;

/// Moves an address on to its next member, if possible on no node that `is_lost`.
pub(super) fn next(
    group: &mut Group,
    address: &mut Address,
    (mut live, prefers_local): (NodeSet, bool),
    is_lost: impl Fn(u16) -> bool,
    env: &mut ShardEnv,
) -> Option<(Member, Source)> {
    let (before, mut first) = ((*address, group.turn), None);
    loop {
        match next_among(group, address, (live, prefers_local), env) {
            Some(chosen @ (_, Source::Node(node))) if is_lost(node) => {
                first.get_or_insert((chosen, (*address, group.turn)));
                (*address, group.turn) = before;
                live.remove(node);
            }
            Some(chosen) => return Some(chosen),
            None => break,
        }
    }
    let (chosen, after) = first?;
    (*address, group.turn) = after;
    Some(chosen)
}

/// The same among the members of this node and the `live` ones. A message tries at most 255.
fn next_among(
    group: &mut Group,
    address: &mut Address,
    (live, prefers_local): (NodeSet, bool),
    env: &mut ShardEnv,
) -> Option<(Member, Source)> {
    let Address { member: last, key, tries, was_denied, .. } = *address;
    address.tries = tries.checked_add(1)?;
    let may_restart = tries <= RESTART_TRIES_MAX && !was_denied;
    // The members on a draining node are about to be sent away.
    let is_remote = |(_, place): &(Member, Source)| matches!(place, Source::Node(_));
    let skips_local = env.draining && group.ring(0, live).any(|entry| is_remote(&entry));
    let ring = |from| group.ring(from, live).filter(move |entry| !skips_local || is_remote(entry));
    let chosen = if GroupId(address.group).is_ordered() {
        env.budget.spend(group.size() * RANK_NS);
        let best = |above| best_ranked(ring(0), key, above);
        let later = match tries {
            0 if prefers_local => nearest_ranked(ring(0), key, &env.nodes),
            0 => None,
            // The nearest member may have had any rank.
            1 if prefers_local => best_ranked(ring(0).filter(|(member, _)| member.id != last), key, None),
            _ => best(Some(score(key, last))),
        };
        later.or_else(|| best(None).filter(|_| may_restart))?
    } else if tries == 0 {
        // Shards start at different members, so that their first messages spread too.
        let turn = group.turn.unwrap_or_else(|| env.global_id());
        let all_idle = || ring(turn).filter(|(member, _)| !member.is_busy);
        let idle = if prefers_local { first_nearest(all_idle(), env) } else { all_idle().next() };
        let chosen = idle.or_else(|| ring(turn).next())?;
        (address.key, group.turn) = (chosen.0.id, Some(chosen.0.id.wrapping_add(1)));
        chosen
    } else {
        let later = ring(last.wrapping_add(1)).next();
        later.filter(|(member, _)| may_restart || member.id.wrapping_sub(key) > last.wrapping_sub(key))?
    };
    address.member = chosen.0.id;
    Some(chosen)
}

/// Whether a new message would find a member that is not busy.
pub(super) fn has_room(
    group: &Group,
    address: &Address,
    (live, prefers_local): (NodeSet, bool),
    nodes: &Nodes,
) -> bool {
    if GroupId(address.group).is_ordered() {
        let (ring, key) = (group.ring(0, live), address.key);
        let first =
            if prefers_local { nearest_ranked(ring, key, nodes) } else { best_ranked(ring, key, None) };
        return first.is_some_and(|(member, _)| !member.is_busy);
    }
    group.ring(0, live).any(|(member, _)| !member.is_busy)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    Node,
    Domain,
    Cluster,
}

fn distance(place: Source, nodes: &Nodes) -> Distance {
    match place {
        Source::Shard(_) => Distance::Node,
        Source::Node(node) if nodes.is_near(node) => Distance::Domain,
        Source::Node(_) => Distance::Cluster,
    }
}

/// The first of the nearest members.
#[inline(never)]
fn first_nearest(
    members: impl Iterator<Item = (Member, Source)>,
    env: &mut ShardEnv,
) -> Option<(Member, Source)> {
    let mut best = None;
    for entry in members {
        env.budget.spend(RANK_NS);
        match distance(entry.1, &env.nodes) {
            Distance::Node => return Some(entry),
            far if best.is_none_or(|(least, _)| far < least) => best = Some((far, entry)),
            _ => {}
        }
    }
    best.map(|(_, entry)| entry)
}

/// Of the nearest members, the one with the lowest score.
fn nearest_ranked(
    members: impl Iterator<Item = (Member, Source)>,
    key: u64,
    nodes: &Nodes,
) -> Option<(Member, Source)> {
    members.min_by_key(|(member, place)| (distance(*place, nodes), score(key, member.id)))
}

/// The member with the lowest score above a bound.
fn best_ranked(
    members: impl Iterator<Item = (Member, Source)>,
    key: u64,
    above: Option<u64>,
) -> Option<(Member, Source)> {
    let scored = members.map(|entry| (score(key, entry.0.id), entry));
    Some(scored.filter(|(score, _)| Some(*score) > above).min_by_key(|(score, _)| *score)?.1)
}
