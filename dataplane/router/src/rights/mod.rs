//! Authorization of sessions in realms with permissions.
//!
//! ```text
//! the realm's policy ─▶ RealmRights ─▶ Rights, one for all sessions with equal roles ─▶ session
//! ```
//! A session whose roles have rules with placeholders has rights of its own.
//!
//! Sessions notice a new policy by its version and get new rights before they do anything else. Their
//! subscriptions and registrations are rechecked in slices ([`rechecks`]). Until then, each event and call is
//! checked.

pub mod approvals;
pub mod rechecks;

use crate::env::text::shorten;
use crate::values::subjects::Subjects;
use approvals::Approvals;
use base::ids::Match;
use base::limits::URI_BYTES_MAX;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use identity::Identity;
use model::security::policy::builtin;
use model::security::{Access, Authorizer, Coverage, Permission, Policy};
use std::cell::RefCell;
use std::rc::Rc;

/// The permissions of a realm.
#[derive(Debug, Default)]
pub struct RealmRights {
    /// Changes with the policy; never [`UNCHECKED`].
    pub version: u32,
    /// `None`: every session has all permissions.
    policy: Option<Policy>,
    /// The rights of sessions by their roles.
    of_roles: HashMap<Box<[u32]>, Rc<Rights>, RandomState>,
    /// Number of entries at which unused ones are dropped.
    crowded_at: usize,
    /// The last [`Rights::number`].
    last_number: u64,
}

/// The version of subscriptions and registrations that must be checked again.
pub(crate) const UNCHECKED: u32 = u32::MAX;

/// Fewer unused entries are kept.
const UNUSED_MAX: usize = 64;

/// The permissions of a session, or of all with equal roles.
#[derive(Debug)]
pub struct Rights {
    /// Differs from that of all others in the realm, also earlier ones. Never 0.
    pub number: u64,
    version: u32,
    access: Access,
    recent: RefCell<Recent>,
    /// Set if the realm's authoriser is asked about the session. It shares its rights with no other then.
    pub approvals: Option<RefCell<Approvals>>,
}

/// The latest answers, because sessions use few URIs again and again.
#[derive(Debug, Default)]
struct Recent {
    answers: Vec<Answer>,
    /// The one to replace next.
    oldest: usize,
}

#[derive(Debug)]
struct Answer {
    permission: Permission,
    is_allowed: bool,
    uri: String,
}

const RECENT_MAX: usize = 8;

/// The text of a refusal.
pub fn forbidden(action: &str, uri: &str) -> String {
    format!("this session may not {action} {:?}", shorten(uri))
}

impl RealmRights {
    pub fn set(&mut self, policy: Option<Policy>) {
        self.version = (self.version + 1) % UNCHECKED;
        self.policy = policy;
        self.of_roles.clear();
    }

    pub fn authorizer(&self) -> Option<&Authorizer> {
        self.policy.as_ref()?.security().authorizer.as_ref()
    }

    /// See [`Policy::may_approve`].
    pub fn may_approve(&self, permission: Permission, policy: Match, uri: &str) -> bool {
        self.policy.as_ref().is_some_and(|it| it.may_approve(permission, policy, uri))
    }

    /// Whether everything is allowed.
    #[inline]
    pub fn are_open(&self) -> bool {
        self.policy.is_none()
    }

    /// Whether a session's rights follow from the current policy.
    #[inline]
    pub fn are_current(&self, rights: Option<&Rights>) -> bool {
        rights.map_or(self.are_open(), |rights| !self.are_open() && rights.version == self.version)
    }

    /// The rights of a session; `None`: it may do everything. Only MQTT clients have a `client_id`.
    pub fn of(&mut self, identity: &Identity, client_id: &str) -> Option<Rc<Rights>> {
        let policy = self.policy.as_ref().filter(|_| !identity.is_bridge())?;
        let access = identity.access(policy, client_id);
        let is_asked = self.authorizer().is_some_and(|it| identity.has_any_role(policy, &it.roles));
        let is_shared = !is_asked && !access.is_personal();
        if let Some(known) = self.of_roles.get(access.roles()).filter(|_| is_shared) {
            return Some(known.clone());
        }
        if self.of_roles.len() >= self.crowded_at {
            self.of_roles.retain(|_, rights| Rc::strong_count(rights) > 1);
            self.crowded_at = 2 * self.of_roles.len() + UNUSED_MAX;
        }
        self.last_number += 1;
        let made = Rc::new(Rights {
            number: self.last_number,
            version: self.version,
            access,
            recent: RefCell::default(),
            approvals: is_asked.then(RefCell::default),
        });
        if is_shared {
            self.of_roles.insert(made.access.roles().into(), made.clone());
        }
        Some(made)
    }
}

impl Rights {
    /// The URI of the first subject that these rights do not cover.
    pub fn forbidden(&self, subjects: &Subjects) -> Option<String> {
        subjects.forbidden(|is_granted, policy, uri| self.covers_calls(is_granted, policy, uri))
    }

    /// Whether the session may do this with one URI.
    pub fn allows(&self, permission: Permission, uri: &str) -> bool {
        self.is_granted(permission, uri)
            || self.is_approved(permission, Match::Exact, uri) && !self.denies(permission, uri)
    }

