//! The roles and tags of all nodes, for operators.
//!
//! A node sends its profile on each new link, and again when its tags change, unless it has the default one.
//! The frame is one byte of roles, then the tags with commas between them. The membership identity has the
//! roles too, but a node of release 0.1.0 drops them when it passes an identity on.

use crate::io::cluster_events::ClusterEvent;
use crate::io::links::{LinkEvent, Links};
use base::ids::NodeId;
use bytes::Bytes;
use cluster::links::Channel;
use cluster::links::table::ConnectionId;
use cluster::swim::identity::{Identity, PROFILES_PROTOCOL};
use model::roles::{Roles, Tags};
use std::collections::{BTreeMap, BTreeSet};
use tracing::error;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Profile {
    pub roles: Roles,
    pub tags: Tags,
}

#[derive(Default, Debug)]
pub struct Profiles {
    own: Profile,
    /// A node that is down keeps its last one.
    others: BTreeMap<NodeId, Profile>,
    /// The links to nodes that know the channel.
    links: BTreeMap<NodeId, ConnectionId>,
    /// Those of them that lack our profile.
    unsent: BTreeSet<NodeId>,
}

impl Profiles {
    pub fn new(own: Profile) -> Self {
        Self { own, ..Self::default() }
    }

    pub fn own(&self) -> &Profile {
        &self.own
    }

    pub fn of(&self, identity: &Identity) -> Profile {
        let gossiped = || Profile { roles: identity.about.roles, tags: Tags::default() };
        self.others.get(&identity.id()).cloned().unwrap_or_else(gossiped)
    }

    /// Other nodes get them after the next event of the cluster, which is within a second.
    pub(super) fn set_tags(&mut self, tags: &Tags) {
        if self.own.tags != *tags {
            self.own.tags.clone_from(tags);
            self.unsent.extend(self.links.keys());
        }
    }

    pub(super) fn follow(&mut self, event: &ClusterEvent, links: &Links) {
        match event {
            ClusterEvent::Peer(LinkEvent::Up { node, hello, link }) => {
                self.others.remove(node);
                self.unlink(*node);
                if hello.protocol.1 >= PROFILES_PROTOCOL {
                    self.links.insert(*node, *link);
                    self.unsent.extend((self.own != Profile::default()).then_some(*node));
                }
            }
            ClusterEvent::Peer(LinkEvent::Down { node, .. }) => self.unlink(*node),
            ClusterEvent::Peer(LinkEvent::Frame { node, channel: Channel::Profile, body }) => {
                if let Some(profile) = Profile::decode(body) {
                    self.others.insert(*node, profile);
                } else {
                    error!(peer = %node, "closed the link to a node: its roles and tags cannot be read");
                    links.close(*node);
                }
            }
            ClusterEvent::Members(view) => {
                let is_member = |node: &NodeId| view.members.iter().any(|it| it.identity.id() == *node);
                self.others.retain(|node, _| self.links.contains_key(node) || is_member(node));
            }
            ClusterEvent::Peer(_) | ClusterEvent::Links(_) => {}
        }
        self.unsent.retain(|node| {
            !links.send_on(*node, self.links.get(node).copied(), Channel::Profile, self.own.encode())
        });
    }

    fn unlink(&mut self, node: NodeId) {
        self.links.remove(&node);
        self.unsent.remove(&node);
    }
}

impl Profile {
    fn encode(&self) -> Bytes {
        [&[self.roles.bits()][..], self.tags.to_string().as_bytes()].concat().into()
    }

    fn decode(frame: &[u8]) -> Option<Self> {
        let (roles, tags) = frame.split_first()?;
        Some(Self { roles: Roles::from_bits(*roles), tags: std::str::from_utf8(tags).ok()?.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_back_and_a_bad_one_refused() {
        let tagged = Profile { roles: Roles::NONE, tags: Tags::new(["eu", "ssd"]).unwrap() };
        for profile in [tagged, Profile::default()] {
            assert_eq!(Profile::decode(&profile.encode()), Some(profile));
        }
        for frame in [&b""[..], b"\x01a,,b", b"\x01\x1b[2J", b"\x01\xff"] {
            assert_eq!(Profile::decode(frame), None);
        }
    }
}
