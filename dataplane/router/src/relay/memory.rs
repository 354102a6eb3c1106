//! The memory that queues to other nodes take, and how lanes divide it.
//!
//! A frame that several lanes share counts in full towards the length of each queue, because a slow node
//! keeps all of it alive. It counts once towards the shard's memory, until its last holder drops it.
//!
//! Half of the relay's memory is available to any lane. Beyond that the relay is *crowded*, and each lane has
//! an equal share of the other half. A frame that exceeds the share needs room in the relay's memory.
//!
//! Invariant: a frame that fits into its lane's share is never refused for what other queues hold.

use crate::env::pool::{Pool, Segment, SendBuf};
use crate::env::queue::SendQueue;
use crate::env::{IdMap, ShardEnv};
use crate::relay::Relay;
use bytes::Bytes;

/// The frames that lanes share, by the address of their end. That stays the same when a frame's front is cut
/// off, and no other frame can have it while a holder exists.
#[derive(Debug, Default)]
pub(super) struct SharedFrames(IdMap<SharedFrame>);

#[derive(Debug)]
struct SharedFrame {
    bytes: usize,
    holders: usize,
}

impl SharedFrames {
    /// The bytes that are counted for a frame: none before its first holder.
    pub fn counted(&self, frame: &Bytes) -> usize {
        self.0.get(&key(frame)).map_or(0, |shared| shared.bytes)
    }

    /// Adds a holder. Returns the memory that this takes.
    pub fn hold(&mut self, frame: &Bytes) -> usize {
        let shared = self.0.entry(key(frame)).or_insert(SharedFrame { bytes: frame.len(), holders: 0 });
        shared.holders += 1;
        if shared.holders == 1 { shared.bytes } else { 0 }
    }

    /// Removes a holder, unless `frame` is only a front that was cut off. Returns the memory that this frees.
    pub fn release(&mut self, frame: &Bytes) -> usize {
        let Some(shared) = self.0.get_mut(&key(frame)).filter(|_| !frame.is_empty()) else { return 0 };
        shared.holders -= 1;
        if shared.holders > 0 { 0 } else { self.0.remove(&key(frame)).map_or(0, |shared| shared.bytes) }
    }

    /// Empties a queue. Returns the memory that this frees.
    pub fn clear(&mut self, queue: &mut SendQueue, pool: &mut Pool) -> usize {
        let (mut shared, mut freed) = (0, 0);
        for frame in shared_in(&queue.head) {
            shared += frame.len();
            freed += self.release(frame);
        }
        queue.clear(pool) - shared + freed
    }

    /// Ends a send. Returns the memory that this frees.
    #[inline]
    pub fn end_send(&mut self, bytes: usize, shared: &mut Vec<Bytes>) -> usize {
        let mut freed = bytes;
        while let Some(frame) = shared.pop() {
            freed = freed - frame.len() + self.release(&frame);
        }
        freed
    }
}

fn key(frame: &Bytes) -> u64 {
    frame.as_ptr_range().end.addr() as u64
}

impl Relay {
    /// The limits for a frame of `bytes` to `nodes` nodes while the relay is crowded: the limit of a lane's
    /// queue, and whether an empty queue may exceed it. `used` is the memory in use without the frame.
    #[cold]
    pub(super) fn crowded(&self, env: &ShardEnv, used: usize, bytes: usize, nodes: usize) -> (usize, bool) {
        let fits = used <= self.memory_max / 2 || used + bytes <= self.memory_max;
        // One copy serves many lanes, so it may use their shares. Half of those, in case this lane is slow.
        let shares = if fits { (nodes / 2).max(1) } else { 1 };
        (self.lane_share_bytes(env).saturating_mul(shares).min(self.lane_queue_max), fits)
    }

    /// How many shared bytes one send may encrypt. Each circuit needs its own copy of those.
    pub(super) fn encrypted_bytes_max(&self, env: &ShardEnv) -> usize {
        (self.lane_share_bytes(env) / ENCRYPTED_PART).max(ENCRYPTED_BYTES_MIN)
    }

    fn lane_share_bytes(&self, env: &ShardEnv) -> usize {
        let connections = self.config.as_ref().map_or(1, |config| config.connections);
        self.memory_max / 2 / (env.nodes.live().len() * connections).max(1)
    }
}

#[inline]
pub(super) fn shared_in(segments: &[Segment]) -> impl Iterator<Item = &Bytes> {
    segments
        .iter()
        .filter_map(|segment| if let Segment::Shared(frame) = segment { Some(frame) } else { None })
}

/// Cuts `buf` after `room` shared bytes, and returns the rest to the empty queue that it was taken from.
pub(super) fn put_back_beyond(buf: &mut SendBuf, mut room: usize, queue: &mut SendQueue) {
    for at in 0..buf.segments.len() {
        let Segment::Shared(frame) = &mut buf.segments[at] else { continue };
        if frame.len() > room {
            queue.head.push(Segment::Shared(frame.split_off(room)));
            queue.head.extend(buf.segments.drain(at + 1..));
            queue.bytes = queue.head.iter().map(|segment| segment.as_slice().len()).sum();
            return;
        }
        room -= frame.len();
    }
}

