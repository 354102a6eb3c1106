//! A data plane by script: what its shards claim, and what it believes of other nodes by what it was sent.

use base::ids::{BootEpoch, NodeId, RealmId, RouteKind, ShardId, SnapshotVersion};
use cluster::routes::claims::RouteKey;
use cluster::routes::snapshot::SnapshotInput;
use drivers::node::UplinkId;
use model::security::{RealmSecurity, SecurityChange, User};
use model::share::{Invoke, Share};
use model::uplink::{Claim, Decoder, Down, LINK_PROTOCOL, Peer, RetainedTopic, RouteChange, ToData, Up};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The routes that nodes claim, with the share of each shared procedure.
pub type Routes = BTreeMap<(NodeId, RouteKey), Option<Share>>;
/// The routes that the shards of one node claim.
pub type Claims = BTreeMap<RouteKey, Option<Share>>;

pub struct Data {
    pub epoch: BootEpoch,
    /// The node of the control plane that it was last linked to.
    pub node: Option<NodeId>,
    pub alive: bool,
    pub link: Option<UplinkId>,
    welcomed: bool,
    shards: Vec<Shard>,
    pub peers: Vec<Peer>,
    pub watched: Vec<Peer>,
    /// The data planes it is connected to, and whether the control plane knows.
    reached: Vec<(NodeId, BootEpoch)>,
    reach_told: bool,
    /// The routes of other nodes, as received.
    table: Routes,
    /// Changes that the snapshot in use does not have.
    overlay: VecDeque<(u64, Remote)>,
    /// Number of the next change; none: any, because the control plane is another one.
    next_seq: Option<u64>,
    version: SnapshotVersion,
    /// Retained events by topic. True: it was published here and has not come back yet.
    pub retained: BTreeMap<String, (Vec<u8>, bool)>,
    /// The permission rules as received, and their replacement until it is complete.
    pub rules: Rules,
    begun: Option<Rules>,
    decoder: Decoder,
}

#[derive(Clone, PartialEq, Default, Debug)]
pub struct Rules {
    pub realms: BTreeMap<String, RealmSecurity>,
    /// By realm and name.
    pub users: BTreeMap<(String, String), User>,
}

/// A numbered change.
#[derive(Clone)]
enum Remote {
    Route(RouteChange),
    Unroute(NodeId),
}

#[derive(Default)]
struct Shard {
    routes: Claims,
    seq: u64,
}

impl Data {
    pub fn new(epoch: u64, shards: usize) -> Self {
        Self {
            epoch: BootEpoch(epoch),
            node: None,
            alive: true,
            link: None,
            welcomed: false,
            shards: (0..shards).map(|_| Shard::default()).collect(),
            peers: vec![],
            watched: vec![],
            reached: vec![],
            reach_told: false,
            table: Routes::new(),
            overlay: VecDeque::new(),
            next_seq: None,
            version: SnapshotVersion(0),
            retained: BTreeMap::new(),
            rules: Rules::default(),
            begun: None,
            decoder: Decoder::default(),
        }
    }

    /// Everything its shards want.
    pub fn claims(&self) -> Claims {
        self.shards.iter().flat_map(|shard| shard.routes.clone()).collect()
    }

    /// Routes of nodes it may send to.
    pub fn effective(&self) -> Routes {
        let live: BTreeSet<NodeId> = self.peers.iter().map(|peer| peer.node).collect();
        self.table.clone().into_iter().filter(|((node, _), _)| live.contains(node)).collect()
    }

    /// Everything it was told, of dead nodes too.
    pub fn told(&self) -> &Routes {
        &self.table
    }

    pub fn hello(&mut self, link: UplinkId) -> Up {
        (self.link, self.welcomed) = (Some(link), false);
        Up::Hello {
            protocol: LINK_PROTOCOL,
            epoch: self.epoch,
            pid: 7,
            shards: self.shards.len() as u8,
            version: "sim".into(),
        }
    }

