//! Procedures of the control plane, called by clients, by the admin endpoint and by the command line.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A call of `signalbox.*` or `bondy.*`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub asker: Asker,
    /// The name without its first part, for example `user.add`.
    pub procedure: String,
    /// The arguments as JSON: a list and an object.
    pub args: String,
    pub kwargs: String,
}

/// The caller of a procedure of the control plane.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Asker {
    pub realm: String,
    pub authid: String,
    /// For example an address; for the audit log.
    pub origin: String,
    /// It may administer every realm, not only its own.
    pub is_operator: bool,
    /// It may read only.
    pub is_viewer: bool,
}

/// The answer: a result as JSON, or why there is none.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Reply {
    Done { result: String },
    Failed { uri: String, text: String },
}

/// Without the arguments, which may have passwords.
impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Order");
        shown.field("asker", &self.asker).field("procedure", &self.procedure).finish_non_exhaustive()
    }
}

impl Asker {
    /// The API gateway itself. Nobody can pose as it: callers have a name, and an address as their origin.
    pub fn gateway(realm: &str) -> Self {
        Self { realm: realm.to_owned(), origin: GATEWAY.to_owned(), ..Self::default() }
    }

    pub fn is_gateway(&self) -> bool {
        self.authid.is_empty() && self.origin == GATEWAY
    }
}

impl Reply {
    pub fn failed(uri: &str, text: impl Into<String>) -> Self {
        Self::Failed { uri: uri.to_owned(), text: text.into() }
    }
}

const GATEWAY: &str = "gateway";

/// The realm whose sessions may administer every realm.
pub const ADMIN_REALM: &str = "signalbox.admin";
