//! One running control plane, with a data plane that only has a relay address.

use base::ids::{BootEpoch, NodeId};
use cluster::routes::claims::About;
use cluster::swim::identity::{self, Identity};
use cluster::swim::seal::Keyring;
use cluster::swim::{self, PROTOCOL, Swim};
use cluster::{Coordinator, Settings};
use model::config::Config;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;
use store::db::memory::Memory;
use store::db::worker::Worker;
use store::db::{self, Sources};
use uuid::Uuid;

pub struct Node {
    pub id: NodeId,
    pub epoch: u64,
    pub swim: Swim,
    pub coordinator: Coordinator,
    pub worker: Worker,
    /// Its next timer in the queue of events.
    pub wake_at: Option<Instant>,
    /// The coordinator's deadline.
    due: Option<Instant>,
    is_changed: bool,
    /// The nodes that it takes for alive, and those that it has links to.
    pub alive: BTreeSet<usize>,
    pub linked: BTreeSet<usize>,
    /// The number of nodes that its data plane may send to.
    pub peers: usize,
}

impl Node {
    /// `epoch` also seeds all random choices.
    pub fn start(now: Instant, at: usize, epoch: u64, disk: &Memory, wall_ms: Arc<AtomicU64>) -> Self {
        let (config, mut rng) = (Config::default(), fastrand::Rng::with_seed(epoch));
        let sources = Sources {
            wall_ms: Box::new(move || wall_ms.load(Relaxed)),
            random: Box::new(move || rng.u64(..)),
        };
        let opened =
            Worker::open(Box::new(disk.clone()), &db::Settings::of(&config), sources, Arc::default());
        let (worker, _) = opened.expect("a store in memory");
        let (id, keys) = (NodeId(worker.actor().node), config.cluster);
        let about = identity::About { protocol: PROTOCOL, version: "0.2.0".into(), ..Default::default() };
        let unknown = Identity::unknown_at(address(at));
        let membership = swim::Settings {
            identity: Identity { node: Uuid::from_bytes(id.0), epoch, about: Arc::new(about), ..unknown },
            env: keys.env.clone(),
            keys: Keyring::parse(&"01".repeat(32)).expect("a key"),
            nonce: u128::from(epoch).to_le_bytes(),
            seed: epoch,
            seeds: (0..3).map(address).collect(),
            probe_interval: keys.probe_interval,
            probe_timeout: keys.probe_timeout,
            suspicion: keys.suspicion,
            forget_after: keys.forget_after,
        };
        let settings = Settings {
            node: id,
            epoch,
            env: keys.env,
            clustered: true,
            join_wait: keys.join_wait,
            lazy_tick: keys.lazy_tick_period,
            edge_tick: keys.exchange_tick_period,
            aae: config.aae,
            seed: epoch,
        };
        let mut coordinator = Coordinator::new(now, settings);
        coordinator.data_plane(now, BootEpoch(epoch), About { relay: address(at).to_string(), shards: 1 });
        coordinator.claims_complete(now);
        let (swim, [alive, linked]) = (Swim::new(now, membership), Default::default());
        Self {
            id,
            epoch,
            swim,
            coordinator,
            worker,
            wake_at: None,
            due: None,
            is_changed: true,
            alive,
            linked,
            peers: 0,
        }
    }

    pub fn timeout(&mut self, now: Instant) {
        if self.swim.deadline().is_some_and(|at| at <= now) {
            self.swim.timeout(now);
        }
        if self.due.is_some_and(|at| at <= now) {
            self.coordinator().timeout(now);
        }
    }

    /// For changes, after which its deadline is looked up again.
    pub fn coordinator(&mut self) -> &mut Coordinator {
        self.is_changed = true;
        &mut self.coordinator
    }

    pub fn deadline(&mut self) -> Option<Instant> {
        if std::mem::take(&mut self.is_changed) {
            self.due = self.coordinator.deadline();
        }
        self.swim.deadline().into_iter().chain(self.due).min()
    }
}

/// The port names the node.
pub fn address(at: usize) -> SocketAddr {
    (Ipv4Addr::new(10, 0, 0, 1), at as u16 + 1).into()
}

pub fn place(address: SocketAddr) -> usize {
    usize::from(address.port()) - 1
}
