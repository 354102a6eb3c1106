//! The router's view of the sessions that the shard owns, for the meta API and for the control plane.

use crate::context::Clients;
use crate::mesh::Owner;
use crate::values::RealmIndex;
use codec::wamp::{OwnedValue, Serializer};
use identity::{Identity, Origin, Slot};
use model::features::FeatureSet;
use std::collections::BTreeMap;

pub trait SessionTable: Clients {
    /// All slots in use are below this number.
    fn slots_len(&self) -> usize;

    fn count(&self) -> u32;

    /// The slot of each session, by its id.
    fn ids(&self) -> &BTreeMap<u64, Slot>;

    fn info(&self, slot: Slot) -> Option<SessionInfo<'_>>;

    /// Describes the connection of a session.
    fn transport(&self, slot: Slot) -> Vec<(String, OwnedValue)>;

    /// Bytes that wait for the client.
    fn queued_bytes(&self, slot: Slot) -> usize;

    /// Replaces [`SessionInfo::details`].
    fn set_details(&mut self, slot: Slot, details: Vec<(String, OwnedValue)>);

    /// Makes the session look up its rules again before its next message.
    fn outdate_rules(&mut self, slot: Slot);

    /// The latest first.
    fn refusals(&self) -> impl Iterator<Item = &Refusal>;

    /// The session in a slot that is known to have one.
    fn joined(&self, slot: Slot) -> SessionInfo<'_> {
        self.info(slot).expect("the slot has a session")
    }

    /// The session at an address of this shard, unless it has ended.
    fn of_owner(&self, owner: Owner) -> Option<SessionInfo<'_>> {
        self.info(owner.slot).filter(|session| session.id == owner.session)
    }

    /// The open session in a slot, if it belongs to this realm.
    fn open_in(&self, realm: RealmIndex, slot: Slot) -> Option<SessionInfo<'_>> {
        self.info(slot).filter(|session| session.realm == realm && session.is_open)
    }

    /// The slot of the open session with this id, if it belongs to this realm.
    fn slot_of(&self, realm: RealmIndex, session: u64) -> Option<Slot> {
        self.ids().get(&session).copied().filter(|slot| self.open_in(realm, *slot).is_some())
    }

    /// A session's details (WAMP, advanced profile, "Session Meta API").
    fn describe(&self, slot: Slot) -> Vec<(String, OwnedValue)> {
        let SessionInfo { id, identity, details: added, .. } = self.joined(slot);
        let mut details = vec![
            ("session".to_owned(), id.into()),
            ("authid".to_owned(), identity.shown_authid().into()),
            ("authrole".to_owned(), (*identity.authrole).into()),
            ("authmethod".to_owned(), identity.authmethod().into()),
            ("authprovider".to_owned(), identity.authprovider().into()),
            ("transport".to_owned(), self.transport(slot).into()),
        ];
        if added.iter().all(|(key, _)| key != "authextra") {
            details.push(("authextra".to_owned(), identity.authextra()));
        }
        details.extend_from_slice(added);
        details
    }
}

#[derive(Clone, Copy, Debug)]
pub struct SessionInfo<'a> {
    pub id: u64,
    pub realm: RealmIndex,
    /// False once it is being closed.
    pub is_open: bool,
    pub identity: &'a Identity,
    pub origin: Origin,
    /// The name that the client has given itself, if its protocol has one.
    pub client_id: Option<&'a str>,
    /// Details set by `wamp.session.modify_details`.
    pub details: &'a [(String, OwnedValue)],
    /// Features that it may not use.
    pub off: FeatureSet,
    pub serializer: Serializer,
    pub wants_trust_level: bool,
}

/// Equal refusals are one entry, so a client that tries again and again displaces no others.
#[derive(Debug)]
pub struct Refusal {
    pub client: Origin,
    pub claimed: Claimed,
    pub reason: String,
    pub times: u64,
    /// The time of the last one, and its number in this shard.
    pub at_ms: u64,
    pub number: u64,
}

/// The beginnings of the names in HELLO, kept for the list of refused clients.
#[derive(PartialEq, Eq, Default, Debug)]
pub struct Claimed {
    pub realm: String,
    pub authid: String,
}
