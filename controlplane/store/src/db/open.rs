//! Opens a store: reads its identity and checks its records.

use crate::conflict;
use crate::db::engine::{Engine, EngineError, LaterVersion, Place, Row, Write};
use crate::db::identity::{Identity, next_epoch};
use crate::db::stats::Stats;
use crate::db::sums;
use crate::db::tombstones::Tombstones;
use crate::dvvset::Actor;
use crate::hlc::Hlc;
use crate::record::{Object, place};
use crate::replica::hashtree::{HashTree, TreeKey, bucket_of};
use crate::replica::horizon::{Horizon, Pace};
use base::binary::RecordError;
use base::ids::NodeId;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use tracing::error;

/// The contents of a store when it was opened.
#[derive(Default, Debug)]
pub struct Loaded {
    pub objects: Vec<Object>,
    /// Why each damaged record is not served.
    pub corrupt: Vec<String>,
    /// Snapshot versions up to this one may have been used.
    pub versions_reserved: u64,
}

/// Clock and random numbers of a worker.
pub struct Sources {
    /// Milliseconds since 1970.
    pub wall_ms: Box<dyn Fn() -> u64 + Send>,
    /// Random numbers, for node ids and epochs.
    pub random: Box<dyn FnMut() -> u64 + Send>,
}

pub struct Scan {
    pub objects: Vec<Object>,
    pub corrupt: Vec<String>,
    /// The greatest stamp.
    pub hlc: Hlc,
    pub tree: HashTree,
    pub tombstones: Tombstones,
    /// Objects with values that compete.
    pub siblings: BTreeMap<Place, u64>,
}

/// Reads the identity and the collection horizon, and begins a new epoch. A store cannot tell whether it is a
/// restored copy, and a copy would issue dots again that other nodes know. The epoch is stored with the first
/// write under it.
pub fn identify(
    engine: &mut dyn Engine,
    pace: Pace,
    sources: &mut Sources,
    stats: &Stats,
) -> Result<(Identity, Horizon), EngineError> {
    let known = match engine.meta(Row::Identity)?.map(|bytes| Identity::decode(&bytes)) {
        None => None,
        Some(Ok(known)) => Some(known),
        // Its checksum is right.
        Some(Err(RecordError::Version)) => return Err(EngineError::Broken(LaterVersion.into())),
        Some(Err(reason)) => {
            error!(%reason, "the store's identity is damaged; the node gets a new one");
            stats.corrupt.fetch_add(1, Relaxed);
            None
        }
    };
    let mut epoch = |last| next_epoch(last, (sources.wall_ms)(), (sources.random)());
    let identity = match known {
        Some(known) => {
            let actor = Actor { epoch: epoch(known.actor.epoch), ..known.actor };
            Identity { actor, ..known }
        }
        None => {
            let epoch = epoch(0);
            let node = uuid::Uuid::from_u64_pair((sources.random)(), (sources.random)());
            let actor = Actor { node: node.into_bytes(), epoch };
            Identity { actor, versions_reserved: 0 }
        }
    };
    let mut horizon = horizon(engine, NodeId(identity.actor.node), pace)?;
    if known.is_none() {
        // Stored before any other node learns of this one.
        let mut writes = vec![Write::Meta { row: Row::Identity, bytes: identity.encode() }];
        writes.extend(horizon.row().map(|bytes| Write::Meta { row: Row::Horizon, bytes }));
        engine.commit(&writes)?;
        horizon.stored();
    }
    Ok((identity, horizon))
}

/// If the row is damaged, the node counts as one that had joined before.
fn horizon(engine: &dyn Engine, node: NodeId, pace: Pace) -> Result<Horizon, EngineError> {
    let row = engine.meta(Row::Horizon)?;
    Ok(Horizon::new(node, pace, row.as_deref()).unwrap_or_else(|reason| {
        error!(%reason, "the row of the collection horizon is damaged");
        Horizon::unknown(node, pace)
    }))
}

/// Reads and checks every record.
pub fn scan(
    engine: &dyn Engine,
    tree_key: &TreeKey,
    horizon: &Horizon,
    tombstones_max: usize,
    stats: &Stats,
) -> Result<Scan, EngineError> {
    let mut scan = Scan {
        objects: Vec::new(),
        corrupt: Vec::new(),
        hlc: Hlc::default(),
        tree: HashTree::default(),
        tombstones: Tombstones::new(tombstones_max),
        siblings: BTreeMap::new(),
    };
    engine.walk(&[], &mut |key, record| {
        match Object::decode(record) {
            Ok(object) if place(object.kind, &object.key) == key => {
                scan.hlc = scan.hlc.max(object.last());
                let place = place(object.kind, &object.key);
                if sums::counts(horizon.horizons(), &place, &object) {
                    scan.tree.add(bucket_of(&place), tree_key.hash(&place, record));
                }
                if let Some(stamp) = Tombstones::stamp(&object) {
                    scan.tombstones.add(place, stamp, object.kind);
                }
                if conflict::competes(&object) && scan.siblings.len() < SIBLINGS_WATCHED_MAX {
                    scan.siblings.insert(place, 0);
                }
                scan.objects.push(object);
            }
            other => {
                let place = base::hex::encode(key);
                let reason =
                    other.err().map_or("it is another object's".to_owned(), |error| error.to_string());
                error!(place, reason, "a damaged record is not served");
                stats.corrupt.fetch_add(1, Relaxed);
                scan.corrupt.push(reason);
            }
        }
        ControlFlow::Continue(())
    })?;
    Ok(scan)
}

/// Objects with values that compete which are settled by themselves; others wait for a write.
pub const SIBLINGS_WATCHED_MAX: usize = 4_096;
