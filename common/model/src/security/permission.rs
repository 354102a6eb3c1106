//! The permissions that grants give.

use base::labels;
use serde::{Deserialize, Serialize};

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    #[repr(u8)]
    pub enum Permission {
        Call = "wamp.call" as 0,
        Cancel = "wamp.cancel" as 1,
        Publish = "wamp.publish" as 2,
        Register = "wamp.register" as 3,
        Subscribe = "wamp.subscribe" as 4,
        Unregister = "wamp.unregister" as 5,
        Unsubscribe = "wamp.unsubscribe" as 6,
        DiscloseCaller = "wamp.disclose_caller" as 7,
        DisclosePublisher = "wamp.disclose_publisher" as 8,
        DiscloseSessionInfo = "wamp.disclose_session_info" as 9,
        /// To get a ticket; its resource is the ticket's scope.
        Issue = "signalbox.issue" as 10,
        Revoke = "signalbox.revoke" as 11,
        Authenticate = "signalbox.authenticate" as 12,
    }
}

impl Permission {
    /// `bondy.` counts as `signalbox.`.
    pub fn named(name: &str) -> Option<Self> {
        match name.strip_prefix("bondy.") {
            Some(rest) => Self::from_name(&format!("signalbox.{rest}")),
            None => Self::from_name(name),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct PermissionSet(pub u32);

impl PermissionSet {
    pub fn of(permissions: impl IntoIterator<Item = Permission>) -> Self {
        Self(permissions.into_iter().fold(0, |set, permission| set | 1 << permission as u32))
    }

    #[inline]
    pub const fn has(self, permission: Permission) -> bool {
        self.0 >> permission as u32 & 1 == 1
    }

    pub fn iter(self) -> impl Iterator<Item = Permission> {
        Permission::ALL.into_iter().filter(move |permission| self.has(*permission))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_bondy_are_understood() {
        assert_eq!(Permission::named("wamp.call"), Some(Permission::Call));
        assert_eq!(Permission::named("bondy.issue"), Some(Permission::Issue));
        assert_eq!(Permission::named("signalbox.issue"), Some(Permission::Issue));
        for bad in ["", ".", "issue", "bondy.", "bondy.call", "wamp."] {
            assert_eq!(Permission::named(bad), None, "{bad}");
        }
        let set = PermissionSet::of([Permission::Publish, Permission::Call]);
        assert_eq!(set.iter().collect::<Vec<_>>(), [Permission::Call, Permission::Publish]);
    }
}
