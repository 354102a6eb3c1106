//! The driver's end: passes uplinks, their packets, settings, deleted realms and revoked users to the task.

use crate::control_plane::ControlPlane;
use crate::io::inbox::{InboxHandle, settings};
use crate::node::UplinkId;
use base::ids::{RealmId, ShardId};
use model::config::Config;
use model::snapshot::Anonymous;
use security::revoked::{ANONYMOUS, allows_anonymous};
use std::collections::BTreeSet;

pub struct InboxFeed {
    inbox: InboxHandle,
    /// The uplink that the task knows.
    uplink: Option<UplinkId>,
    has_joined: bool,
}

impl InboxFeed {
    pub(super) fn new(inbox: InboxHandle) -> Self {
        Self { inbox, uplink: None, has_joined: false }
    }

    /// Takes a packet of the linked data plane.
    pub fn take(&self, shard: ShardId, packet: Vec<u8>) {
        self.inbox.tell(move |task, now| task.shards.take(&mut task.machine, now, shard, &packet));
    }

    pub fn configure(&self, config: &Config) {
        let settings = settings(config);
        self.inbox.tell(|task, now| task.machine.configure(now, settings));
        let closed = config.realms.iter().filter(|realm| realm.anonymous == Anonymous::Nobody);
        let closed: BTreeSet<_> = closed.map(|realm| RealmId::of(&realm.name)).collect();
        if !closed.is_empty() {
            self.inbox.tell(move |task, now| {
                task.machine.retain(now, |realm, user| user != ANONYMOUS || !closed.contains(&realm));
            });
        }
    }

    /// Passes on the changes of the control plane since the last call.
    pub fn follow(&mut self, control_plane: &mut ControlPlane) {
        let data = control_plane.node().data_plane();
        let (uplink, shards) = data.map(|data| (data.uplink, data.shards)).unzip();
        if std::mem::replace(&mut self.uplink, uplink) != uplink {
            control_plane.await_filters(uplink.is_some());
            self.inbox.tell(move |task, now| task.shards.link(&mut task.machine, now, uplink.zip(shards)));
        }
        if !self.has_joined && control_plane.cluster().waiting().is_none() {
            self.has_joined = true;
            self.inbox.tell(|task, now| {
                task.machine.joined(now);
                task.shards.joined_at = Some(now);
            });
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
        if !removed.is_empty() {
            self.inbox.tell(move |task, now| {
                let gone: BTreeSet<_> =
                    removed.iter().map(|(realm, user)| (RealmId::of(realm), user.as_deref())).collect();
                task.machine.retain(now, |realm, user| {
                    !gone.contains(&(realm, None)) && !gone.contains(&(realm, Some(user)))
                });
            });
        }
    }
}
