//! Chooses voters and standbys, and moves the roster towards that choice one change at a time.

use crate::context::Context;
use crate::roster::{Roster, Seat, SeatId};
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
    pub seat: SeatId,
    pub profile: Profile,
}

/// The health of the members as the leader sees it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Health {
    pub responsive: Vec<SeatId>,
    pub caught_up: Vec<SeatId>,
    /// Not heard for several election time-outs.
    pub silent: Vec<SeatId>,
}

impl Health {
    pub fn carries(&self, roster: &Roster) -> bool {
        roster.is_valid() && roster.has_majority(|seat| self.responsive.contains(&seat.id))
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
        let is_ordered = roster.seats.iter().any(|seat| roster.barred.contains(&seat.id));
        if self.changed.is_some() && !is_ordered {
            return None;
        }
        let wanted = choose(&self.candidates, roster, context.seat(), &context.settings);
        let next = steps(context, roster, health, &wanted).into_iter().find(|next| health.carries(next));
        self.settled = next.is_none().then(|| (revision, health.clone()));
        next
    }
}

/// Spreads the voters over the failure domains, by priority and id. Among equals, members keep their place.
pub fn choose(candidates: &[Candidate], roster: &Roster, leader: SeatId, settings: &Settings) -> Vec<Seat> {
    let mut rest: Vec<_> = candidates.iter().collect();
    rest.sort_by_key(|Candidate { node, seat, profile }| {
        (profile.priority, *seat != leader, !roster.is_voter(*seat), roster.seat(*seat).is_none(), *node)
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
    chosen.map(|(at, one)| Seat { id: one.seat, node: one.node, is_voter: at < count }).collect()
}

fn candidates(context: &Context, roster: &Roster, health: &Health) -> Vec<Candidate> {
    let mut all = vec![Candidate { node: context.node, seat: context.seat(), profile: context.profile() }];
    for (node, peer) in context.peers.iter().filter(|(_, peer)| !roster.barred.contains(&peer.heard.life)) {
        let Some(report) = &peer.report else {
            let profile = Profile { is_eligible: true, priority: u32::MAX, ..Profile::default() };
            let voter = roster.seat_of(node).filter(|seat| seat.is_voter && peer.is_alive);
            all.extend(voter.map(|seat| Candidate { node, seat: seat.id, profile }));
            continue;
        };
        let standing = &report.standing;
        let is_there = match roster.seat(standing.seat) {
            // A voter is dead only when both membership and the leader miss it.
            Some(seat) => (seat.is_voter && peer.is_alive) || !health.silent.contains(&seat.id),
            None => {
                peer.is_alive
                    && peer.is_linked
                    && standing.core == context.core()
                    && standing.roster_index == 0
            }
        };
        if is_there && !standing.is_disk_failing {
            all.push(Candidate { node, seat: standing.seat, profile: report.profile.clone() });
        }
    }
    all.retain(|candidate| candidate.profile.is_eligible && !roster.barred.contains(&candidate.seat));
    all
}

/// The single changes that lead towards `wanted`, the most urgent first.
fn steps(context: &Context, roster: &Roster, health: &Health, wanted: &[Seat]) -> Vec<Roster> {
    let is_abandoned = |seat: &Seat| {
        let report = context.peers.get(seat.node).and_then(|peer| peer.current());
        report.is_some_and(|report| report.standing.seat != seat.id)
    };
    let is_spare = |seat: &Seat| !seat.is_voter && wanted.iter().all(|other| other.id != seat.id);
    let useless = roster.seats.iter().filter(|seat| is_abandoned(seat) || is_spare(seat));
    let mut steps: Vec<_> = useless.map(|seat| roster.without(seat.id)).collect();

    let wanted_voters = wanted.iter().filter(|seat| seat.is_voter);
    let ready =
        wanted_voters.clone().find(|seat| !roster.is_voter(seat.id) && health.caught_up.contains(&seat.id));
    let (voters, voters_max) = (roster.voters().count(), context.settings.voters_max);
    let must_make_room = ready.is_some() && voters >= voters_max.max(VOTERS_KEPT);
    steps.extend(ready.filter(|_| !must_make_room).map(|seat| roster.with(*seat)));

    let mut surplus: Vec<_> = roster.voters().filter(|seat| !wanted.contains(seat)).collect();
    surplus.sort_by_key(|seat| (health.responsive.contains(&seat.id), seat.id == context.seat()));
    for seat in surplus {
        let is_responsive = health.responsive.contains(&seat.id);
        let kept =
            if is_responsive || roster.barred.contains(&seat.id) { 1 } else { VOTERS_KEPT.min(voters_max) };
        if must_make_room || voters > wanted_voters.clone().count().max(kept) {
            // A live voter first becomes a standby: those who miss the change may still need its vote.
            steps.push(if is_responsive {
                roster.with(Seat { is_voter: false, ..seat })
            } else {
                roster.without(seat.id)
            });
        }
    }
    let newcomers = wanted.iter().filter(|seat| roster.seat_of(seat.node).is_none());
    steps.extend(newcomers.map(|seat| roster.with(Seat { is_voter: false, ..*seat })));
    steps
}

/// Evicting one of three voters gains nothing: two are still needed, and the third could no longer return.
const VOTERS_KEPT: usize = 3;
/// A node that keeps coming and going delays changes by at most this many debounces.
const DEBOUNCES_MAX: u32 = 3;
