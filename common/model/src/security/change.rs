//! Changes of security objects, as the control plane sends them to the data plane.

use super::ban::Ban;
use super::object::{RealmSecurity, User};
use super::rule::Rule;
use serde::{Deserialize, Serialize};

/// A message to the data plane. See [`crate::uplink::ToData`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SecurityChange {
    /// Starts a full resend. Objects that are not sent before `End` are removed.
    Begin,
    Realm(Box<RealmSecurity>),
    RealmGone {
        realm: String,
    },
    Users {
        realm: String,
        put: Vec<User>,
        gone: Vec<String>,
    },
    End,
    /// The text of an API specification; none: it is gone.
    Api {
        id: String,
        source: Option<String>,
    },
    /// Protocol 9. A change within a realm that was sent before. It takes effect as a whole.
    Patch {
        realm: String,
        /// Everything but the grants; none: that stays as it is.
        settings: Option<Box<RealmSecurity>>,
        /// They replace the rules of their roles and resources.
        rules: Vec<Rule>,
    },
    /// Protocol 9. Bans of a realm, which need not have users or rules.
    Bans {
        realm: String,
        bans: Vec<Ban>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::{Grant, Method, Permission, PermissionSet, Resource, Roles, Source};
    use base::ids::Match;

    #[test]
    fn a_message_reads_back() {
        let grant = Grant {
            roles: Roles::Named(vec!["staff".into()]),
            permissions: PermissionSet::of([Permission::Call, Permission::Subscribe]),
            resources: vec![Resource { policy: Match::Prefix, uri: "com.".into() }],
            denies: false,
        };
        let source =
            Source { users: Roles::All, network: "10.0.0.0/8".parse().unwrap(), method: Method::Password };
        let security = RealmSecurity {
            realm: "a".into(),
            is_enabled: true,
            methods: vec![Method::WampCra, Method::Anonymous],
            sources: vec![source],
            grants: vec![grant],
            ..RealmSecurity::default()
        };
        let user = User { name: "u".into(), authorized_keys: vec![[7; 32]], ..User::default() };
        for change in [
            SecurityChange::Begin,
            SecurityChange::Realm(Box::new(security)),
            SecurityChange::RealmGone { realm: "b".into() },
            SecurityChange::Users { realm: "a".into(), put: vec![user], gone: vec!["x".into()] },
        ] {
            let bytes = rmp_serde::to_vec_named(&change).unwrap();
            assert_eq!(rmp_serde::from_slice::<SecurityChange>(&bytes).unwrap(), change);
        }
        assert!(rmp_serde::from_slice::<SecurityChange>(b"\xff").is_err());
    }

    #[test]
    fn fields_of_a_later_build_are_skipped_and_missing_ones_get_defaults() {
        #[derive(Serialize)]
        struct Later {
            name: &'static str,
            shoe_size: u8,
        }
        let bytes = rmp_serde::to_vec_named(&Later { name: "u", shoe_size: 43 }).unwrap();
        let user: User = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!(user, User { name: "u".into(), ..User::default() });
    }
}
