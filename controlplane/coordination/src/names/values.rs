//! The values that the parts of the name service share.

use crate::values::{Holder, Refusal};
use base::ids::{NodeId, RealmId};
use model::names::Scope;
use procedures::Procedure;
use procedures::table::{NameRegister, NameUnregister};
use procedures::types::{self, Released};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct NameId {
    pub realm: u64,
    pub name: String,
}

impl NameId {
    pub fn new(realm: &str, name: &str) -> Self {
        Self { realm: RealmId::of(realm).0, name: name.to_owned() }
    }
}

/// The owner of a name in one scope.
#[derive(Clone, Copy)]
pub struct Binding {
    pub scope: Scope,
    /// Node and session. `None` for a name that is held by its token.
    pub owner: Option<(NodeId, u64)>,
    pub token: Option<u64>,
}

impl Binding {
    pub fn new(scope: Scope, holder: Option<&Holder>, token: Option<u64>) -> Self {
        Self { scope, owner: holder.map(|holder| (holder.node, holder.session)), token }
    }

    pub fn is_of(&self, holder: &Holder) -> bool {
        self.owner == Some((holder.node, holder.session))
    }

    pub fn describe(&self, id: &NameId) -> types::Binding {
        types::Binding {
            name: id.name.clone(),
            scope: self.scope,
            node: self.owner.map(|(node, _)| node.to_string()),
            session: self.owner.map(|(_, session)| session),
            token: self.token,
            procedure: self.owner.map(|_| self.scope.procedure(&id.name)),
        }
    }

    /// The result for the caller that got the name.
    pub fn registered(&self, id: &NameId) -> Value {
        NameRegister::RETURNS.encode(self.describe(id))
    }

    /// The error for others that want the name.
    pub fn taken(&self, id: &NameId) -> Refusal {
        Refusal::new(TAKEN, format!("the name {} is taken", id.name))
            .with(json!({ "owner": self.describe(id) }))
    }
}

/// The reason for which a registration ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The owner gave it up, and gets no event.
    Released,
    Conflict,
    Freed,
    Expired,
    /// The core ended it while the owner's node was out of reach.
    CutOff,
}

/// A change of the replicated table.
#[derive(Clone, Debug)]
pub enum Change {
    Begun,
    Ended(End),
    /// The reservation with this token has failed.
    Failed(u64, Refusal),
}

/// The figures behind the metrics of names.
#[derive(Clone, Copy, Default, Debug)]
pub struct NameCounts {
    /// Names of this node's sessions, in the order of [`Scope::ALL`].
    pub held: [usize; Scope::ALL.len()],
    pub grants: u64,
    pub revocations: u64,
    /// Strong registrations of the whole cluster: under way, and failed since this node started.
    pub reserved: usize,
    pub rejections: u64,
    pub timeouts: u64,
}

pub fn pending(id: &NameId) -> Refusal {
    Refusal::new(PENDING, format!("a strong registration of {} is under way; try again", id.name))
}

pub fn released(is_released: bool) -> Value {
    NameUnregister::RETURNS.encode(Released { released: is_released })
}

pub const TAKEN: &str = "signalbox.error.name_taken";
pub const PENDING: &str = "signalbox.error.name_pending";
pub const REJECTED: &str = "signalbox.error.name_rejected";
pub const TIMEOUT: &str = "signalbox.error.name_timeout";
pub const NOT_READY: &str = "signalbox.error.not_ready";

/// A session that holds this many names gets no more.
pub const SESSION_NAMES_MAX: usize = 10_000;
/// Strong registrations under way.
pub const RESERVATIONS_MAX: usize = 1_024;