/// One send encrypts this fraction of a lane's share, and at least one TLS record.
const ENCRYPTED_PART: usize = 4;
const ENCRYPTED_BYTES_MIN: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::lanes::Queued;
    use crate::relay::tests::{MEMORY_MAX, Shard, shard_with};
    use base::ids::{BootEpoch, NodeId};
    use model::uplink::Peer;
    use std::ops::Range;
    use std::time::Instant;

    const MEMORY: usize = MEMORY_MAX as usize;

    /// Makes these nodes the live ones, and returns their lanes. None is connected, so frames stay queued.
    fn lanes(shard: &mut Shard, nodes: Range<u8>) -> Vec<usize> {
        let relay = "127.0.0.1:9000";
        let peer = |n| Peer { node: NodeId([n; 16]), epoch: BootEpoch(2), relay: relay.to_owned() };
        shard.take_peers(&nodes.map(peer).collect::<Vec<_>>());
        shard.cx.env.nodes.live().iter().map(usize::from).collect()
    }

    fn copy(shard: &mut Shard, at: usize, bytes: usize) -> bool {
        let write = |out: &mut Vec<u8>| out.resize(out.len() + bytes, 0);
        shard.cx.relay.lane_send(&mut shard.cx.env, at, bytes, 1, write) == Queued::Yes
    }

    /// Returns how many lanes accept the frame.
    fn share(shard: &mut Shard, lanes: &[usize], bytes: usize) -> usize {
        let frame = Bytes::from(vec![0; bytes]);
        let mut send = |at| shard.cx.relay.lane_share(&mut shard.cx.env, at, &frame, lanes.len());
        lanes.iter().filter(|at| send(**at) == Queued::Yes).count()
    }

    #[test]
    fn a_shared_frame_counts_once_until_its_last_lane_drops_it() {
        let mut shard = shard_with(Instant::now(), 1, 1);
        let all = lanes(&mut shard, 10..50);
        assert_eq!(share(&mut shard, &all, 90_000), 40);
        assert_eq!(share(&mut shard, &all, 90_000), 0, "each queue is as long as the frame");
        assert!(copy(&mut shard, all[0], 100));
        assert_eq!(shard.cx.relay.queued_bytes, 90_100);
        lanes(&mut shard, 49..50);
        assert_eq!(shard.cx.relay.queued_bytes, 90_000);
        lanes(&mut shard, 0..0);
        assert_eq!(shard.cx.relay.queued_bytes, 0);
    }

    #[test]
    fn a_slow_node_with_a_huge_frame_leaves_the_others_their_shares() {
        let mut shard = shard_with(Instant::now(), 1, 1);
        // Nodes that are gone have no share.
        lanes(&mut shard, 10..200);
        let all = lanes(&mut shard, 10..14);
        assert_eq!(share(&mut shard, &all[..1], MEMORY * 5 / 8), 1);
        for at in &all[1..] {
            assert!(copy(&mut shard, *at, MEMORY / 16) && !copy(&mut shard, *at, 1));
        }
    }

    #[test]
    fn many_slow_nodes_stay_within_the_bound() {
        let mut shard = shard_with(Instant::now(), 1, 1);
        let all = lanes(&mut shard, 10..110);
        // The worst order: long frames take the relay's memory, and then the other lanes fill their shares.
        for bytes in [50_000, 500] {
            for at in &all {
                while copy(&mut shard, *at, bytes) {}
            }
        }
        let queued = shard.cx.relay.queued_bytes;
        assert!((MEMORY / 2..=MEMORY / 4 * 3).contains(&queued), "{queued}");
    }

    #[test]
    fn shared_frames_are_taken_in_slices_and_in_order() {
        let (mut queue, mut pool) = (SendQueue::default(), Pool::default());
        let mut frames = SharedFrames::default();
        for (shared, owned) in [("abcdefg", "1"), ("hi", "2"), ("jk", "3")] {
            let frame = Bytes::copy_from_slice(shared.as_bytes());
            assert_eq!(frames.hold(&frame), shared.len());
            queue.append_shared(&mut pool, frame);
            queue.append(&mut pool, |out| out.extend_from_slice(owned.as_bytes()));
        }
        for (slice, rest, freed) in [("abc", 11, 0), ("def", 8, 0), ("g1hi2", 3, 9), ("jk3", 0, 2)] {
            let mut buf = queue.take(&mut pool);
            put_back_beyond(&mut buf, 3, &mut queue);
            let taken: Vec<u8> = buf.segments.iter().flat_map(Segment::as_slice).copied().collect();
            assert_eq!((&taken[..], queue.bytes()), (slice.as_bytes(), rest));
            assert_eq!(shared_in(&buf.segments).map(|frame| frames.release(frame)).sum::<usize>(), freed);
        }
    }
}
