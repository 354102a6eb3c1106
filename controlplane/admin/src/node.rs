//! The handles through which routes show this node and change its membership.

use drivers::io::coordination::CoordinationHandle;
use drivers::io::driver::Handle;
use drivers::io::inbox::InboxHandle;
use drivers::io::swim::MembershipHandle;
use drivers::reload::{Facts, Reload};
use std::sync::Arc;
use store::db::Store;

#[derive(Clone)]
pub struct Node {
    pub handle: Handle,
    pub store: Store,
    pub coordination: CoordinationHandle,
    pub inbox: InboxHandle,
    /// None: the node is in no cluster.
    pub membership: Option<MembershipHandle>,
    pub reload: Reload,
    pub facts: Arc<Facts>,
}
