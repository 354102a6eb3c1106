//! Packets that this node sends beside foca's own: to seeds, to new members and to suspects.

use super::{GREETING_PAUSE, JOIN_PAUSE_MAX, JOIN_PAUSE_MIN, Swim};
use crate::swim::identity::Identity;
use crate::swim::member::{Member, State};
use base::backoff::Backoff;
use std::net::SocketAddr;
use std::time::Duration;

impl Swim {
    /// Contacts seeds that are not live members and, when this node is alone, former members.
    pub(super) fn join(&mut self) {
        let own = self.foca.identity().address;
        let mut targets: Vec<SocketAddr> = self.seeds.iter().chain(&self.named).copied().collect();
        if self.alone {
            let down = self.known.values().filter(|member| member.state == State::Down);
            targets.extend(down.map(|member| member.identity.address));
        }
        targets.sort_unstable();
        targets.dedup();
        let living: Vec<_> = self
            .known
            .values()
            .filter(|it| it.state.is_alive())
            .map(|member| member.identity.address)
            .chain([own])
            .collect();
        for target in targets.into_iter().filter(|target| !living.contains(target)) {
            let _ = self.foca.announce(Identity::unknown_at(target), &mut self.effects);
        }
        let pause = Backoff { first: JOIN_PAUSE_MIN, max: JOIN_PAUSE_MAX }.pause(self.join_retries);
        self.join_at = self.effects.now + if self.alone { pause } else { JOIN_PAUSE_MAX };
        self.join_retries = self.join_retries.saturating_add(1);
    }

    /// Introduces this node to members that it knows only from others. Each answers with more members, so a
    /// new node learns a large cluster in seconds. By probes alone that would take minutes.
    pub(super) fn greet(&mut self) {
        let (now, mut room) = (self.effects.now, GREETINGS_MAX);
        while room > 0
            && let Some((_, node, tries)) = self.ungreeted.first().copied().filter(|(at, ..)| *at <= now)
        {
            self.ungreeted.pop_first();
            let is_unheard = |member: &&Member| member.state.is_alive() && !self.windows.contains_key(&node);
            if let Some(member) = self.known.get(&node).filter(is_unheard) {
                let _ = self.foca.announce(member.identity.clone(), &mut self.effects);
                let again = (now + GREETING_RETRY, node, tries + 1);
                self.ungreeted.extend((tries + 1 < GREETING_TRIES).then_some(again));
                room -= 1;
            }
        }
        self.greet_at = self.ungreeted.first().map(|(at, ..)| (*at).max(now + GREETING_PAUSE));
    }

    /// Notifies suspects: every packet to them carries the suspicion. In a large cluster only their accusers
    /// do, or a node that is slow would be swamped.
    pub(super) fn nudge(&mut self) {
        let is_small = self.foca.num_members() <= NUDGERS_MAX;
        let accuses = |known: &Member| is_small || self.effects.timers.accuses(known.identity.node);
        let suspects = self.known.values().filter(|known| known.state == State::Suspect && accuses(known));
        let suspects: Vec<_> = suspects.collect();
        self.nudge_at = (!suspects.is_empty()).then_some(self.effects.now + self.stall_grace);
        for suspect in suspects {
            let _ = self.foca.announce(suspect.identity.clone(), &mut self.effects);
        }
    }
}

/// Greetings at a time. Their answers are full packets, which must fit the socket's buffer.
const GREETINGS_MAX: usize = 16;
const GREETING_RETRY: Duration = Duration::from_millis(500);
const GREETING_TRIES: u8 = 4;
/// Up to so many other members, all notify a suspect.
const NUDGERS_MAX: usize = 8;
