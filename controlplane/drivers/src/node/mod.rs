//! This node: its realms, its data plane, and the routes and snapshots the data plane is sent. Sans-IO.
//!
//! ```text
//! Frame ─▶ uplink session ─▶ registry ─┐
//! realm put, removed ─▶ catalog ─────┼▶ publisher ─▶ Send | Build ─▶ Built
//! other nodes' routes ─▶ remote ─────┘
//! ```
//! Invariants: one data plane is linked at a time, and others are refused; claims survive a broken uplink and
//! end only when a data plane of another epoch is linked; `Welcome` is the first frame sent.

pub mod liveness;
mod remote_updates;
pub mod restart_policy;

use crate::node::liveness::Liveness;
use crate::node::remote_updates::RemoteUpdates;
use base::ids::{BootEpoch, Match, NodeId, RealmId, SHARDS_MAX, ShardId, SnapshotVersion};
use cluster::routes::publisher::{Policy, Publish, Publisher};
use cluster::routes::registry::{LocalChange, Registry};
use cluster::routes::remote::Remote;
use cluster::routes::snapshot::SnapshotInput;
use model::config::{Config, RealmConfig};
use model::roles::Roles;
use model::snapshot::Source;
pub use model::uplink::UplinkId;
use model::uplink::{
    Down, LINK_PROTOCOL, LINK_PROTOCOL_MIN, Peer, RESTART_UPLINK, RouteChange, UPGRADE_ADVICE, Up,
    agreed_protocol,
};
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use store::catalog::{Catalog, RealmError, Taken};
use store::record::Object;
use tracing::{debug, error, info, warn};

#[derive(Debug)]
pub struct LocalNode {
    pid: u32,
    roles: Roles,
    catalog: Catalog,
    registry: Registry,
    remote: Remote,
    publisher: Publisher,
    updates: RemoteUpdates,
    /// `cluster.failure_domain`.
    domain: String,
    data_plane: Option<DataPlane>,
    draining: bool,
    /// The data planes that this node's data plane is connected to, if they changed. To be taken after each
    /// event.
    pub reached: Option<Vec<(NodeId, BootEpoch)>>,
    /// The last number that the data plane has confirmed, to be taken after each event.
    pub confirmed: Option<u64>,
    counts: Counts,
    outputs: VecDeque<Output>,
}

/// The linked data plane.
#[derive(Clone, Debug)]
pub struct DataPlane {
    pub uplink: UplinkId,
    /// The agreed protocol version.
    pub protocol: u32,
    pub epoch: BootEpoch,
    pub pid: u32,
    pub shards: u8,
    pub version: String,
    /// (transport name, address), as bound.
    pub listeners: Vec<(String, String)>,
    /// It announced that it is leaving.
    pub draining: bool,
    /// The last measurement of each shard.
    pub stats: Vec<Option<Stats>>,
    pub liveness: Liveness,
    /// The data planes each shard is connected to; none: not reported yet.
    reached: Vec<Option<Vec<(NodeId, BootEpoch)>>>,
    pub linked_at: Instant,
    /// [`Output::Serving`] was sent.
    announced: bool,
}

/// Counters and gauges of a shard in the order of [`model::metrics`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stats {
    pub cpu: u32,
    pub counters: Vec<u64>,
    pub gauges: Vec<u64>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// Queue a frame for the data plane.
    Send { uplink: UplinkId, frame: Down },
    /// Flush the queue, then close.
    Close { uplink: UplinkId },
    /// Build the snapshot on another thread, send it, and report with [`LocalNode::built`].
    Build { uplink: UplinkId, version: SnapshotVersion, input: Box<SnapshotInput> },
    /// All shards use the realm changes up to this number.
    RealmsTaken { realm_seq: u64 },
    /// The data plane has begun to serve.
    Serving,
    /// The shard has sent its complete claims.
    Resynced { shard: ShardId },
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    pub frames: u64,
    /// Links refused, and links closed because of an impossible frame.
    pub links_refused: u64,
    pub violations: u64,
}

