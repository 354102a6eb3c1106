//! The broker: subscriptions, delivery of events, retained events and histories.

pub(crate) mod acks;
pub mod deposits;
mod gather;
pub(crate) mod history;
pub(crate) mod kept;
pub(crate) mod keys;
mod levels;
pub(crate) mod marks;
pub mod memberships;
mod pieces;
pub mod publish;
pub mod rechecks;
mod replay;
pub mod retained;
mod routing;
pub(crate) mod series;
pub mod shared;
mod spans;
mod storing;
pub mod subscribe;
pub(crate) mod system;

use crate::context::About;
use crate::env::slots::Slots;
use crate::env::{IdMap, ShardEnv};
use crate::mesh::Owner;
use crate::routes::Routes;
use crate::routes::ids::RouteIds;
use crate::routes::spread::RouteAcks;
use crate::values::RealmIndex;
use crate::values::delivery::Wanted;
use acks::Acks;
use base::ids::{Match, RouteKind};
use foldhash::fast::RandomState;
use gather::{Filtered, Gathered};
use hashbrown::HashMap;
use history::Histories;
use identity::{Identity, Slot};
use keys::Keys;
use marks::Marks;
use memberships::Memberships;
use rechecks::TopicChecks;
use replay::Replays;
use retained::Retained;
use shared::Shared;
use slab::Slab;
use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU64;
use std::rc::Rc;
use system::Watchers;

#[derive(Debug)]
pub struct Broker {
    table: Table,
    /// Number of subscriptions that this shard's sessions hold.
    pub subscriptions: u64,
    /// Topics whose routes other shards or nodes have yet to acknowledge, by token.
    awaited: IdMap<u32>,
    /// Subscribers with options that wait for other nodes: the token of the route, slot and session.
    confirming: BTreeSet<(u64, Slot, u64)>,
    pub acks: Acks,
    pub retained: Retained,
    replays: Replays,
    pub histories: Histories,
    marks: Marks,
    pub memberships: Memberships,
    /// Ended sessions that still hold subscriptions: slot and subscription ids.
    pub leaving: VecDeque<(Slot, Vec<u64>)>,
    rechecks: TopicChecks,
    gathered: Gathered,
    shared: Shared,
    watchers: Watchers,
    hasher: RandomState,
}

/// The sessions and subscriptions of a shard. The other parts of the broker borrow it to reach subscribers.
#[derive(Debug, Default)]
pub(crate) struct Table {
    subscribers: Slots<Subscriber>,
    topics: Slab<Topic>,
    ids: RouteIds,
}

/// A session in its role as subscriber and publisher.
#[derive(Debug)]
struct Subscriber {
    session: u64,
    realm: RealmIndex,
    who: Rc<Identity>,
    subscriptions_max: u32,
    subscriptions: IdMap<Subscribed>,
    /// Number of SUBSCRIBEs that are not answered yet.
    pending: usize,
    /// The token of the latest route of its filters that other nodes had not confirmed.
    unconfirmed: u64,
    /// Pending SUBSCRIBEs with options of their own.
    asked: Vec<Asked>,
    /// Memory of the events that are held back until the retained ones are delivered.
    held_bytes: usize,
    /// Set once its client counts as connected; microseconds since 1970-01-01 UTC.
    connected_us: Option<NonZeroU64>,
    /// The session has ended but still holds subscriptions.
    has_ended: bool,
    /// No meta events are published for its unsubscriptions.
    silent: bool,
}

/// The request id and options of a SUBSCRIBE.
#[derive(Clone, Copy, Debug)]
struct Asked {
    request: u64,
    get_retained: bool,
    node_key: Option<u64>,
    options: Option<Wanted>,
}

#[derive(Clone, Copy, Debug)]
struct Subscribed {
    topic: u32,
    place: u32,
}

/// A subscription: all local subscribers of one (realm, policy, URI).
#[derive(Debug)]
pub struct Topic {
    pub id: u64,
    pub realm: RealmIndex,
    pub policy: Match,
    pub uri: Box<str>,
    /// Milliseconds since 1970-01-01 UTC.
    pub(crate) created_ms: u64,
    /// No other shard or node was known to have this subscription when it was created here.
    is_first: bool,
    /// This shard keeps its history, so the topic exists even without subscribers.
    pub kept: bool,
    /// Node keys of its subscribers.
    keys: Keys,
    /// Slots of the subscribed sessions.
    pub(crate) subscribers: Vec<Slot>,
    filtered: Option<Box<Filtered>>,
    /// Number of subscribers with events held back.
    holding: u32,
    /// Version of the permissions that all subscribers were checked with.
    checked_at: u32,
    /// Slots of subscribers that may not get all events, because a denial overlaps the pattern.
    partly_denied: BTreeSet<Slot>,
    route_acks: RouteAcks,
    /// Number of SUBSCRIBEs that wait only for the answers to earlier requests of their sessions.
    deferred: u32,
}

