//! Chooses voters and standbys, and moves the roster towards that choice one change at a time.

use crate::context::Context;
use crate::roster::{MemberId, RaftMember, Roster};
use crate::values::Settings;
use crate::wire::Profile;
use base::ids::NodeId;
use std::time::Instant;

#[derive(Default)]
pub struct Reconciler {
    candidates: Vec<Candidate>,
    /// The first and the latest change of the candidates while the debounce runs.
    changed: Option<(Instant, Instant)>,
    /// Revision of the peers and health at which nothing was left to do.
    settled: Option<(u64, Health)>,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Candidate {
    pub node: NodeId,
    pub member: MemberId,
    pub profile: Profile,
}

/// The health of the members as the leader sees it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Health {
    pub responsive: Vec<MemberId>,
    pub caught_up: Vec<MemberId>,
    /// Not heard for several election time-outs.
    pub silent: Vec<MemberId>,
}

impl Health {
    pub fn carries(&self, roster: &Roster) -> bool {
        roster.is_valid() && roster.has_majority(|member| self.responsive.contains(&member.id))
    }
}

impl Reconciler {
    /// The next roster. If the leader has no vote in it, the leader must hand over instead.
    pub fn next(&mut self, context: &Context, roster: &Roster, health: &Health) -> Option<Roster> {
        let (now, revision) = (context.now, context.peers.revision());
        if self.settled.as_ref().is_some_and(|settled| settled.0 == revision && settled.1 == *health) {
            return None;
        }
        self.settled = None;
        let candidates = candidates(context, roster, health);
        if candidates != self.candidates {
            self.candidates = candidates;
            self.changed = Some((self.changed.map_or(now, |(first, _)| first), now));
        }
        let debounce = context.settings.reconcile_debounce;
        self.changed
            .take_if(|(first, last)| now >= (*last + debounce).min(*first + debounce * DEBOUNCES_MAX));
        let is_ordered = roster.members.iter().any(|member| roster.barred.contains(&member.id));
        if self.changed.is_some() && !is_ordered {
            return None;
        }
        let wanted = choose(&self.candidates, roster, context.member_id(), &context.settings);
        let next = steps(context, roster, health, &wanted).into_iter().find(|next| health.carries(next));
        self.settled = next.is_none().then(|| (revision, health.clone()));
        next
    }
}

/// Spreads the voters over the failure domains, by priority and id. Among equals, members keep their place.
pub fn choose(
    candidates: &[Candidate],
    roster: &Roster,
    leader: MemberId,
    settings: &Settings,
) -> Vec<RaftMember> {
    let mut rest: Vec<_> = candidates.iter().collect();
    rest.sort_by_key(|Candidate { node, member, profile }| {
        (
            profile.priority,
            *member != leader,
            !roster.is_voter(*member),
            roster.member(*member).is_none(),
            *node,
        )
    });
    let odd = |count: usize| count.saturating_sub(1) | 1;
    let count = if rest.len() <= 2 { rest.len() } else { odd(rest.len()) }.min(odd(settings.voters_max));
    let mut voters: Vec<&Candidate> = vec![];
    for _ in 0..count {
        let neighbours = |at: &usize| {
            let domain = &rest[*at].profile.failure_domain;
            voters
                .iter()
                .filter(|voter| !domain.is_empty() && voter.profile.failure_domain == *domain)
                .count()
        };
        let best = (0..rest.len()).min_by_key(neighbours);
        voters.extend(best.map(|at| rest.remove(at)));
    }
    let chosen = voters.into_iter().chain(rest.into_iter().take(settings.standbys_max)).enumerate();
    chosen.map(|(at, one)| RaftMember { id: one.member, node: one.node, is_voter: at < count }).collect()
}

fn candidates(context: &Context, roster: &Roster, health: &Health) -> Vec<Candidate> {
    let mut all =
        vec![Candidate { node: context.node, member: context.member_id(), profile: context.profile() }];
    for (node, peer) in context.peers.iter().filter(|(_, peer)| !roster.barred.contains(&peer.heard.life)) {
        let Some(report) = &peer.report else {
            let profile = Profile { is_eligible: true, priority: u32::MAX, ..Profile::default() };
            let voter = roster.member_of(node).filter(|member| member.is_voter && peer.is_alive);
            all.extend(voter.map(|member| Candidate { node, member: member.id, profile }));
            continue;
        };
        let standing = &report.standing;
        let is_there = match roster.member(standing.member) {
            // A voter is dead only when both membership and the leader miss it.
            Some(member) => (member.is_voter && peer.is_alive) || !health.silent.contains(&member.id),
            None => {
                peer.is_alive
                    && peer.is_linked
                    && standing.raft_group == context.raft_group()
                    && standing.roster_index == 0
            }
        };
        if is_there && !standing.is_disk_failing {
            all.push(Candidate { node, member: standing.member, profile: report.profile.clone() });
        }
    }
    all.retain(|candidate| candidate.profile.is_eligible && !roster.barred.contains(&candidate.member));
    all
}

/// The single changes that lead towards `wanted`, the most urgent first.
fn steps(context: &Context, roster: &Roster, health: &Health, wanted: &[RaftMember]) -> Vec<Roster> {
    let is_abandoned = |member: &RaftMember| {
        let report = context.peers.get(member.node).and_then(|peer| peer.current());
        report.is_some_and(|report| report.standing.member != member.id)
    };
    let is_spare = |member: &RaftMember| !member.is_voter && wanted.iter().all(|other| other.id != member.id);
    let useless = roster.members.iter().filter(|member| is_abandoned(member) || is_spare(member));
    let mut steps: Vec<_> = useless.map(|member| roster.without(member.id)).collect();

    let wanted_voters = wanted.iter().filter(|member| member.is_voter);
    let ready = wanted_voters
        .clone()
        .find(|member| !roster.is_voter(member.id) && health.caught_up.contains(&member.id));
    let (voters, voters_max) = (roster.voters().count(), context.settings.voters_max);
    let must_make_room = ready.is_some() && voters >= voters_max.max(VOTERS_KEPT);
    steps.extend(ready.filter(|_| !must_make_room).map(|member| roster.with(*member)));

    let mut surplus: Vec<_> = roster.voters().filter(|member| !wanted.contains(member)).collect();
    surplus.sort_by_key(|member| (health.responsive.contains(&member.id), member.id == context.member_id()));
    for member in surplus {
        let is_responsive = health.responsive.contains(&member.id);
        let kept =
            if is_responsive || roster.barred.contains(&member.id) { 1 } else { VOTERS_KEPT.min(voters_max) };
        if must_make_room || voters > wanted_voters.clone().count().max(kept) {
            // A live voter first becomes a standby: those who miss the change may still need its vote.
            steps.push(if is_responsive {
                roster.with(RaftMember { is_voter: false, ..member })
            } else {
                roster.without(member.id)
            });
        }
    }
    let newcomers = wanted.iter().filter(|member| roster.member_of(member.node).is_none());
    steps.extend(newcomers.map(|member| roster.with(RaftMember { is_voter: false, ..*member })));
    steps
}

/// Evicting one of three voters gains nothing: two are still needed, and the third could no longer return.
const VOTERS_KEPT: usize = 3;
/// A node that keeps coming and going delays changes by at most this many debounces.
const DEBOUNCES_MAX: u32 = 3;
