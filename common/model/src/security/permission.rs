//! The permissions that grants give.

use base::choice;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Permission {
    Call = 0,
    Cancel = 1,
    Publish = 2,
    Register = 3,
    Subscribe = 4,
    Unregister = 5,
    Unsubscribe = 6,
    DiscloseCaller = 7,
    DisclosePublisher = 8,
    DiscloseSessionInfo = 9,
    /// To get a ticket; its resource is the ticket's scope.
    Issue = 10,
    Revoke = 11,
    Authenticate = 12,
}

choice! {
    Permission {
        Call = "wamp.call",
        Cancel = "wamp.cancel",
        Publish = "wamp.publish",
        Register = "wamp.register",
        Subscribe = "wamp.subscribe",
        Unregister = "wamp.unregister",
        Unsubscribe = "wamp.unsubscribe",
        DiscloseCaller = "wamp.disclose_caller",
        DisclosePublisher = "wamp.disclose_publisher",
        DiscloseSessionInfo = "wamp.disclose_session_info",
        Issue = "signalbox.issue",
        Revoke = "signalbox.revoke",
        Authenticate = "signalbox.authenticate",
    }
}

impl Permission {
    /// `bondy.` counts as `signalbox.`.
    pub fn named(name: &str) -> Option<Self> {
        let is_it = |permission: &Self| {
            let own = permission.name();
            own == name || own.strip_prefix("signalbox.") == Some(name.strip_prefix("bondy.").unwrap_or("."))
        };
        Self::ALL.into_iter().find(is_it)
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
