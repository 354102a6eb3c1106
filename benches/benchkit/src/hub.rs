//! Decides who receives which bytes; used by both relays.

use std::collections::HashMap;

/// Maximum number of bytes queued for a connection before the relay panics. The load generator's windows keep
/// far below it.
const QUEUE_BYTES_MAX: usize = 256 << 20;
const PREAMBLE_BYTES: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Sink,
    Source,
    Both,
}

#[derive(Default)]
struct Peer {
    preamble: Vec<u8>,
    role: Option<Role>,
    group: u16,
    queue: Vec<u8>,
    /// An empty buffer to queue in while the kernel sends another.
    spare: Vec<u8>,
    sending: bool,
    dirty: bool,
}

/// Connections by slot, and the receivers of each group.
#[derive(Default)]
pub struct Hub {
    peers: Vec<Peer>,
    sinks: HashMap<u16, Vec<u32>>,
    both: HashMap<u16, Vec<u32>>,
    dirty: Vec<u32>,
    /// Groups with a sender, each with the sender's role.
    new_groups: Vec<(u8, u16)>,
    /// The newest of them, until it is taken: the preambles for receiving from it and for sending to it.
    newest: Option<(Preamble, Preamble)>,
}

pub type Preamble = [u8; PREAMBLE_BYTES];

impl Hub {
    pub fn open(&mut self, slot: u32) {
        let slot = slot as usize;
        if self.peers.len() <= slot {
            self.peers.resize_with(slot + 1, Peer::default);
        }
        self.peers[slot] = Peer::default();
    }

    pub fn close(&mut self, slot: u32) {
        let group = self.peers[slot as usize].group;
        for members in [&mut self.sinks, &mut self.both] {
            if let Some(members) = members.get_mut(&group) {
                members.retain(|member| *member != slot);
            }
        }
        self.peers[slot as usize] = Peer::default();
    }

    pub fn receive(&mut self, slot: u32, mut bytes: &[u8]) {
        let peer = &mut self.peers[slot as usize];
        if peer.role.is_none() {
            let missing = PREAMBLE_BYTES - peer.preamble.len();
            let (head, rest) = bytes.split_at(missing.min(bytes.len()));
            peer.preamble.extend_from_slice(head);
            bytes = rest;
            if peer.preamble.len() < PREAMBLE_BYTES || !self.read_preamble(slot) {
                return;
            }
        }
        if bytes.is_empty() {
            return;
        }
        let peer = &self.peers[slot as usize];
        let (role, group) = (peer.role, peer.group);
        let receivers = match role {
            Some(Role::Source) => self.sinks.get(&group),
            Some(Role::Both) => self.both.get(&group),
            _ => None,
        };
        for receiver in receivers.into_iter().flatten().copied().filter(|receiver| *receiver != slot) {
            let peer = &mut self.peers[receiver as usize];
            assert!(peer.queue.len() <= QUEUE_BYTES_MAX, "a receiver does not read");
            peer.queue.extend_from_slice(bytes);
            if !peer.dirty {
                peer.dirty = true;
                self.dirty.push(receiver);
            }
        }
    }

    /// Reads the preamble. Returns false if it is not valid.
    fn read_preamble(&mut self, slot: u32) -> bool {
        let peer = &mut self.peers[slot as usize];
        let [b'R', b'L', b'Y', b'1', role, _, low, high] = *peer.preamble.as_slice() else {
            eprintln!("invalid preamble: {:?}", peer.preamble);
            peer.preamble.clear();
            return false;
        };
        peer.group = u16::from_le_bytes([low, high]);
        if role != 0 && !self.new_groups.contains(&(role, peer.group)) {
            self.new_groups.push((role, peer.group));
            let preamble = |role| [b'R', b'L', b'Y', b'1', role, 0, low, high];
            self.newest =
                Some(if role == 1 { (preamble(0), preamble(1)) } else { (preamble(2), preamble(2)) });
        }
        let (role, members) = match role {
            0 => (Role::Sink, Some(&mut self.sinks)),
            1 => (Role::Source, None),
            _ => (Role::Both, Some(&mut self.both)),
        };
        peer.role = Some(role);
        if let Some(members) = members {
            members.entry(peer.group).or_default().push(slot);
        }
        true
    }

    /// A group that has a sender since the last call: the preamble of a connection that receives what the
    /// group sends here, and of one that forwards it.
    pub fn take_new_group(&mut self) -> Option<(Preamble, Preamble)> {
        self.newest.take()
    }

    /// A connection with bytes to send and no send in progress.
    pub fn next_to_send(&mut self) -> Option<u32> {
        loop {
            let slot = self.dirty.pop()?;
            let peer = &mut self.peers[slot as usize];
            peer.dirty = false;
            if !peer.sending && !peer.queue.is_empty() {
                peer.sending = true;
                return Some(slot);
            }
        }
    }

    pub fn take(&mut self, slot: u32) -> Vec<u8> {
        let peer = &mut self.peers[slot as usize];
        std::mem::replace(&mut peer.queue, std::mem::take(&mut peer.spare))
    }

    /// Call it when the bytes from [`Hub::take`] have been sent.
    pub fn sent(&mut self, slot: u32, mut bytes: Vec<u8>) {
        let peer = &mut self.peers[slot as usize];
        bytes.clear();
        peer.spare = bytes;
        peer.sending = false;
        if !peer.queue.is_empty() && !peer.dirty {
            peer.dirty = true;
            self.dirty.push(slot);
        }
    }
}
