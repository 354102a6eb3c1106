//! The driver's end: passes uplinks, their packets, settings, realms and revoked users to the task.

use crate::control_plane::ControlPlane;
use crate::io::inbox::handle::InboxHandle;
use crate::node::UplinkId;
use base::ids::{NodeId, RealmId, ShardId};
use model::config::Config;
use model::snapshot::Anonymous;
use security::revoked::{ANONYMOUS, allows_anonymous};
use std::collections::BTreeSet;

pub struct InboxFeed {
    inbox: InboxHandle,
    /// The uplink that the task knows.
    uplink: Option<UplinkId>,
    has_joined: bool,
    /// That of the realms whose bindings the task knows.
    revision: Option<u64>,
    reached: Vec<(NodeId, u64)>,
}

impl InboxFeed {
    pub(super) fn new(inbox: InboxHandle) -> Self {
        Self { inbox, uplink: None, has_joined: false, revision: None, reached: Vec::new() }
    }

    /// Takes a packet of the linked data plane.
    pub fn take(&self, shard: ShardId, packet: Vec<u8>) {
        self.inbox.tell(move |task| task.take_packet(shard, &packet));
    }

    pub fn configure(&self, config: &Config) {
        let closed = config.realms.iter().filter(|realm| realm.anonymous == Anonymous::Nobody);
        self.purge(closed.map(|realm| (RealmId::of(&realm.name), Some(ANONYMOUS.to_owned()))).collect());
        let config = config.clone();
        self.inbox.tell(move |task| task.configure(&config));
    }

    /// Ends the sessions of these realms, or of these users in them.
    fn purge(&self, owners: Vec<(RealmId, Option<String>)>) {
        if owners.is_empty() {
            return;
        }
        self.inbox.tell(|task| {
            let Some(legacy) = task.migration.legacy() else { return task.gateway.purge(owners) };
            let gone: BTreeSet<_> = owners.iter().map(|(realm, user)| (*realm, user.as_deref())).collect();
            let stays =
                |realm, user: &str| !gone.contains(&(realm, None)) && !gone.contains(&(realm, Some(user)));
            legacy.machine.retain(legacy.now, stays);
        });
    }

    /// Passes on the changes of the control plane since the last call.
    pub fn follow(&mut self, control_plane: &mut ControlPlane) {
        let data = control_plane.node().data_plane().map(|data| (data.uplink, data.shards, data.protocol));
        let uplink = data.map(|(uplink, ..)| uplink);
        if std::mem::replace(&mut self.uplink, uplink) != uplink {
            control_plane.await_filters(uplink.is_some());
            self.inbox.tell(move |task| task.link(data));
        }
        let catalog = control_plane.node().catalog();
        if self.revision.replace(catalog.revision()) != Some(catalog.revision()) {
            let realms = catalog.iter().map(|entry| &entry.config);
            let realms =
                realms.map(|it| (RealmId::of(&it.name), it.rules.traffic().node_tag.clone())).collect();
            self.inbox.tell(|task| task.gateway.set_bindings(realms));
        }
        if !self.has_joined && control_plane.cluster().waiting().is_none() {
            self.has_joined = true;
            self.inbox.tell(|task| {
                task.presence().has_joined = true;
                task.shards.joined_at = Some(task.gateway.now());
            });
        }
        let reached = || control_plane.cluster().reached_data_planes().map(|(node, epoch)| (node, epoch.0));
        if !reached().eq(self.reached.iter().copied()) {
            self.reached = reached().collect();
            let reached = reached().collect();
            self.inbox.tell(|task| task.presence().reached = reached);
        }
        let mut removed = control_plane.security_mut().take_removed();
        // The configuration may have a realm with the name of a deleted one.
        removed.retain(|(realm, user)| match (user.as_deref(), control_plane.node().catalog().get(realm)) {
            (None, entry) => entry.is_none(),
            (Some(ANONYMOUS), entry) => {
                entry.is_some_and(|entry| entry.config.anonymous == Anonymous::Nobody)
                    || !allows_anonymous(control_plane.security().directory(), realm)
            }
            _ => true,
        });
        self.purge(removed.into_iter().map(|(realm, user)| (RealmId::of(&realm), user)).collect());
    }
}
