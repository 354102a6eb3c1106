//! Settings of a realm that applications written for Crossbar.io rely on.

use super::permission::{Permission, PermissionSet};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct WampOptions {
    /// Authroles whose calls disclose their caller wherever that is permitted; `all` is every role.
    pub disclose_caller: Vec<String>,
    /// The same for publications.
    pub disclose_publisher: Vec<String>,
    /// Anonymous sessions are shown under the authid of their HELLO.
    pub anonymous_authid: bool,
    /// The authrole of anonymous WAMP sessions; empty: `anonymous`. Their grants stay those of `anonymous`.
    pub anonymous_role: String,
    pub meta_events: MetaEvents,
}

/// The arguments of meta events.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetaEvents {
    #[default]
    Signalbox,
    /// No keyword arguments, and `on_leave` has only the session id.
    Crossbar,
}

impl WampOptions {
    /// The kinds of disclosure that sessions of this role need not ask for.
    pub fn disclosures(&self, role: &str) -> PermissionSet {
        let lists = [
            (Permission::DiscloseCaller, &self.disclose_caller),
            (Permission::DisclosePublisher, &self.disclose_publisher),
        ];
        let has_role = |roles: &[String]| roles.iter().any(|name| name == role || name == "all");
        PermissionSet::of(lists.into_iter().filter(|(_, roles)| has_role(roles)).map(|(kind, _)| kind))
    }

    /// Whether a list has this role by its name.
    pub fn names(&self, role: &str) -> bool {
        self.disclose_caller.iter().chain(&self.disclose_publisher).any(|name| name == role)
    }
}