/// Why the node is not ready to serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unready {
    #[error("no data plane is linked")]
    NoDataPlane,
    #[error("the data plane has not taken a snapshot yet")]
    NoSnapshot,
    #[error("the data plane has not said where it listens yet")]
    NotListening,
    #[error("the node is draining")]
    Draining,
    #[error("the data plane stands still")]
    DataPlaneStalled,
    #[error("shard {} of the data plane stands still", .0.0)]
    ShardStalled(ShardId),
}

impl LocalNode {
    /// Snapshot versions up to `version_last` are not used again.
    pub fn new(pid: u32, catalog: Catalog, policy: Policy, version_last: SnapshotVersion) -> Self {
        Self {
            pid,
            roles: Roles::ALL,
            catalog,
            registry: Registry::default(),
            remote: Remote::default(),
            publisher: Publisher::new(policy, version_last),
            updates: RemoteUpdates::new(),
            domain: String::new(),
            data_plane: None,
            draining: false,
            reached: None,
            confirmed: None,
            counts: Counts::default(),
            outputs: VecDeque::new(),
        }
    }

    #[must_use]
    pub fn in_domain(self, domain: &str) -> Self {
        Self { domain: domain.to_owned(), ..self }
    }

    /// Tells the data plane which members share this node's failure domain. An empty one is shared with none.
    pub fn follow_domain(&mut self, members: &[cluster::swim::Member]) {
        let identities = members.iter().map(|member| &member.identity);
        let near = identities.filter(|it| !self.domain.is_empty() && it.about.domain == self.domain);
        self.updates.set_domain(near.map(|it| it.id()).take(base::ids::NODES_MAX).collect());
    }

    /// If the roles need no data plane, the node is ready without one, and drains any that links.
    #[must_use]
    pub fn with_roles(self, roles: Roles) -> Self {
        Self { roles, ..self }
    }

    pub fn roles(&self) -> Roles {
        self.roles
    }

    /// Handles a frame.
    pub fn frame(&mut self, now: Instant, uplink: UplinkId, frame: Up) {
        self.counts.frames += 1;
        if self.uplink() == Some(uplink) {
            if let Err(reason) = self.on_frame(now, frame) {
                self.violation(uplink, reason);
            }
            return;
        }
        let Up::Hello { protocol, epoch, pid, shards, version } = frame else {
            return self.violation(uplink, "the first frame was not a hello".into());
        };
        let Some(protocol) = agreed_protocol(protocol) else {
            let reason = format!(
                "the data plane speaks uplink protocol {protocol}, this control plane speaks \
                 {LINK_PROTOCOL_MIN} to {LINK_PROTOCOL}; {UPGRADE_ADVICE}"
            );
            return self.refuse(uplink, reason);
        };
        if let Some(first) = &self.data_plane {
            let reason = format!("a data plane is linked already (pid {})", first.pid);
            return self.refuse(uplink, reason);
        }
        let count = usize::from(shards).min(SHARDS_MAX);
        let data = DataPlane {
            uplink,
            protocol,
            epoch,
            pid,
            shards,
            version: version.chars().take(VERSION_CHARS_MAX).collect(),
            listeners: Vec::new(),
            draining: false,
            stats: vec![None; count],
            liveness: Liveness::new(count),
            reached: vec![None; count],
            linked_at: now,
            announced: false,
        };
        self.hello(now, uplink, data);
    }

    /// Closes an uplink because of an invalid packet.
    pub fn violation(&mut self, uplink: UplinkId, reason: String) {
        self.counts.violations += 1;
        error!(uplink = uplink.0, reason, "closed an uplink");
        self.outputs.push_back(Output::Close { uplink });
        self.closed(uplink);
    }

    /// The uplink is closed. Claims are kept.
    pub fn closed(&mut self, uplink: UplinkId) {
        if let Some(data) = self.data_plane.take_if(|data| data.uplink == uplink) {
            self.publisher.receiver_lost();
            self.remote.stop();
            self.updates.stop();
            self.registry.note_local(LocalChange::Lost);
            match data.draining {
                true => info!(pid = data.pid, "the data plane has left"),
                false => warn!(pid = data.pid, "the uplink to the data plane is gone"),
            }
        }
    }

    /// The snapshot of [`Output::Build`] was queued; none: building it failed.
    pub fn built(&mut self, now: Instant, version: SnapshotVersion, build_time: Option<Duration>) {
        match build_time {
            Some(build_time) => self.publisher.sent(now, version, build_time),
            None => self.publisher.failed(now, version),
        }
    }

