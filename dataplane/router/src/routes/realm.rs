//! The state of a realm in one shard.

use crate::rights::RealmRights;
use crate::routes::groups::Groups;
use crate::routes::overlay::Overlay;
use crate::routes::provisional::Provisional;
use crate::routes::resolve::Callee;
use crate::rules::RealmRules;
use crate::values::RealmIndex;
use base::ids::RealmId;
use base::pattern::PatternMap;
use base::uri::UriRule;
use model::history::History;
use model::security::RealmLimits;
use model::snapshot::Anonymous;
use std::ops::{Index, IndexMut};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    pub name: Box<str>,
    pub strict: bool,
    pub uri_rule: UriRule,
    pub anonymous: Anonymous,
    pub histories: Vec<History>,
}

#[derive(Debug)]
pub struct Realm {
    pub id: RealmId,
    /// `None` if sessions cannot join (yet or any more). Routes of other shards may already be known.
    pub settings: Option<Settings>,
    /// Clients log in; see the realm's policy.
    pub needs_login: bool,
    pub limits: RealmLimits,
    pub rules: RealmRules,
    pub rights: RealmRights,
    /// Increases with each change that may affect many cached routes; see [`super::Routes::version`].
    pub version: u64,
    /// Indexes of topics with local subscribers or a history.
    pub topics: PatternMap<u32>,
    /// Topics whose history this shard keeps.
    pub kept: Vec<u32>,
    /// Filters of persistent MQTT sessions; see [`super::persistent`].
    pub persistent: PatternMap<u32>,
    /// Procedures whose calls come to this shard: [`Callee::Local`] or [`Callee::Group`].
    pub procedures: PatternMap<Callee>,
    pub overlay: Overlay,
    pub(crate) provisional: Provisional,
    pub groups: Groups,
    pub sessions: u32,
    /// Those of them whose clients could reconnect to another node.
    pub movable: u32,
}

impl Index<RealmIndex> for Vec<Realm> {
    type Output = Realm;

    #[inline]
    fn index(&self, realm: RealmIndex) -> &Realm {
        &self[realm.0 as usize]
    }
}

impl IndexMut<RealmIndex> for Vec<Realm> {
    #[inline]
    fn index_mut(&mut self, realm: RealmIndex) -> &mut Realm {
        &mut self[realm.0 as usize]
    }
}

impl Realm {
    pub fn new(id: RealmId) -> Self {
        Self {
            id,
            settings: None,
            needs_login: false,
            limits: RealmLimits::default(),
            rules: RealmRules::default(),
            rights: RealmRights::default(),
            version: 1,
            topics: PatternMap::default(),
            kept: Vec::new(),
            persistent: PatternMap::default(),
            procedures: PatternMap::default(),
            overlay: Overlay::default(),
            provisional: Provisional::default(),
            groups: Groups::default(),
            sessions: 0,
            movable: 0,
        }
    }
}