    /// It is connected to these data planes now: what is to be told.
    pub fn reach(&mut self, reached: Vec<(NodeId, BootEpoch)>) -> Vec<Up> {
        self.reach_told &= self.reached == reached;
        self.reached = reached;
        if !self.welcomed || std::mem::replace(&mut self.reach_told, true) {
            return vec![];
        }
        let shards = (0..self.shards.len() as u8).map(ShardId);
        shards.map(|shard| Up::Reached { shard, nodes: self.reached.clone() }).collect()
    }

    pub fn reaches(&self, peer: &Peer) -> bool {
        self.reached.contains(&(peer.node, peer.epoch))
    }

    pub fn unlinked(&mut self) {
        (self.link, self.welcomed) = (None, false);
    }

    /// A shard begins or ends to want something; the frame that tells, if there is a link.
    pub fn toggle(&mut self, shard: usize, key: RouteKey) -> Option<Up> {
        let at = shard % self.shards.len();
        let shard = &mut self.shards[at];
        let wanted = shard.routes.remove(&key).is_none();
        if wanted {
            shard.routes.insert(key.clone(), None);
        }
        self.claimed(at, claim(&key, wanted.then_some(None)))
    }

    /// One of the callees of a procedure that is shared comes or goes: what the home shard says of those
    /// there are. `forced`: it takes the place of all others.
    pub fn share(&mut self, key: &RouteKey, invoke: Invoke, forced: bool, leaves: bool) -> Option<Up> {
        let now = 1 + self.table.values().flatten().map(|share| share.last).max().unwrap_or(0);
        let held = self.shards[0].routes.get(key).copied().flatten();
        let now = held.map_or(now, |held| now.max(held.last + 1));
        let share = match held {
            Some(held) if leaves => Some(Share { callees: held.callees - 1, ..held }),
            Some(held) if !forced && held.invoke == invoke => {
                Some(Share { callees: held.callees + 1, last: now, ..held })
            }
            Some(_) if !forced => return None,
            None if leaves => return None,
            _ => Some(Share { invoke, forced, callees: 1, first: now, last: now }),
        };
        let share = share.filter(|share| share.callees > 0);
        match share {
            Some(share) => self.shards[0].routes.insert(key.clone(), Some(share)),
            None => self.shards[0].routes.remove(key),
        };
        self.claimed(0, claim(key, share.map(Some)))
    }

    fn claimed(&mut self, at: usize, claim: Claim) -> Option<Up> {
        let shard = &mut self.shards[at];
        shard.seq += 1;
        let frame = Up::Claims { shard: ShardId(at as u8), first_seq: shard.seq, claims: vec![claim] };
        self.welcomed.then_some(frame)
    }

    /// All shards cease to want it. Only one holds a procedure.
    pub fn drop_everywhere(&mut self, key: &RouteKey) -> Option<Up> {
        let at = self.shards.iter().position(|shard| shard.routes.contains_key(key))?;
        self.toggle(at, key.clone())
    }

    /// A client publishes an event that its topic retains.
    pub fn retain(&mut self, topic: &str, bytes: Vec<u8>) -> Option<Up> {
        self.retained.insert(topic.to_owned(), (bytes, true));
        self.welcomed.then(|| self.told_of(topic))
    }

    fn told_of(&self, topic: &str) -> Up {
        let bytes = self.retained[topic].0.clone();
        let topic = RetainedTopic { realm: RealmId::of("realm1"), topic: topic.to_owned(), age_ms: 0, bytes };
        Up::Retain { topic, ttl_ms: 0 }
    }

