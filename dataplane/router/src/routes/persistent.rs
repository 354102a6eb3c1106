//! The filters and client ids of the cluster's persistent MQTT sessions, as the inbox reports them.
//!
//! Each uplink brings the whole list again. Entries of earlier uplinks stay in force until it is complete, so
//! no publication is acknowledged without its deposit while a control plane restarts.

use crate::routes::Routes;
use crate::routes::groups::GroupId;
use base::ids::RouteKind;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use model::inbox::Interest;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct Interests {
    /// Keys of clients, each with the last list that named it. The filters are in their realms.
    clients: HashMap<u64, u32, RandomState>,
    /// Persistent groups and [`Interest::Everything`], likewise.
    others: BTreeMap<Interest, u32>,
    /// The number of the latest list.
    list: u32,
    is_complete: bool,
}

impl Interests {
    pub fn has_client(&self, key: impl FnOnce() -> u64) -> bool {
        !self.clients.is_empty() && self.clients.contains_key(&key())
    }

    fn note(&mut self, interest: Interest, exists: bool) {
        if exists {
            self.others.insert(interest, self.list);
        } else {
            self.others.remove(&interest);
        }
    }
}

impl Routes {
    pub fn begin_interests(&mut self) {
        self.interests.list += 1;
        self.interests.is_complete = false;
    }

    pub fn take_interest(&mut self, interest: Interest, exists: bool) {
        let list = self.interests.list;
        match interest {
            Interest::Client(key) if exists => _ = self.interests.clients.insert(key, list),
            Interest::Client(key) => _ = self.interests.clients.remove(&key),
            Interest::Filter { realm, policy, ref pattern, group: Some(ref name) } => {
                let (index, id) = (self.realm_of(realm), GroupId::of(realm, name, (policy, pattern)));
                self.change_group(index, id, (policy, pattern), |it| {
                    it.queue = exists.then(|| name[..].into())
                });
                self.interests.note(interest, exists);
            }
            Interest::Everything => {
                if std::mem::replace(&mut self.folded.stores_all, exists) != exists {
                    self.realms.iter_mut().for_each(|realm| realm.version += 1);
                }
                self.interests.note(interest, exists);
            }
            Interest::Filter { realm, policy, pattern, group: None } => {
                let realm = self.realm_of(realm);
                let filters = &mut self.realms[realm].persistent;
                if exists {
                    filters.insert(policy, &pattern, list);
                } else {
                    filters.remove(policy, &pattern);
                }
                self.changed(realm, RouteKind::Topic, policy, &pattern);
            }
        }
    }

    /// Drops the entries that the latest list has not named, unless it says that some are not known yet.
    pub fn end_interests(&mut self) {
        let latest = self.interests.list;
        if self.interests.is_complete || self.interests.others.get(&Interest::Everything) == Some(&latest) {
            return;
        }
        self.interests.is_complete = true;
        self.interests.clients.retain(|_, list| *list == latest);
        for (interest, list) in std::mem::take(&mut self.interests.others) {
            self.take_interest(interest, list == latest);
        }
        for realm in self.realms.iter_mut().filter(|realm| !realm.persistent.is_empty()) {
            realm.persistent.retain(|_, _, list| *list == latest);
            realm.version += 1;
        }
    }
}
