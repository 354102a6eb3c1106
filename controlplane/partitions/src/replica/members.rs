//! A leader changes the members of its partition, one at a time. Each step follows from the placement alone,
//! so any later leader can go on with a move.

use crate::context::Context;
use crate::machine::Machine;
use crate::placement::{Moving, Placement};
use crate::replica::Replica;
use crate::values::Order;
use base::ids::NodeId;
use consensus::engine::{Input, RaftMember, Roster};

impl<M: Machine> Replica<M> {
    pub(super) fn tend_members(&mut self, cx: Context<'_>) {
        let leaves = self.state.placement.moving.is_some_and(|it| it.from == Some(cx.peers.node))
            && self.state.placement.roster.members.iter().all(|member| member.is_voter);
        let is_cramped = cx.peers.own.intent.is_short_of_room;
        if leaves || is_cramped || !cx.peers.is_fit(cx.peers.node) {
            let has_room = |node| cx.peers.status(node).is_some_and(|it| !it.intent.is_short_of_room);
            let heirs = self.state.placement.others(cx.peers.node).filter(|node| leaves || has_room(*node));
            let heirs = heirs.filter_map(|node| self.heir(cx, node));
            if let Some(heir) = heirs.max_by_key(|heir| (self.engine.matched(heir.id), heir.id ^ self.id.0)) {
                return self.hand_over(cx, heir.node);
            }
        }
        self.invite_learner(cx);
        if let Some(next) = self.next_placement(cx) {
            self.change(next);
        } else if let Some(&order) = self.leadership.as_ref().and_then(|it| it.orders.first())
            && self.obey(cx, order)
        {
            self.leadership.iter_mut().for_each(|leadership| _ = leadership.orders.remove(0));
        }
    }

    /// A node creates its replica from a snapshot.
    fn invite_learner(&mut self, cx: Context<'_>) {
        let placement = &self.state.placement;
        let is_absent = |learner: &&RaftMember| {
            let has_replica = cx.peers.reports(self.id).any(|(_, report)| report.member == learner.id);
            let is_invited = self.leadership.as_ref().is_none_or(|it| it.transfers.contains_key(&learner.id));
            !has_replica && !is_invited && !cx.peers.is_gone(self.id, placement, **learner)
        };
        if let Some(learner) = placement.roster.members.iter().filter(|it| !it.is_voter).find(is_absent) {
            self.offer_snapshot(cx, learner.id);
        }
    }

    fn heir(&self, cx: Context<'_>, node: NodeId) -> Option<RaftMember> {
        let member = self.state.placement.roster.member_of(node);
        member.filter(|it| it.is_voter && cx.peers.is_fit(node) && self.answers(cx, it))
    }

    pub fn hand_over(&mut self, cx: Context<'_>, node: NodeId) {
        if let Some(heir) = self.heir(cx, node).filter(|_| !self.engine.position().is_transferring) {
            self.engine.handle(Input::Transfer(heir.id));
            self.is_due = true;
        }
    }

    fn answers(&self, cx: Context<'_>, member: &RaftMember) -> bool {
        let heard = self.leadership.as_ref().and_then(|leadership| leadership.heard.get(&member.id));
        let is_up = cx.peers.status(member.node).is_some_and(|status| !status.is_disk_failing);
        member.id == self.state.member
            || (is_up && heard.is_some_and(|at| cx.now < *at + cx.settings.election_timeout))
    }

    fn next_placement(&mut self, cx: Context<'_>) -> Option<Placement> {
        let (placement, own) = (&self.state.placement, self.state.member);
        let Placement { roster, moving, .. } = placement;
        let with = |roster: Roster, moving| {
            let is_safe = roster.has_majority(|member| self.answers(cx, member));
            is_safe.then(|| Placement { roster, moving, ..placement.clone() })
        };
        let mut others = roster.members.iter().filter(|member| member.id != own);
        if let Some(gone) = others.clone().find(|member| cx.peers.is_gone(self.id, placement, **member)) {
            let goes_on = |it: &Moving| ![it.from, it.to].contains(&Some(gone.node));
            return with(roster.without(gone.id), moving.filter(goes_on));
        }
        let Some(Moving { from, to, .. }) = *moving else {
            // One of two voters is no majority. As a learner, the other keeps its log until it is back.
            let stops = |it: &&RaftMember| cx.peers.status(it.node).is_some_and(|it| it.intent.is_stopping);
            let other = others.find(stops).filter(|_| roster.members.len() == 2)?;
            let moving = Moving { from: None, to: Some(other.node), run: 0 };
            let demoted = roster.with(RaftMember { is_voter: false, ..*other });
            return with(demoted, Some(moving)).filter(|_| cx.peers.is_fit(cx.peers.node));
        };
        if let Some(learner) = to.and_then(|to| roster.member_of(to)).filter(|member| !member.is_voter) {
            let matched = self.engine.matched(learner.id);
            let is_near = matched > 0 && matched + LAG_MAX >= self.engine.position().hard.commit;
            let promoted = roster.with(RaftMember { is_voter: true, ..learner });
            let is_ready = is_near && cx.peers.is_fit(learner.node) && self.answers(cx, &learner);
            return with(promoted, moving.filter(|_| from.is_some())).filter(|_| is_ready);
        }
        match from.and_then(|from| roster.member_of(from)) {
            Some(member) if member.id == own => None,
            Some(member) => with(roster.without(member.id), None),
            None => with(roster.clone(), None),
        }
    }

    /// False: try again later.
    fn obey(&mut self, cx: Context<'_>, order: Order) -> bool {
        match order {
            Order::Pause(is_paused) if is_paused == self.state.placement.is_paused => true,
            Order::Pause(is_paused) => self.change(Placement { is_paused, ..self.state.placement.clone() }),
            Order::Move { from, to } => self.begin_move(cx, Some(from), Some(to)),
        }
    }

    /// False: try again later. A move that makes no sense is dropped.
    pub fn begin_move(&mut self, cx: Context<'_>, from: Option<NodeId>, to: Option<NodeId>) -> bool {
        let mut next = self.state.placement.clone();
        let is_member = |node: Option<NodeId>| node.map(|node| next.roster.member_of(node).is_some());
        if next.moving.is_some() || is_member(from) == Some(false) || is_member(to) == Some(true) {
            return true;
        }
        let mut run = 0;
        if let Some(node) = to {
            let Some(status) = cx.peers.status(node) else { return true };
            run = status.run;
            next.roster = next.roster.with(RaftMember { id: self.rng.u64(1..), node, is_voter: false });
        }
        self.change(Placement { moving: Some(Moving { from, to, run }), ..next })
    }

    pub fn cancel_move(&mut self) {
        let mut next = Placement { moving: None, ..self.state.placement.clone() };
        next.roster.members.retain(|member| member.is_voter);
        self.change(next);
    }

    /// False: an earlier change is not applied yet.
    fn change(&mut self, next: Placement) -> bool {
        let is_taken = self.engine.append(vec![next.to_entry().into()], true);
        self.is_due |= is_taken;
        is_taken
    }
}

/// Entries by which a learner may be behind when it becomes a voter.
const LAG_MAX: u64 = 32;