    /// Takes a frame and says what the data plane answers.
    pub fn take(&mut self, frame: Down) -> Result<Vec<Up>, String> {
        match frame {
            Down::Welcome { .. } => {
                (self.welcomed, self.reach_told) = (true, false);
                self.watched.clear();
                self.next_seq = None;
                self.overlay.clear();
                Ok(self.whole_set())
            }
            Down::Snapshot { .. } => Err("a snapshot comes as a input here".into()),
            Down::Delta(delta) => {
                if delta.follows != self.version {
                    return Err(format!("a delta after {:?} at {:?}", delta.follows, self.version));
                }
                self.version = delta.version;
                Ok(vec![Up::Taken { version: delta.version }])
            }
            Down::Peers { peers } => {
                self.peers = peers;
                Ok(vec![])
            }
            Down::Watch { peers } => {
                self.watched = peers;
                Ok(vec![])
            }
            Down::Routes { first_seq, changes } => {
                let changes = changes.into_iter().map(Remote::Route).collect();
                self.changes(first_seq, changes).map(|()| vec![])
            }
            Down::Unroute { seq, node } => self.changes(seq, vec![Remote::Unroute(node)]).map(|()| vec![]),
            Down::Revoke { policy, realm, uri } => {
                let lost = |key: &&RouteKey| {
                    key.kind == RouteKind::Procedure
                        && (key.realm, key.policy, &*key.uri) == (realm, policy, &*uri)
                };
                let found: Vec<(usize, RouteKey)> = self
                    .shards
                    .iter()
                    .enumerate()
                    .flat_map(|(at, shard)| shard.routes.keys().find(lost).map(|key| (at, key.clone())))
                    .collect();
                Ok(found.into_iter().filter_map(|(at, key)| self.toggle(at, key)).collect())
            }
            Down::Retained { topics } => {
                for RetainedTopic { topic, bytes, .. } in topics {
                    match bytes.is_empty() {
                        true => self.retained.remove(&topic),
                        false => self.retained.insert(topic, (bytes, false)),
                    };
                }
                Ok(vec![])
            }
            Down::Domain { .. } => Ok(vec![]),
            Down::Drain | Down::Restart | Down::Refuse { .. } => Err("nobody drains or refuses here".into()),
            Down::Stored { .. } => Err("nobody asked what is stored".into()),
            Down::Security { .. } => {
                if let Some(ToData::Security(change)) = self.decoder.down(frame).map_err(|error| error.0)? {
                    self.secure(change);
                }
                Ok(vec![])
            }
            Down::Confirm { number } => Ok(vec![Up::Confirmed { number }]),
            Down::Reply { .. } | Down::Order { .. } | Down::Batch { .. } | Down::Inbox { .. } => {
                Err("nobody gave an order".into())
            }
        }
    }

    /// Takes what it is told of users and rules.
    fn secure(&mut self, change: SecurityChange) {
        match change {
            SecurityChange::Begin => self.begun = Some(Rules::default()),
            SecurityChange::Api { .. } | SecurityChange::Bans { .. } => {}
            SecurityChange::End => self.rules = self.begun.take().unwrap_or_default(),
            SecurityChange::Realm(realm) => _ = self.told_rules().realms.insert(realm.realm.clone(), *realm),
            SecurityChange::Patch { realm, settings, rules } => {
                let told = self.told_rules().realms.entry(realm).or_default();
                let grants = model::security::rule::replaced(&told.grants, &rules);
                *told =
                    RealmSecurity { grants, ..settings.map_or_else(|| told.clone(), |settings| *settings) };
            }
            SecurityChange::RealmGone { realm } => _ = self.told_rules().realms.remove(&realm),
            SecurityChange::Users { realm, put, gone } => {
                let users = &mut self.told_rules().users;
                users.extend(put.into_iter().map(|user| ((realm.clone(), user.name.clone()), user)));
                gone.into_iter().for_each(|name| _ = users.remove(&(realm.clone(), name)));
            }
        }
    }

    fn told_rules(&mut self) -> &mut Rules {
        self.begun.as_mut().unwrap_or(&mut self.rules)
    }