    /// Puts a realm that the catalog accepts and the store holds.
    pub fn realm_put(&mut self, now: Instant, config: RealmConfig) {
        let realm = self.catalog.put(config);
        self.publisher.realm_changed(now, realm.id, Some(realm));
    }

    pub fn realm_remove(&mut self, now: Instant, name: &str) {
        if let Some(id) = self.catalog.remove(name) {
            self.publisher.realm_changed(now, id, None);
        }
    }

    /// Applies a reloaded configuration. `stored`: realms of the store that the old one may have hidden.
    ///
    /// # Errors
    /// The configuration has an invalid realm; nothing was changed.
    pub fn configure(&mut self, now: Instant, config: &Config, stored: &[Object]) -> Result<(), RealmError> {
        let changes = self.catalog.configure(&config.realms, config.limits.realms_max, stored)?;
        self.publisher.policy = Policy::of(config);
        for change in changes {
            match change {
                Taken::Put(realm) => _ = self.publisher.realm_changed(now, realm.id, Some(realm)),
                Taken::Removed(id) => _ = self.publisher.realm_changed(now, id, None),
                Taken::Nothing => {}
            }
        }
        Ok(())
    }

    /// Takes changed routes of other nodes. They are sent immediately, and are part of the next snapshot.
    pub fn remote_routes(&mut self, now: Instant, changes: Vec<RouteChange>) {
        let changed = changes.into_iter().map(|change| u64::from(self.remote.change(change))).sum();
        self.publisher.routes_changed(now, changed, self.registry.is_settled());
        self.publisher.behind |= self.remote.is_withheld();
    }

    /// All nodes that may be sent to, in place of those before. A route to a node that is not among them has
    /// no effect, so a node is taken off before its routes are reset, and put on once its routes are there.
    pub fn peers(&mut self, peers: Vec<Peer>) {
        self.updates.set_peers(peers);
    }

    /// Nodes that are down, in place of those before. The data plane connects to them to find out whether
    /// theirs live.
    pub fn watch(&mut self, peers: Vec<Peer>) {
        self.updates.set_watched(peers);
    }

    /// Another node's registration takes precedence over this one, whose callee is notified.
    pub fn revoke(&mut self, realm: RealmId, policy: Match, uri: String) {
        if self.data_plane.is_some() {
            self.updates.revoke(realm, policy, uri);
        }
    }

    /// While `hold` is true the data plane gets no snapshot, delta or routes of other nodes, which are
    /// not complete: a new data plane does not serve yet, a running one keeps its last snapshot.
    pub fn hold(&mut self, hold: bool) {
        self.publisher.held = hold;
    }

    /// Changes of this node's routes for other nodes, in order. Call it after each event.
    pub fn take_local(&mut self) -> Vec<LocalChange> {
        self.registry.take_local()
    }

    /// Sets the free space of the uplink's queue, in frames.
    pub fn set_uplink_room(&mut self, frames: usize) {
        self.updates.room = frames;
    }

    /// Reserves space for a low-priority frame, which must follow; none: the queue is too full.
    pub fn spare_room(&mut self) -> Option<UplinkId> {
        let uplink = self.uplink()?;
        self.updates.take_room().then_some(uplink)
    }

    /// Drains the data plane. False: none is linked.
    pub fn drain(&mut self) -> bool {
        self.draining = true;
        let frame = self.uplink().map(|uplink| Output::Send { uplink, frame: Down::Drain });
        frame.map(|frame| self.outputs.push_back(frame)).is_some()
    }

    /// Drains the data plane so that another one replaces it. Returns its epoch; none: none is linked.
    pub fn replace_data_plane(&mut self) -> Option<BootEpoch> {
        let data = self.data_plane.as_ref()?;
        let frame = if data.protocol >= RESTART_UPLINK { Down::Restart } else { Down::Drain };
        self.outputs.push_back(Output::Send { uplink: data.uplink, frame });
        Some(data.epoch)
    }

