//! Room in the table of members: who is forgotten, who makes room for a new node, and who is refused.
//!
//! A live node that finds the table full takes the place of the member that left first, or else of the one
//! that has been down longest. If there is none, it is refused and told so. The store has its own list of
//! members, so deletions are still kept for a node that is forgotten here.

use super::{Heard, JOIN_PAUSE_MAX, Output, REFUSAL, Refusal, Swim, encode};
use crate::swim::drop_reason::DropReason;
use crate::swim::identity::{Identity, REFUSALS_PROTOCOL};
use crate::swim::member::{MEMBERS_MAX, Member, State};
use crate::swim::replay::Window;
use foca::{Header, Message};
use std::time::Duration;
use uuid::Uuid;

impl Swim {
    /// A full cluster refuses this node. One that is smaller than this node's cluster does not count, so that
    /// a stray seed cannot take a working cluster out of service.
    pub fn is_refused(&self) -> bool {
        self.refusal.as_ref().is_some_and(|it| it.live >= self.foca.num_members() && !self.lives(it.by))
    }

    /// Rejects replayed packets.
    pub(super) fn take_number(&mut self, source: &Identity, number: u64) -> Result<(), DropReason> {
        if !self.windows.contains_key(&source.node) && self.windows.len() >= MEMBERS_MAX + STRANGERS_MAX {
            let strangers = self.windows.iter().filter(|(node, _)| !self.known.contains_key(node));
            if let Some((&oldest, _)) = strangers.min_by_key(|(_, heard)| heard.heard_at) {
                self.windows.remove(&oldest);
            }
        }
        let now = self.effects.now;
        let new = || Heard { window: Window::new(source.epoch), heard_at: now };
        let heard = self.windows.entry(source.node).or_insert_with(new);
        if !heard.window.take(source.epoch, number) {
            return Err(DropReason::Replayed);
        }
        heard.heard_at = now;
        Ok(())
    }

    /// Finds room for the new nodes of a packet, and removes the updates about those that get none. False:
    /// there is none for its source.
    pub(super) fn find_room(&mut self, source: &Identity, updates: &mut Vec<foca::Member<Identity>>) -> bool {
        let own = self.foca.identity().node;
        let named: Vec<_> = updates.iter().map(|update| update.id().node).chain([source.node]).collect();
        let mut new = vec![];
        let mut admit = |id: &Identity, is_alive: bool| {
            if id.node == own || self.known.contains_key(&id.node) || new.contains(&id.node) {
                return true;
            }
            let is_full = self.known.len() + new.len() >= MEMBERS_MAX;
            let has_room = !is_full || (is_alive && !id.leaving && self.displace(&named));
            new.extend(has_room.then_some(id.node));
            has_room
        };
        if !admit(source, true) {
            return false;
        }
        updates.retain(|update| admit(update.id(), update.state() != foca::State::Down));
        true
    }

    /// Forgets the member that is needed least, except those in `keep`. False: all are needed.
    fn displace(&mut self, keep: &[Uuid]) -> bool {
        let now = self.effects.now;
        let may_go = |member: &&Member| match member.state {
            State::Left => true,
            State::Down => now.saturating_duration_since(member.since) >= DOWN_KEPT_MIN,
            State::Alive | State::Suspect => false,
        };
        let gone = self.known.values().filter(may_go).filter(|member| !keep.contains(&member.identity.node));
        let first = gone.min_by_key(|member| (member.state != State::Left, member.since));
        let Some(member) = first.cloned() else { return false };
        self.remove(member.identity.node);
        self.outputs.push_back(Output::Displaced(member));
        true
    }

    /// Removes a member that is down or has left.
    pub(super) fn remove(&mut self, node: Uuid) {
        self.compared.clear();
        let Some(Member { identity, .. }) = self.known.remove(&node) else { return };
        // foca removes only members that are down, and may still be probing one that has left.
        let down = foca::Member::new(identity.clone(), 0, foca::State::Down);
        let _ = self.foca.apply_many(std::iter::once(down), false, &mut self.effects);
        let _ = self.foca.handle_timer(foca::Timer::RemoveDown(identity.clone()), &mut self.effects);
        self.windows.remove(&node);
        self.forgotten.truncate(FORGOTTEN_MAX - 1);
        self.forgotten.push_front(identity);
    }

    /// Whether a report only repeats that a forgotten node is down or has left.
    pub(super) fn is_old_news(&self, id: &Identity, state: foca::State) -> bool {
        let is_gone = id.leaving || state == foca::State::Down;
        is_gone && !self.known.contains_key(&id.node) && self.forgotten.contains(id)
    }

    /// Forgets members that have been gone for `forget_after`, and a refusal that was not repeated.
    pub(super) fn sweep(&mut self) {
        let now = self.effects.now;
        let old = |member: &&Member| {
            !member.state.is_alive() && now.saturating_duration_since(member.since) >= self.forget_after
        };
        let old: Vec<_> = self.known.values().filter(old).map(|member| member.identity.node).collect();
        old.into_iter().for_each(|node| self.remove(node));
        self.refusal.take_if(|refusal| now >= refusal.at + REFUSAL_KEPT);
    }

    /// Tells a node that asks to join that there is no room: `REFUSAL u8 │ live members u16 │ head`.
    pub(super) fn refuse(&mut self, node: &Identity) {
        if node.about.protocol.1 < REFUSALS_PROTOCOL {
            return;
        }
        let (src, dst) = (self.foca.identity().clone(), node.clone());
        let header = Header { src, src_incarnation: 0, dst, message: Message::Gossip };
        let Ok(head) = encode(&header, &[]) else { return };
        let live = (self.foca.num_members() as u16).to_be_bytes();
        let packet = self.sealer.seal(&[&[REFUSAL][..], &live, &head].concat());
        self.counts.sent += 1;
        self.outputs.push_back(Output::Send { to: node.address, packet });
    }

    /// Takes the refusal of a node that has `live` live members.
    pub(super) fn refused(&mut self, by: Uuid, live: u16) {
        // This node is in that member's cluster already: others have admitted it.
        let counts = usize::from(live) >= self.foca.num_members();
        if !self.lives(by) && (counts || !self.is_refused()) {
            self.refusal = Some(Refusal { by, live: live.into(), at: self.effects.now });
        }
    }

    fn lives(&self, node: Uuid) -> bool {
        self.known.get(&node).is_some_and(|member| member.state.is_alive())
    }
}

/// A member that is down keeps its place for this long. It may be cut off, or its data plane may still serve.
pub const DOWN_KEPT_MIN: Duration = Duration::from_secs(600);
/// A refusal counts for this long. A refused node asks again, and is refused again, several times meanwhile.
pub const REFUSAL_KEPT: Duration = JOIN_PAUSE_MAX.saturating_mul(4);
/// The number of forgotten incarnations that are remembered.
const FORGOTTEN_MAX: usize = 64;
/// Replay windows beyond those of members.
const STRANGERS_MAX: usize = 64;