    /// Takes a snapshot into use; it is an error if it is not newer, because its control plane knows which
    /// one is in use.
    pub fn snapshot(&mut self, version: SnapshotVersion, input: &SnapshotInput) -> Result<Up, String> {
        if version <= self.version {
            return Err(format!("snapshot {version:?} after {:?}", self.version));
        }
        self.version = version;
        let (rows, lists) = input.routes();
        let shares = input.shares().into_iter();
        let shares: BTreeMap<_, _> =
            shares.map(|said| ((said.node, said.realm, said.policy, said.uri), said.share)).collect();
        self.table = rows
            .iter()
            .flat_map(|row| {
                let key =
                    RouteKey { realm: row.realm, uri: row.uri.into(), kind: row.kind, policy: row.policy };
                let nodes = lists[row.list as usize].iter();
                let share = |node: NodeId| {
                    let of_procedure = row.kind == RouteKind::Procedure;
                    shares
                        .get(&(node, row.realm, row.policy, row.uri.into()))
                        .copied()
                        .filter(|_| of_procedure)
                };
                nodes.map(|node| ((*node, key.clone()), share(*node))).collect::<Vec<_>>()
            })
            .collect();
        let folded = input.head.nodes_folded;
        self.overlay.retain(|(seq, _)| *seq > folded);
        // The snapshot includes the withheld changes.
        self.next_seq = self.next_seq.map(|next| next.max(folded + 1));
        for at in 0..self.overlay.len() {
            let change = self.overlay[at].1.clone();
            self.apply(change);
        }
        Ok(Up::Taken { version })
    }

    fn changes(&mut self, first_seq: u64, changes: Vec<Remote>) -> Result<(), String> {
        if self.next_seq.is_some_and(|next| next != first_seq) {
            return Err(format!("changes from {first_seq}, expected {:?}", self.next_seq));
        }
        self.next_seq = Some(first_seq + changes.len() as u64);
        for (seq, change) in (first_seq..).zip(changes) {
            self.overlay.push_back((seq, change.clone()));
            self.apply(change);
        }
        Ok(())
    }

    fn apply(&mut self, change: Remote) {
        let change = match change {
            Remote::Route(change) => change,
            Remote::Unroute(gone) => return self.table.retain(|(node, _), _| *node != gone),
        };
        let RouteChange { node, realm, kind, policy, uri, wanted, share } = change;
        let route = (node, RouteKey { realm, uri: uri.into(), kind, policy });
        if wanted {
            self.table.insert(route, share);
        } else {
            self.table.remove(&route);
        }
    }

    /// As a data plane answers a welcome: where it listens, and all it claims.
    fn whole_set(&self) -> Vec<Up> {
        let listeners = vec![("relay".to_owned(), "10.0.0.1:18084".to_owned())];
        // A control plane whose clock or disk is behind must not start below it.
        let in_use = (self.version.0 > 0).then_some(Up::Taken { version: self.version });
        let mut frames = vec![Up::Listening { listeners }];
        frames.splice(0..0, in_use);
        for (at, shard) in self.shards.iter().enumerate() {
            let at = ShardId(at as u8);
            let claims = shard.routes.iter().map(|(key, share)| claim(key, Some(*share))).collect();
            frames.push(Up::ClaimsReset { shard: at });
            frames.push(Up::ClaimsPart { shard: at, claims });
            frames.push(Up::ClaimsEnd { shard: at, seq: shard.seq });
        }
        let unconfirmed = self.retained.iter().filter(|(_, (_, unconfirmed))| *unconfirmed);
        frames.extend(unconfirmed.map(|(topic, _)| self.told_of(topic)));
        frames
    }
}

/// `wanted`: and how callees share it.
fn claim(key: &RouteKey, wanted: Option<Option<Share>>) -> Claim {
    let RouteKey { realm, kind, policy, .. } = *key;
    let uri = key.uri.to_string();
    match wanted {
        Some(Some(share)) => Claim::Shared { realm, policy, uri, share },
        Some(None) => Claim::Routed { realm, kind, policy, uri },
        None => Claim::Unrouted { realm, kind, policy, uri },
    }
}
