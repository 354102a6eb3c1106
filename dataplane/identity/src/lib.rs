//! The identity of a client: its connection, its address and its user. Logins establish it and the router
//! uses it, so neither needs to know the other.

mod evidence;
mod origin;
mod user;

pub use evidence::{Evidence, Revocation, fingerprint};
pub use origin::{Origin, network};
pub use user::{
    AdmittedUser, CALLER, DISCLOSED_BYTES_MAX, Disclosed, GroupSource, Identity, NAME_BYTES_MAX, USER,
    UserLogin, UserName, role_of,
};

/// The index of a connection, and of the session that began on it, in the tables of its shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Slot(pub u32);

impl Slot {
    /// No connection has this slot. It stands for the router as a publisher, or for "except nobody".
    pub const NONE: Self = Self(u32::MAX);

    #[inline]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A connection of a shard. The driver chooses `slot` (dense, reused once all kernel operations of the old
/// connection have ended) and `generation` (different at each reuse of a slot).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ConnId {
    pub slot: Slot,
    pub generation: u32,
}