impl Broker {
    pub fn new(env: &ShardEnv) -> Self {
        let hasher = env.hasher.clone();
        Self {
            table: Table::default(),
            subscriptions: 0,
            awaited: HashMap::with_hasher(hasher.clone()),
            confirming: BTreeSet::new(),
            acks: Acks::new(&hasher),
            retained: Retained::default(),
            replays: Replays::default(),
            histories: Histories::default(),
            marks: Marks::new(),
            memberships: Memberships::default(),
            leaving: VecDeque::new(),
            rechecks: TopicChecks::default(),
            gathered: Gathered::default(),
            shared: Shared::default(),
            watchers: Watchers::new(),
            hasher,
        }
    }

    /// Adds a session. The previous session of the slot must have left all tables.
    pub fn join(
        &mut self,
        slot: Slot,
        (session, realm): (u64, RealmIndex),
        who: Rc<Identity>,
        subscriptions_max: u32,
    ) {
        let subscriber = Subscriber {
            session,
            realm,
            who,
            subscriptions_max,
            subscriptions: HashMap::with_hasher(self.hasher.clone()),
            pending: 0,
            unconfirmed: 0,
            asked: Vec::new(),
            held_bytes: 0,
            connected_us: None,
            has_ended: false,
            silent: false,
        };
        self.table.subscribers.insert(slot, subscriber);
    }

    pub fn set_identity(&mut self, slot: Slot, who: Rc<Identity>) {
        if let Some(subscriber) = self.table.subscribers.get_mut(slot) {
            subscriber.who = who;
        }
    }

    pub fn set_subscriptions_max(&mut self, slot: Slot, subscriptions_max: u32) {
        if let Some(subscriber) = self.table.subscribers.get_mut(slot) {
            subscriber.subscriptions_max = subscriptions_max;
        }
    }

    /// Sizes of all tables that must be empty once all sessions have ended.
    pub fn remains(&self) -> [(&'static str, usize); 8] {
        [
            ("subscribers", self.table.subscribers.len()),
            ("members of groups and their messages", self.shared.entries()),
            ("replays of retained events", self.replays.len()),
            ("sessions with marks", self.marks.len()),
            ("subscriptions", self.subscriptions as usize),
            ("topics", self.table.topics.len() - self.histories.len()),
            ("topics that wait for other shards", self.awaited.len() + self.confirming.len()),
            ("publications that wait to be acknowledged", self.acks.len()),
        ]
    }

    /// The subscription with this id, if it is held here.
    pub(crate) fn of_id(&self, realm: RealmIndex, id: u64) -> Option<&Topic> {
        self.table.index_of(realm, id).map(|index| &self.table.topics[index as usize])
    }

    pub(crate) fn listed(&self, realm: RealmIndex, index: u32) -> Option<&Topic> {
        self.table.listed(realm, index)
    }

    pub(crate) fn ids(&self) -> &RouteIds {
        &self.table.ids
    }

    pub fn is_subscribed(&self, slot: Slot, subscription: u64) -> bool {
        self.table
            .subscribers
            .get(slot)
            .is_some_and(|session| session.subscriptions.contains_key(&subscription))
    }

    pub fn subscriptions_held(&self, slot: Slot) -> usize {
        self.table.subscribers.get(slot).map_or(0, |session| session.subscriptions.len())
    }
}

impl Table {
    /// The subscriber in a slot. Panics if there is none.
    #[inline]
    fn subscriber(&mut self, slot: Slot) -> &mut Subscriber {
        self.subscribers.get_mut(slot).expect("a joined session has a subscriber")
    }

    /// The local session that `owner` names, unless it has ended.
    #[inline]
    fn subscriber_of(&mut self, owner: Owner) -> Option<&mut Subscriber> {
        let subscriber = self.subscribers.get_mut(owner.slot)?;
        (subscriber.session == owner.session && !subscriber.has_ended).then_some(subscriber)
    }

    fn index_of(&self, realm: RealmIndex, id: u64) -> Option<u32> {
        self.ids.of(id).find(|index| self.listed(realm, *index).is_some())
    }

    /// The subscription at an index, if it belongs to this realm and is held.
    fn listed(&self, realm: RealmIndex, index: u32) -> Option<&Topic> {
        let topic = self.topics.get(index as usize)?;
        let is_held = topic.realm == realm && (topic.kept || !topic.subscribers.is_empty());
        is_held.then_some(topic)
    }
}

impl Topic {
    fn about(&self) -> About {
        let (realm, id, policy, uri) = (self.realm, self.id, self.policy, self.uri.clone());
        About { kind: RouteKind::Topic, realm, id, policy, uri }
    }

    /// Whether every subscriber gets every event at once.
    #[inline]
    fn takes_all(&self, routes: &Routes) -> bool {
        self.holding == 0 && self.is_unrestricted(routes)
    }
}