    fn is_approved(&self, permission: Permission, policy: Match, uri: &str) -> bool {
        self.approvals.as_ref().is_some_and(|it| it.borrow().cover(permission, policy, uri))
    }

    /// Whether no grant allows this and no denial forbids it.
    pub fn is_undecided(&self, permission: Permission, policy: Match, uri: &str) -> bool {
        let is_granted = match policy {
            Match::Exact => self.is_granted(permission, uri),
            _ => self.access.coverage(permission, policy, uri) != Coverage::None,
        };
        !is_granted && self.access.leaves_open(permission, policy, uri)
    }

    fn is_granted(&self, permission: Permission, uri: &str) -> bool {
        let mut recent = self.recent.borrow_mut();
        let is_known = |answer: &&Answer| answer.permission == permission && answer.uri == uri;
        if let Some(known) = recent.answers.iter().find(is_known) {
            return known.is_allowed;
        }
        if uri.len() > URI_BYTES_MAX {
            return false;
        }
        let is_allowed = builtin::allows(&self.access, permission, uri);
        recent.add(permission, uri, is_allowed);
        is_allowed
    }

    /// Whether calls of all these URIs are granted, or count as granted, and none is denied.
    pub(crate) fn covers_calls(&self, is_granted: bool, policy: Match, uri: &str) -> bool {
        self.access.coverage_if(is_granted, Permission::Call, policy, uri) == Coverage::Whole
    }

    /// Whether the session is denied this, whatever is granted.
    pub fn denies(&self, permission: Permission, uri: &str) -> bool {
        self.access.denies(permission, uri)
    }

    /// Whether the session may do this with all URIs that match a pattern.
    pub fn coverage(&self, permission: Permission, policy: Match, uri: &str) -> Coverage {
        match policy {
            Match::Exact if self.allows(permission, uri) => Coverage::Whole,
            Match::Exact => Coverage::None,
            _ if self.approvals.is_none() => self.access.coverage_or_wider(permission, policy, uri),
            Match::Prefix | Match::Wildcard => {
                self.access.coverage_if(self.is_approved(permission, policy, uri), permission, policy, uri)
            }
        }
    }
}

impl Recent {
    fn add(&mut self, permission: Permission, uri: &str, is_allowed: bool) {
        if self.answers.len() < RECENT_MAX {
            return self.answers.push(Answer { permission, is_allowed, uri: uri.to_owned() });
        }
        let answer = &mut self.answers[self.oldest];
        (answer.permission, answer.is_allowed) = (permission, is_allowed);
        answer.uri.clear();
        answer.uri.push_str(uri);
        self.oldest = (self.oldest + 1) % RECENT_MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::security::{Grant, PermissionSet, RealmSecurity, Resource, Roles};
    use std::sync::Arc;

    fn policy(role: &str, uri: &str) -> Policy {
        let grant = Grant {
            roles: Roles::Named(vec![role.into()]),
            permissions: PermissionSet::of([Permission::Call]),
            resources: vec![Resource { policy: Match::Exact, uri: uri.into() }],
            denies: false,
        };
        Policy::new(Arc::new(RealmSecurity { grants: vec![grant], ..RealmSecurity::default() }))
    }

    #[test]
    fn sessions_with_equal_roles_share_their_rights_until_the_policy_changes() {
        let mut realm = RealmRights::default();
        assert!(realm.are_current(None) && realm.of(&Identity::anonymous(1), "").is_none());
        realm.set(Some(policy("anonymous", "a")));
        assert!(!realm.are_current(None));
        let [one, other] =
            [1, 2].map(|session| realm.of(&Identity::anonymous(session), "").expect("a policy"));
        assert!(Rc::ptr_eq(&one, &other) && one.allows(Permission::Call, "a"));
        realm.set(Some(policy("anonymous", "b")));
        assert!(!realm.are_current(Some(&one)));
        let later = realm.of(&Identity::anonymous(1), "").expect("a policy");
        assert!(realm.are_current(Some(&later)) && !later.allows(Permission::Call, "a"));
        realm.set(None);
        assert!(!realm.are_current(Some(&later)) && realm.are_current(None));
    }

    #[test]
    fn an_anonymous_session_is_no_user_with_the_name_of_its_id() {
        let mut realm = RealmRights::default();
        realm.set(Some(policy("beef", "a")));
        let rights = realm.of(&Identity::anonymous(0xbeef), "").expect("a policy");
        assert!(!rights.allows(Permission::Call, "a"));
    }

    #[test]
    fn answers_stay_right_when_they_are_replaced() {
        let mut realm = RealmRights::default();
        realm.set(Some(policy("anonymous", "u3")));
        let rights = realm.of(&Identity::anonymous(1), "").expect("a policy");
        for round in 0..3 * RECENT_MAX + 1 {
            let uri = format!("u{}", round % (RECENT_MAX + 2));
            for permission in [Permission::Call, Permission::Publish] {
                let expected = permission == Permission::Call && uri == "u3";
                assert_eq!(rights.allows(permission, &uri), expected, "{permission:?} {uri}");
            }
        }
        assert!(rights.recent.borrow().answers.len() <= RECENT_MAX);
    }
}
