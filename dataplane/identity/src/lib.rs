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

/// A connection of a shard. The driver chooses `slot` (dense, reused once all kernel operations of the old
/// connection have ended) and `generation` (different at each reuse of a slot).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ConnId {
    pub slot: u32,
    pub generation: u32,
}
