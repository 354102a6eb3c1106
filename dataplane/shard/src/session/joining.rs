//! A session that is about to begin.

use crate::session::features::Features;
use auth::values::{Challenge, UserChanges};
use codec::wamp::OwnedValue;
use identity::{Identity, Revocation};
use model::resume::ResumeToken;
use model::security::folded;
use router::sessions::Claimed;
use router::values::RealmIndex;
use std::rc::Rc;
use std::sync::{Arc, Weak};

#[derive(Clone, Default, Debug)]
pub(crate) struct Joining {
    pub id: u64,
    /// The realm's index in this shard.
    pub realm: RealmIndex,
    pub features: Features,
    /// Whether the client wants a resumable session; `None` if HELLO does not mention resumption.
    pub resumable: Option<bool>,
    /// `None` for an anonymous session.
    pub user: Option<Rc<Identity>>,
    /// Set if an anonymous session has another name or role than usual.
    pub anonymous: Option<Rc<Identity>>,
    /// `WELCOME.Details.authextra`.
    pub authextra: Vec<(String, OwnedValue)>,
    /// The user may not have a session any more.
    pub is_barred: bool,
}

impl Joining {
    pub fn identity(&self) -> Rc<Identity> {
        self.user
            .as_ref()
            .or(self.anonymous.as_ref())
            .cloned()
            .unwrap_or_else(|| Rc::new(Identity::anonymous(self.id)))
    }

    /// Applies changes of the users of its realm.
    pub fn follow(&mut self, changes: &UserChanges) {
        let Some(identity) = self.user.clone() else { return };
        let name = folded(&identity.authid);
        let Some((_, record)) = changes.users.iter().find(|(other, _)| *other == name) else { return };
        self.is_barred |= identity
            .check_record(&name, record.as_deref())
            .is_err_and(|cause| cause != Revocation::Secret || !changes.spares_old_secrets);
        if let Some(user) = record.as_ref().filter(|_| *identity.authid == name) {
            self.user = Some(Rc::new(identity.with_groups(&user.groups.as_slice().into())));
        }
    }
}

/// The session that a client wants to resume, and its token.
pub(crate) type Former = Option<(u64, ResumeToken)>;

/// The state of a connection while its client logs in.
#[derive(Debug)]
pub(crate) struct LoggingIn {
    pub joining: Joining,
    pub former: Former,
    pub claimed: Claimed,
    /// The challenge that the client must answer; `None`: it waits for us.
    pub challenge: Option<Box<Challenge>>,
    presence: Arc<()>,
}

impl LoggingIn {
    pub fn new(joining: Joining, former: Former, claimed: Claimed) -> Box<Self> {
        Box::new(Self { joining, former, claimed, challenge: None, presence: Arc::new(()) })
    }

    /// See [`auth::values::Client::presence`].
    pub fn presence(&self) -> Weak<()> {
        Arc::downgrade(&self.presence)
    }
}