    /// The next thing to do. `wall_us`: the wall clock in microseconds since 1970.
    pub fn poll(&mut self, now: Instant, wall_us: u64) -> Option<Output> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        let uplink = self.uplink()?;
        if let Some(frame) = self.updates.next(now, &mut self.remote, self.publisher.held) {
            return Some(Output::Send { uplink, frame });
        }
        Some(match self.publisher.poll(now, wall_us)? {
            Publish::Delta(delta) => Output::Send { uplink, frame: Down::Delta(delta) },
            Publish::Full { version } => {
                Output::Build { uplink, version, input: Box::new(self.snapshot_input(version)) }
            }
        })
    }

    /// When [`LocalNode::poll`] and [`LocalNode::timeout`] must be called at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        let liveness = self.data_plane.as_ref().and_then(|data| data.liveness.look_at);
        [self.publisher.deadline(), self.updates.retry_at(), liveness].into_iter().flatten().min()
    }

    /// True when the data plane has just stalled.
    pub fn timeout(&mut self, now: Instant) -> bool {
        let Some(data) = self.data_plane.as_mut() else { return false };
        let fell = data.liveness.look(now);
        if fell {
            let shards: Vec<_> = data.liveness.stalled.iter().map(|shard| shard.0).collect();
            error!(pid = data.pid, ?shards, "the data plane stands still: these shards do not report");
        }
        fell
    }

    pub fn ready(&self) -> Result<(), Unready> {
        let Some(data) = &self.data_plane else {
            return if self.roles.has_data_plane() { Err(Unready::NoDataPlane) } else { Ok(()) };
        };
        if self.draining || data.draining {
            return Err(Unready::Draining);
        }
        self.publisher.taken_version().ok_or(Unready::NoSnapshot)?;
        if data.listeners.is_empty() {
            return Err(Unready::NotListening);
        }
        let still = data.liveness.stalled;
        match still.iter().next() {
            None => Ok(()),
            Some(_) if still.len() == data.stats.len() => Err(Unready::DataPlaneStalled),
            Some(shard) => Err(Unready::ShardStalled(shard)),
        }
    }

    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    pub fn data_plane(&self) -> Option<&DataPlane> {
        self.data_plane.as_ref()
    }

    /// The uplink of the linked data plane.
    pub fn uplink(&self) -> Option<UplinkId> {
        self.data_plane.as_ref().map(|data| data.uplink)
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Counts a frame that is handled elsewhere.
    pub fn count_frame(&mut self) {
        self.counts.frames += 1;
    }

    fn hello(&mut self, now: Instant, uplink: UplinkId, data: DataPlane) {
        let known = match self.registry.begin(data.epoch, data.shards.into()) {
            Ok(new) => !new,
            Err(error) => return self.violation(uplink, error.to_string()),
        };
        let frame = Down::Welcome { protocol: data.protocol, pid: self.pid };
        self.outputs.push_back(Output::Send { uplink, frame });
        let epoch = format!("{:016x}", data.epoch.0);
        info!(pid = data.pid, epoch, claims_known = known, "data plane linked");
        if !self.roles.has_data_plane() {
            warn!(pid = data.pid, roles = %self.roles, "these roles need no data plane, so it is drained");
            self.draining = true;
        }
        if self.draining {
            self.outputs.push_back(Output::Send { uplink, frame: Down::Drain });
        }
        self.registry.note_local(LocalChange::Linked { epoch: data.epoch, known });
        self.updates.restart(data.protocol);
        self.data_plane = Some(data);
        self.remote.stop();
        self.publisher.receiver_new(now);
        self.publisher.routes_changed(now, 0, self.registry.is_settled());
    }

    /// Handles a frame of the linked data plane; the error says why it is invalid.
    fn on_frame(&mut self, now: Instant, frame: Up) -> Result<(), String> {
        self.hear(now, &frame);
        let changes = match frame {
            Up::Claims { shard, first_seq, claims } => self.registry.claims(shard, first_seq, claims),
            Up::ClaimsReset { shard } => self.registry.reset(shard).map(|()| 0),
            Up::ClaimsPart { shard, claims } => self.registry.part(shard, claims),
            Up::ClaimsEnd { shard, seq } => {
                debug!(shard = shard.0, seq, "claims are whole");
                self.outputs.push_back(Output::Resynced { shard });
                self.registry.end(shard, seq)
            }
            frame => return self.on_notice(now, frame),
        };
        let changes = changes.map_err(|error| error.to_string())?;
        self.publisher.routes_changed(now, changes, self.registry.is_settled());
        Ok(())
    }

    /// Any frame proves that its shard runs, because reports may be queued behind many claims.
    fn hear(&mut self, now: Instant, frame: &Up) {
        let (Some(data), Some(shard)) = (&mut self.data_plane, speaker(frame)) else { return };
        let stood = !data.liveness.stalled.is_empty();
        data.liveness.heard(now, shard, matches!(frame, Up::Stats { .. }));
        if stood && data.liveness.stalled.is_empty() {
            warn!(pid = data.pid, "the data plane runs again");
        }
    }

    /// As [`LocalNode::on_frame`], for the frames that are not claims.
    fn on_notice(&mut self, now: Instant, frame: Up) -> Result<(), String> {
        let Some(data) = &mut self.data_plane else { return Ok(()) };
        match frame {
            Up::Stats { shard, cpu, counters, gauges } => {
                let stats = data.stats.get_mut(shard.index()).ok_or("measurement of no shard")?;
                *stats = Some(Stats { cpu, counters, gauges });
            }
            Up::Taken { version } => {
                if let Some(realm_seq) = self.publisher.taken(now, version) {
                    self.outputs.push_back(Output::RealmsTaken { realm_seq });
                }
                self.announce();
            }
            Up::Refused { version, reason } => {
                self.publisher.refused(now, version);
                error!(version = version.0, reason, "the data plane refused a snapshot");
            }
            Up::Listening { listeners } => {
                if listeners.len() > LISTENERS_MAX {
                    return Err(format!("{} listeners, allowed: {LISTENERS_MAX}", listeners.len()));
                }
                data.listeners = listeners;
                self.announce();
            }
            Up::Draining => {
                data.draining = true;
                info!(pid = data.pid, "the data plane is draining");
            }
            Up::Reached { shard, nodes } => {
                *data.reached.get_mut(shard.index()).ok_or("connections of no shard")? = Some(nodes);
                // Until all shards have reported, the list may lack nodes.
                if data.reached.iter().all(Option::is_some) {
                    let mut all: Vec<_> = data.reached.iter().flatten().flatten().copied().collect();
                    all.sort_unstable();
                    all.dedup();
                    self.reached = Some(all);
                }
            }
            Up::Confirmed { number } => self.confirmed = Some(number),
            Up::Hello { .. } => return Err("a second hello".into()),
            // `on_frame` takes claims, the driver packets of the inbox, and the decoder requests and replies.
            _ => {}
        }
        Ok(())
    }

    fn announce(&mut self) {
        if self.ready().is_ok()
            && let Some(data) = &mut self.data_plane
            && !data.announced
        {
            data.announced = true;
            self.outputs.push_back(Output::Serving);
        }
    }

    fn refuse(&mut self, uplink: UplinkId, reason: String) {
        self.counts.links_refused += 1;
        warn!(uplink = uplink.0, reason, "refused an uplink");
        self.outputs.push_back(Output::Send { uplink, frame: Down::Refuse { reason } });
        self.outputs.push_back(Output::Close { uplink });
    }

    fn snapshot_input(&mut self, version: SnapshotVersion) -> SnapshotInput {
        let remote = self.remote.share();
        let head = Source {
            version,
            epoch: self.registry.epoch().unwrap_or_default(),
            claims_folded: self.registry.claims_folded(),
            nodes_folded: remote.folded,
            realms: self.catalog.realms(),
            routes: Vec::new(),
            shares: Vec::new(),
        };
        SnapshotInput { head, local: self.registry.share(), remote }
    }
}

/// The shard that sent a frame, if any.
fn speaker(frame: &Up) -> Option<ShardId> {
    match frame {
        Up::Claims { shard, .. }
        | Up::ClaimsReset { shard }
        | Up::ClaimsPart { shard, .. }
        | Up::ClaimsEnd { shard, .. }
        | Up::Stats { shard, .. }
        | Up::Reached { shard, .. } => Some(*shard),
        _ => None,
    }
}

/// Most listeners a data plane may name.
const LISTENERS_MAX: usize = 256;
/// How much of a data plane's version is kept.
const VERSION_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests;
