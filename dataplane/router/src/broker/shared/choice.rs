//! The choice of a member.
//!
//! A message's key ranks the members, equally on all shards, so a shard that cannot deliver it goes on where
//! the last one stopped. For `$share` the key is the place in the ring of members where the shard's turn is.
//! For `$oshare` it stands for publisher and topic, and a member that comes or goes moves only its own keys.

use crate::broker::keys::score;
use crate::env::ShardEnv;
use crate::env::nodes::NodeSet;
use crate::mesh::Address;
use crate::routes::groups::{Group, GroupId, Member};
use crate::routes::overlay::Source;

/// Up to this try a message starts over at the first rank, where a member may have joined meanwhile.
const RESTART_TRIES_MAX: u8 = 8;
/// Estimated cost of ranking a member.
const RANK_NS: usize = 4;

/// Moves an address on to its next member. A message tries at most 255.
pub(super) fn next(
    group: &mut Group,
    address: &mut Address,
    live: NodeSet,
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
        let later = if tries == 0 { None } else { best(Some(score(key, last))) };
        later.or_else(|| best(None).filter(|_| may_restart))?
    } else if tries == 0 {
        // Shards start at different members, so that their first messages spread too.
        let turn = group.turn.unwrap_or_else(|| env.global_id());
        let idle = ring(turn).find(|(member, _)| !member.is_busy);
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
pub(super) fn has_room(group: &Group, address: &Address, live: NodeSet) -> bool {
    if GroupId(address.group).is_ordered() {
        return best_ranked(group.ring(0, live), address.key, None)
            .is_some_and(|(member, _)| !member.is_busy);
    }
    group.ring(0, live).any(|(member, _)| !member.is_busy)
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
