//! Actions that the authoriser allowed for one session. They count as grants, so denials win.

use base::ids::Match;
use base::pattern::PatternMap;
use model::security::{Permission, PermissionSet};
use std::collections::BTreeMap;
use std::time::Instant;

#[derive(Debug, Default)]
pub struct Approvals {
    /// The permissions of the PUBLISH or CALL that is being handled, and of no other.
    pub passing: PermissionSet,
    /// Of subscriptions, registrations, testaments and progressive calls, which are checked again later.
    persistent: BTreeMap<Permission, PatternMap<Approval>>,
}

#[derive(Debug)]
struct Approval {
    options: Vec<u8>,
    at: Instant,
}

/// A request as the authoriser is asked about it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Action {
    pub permission: Permission,
    pub policy: Match,
    pub uri: String,
    /// In the session's serializer; empty if there are none.
    pub options: Vec<u8>,
}

impl Approvals {
    pub(crate) fn cover(&self, permission: Permission, policy: Match, uri: &str) -> bool {
        let mut is_covered = self.passing.has(permission);
        // The authoriser has seen the options of a testament.
        let permission =
            if permission == Permission::DisclosePublisher { Permission::Publish } else { permission };
        if let Some(persistent) = self.persistent.get(&permission) {
            persistent.for_each_cover(policy, uri, |_| is_covered = true);
        }
        is_covered
    }

    pub fn insert(&mut self, Action { permission, policy, uri, options }: Action, at: Instant) {
        self.persistent.entry(permission).or_default().insert(policy, &uri, Approval { options, at });
    }

    pub fn remove(&mut self, action: &Action) {
        self.persistent.entry(action.permission).or_default().remove(action.policy, &action.uri);
    }

    /// `keep` also gets the time at which each was given.
    pub fn retain(&mut self, keep: impl Fn(Permission, Match, &str, Instant) -> bool) {
        for (permission, persistent) in &mut self.persistent {
            persistent.retain(|policy, uri, approval| keep(*permission, policy, uri, approval.at));
        }
    }

    pub fn len(&self) -> usize {
        self.persistent.values().map(PatternMap::len).sum()
    }

    pub fn actions(&self) -> impl Iterator<Item = Action> {
        self.persistent.iter().flat_map(|(&permission, persistent)| {
            persistent.iter().map(move |(policy, uri, it)| Action {
                permission,
                policy,
                uri: uri.to_owned(),
                options: it.options.clone(),
            })
        })
    }
}
