//! Which grants count for the router's own procedures.
//!
//! A grant for every URI is meant for an application. So it does not let anybody end other sessions or
//! administer the realm: that takes a grant which names these procedures.

use super::{Access, Policy};
use crate::coordination::{Procedure, TOPICS};
use crate::security::permission::Permission;
use base::ids::Match;
use base::limits::URI_BYTES_MAX;
use base::uri::{SYSTEM, is_system, matches, order_name};

/// The two names of the administration, each with the other one.
const ADMINISTRATION: [(&str, &str); 2] = [("signalbox.", "bondy."), ("bondy.", "signalbox.")];

/// Whether a meta procedure changes other sessions.
pub fn is_control(procedure: &str) -> bool {
    matches!(
        procedure,
        "wamp.session.kill"
            | "wamp.session.kill_by_authid"
            | "wamp.session.kill_by_authrole"
            | "wamp.session.kill_all"
            | "wamp.session.modify_details"
            | "wamp.registration.remove_callee"
            | "wamp.subscription.remove_subscriber"
    )
}

/// Whether a meta procedure only concerns the session that calls it. A testament's publication is checked
/// separately.
fn is_own(procedure: &str) -> bool {
    matches!(
        procedure,
        "wamp.session.add_testament" | "wamp.session.flush_testaments" | "wamp.session.renew_token"
    )
}

impl Policy {
    /// Whether the authorizer may allow this. Control of other sessions, administration and the deciding
    /// procedures themselves take a grant.
    pub fn may_approve(&self, permission: Permission, policy: Match, uri: &str) -> bool {
        let security = self.security();
        let authenticator = security.authenticator.iter().map(|it| &it.callback);
        let mut auth_callbacks = authenticator.chain(security.authorizer.iter().map(|it| &it.callback));
        let is_reserved = matches!(permission, Permission::Call | Permission::Register)
            && (is_control(uri)
                || order_name(uri).is_some()
                || auth_callbacks
                    .any(|it| it.realm == security.realm && matches(uri, policy, &it.procedure)));
        !is_reserved && uri.len() <= URI_BYTES_MAX
    }
}

/// Whether a session may do this with one URI, which may be the router's.
pub fn allows(access: &Access, permission: Permission, uri: &str) -> bool {
    // A session gets only its own events on these topics.
    if permission == Permission::Subscribe && TOPICS.contains(&uri) {
        return !access.denies(permission, uri);
    }
    if permission == Permission::Subscribe && is_system(uri) {
        return access.allows_by(permission, uri, |_, resource| resource.starts_with(SYSTEM));
    }
    if permission != Permission::Call {
        return access.allows(permission, uri);
    }
    if is_control(uri) {
        return access.allows_by(permission, uri, |policy, _| policy == Match::Exact);
    }
    // Grants for coordination are checked when the arguments have been read.
    if is_own(uri) || Procedure::of(uri).is_some() {
        return !access.denies(permission, uri);
    }
    let names = ADMINISTRATION.iter().find_map(|(own, other)| Some((uri.strip_prefix(own)?, own, other)));
    let Some((name, own, other)) = names else { return access.allows(permission, uri) };
    let other_uri = format!("{other}{name}");
    let is_granted =
        |uri: &str, first: &str| access.allows_by(permission, uri, |_, resource| resource.starts_with(first));
    // A denial holds for both names of a procedure.
    !access.denies(permission, uri)
        && !access.denies(permission, &other_uri)
        && (is_granted(uri, own) || is_granted(&other_uri, other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::{Grant, PermissionSet, RealmSecurity, Resource, Roles};
    use std::collections::BTreeSet;
    use std::sync::Arc;

    fn may_call(grants: &[(Match, &str, bool)], uri: &str) -> bool {
        let grant = |(policy, uri, denies): &(Match, &str, bool)| Grant {
            roles: Roles::All,
            permissions: PermissionSet::of([Permission::Call]),
            resources: vec![Resource { policy: *policy, uri: (*uri).into() }],
            denies: *denies,
        };
        let grants = grants.iter().map(grant).collect();
        let policy = Policy::new(Arc::new(RealmSecurity { grants, ..RealmSecurity::default() }));
        allows(&policy.access("u", &BTreeSet::new()), Permission::Call, uri)
    }

    #[test]
    fn control_and_administration_need_grants_that_name_them() {
        let everything = (Match::Prefix, "", false);
        assert!(may_call(&[everything], "com.example.add") && may_call(&[everything], "wamp.session.count"));
        for uri in ["wamp.session.kill", "signalbox.user.add", "bondy.user.add"] {
            assert!(!may_call(&[everything], uri), "{uri}");
            assert!(may_call(&[(Match::Exact, uri, false)], uri), "{uri}");
        }
        assert!(!may_call(&[(Match::Prefix, "wamp.", false)], "wamp.session.kill"));
        assert!(may_call(&[(Match::Prefix, "signalbox.", false)], "signalbox.user.add"));
    }

    #[test]
    fn both_names_of_the_administration_mean_the_same() {
        let (grant, denial) = ((Match::Prefix, "bondy.", false), (Match::Exact, "signalbox.user.add", true));
        assert!(may_call(&[grant], "signalbox.user.add") && may_call(&[grant], "bondy.user.add"));
        assert!(!may_call(&[grant, denial], "bondy.user.add"));
        assert!(may_call(&[grant, denial], "bondy.user.get"));
    }

    #[test]
    fn a_session_may_have_testaments_unless_that_is_denied() {
        let uri = "wamp.session.add_testament";
        assert!(may_call(&[], uri) && !may_call(&[(Match::Prefix, "wamp.", true)], uri));
    }
}
