//! Which sets may have sessions of which realms, so that a partition whose interests are unknown holds up
//! only those realms.
//!
//! A realm may be in the sets with its tag, and in any other until this node has seen that it has left. Nodes
//! store this and tell each other. For a set that it cannot see, a node believes each of them.

use crate::gateway::Gateway;
use crate::gateway::attachments::Attachment;
use crate::gateway::routes::Place;
use base::ids::RealmId;
use partitions::{PartitionId, Tenants};
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Tenancy {
    has_bindings: bool,
    /// The other nodes have told their statuses since the start.
    has_heard: bool,
    /// The revisions of the partitions and of the attachments that the tenants follow from. None: they are
    /// stale.
    basis: Option<(u64, u64)>,
    /// Otherwise any realm may be in any set.
    is_known: bool,
}

impl Tenancy {
    pub fn mark_stale(&mut self) {
        self.basis = None;
    }

    pub fn note_bindings(&mut self) {
        (self.has_bindings, self.basis) = (true, None);
    }
}

impl Gateway {
    /// A realm has come to a partition, or has left it.
    pub(super) fn note_realm(&mut self, realm: RealmId, place: Place) {
        let tag = self.partitions.tag_of(self.attachments[place].id);
        if !tag.is_empty() || !self.bindings.unbound.contains(&realm) {
            self.tenants.mark_stale();
        }
    }

    /// The partitions with unknown interests that may have sessions of this realm.
    pub(super) fn unlisted_for(&mut self, realm: RealmId) -> impl Iterator<Item = &Attachment> {
        self.follow_tenants();
        let this = &*self;
        this.attachments.iter().filter(move |it| !it.is_listed && this.may_have(it.id, realm))
    }

    pub(super) fn may_have(&self, id: PartitionId, realm: RealmId) -> bool {
        let tenants = self.partitions.tenants().filter(|_| self.tenants.is_known);
        tenants.is_none_or(|tenants| names(tenants, realm.0, self.partitions.tag_of(id)))
    }

    pub(super) fn follow_tenants(&mut self) {
        self.tenants.has_heard |= self.presence.has_joined && self.partitions.are_all_known();
        let basis = (self.partitions.revision(), self.attachments.revision);
        let may_follow = self.tenants.has_heard && self.tenants.has_bindings;
        if !may_follow || self.tenants.basis.replace(basis) == Some(basis) {
            return;
        }
        let tenants = self.present_tenants();
        self.tenants.is_known = tenants.is_some();
        if let Some(tenants) = tenants {
            self.partitions.set_tenants(tenants);
            self.touched.extend(std::mem::take(&mut self.blocked));
        }
    }

    /// None: nobody knows them, or nothing depends on them.
    fn present_tenants(&self) -> Option<Tenants> {
        let (partitions, bindings) = (&self.partitions, &self.bindings);
        let is_plain = bindings.bound.is_empty() && !self.attachments.has_several_sets();
        if self.attachments.is_empty() || (is_plain && partitions.tenants().is_none()) {
            return None;
        }
        let unlisted = self.attachments.iter().filter(|it| !it.is_listed);
        let unseen: BTreeSet<_> = unlisted.map(|it| partitions.tag_of(it.id)).collect();
        let mut tenants: Tenants = bindings.bound.keys().map(|realm| (realm.0, BTreeSet::new())).collect();
        let seen =
            || self.routes.realms().map(|(realm, it)| (realm.0, partitions.tag_of(self.attachments[it].id)));
        tenants.extend(seen().filter(|(_, tag)| !tag.is_empty()).map(|(realm, _)| (realm, BTreeSet::new())));
        if !unseen.is_empty() {
            let told: Vec<_> =
                partitions.tenants().into_iter().chain(partitions.tenants_of_others()).collect();
            if told.is_empty() {
                return None;
            }
            tenants.extend(told.iter().flat_map(|it| it.keys()).map(|realm| (*realm, BTreeSet::new())));
            for (&realm, tags) in &mut tenants {
                let named = unseen.iter().filter(|tag| told.iter().any(|it| names(it, realm, tag)));
                tags.extend(named.map(|tag| (*tag).to_owned()));
            }
        }
        for (realm, tag) in seen() {
            if let Some(tags) = tenants.get_mut(&realm) {
                tags.insert(tag.to_owned());
            }
        }
        tenants.retain(|&realm, tags| {
            let unbound = bindings.unbound.contains(&RealmId(realm)).then(String::new);
            tags.extend(bindings.bound.get(&RealmId(realm)).cloned().or(unbound));
            tags.iter().any(|tag| !tag.is_empty())
        });
        Some(tenants)
    }
}

fn names(tenants: &Tenants, realm: u64, tag: &str) -> bool {
    tenants.get(&realm).map_or(tag.is_empty(), |tags| tags.contains(tag))
}
