//! The messages in which nodes tell each other their [horizons](super::horizon). Pure.
//!
//! ```text
//! full   1 u8 │ 64 × mark u64 │ 64 × horizon u64 │ members │ forgotten
//! brief  2 u8, or 3 to ask for an answer │ as above │ digest [16]
//! nodes  count u16 │ count × ( node [16] │ stamp u64 ), sorted
//! ```
//! Numbers are little-endian. Full lists on each new link would make a join cost the square of the cluster's
//! size. So a brief message has a digest of the lists, and only the receiver's own entries.

use crate::hlc::Hlc;
use crate::replica::hashtree::SHARDS;
use base::binary::{Reader, RecordError, require};
use base::ids::{NODES_MAX, NodeId};
use std::collections::BTreeMap;

/// One stamp a shard.
pub type Stamps = [Hlc; SHARDS];

/// The stamps that nodes announce to each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Announcement {
    pub marks: Stamps,
    pub horizons: Stamps,
    /// Its members, and since when it knows them: with a member missing the horizon would be too high.
    pub members: BTreeMap<NodeId, Hlc>,
    /// Nodes that were forgotten lately, and when, including those that came back; absent nodes learn of
    /// them.
    pub forgotten: BTreeMap<NodeId, Hlc>,
}

/// An announcement as it arrives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Received {
    pub announcement: Announcement,
    /// The [`Announcement::digest`] of the sender's lists; none: the announcement has them in full.
    pub digest: Option<[u8; 16]>,
    /// The sender lacks this node's lists.
    pub wants_answer: bool,
}

/// An announcement for nodes of this release, and for those of 0.1.0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encoded {
    pub current: Vec<u8>,
    pub released: Vec<u8>,
}

impl Announcement {
    /// Equal on all nodes that know the same members and forgotten nodes. `own`: the node whose lists these
    /// are.
    pub fn digest(&self, own: NodeId) -> [u8; 16] {
        let members = self.members.range(..own).map(|(node, _)| node).chain([&own]);
        let members = members.chain(self.members.range(own..).map(|(node, _)| node));
        let mut bytes = Vec::new();
        put_nodes(&mut bytes, &self.forgotten);
        members.for_each(|node| bytes.extend_from_slice(&node.0));
        let hash = blake3::hash(&bytes);
        std::array::from_fn(|index| hash.as_bytes()[index])
    }

    /// `to`: the receiver, if there is only one.
    pub fn encoded(&self, own: NodeId, to: Option<NodeId>) -> Encoded {
        let is_short = self.members.len() + self.forgotten.len() <= FULL_NODES_MAX;
        let current = if is_short { self.full() } else { self.brief(own, to, false) };
        let first = |nodes: &BTreeMap<NodeId, Hlc>, rank: fn(Hlc) -> u64| {
            let mut nodes: Vec<_> = nodes.clone().into_iter().collect();
            if nodes.len() > RELEASED_NODES_MAX {
                nodes.sort_by_key(|(_, stamp)| rank(*stamp));
            }
            nodes.into_iter().take(RELEASED_NODES_MAX).collect()
        };
        // As 0.1.0 itself would keep them.
        let (members, forgotten) = (first(&self.members, |met| met.0), first(&self.forgotten, |at| !at.0));
        Encoded { current, released: Self { members, forgotten, ..*self }.full() }
    }

    pub fn full(&self) -> Vec<u8> {
        self.encode(FULL)
    }

    pub fn brief(&self, own: NodeId, to: Option<NodeId>, wants_answer: bool) -> Vec<u8> {
        let of_receiver = |nodes: &BTreeMap<NodeId, Hlc>| {
            to.and_then(|to| Some((to, *nodes.get(&to)?))).into_iter().collect()
        };
        let (members, forgotten) = (of_receiver(&self.members), of_receiver(&self.forgotten));
        let mut out = Self { members, forgotten, ..*self }.encode(if wants_answer { ASKING } else { BRIEF });
        out.extend_from_slice(&self.digest(own));
        out
    }

    fn encode(&self, kind: u8) -> Vec<u8> {
        let mut out = vec![kind];
        put_stamps(&mut out, &self.marks);
        put_stamps(&mut out, &self.horizons);
        put_nodes(&mut out, &self.members);
        put_nodes(&mut out, &self.forgotten);
        out
    }
}

impl Received {
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut reader = Reader(bytes);
        let kind @ (FULL | BRIEF | ASKING) = reader.byte()? else { return Err(RecordError::Version) };
        let (marks, horizons) = (read_stamps(&mut reader)?, read_stamps(&mut reader)?);
        let (members, forgotten) = (read_nodes(&mut reader)?, read_nodes(&mut reader)?);
        let digest = (kind != FULL).then(|| reader.array()).transpose()?;
        require(reader.0.is_empty(), "bytes after the end")?;
        let announcement = Announcement { marks, horizons, members, forgotten };
        Ok(Self { announcement, digest, wants_answer: kind == ASKING })
    }
}

pub(super) fn put_stamps(out: &mut Vec<u8>, stamps: &Stamps) {
    stamps.iter().for_each(|stamp| out.extend_from_slice(&stamp.0.to_le_bytes()));
}

pub(super) fn read_stamps(reader: &mut Reader<'_>) -> Result<Stamps, RecordError> {
    let mut stamps = [Hlc::default(); SHARDS];
    for stamp in &mut stamps {
        *stamp = Hlc(reader.u64()?);
    }
    Ok(stamps)
}

pub(super) fn put_nodes(out: &mut Vec<u8>, nodes: &BTreeMap<NodeId, Hlc>) {
    out.extend_from_slice(&(nodes.len() as u16).to_le_bytes());
    for (node, stamp) in nodes {
        out.extend_from_slice(&node.0);
        out.extend_from_slice(&stamp.0.to_le_bytes());
    }
}

pub(super) fn read_nodes(reader: &mut Reader<'_>) -> Result<BTreeMap<NodeId, Hlc>, RecordError> {
    let count = usize::from(reader.u16()?);
    require(count <= NODES_MAX, "too many nodes")?;
    let mut nodes = BTreeMap::new();
    for _ in 0..count {
        let (node, stamp) = (NodeId(reader.array()?), Hlc(reader.u64()?));
        require(nodes.last_key_value().is_none_or(|(last, _)| *last < node), "order of nodes")?;
        nodes.insert(node, stamp);
    }
    Ok(nodes)
}

const FULL: u8 = 1;
const BRIEF: u8 = 2;
const ASKING: u8 = 3;
/// Lists of up to so many nodes are always sent in full: they are shorter than the stamps.
const FULL_NODES_MAX: usize = 16;
/// Longest list that 0.1.0 takes.
const RELEASED_NODES_MAX: usize = 256;

const _: () = assert!(NODES_MAX <= u16::MAX as usize);
