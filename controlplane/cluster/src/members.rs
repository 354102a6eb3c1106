//! The other nodes: membership state and link of each. Pure.

use crate::swim::{Member, State};
use base::ids::{NODES_MAX, NodeId};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub struct Members {
    rows: BTreeMap<NodeId, Row>,
}

#[derive(Default, Debug)]
pub struct Row {
    /// None: the node is linked but not, or no longer, a member.
    pub member: Option<Member>,
    pub link: Option<Link>,
    /// Since when it has been alive.
    pub lives_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub since: Instant,
    /// Smoothed; none before the first answer to a ping.
    pub rtt: Option<Duration>,
    /// How far its node's clock is ahead of ours, in milliseconds; `None` if it is not reported.
    pub clock_ms: Option<i64>,
}

/// A change of a node's membership state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// It is alive: new, back, or restarted.
    Up(NodeId),
    Down(NodeId),
    /// It left or was forgotten.
    Left(NodeId),
}

impl Row {
    pub fn is_alive(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.state.is_alive())
    }

    /// Its control plane does not answer, and the node has not left.
    pub fn is_down(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.state == State::Down)
    }
}

impl Members {
    /// Replaces the list of members. Returns the changes.
    pub fn set(&mut self, now: Instant, members: &[Member]) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut seen: BTreeMap<NodeId, &Member> = BTreeMap::new();
        for member in members.iter().take(NODES_MAX) {
            seen.insert(member.identity.id(), member);
        }
        for (node, row) in &mut self.rows {
            if row.member.is_some() && !seen.contains_key(node) {
                row.member = None;
                row.lives_since = None;
                changes.push(Change::Left(*node));
            }
        }
        for (node, member) in seen {
            let row = self.rows.entry(node).or_default();
            let was = row.member.replace(member.clone());
            let before = was.as_ref().map(|was| was.state);
            let renewed = was.is_some_and(|was| was.identity != member.identity);
            let is_up = member.state.is_alive();
            if is_up && (renewed || !before.is_some_and(State::is_alive)) {
                row.lives_since = Some(now);
                changes.push(Change::Up(node));
            } else if !is_up {
                row.lives_since = None;
                match member.state {
                    _ if before == Some(member.state) => {}
                    State::Left => changes.push(Change::Left(node)),
                    _ => changes.push(Change::Down(node)),
                }
            }
        }
        self.rows.retain(|_, row| row.member.is_some() || row.link.is_some());
        changes
    }

    pub fn link_up(&mut self, now: Instant, node: NodeId) {
        let row = self.rows.entry(node).or_default();
        row.link = Some(Link { since: now, rtt: None, clock_ms: None });
    }

    pub fn link_down(&mut self, node: NodeId) {
        if let Some(row) = self.rows.get_mut(&node) {
            row.link = None;
            if row.member.is_none() {
                self.rows.remove(&node);
            }
        }
    }

    /// True when it was linked.
    pub fn rtt(&mut self, node: NodeId, rtt: Duration) -> bool {
        let link = self.rows.get_mut(&node).and_then(|row| row.link.as_mut());
        link.map(|link| link.rtt = Some(rtt)).is_some()
    }

    pub fn clock(&mut self, node: NodeId, ahead_ms: i64) {
        if let Some(link) = self.rows.get_mut(&node).and_then(|row| row.link.as_mut()) {
            link.clock_ms = Some(ahead_ms);
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Row)> {
        self.rows.iter().map(|(node, row)| (*node, row))
    }

    pub fn get(&self, node: NodeId) -> Option<&Row> {
        self.rows.get(&node)
    }

    /// It is a member, in any state.
    pub fn knows(&self, node: NodeId) -> bool {
        self.rows.get(&node).is_some_and(|row| row.member.is_some())
    }

    pub fn is_alive(&self, node: NodeId) -> bool {
        self.rows.get(&node).is_some_and(Row::is_alive)
    }

    /// Since when it has been in its state.
    pub fn since(&self, node: NodeId) -> Option<Instant> {
        self.rows.get(&node)?.member.as_ref().map(|member| member.since)
    }

    pub fn linked(&self) -> impl Iterator<Item = NodeId> {
        self.iter().filter(|(_, row)| row.link.is_some()).map(|(node, _)| node)
    }

    /// Nodes that are alive or suspected.
    pub fn alive(&self) -> impl Iterator<Item = (NodeId, &Row)> {
        self.iter().filter(|(_, row)| row.is_alive())
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::swim::identity::Identity;
    use uuid::Uuid;

    pub fn member(node: u8, epoch: u64, state: State, now: Instant) -> Member {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], u16::from(node)));
        let unknown = Identity::unknown_at(address);
        let identity = Identity { node: Uuid::from_bytes([node; 16]), epoch, ..unknown };
        Member { identity, state, since: now }
    }

    #[test]
    fn changes_are_told_once() {
        let (mut members, now) = (Members::default(), Instant::now());
        let node = NodeId([1; 16]);
        let mut set = |members_now: &[Member]| members.set(now, members_now);
        assert_eq!(set(&[member(1, 1, State::Alive, now)]), [Change::Up(node)]);
        assert_eq!(set(&[member(1, 1, State::Suspect, now)]), []);
        assert_eq!(set(&[member(1, 1, State::Alive, now)]), []);
        assert_eq!(set(&[member(1, 1, State::Down, now)]), [Change::Down(node)]);
        assert_eq!(set(&[member(1, 1, State::Down, now)]), []);
        assert_eq!(set(&[member(1, 1, State::Alive, now)]), [Change::Up(node)]);
        assert_eq!(set(&[member(1, 2, State::Alive, now)]), [Change::Up(node)], "another life");
        assert_eq!(set(&[member(1, 2, State::Left, now)]), [Change::Left(node)]);
        assert_eq!(set(&[]), [Change::Left(node)], "forgotten");
        assert_eq!(set(&[]), []);
    }

    #[test]
    fn a_link_outlives_its_member_until_it_is_closed() {
        let (mut members, now) = (Members::default(), Instant::now());
        let node = NodeId([1; 16]);
        members.set(now, &[member(1, 1, State::Alive, now)]);
        members.link_up(now, node);
        members.set(now, &[]);
        assert!(members.iter().any(|(linked, row)| linked == node && row.link.is_some()));
        assert!(members.alive().next().is_none());
        members.link_down(node);
        assert!(members.iter().next().is_none());
    }
}
