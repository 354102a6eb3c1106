//! A session that is about to begin.

use crate::auth::values::Challenge;
use crate::shard::session::features::Features;
use crate::shard::values::identity::Identity;
use common::resume::ResumeToken;
use common::wamp::OwnedValue;
use std::rc::Rc;

#[derive(Clone, Default, Debug)]
pub(crate) struct Joining {
    pub id: u64,
    /// The realm's index in this shard.
    pub realm: u32,
    pub features: Features,
    /// Whether the client wants a resumable session; `None` if HELLO does not mention resumption.
    pub resumable: Option<bool>,
    /// `None` for an anonymous session.
    pub user: Option<Rc<Identity>>,
    /// `WELCOME.Details.authextra`.
    pub authextra: Vec<(String, OwnedValue)>,
    /// The user may not have a session any more.
    pub is_barred: bool,
}

impl Joining {
    pub fn identity(&self) -> Rc<Identity> {
        self.user.clone().unwrap_or_else(|| Rc::new(Identity::anonymous(self.id)))
    }
}

/// The session that a client wants to resume, and its token.
pub(crate) type Former = Option<(u64, ResumeToken)>;

/// The beginnings of the names in HELLO, kept for the list of refused clients.
#[derive(PartialEq, Eq, Default, Debug)]
pub(crate) struct Claimed {
    pub realm: String,
    pub authid: String,
}

/// What a connection keeps while its client logs in.
#[derive(Debug)]
pub(crate) struct LoggingIn {
    pub joining: Joining,
    pub former: Former,
    pub claimed: Claimed,
    /// The challenge that the client must answer; `None`: it waits for us.
    pub challenge: Option<Box<Challenge>>,
}
