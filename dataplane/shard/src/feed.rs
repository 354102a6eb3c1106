//! Messages between the shards and the uplink thread, sent over bounded channels.

use crate::config::Renewal;
use apispec::Table;
use auth::values::{Answer, UserChanges};
use base::ids::{Match, NodeId, RealmId};
use model::security::order::{Order, Reply};
use model::security::token::KeyName;
use model::security::{Policy, RealmLimits, RealmSecurity};
use model::snapshot::Delta;
use model::uplink::{Peer, RetainedTopic, RouteChange};
pub use router::uplink::{Coordinated, FeedUp, InboxNews, SharedSnapshot};
use std::sync::Arc;

/// From the uplink thread to a shard.
#[derive(Clone, Debug)]
pub enum FeedDown {
    /// Replaces the routes of the node.
    Snapshot(SharedSnapshot),
    /// Changes the latest snapshot.
    Delta(Arc<Delta>),
    /// All nodes that shards may send to.
    Peers(Arc<[Peer]>),
    /// All nodes that are down. Shards connect to them because their data planes may still run.
    Watch(Arc<[Peer]>),
    /// Numbered changes to the routes of other nodes.
    Routes { first_seq: u64, changes: Arc<[RouteChange]> },
    /// Removes all routes of `node`; this is change `seq`.
    Unroute { seq: u64, node: NodeId },
    /// This node's callee loses the registration to another node's.
    Revoke { realm: RealmId, policy: Match, uri: Arc<str> },
    /// Topics with their retained events.
    Retained(Arc<[RetainedTopic]>),
    /// The result of [`FeedUp::Retain`] requests, sent to the shard that made them: either their events are
    /// stored and would survive a power cut, or `refusal` is the reason why not.
    Stored { numbers: Arc<[u64]>, refusal: Option<Arc<str>> },
    /// The uplink was connected again: report all claims again. Route changes are numbered from the start,
    /// and the first snapshot replaces all earlier routes.
    Resync,
    /// The permissions of a realm.
    Policy(Arc<RealmPolicy>),
    /// Replaces the routes of the API gateway.
    Apis(Arc<Table>),
    /// Answer with [`FeedUp::Confirmed`]: all that came before holds.
    Confirm { number: u64 },
    /// The answer to [`FeedUp::Order`], for the shard that sent it.
    Answer { number: u64, reply: Arc<Reply> },
    /// The control plane calls a procedure of the meta API: answer with [`FeedUp::Told`].
    Ask { number: u64, order: Arc<Order> },
    /// Concerns names, locks, groups and stores.
    Coordination(Coordinated),
    /// Concerns persistent MQTT sessions.
    Inbox(InboxNews),
    /// The answer to a client that is logging in.
    Login(Box<Answer>),
    /// Users whose sessions must end or have other groups.
    Users(Arc<UserChanges>),
    /// The configuration was reloaded.
    Renewal(Arc<Renewal>),
    /// Report metrics.
    Stats,
    /// Send GOODBYE to all sessions. The shard has drained when its last connection is closed.
    Drain,
}

/// The rules of a realm for all shards.
#[derive(Clone, Debug)]
pub struct RealmPolicy {
    pub realm: RealmId,
    /// Clients log in. False: the realm has no users or rules, and its settings alone decide who may join.
    pub needs_login: bool,
    /// None: whoever has joined may do everything.
    pub policy: Option<Policy>,
    pub limits: RealmLimits,
    pub issuer_keys: Vec<KeyName>,
}

impl RealmPolicy {
    pub fn of(security: &RealmSecurity) -> Self {
        let policy = security.is_enabled.then(|| Policy::new(Arc::new(security.clone())));
        Self {
            realm: RealmId::of(&security.realm),
            needs_login: true,
            policy,
            limits: security.limits,
            issuer_keys: KeyName::all(&security.keys),
        }
    }

    /// That of a realm without users and rules.
    pub fn none(realm: RealmId) -> Self {
        Self {
            realm,
            needs_login: false,
            policy: None,
            limits: RealmLimits::default(),
            issuer_keys: Vec::new(),
        }
    }
}
