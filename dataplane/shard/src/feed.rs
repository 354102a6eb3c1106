//! Messages between the shards and the uplink thread, sent over bounded channels.

use crate::config::Renewal;
use apispec::Table;
use auth::values::UserChanges;
use base::ids::{Match, NodeId, RealmId};
use model::security::ban::Bans;
use model::security::order::Order;
use model::security::token::KeyName;
use model::security::{Policy, RealmLimits, RealmSecurity, WampOptions};
use model::snapshot::Delta;
use model::uplink::{Answer, Peer, ReplyTo, RetainedTopic, RouteChange, UplinkId};
pub use router::uplink::{FeedUp, SharedSnapshot};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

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
    /// All other nodes in this node's failure domain.
    Domain(Arc<[NodeId]>),
    /// Numbered changes to the routes of other nodes.
    Routes {
        first_seq: u64,
        changes: Arc<[RouteChange]>,
    },
    /// Removes all routes of `node`; this is change `seq`.
    Unroute {
        seq: u64,
        node: NodeId,
    },
    /// This node's callee loses the registration to another node's.
    Revoke {
        realm: RealmId,
        policy: Match,
        uri: Arc<str>,
    },
    /// Topics with their retained events.
    Retained(Arc<[RetainedTopic]>),
    /// A new uplink replaces any earlier one: report all claims again. Route changes are numbered from the
    /// start, and the first snapshot replaces all earlier routes.
    Linked(UplinkId),
    /// The uplink is lost, and all pending requests with it.
    LinkLost,
    /// The permissions of a realm.
    Policy(Arc<RealmPolicy>),
    Bans(Arc<BanUpdate>),
    /// Replaces the routes of the API gateway.
    Apis(Arc<Table>),
    /// Answer with [`FeedUp::Confirmed`]: all that came before holds.
    Confirm(ReplyTo),
    /// Answers to this shard's requests.
    Answers(Vec<Answer>),
    /// The control plane calls a procedure of the meta API.
    Order(ReplyTo, Box<Order>),
    /// A packet from the persistent MQTT sessions.
    Inbox(Vec<u8>),
    /// The answer to a client that is logging in.
    Login(Box<auth::values::Answer>),
    /// Users whose sessions must end or have other groups.
    Users(Arc<UserChanges>),
    /// The configuration was reloaded.
    Renewal(Arc<Renewal>),
    /// Report metrics.
    Stats,
    /// The node is about to stop, but serves as usual.
    Stopping,
    /// Accept no more clients, and end a session in each `interval`. Answer with [`FeedUp::Shed`].
    /// Callees and holders of locks stay until this comes a second time.
    Shed {
        interval: Duration,
    },
    /// Send GOODBYE to all sessions. The shard has drained when its last connection is closed.
    Drain,
}

/// Replaces the bans of all realms.
#[derive(Default, Debug)]
pub struct BanUpdate {
    pub bans: Bans,
    /// The realms with new bans.
    pub realms: BTreeSet<RealmId>,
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
    pub wamp: WampOptions,
}

impl RealmPolicy {
    pub fn of(security: &RealmSecurity) -> Self {
        let policy = security.is_enabled.then(|| Policy::new(Arc::new(security.clone())));
        let (realm, issuer_keys) = (RealmId::of(&security.realm), KeyName::all(&security.keys));
        let wamp = security.wamp.clone();
        Self { realm, needs_login: true, policy, limits: security.limits, issuer_keys, wamp }
    }

    /// That of a realm without users and rules.
    pub fn none(realm: RealmId) -> Self {
        let (limits, wamp) = Default::default();
        Self { realm, needs_login: false, policy: None, limits, issuer_keys: vec![], wamp }
    }
}
