//! Settings of membership, and foca's configuration. Pure.

use crate::swim::identity::Identity;
use crate::swim::seal::{Keyring, SEAL_BYTES};
use foca::{Config, PeriodicParams};
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

pub struct Settings {
    /// This node; its epoch is greater than at any earlier start.
    pub identity: Identity,
    pub env: String,
    pub keys: Keyring,
    /// Random and used for this start only.
    pub nonce: [u8; 16],
    /// Seeds all random choices.
    pub seed: u64,
    pub seeds: Vec<SocketAddr>,
    /// One other node is probed in this time.
    pub probe_interval: Duration,
    /// After this time without an answer other nodes are asked to probe. At most half of the interval.
    pub probe_timeout: Duration,
    /// How long a suspect may refute the suspicion.
    pub suspicion: Duration,
    /// Nodes that are down or left are forgotten after this.
    pub forget_after: Duration,
}

impl Settings {
    pub(super) fn foca(&self) -> Config {
        let periodic = |frequency, count| {
            let num_members = NonZeroUsize::new(count).expect("counts are not zero");
            Some(PeriodicParams { frequency, num_members })
        };
        Config {
            probe_period: self.probe_interval,
            probe_rtt: self.probe_timeout,
            num_indirect_probes: NonZeroUsize::new(3).expect("not zero"),
            max_transmissions: NonZeroU8::new(10).expect("not zero"),
            suspect_to_down_after: self.suspicion,
            // The sweep does it, so that no timer outlives its member.
            remove_down_after: None,
            max_packet_size: NonZeroUsize::new(DATAGRAM_BYTES_MAX - SEAL_BYTES - HINT_BYTES_MAX)
                .expect("not zero"),
            notify_down_members: true,
            periodic_announce: periodic(Duration::from_secs(10), 1),
            periodic_announce_to_down_members: periodic(Duration::from_secs(2), 3),
            periodic_gossip: periodic(Duration::from_millis(100), 3),
        }
    }
}

/// Longest datagram sent; fits an Ethernet frame with room for tunnels.
pub const DATAGRAM_BYTES_MAX: usize = 1_400;
/// The part of a packet before foca's: whether we suspect the receiver, and which incarnation.
pub(super) const HINT_BYTES_MAX: usize = 3;
