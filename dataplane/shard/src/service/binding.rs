//! Keeps the clients of a realm off the nodes that lack its `node_tag`.
//!
//! A login is checked when it begins and again when it ends. The node's own bridge and the realm of the
//! administrators are exempt.

use crate::service::frontends::Frontends;
use crate::service::{Sessions, endings};
use crate::session::errors::{Cause, JoinError};
use base::ids::RealmId;
use identity::Slot;
use model::metrics::Counter;
use model::security::order::ADMIN_REALM;
use router::env::text::shorten;
use router::meta::endings::SessionFilter;
use router::values::RealmIndex;

impl<F: Frontends> Sessions<F> {
    /// Whether this node may have clients of a realm.
    pub(crate) fn serves(&self, realm: RealmIndex) -> bool {
        let cx = &self.router.cx;
        let realm = &cx.routes.realms[realm];
        realm.rules.traffic().allows(&cx.clients.config.tags) || realm.id == RealmId::of(ADMIN_REALM)
    }

    /// Whether the client in a slot must go to another node for a realm.
    pub(super) fn is_misplaced(&self, slot: Slot, realm: RealmIndex) -> bool {
        !self.serves(realm) && !self.router.cx.clients.listener(slot).is_of_bridge()
    }

    /// Checks that the client in a slot may use a realm on this node.
    pub(crate) fn check_node(&self, slot: Slot, realm: RealmIndex) -> Result<(), JoinError> {
        if self.is_misplaced(slot, realm) { Err((Cause::WrongNode, self.advice(realm))) } else { Ok(()) }
    }

    /// As [`Self::check_node`], but refuses the login. Returns whether it may go on.
    pub(crate) fn admit_to_node(&mut self, slot: Slot, realm: RealmIndex) -> bool {
        self.check_node(slot, realm).map_err(|(cause, text)| self.abort(slot, cause, &text)).is_ok()
    }

    fn advice(&self, realm: RealmIndex) -> String {
        let realm = &self.router.cx.routes.realms[realm];
        let name = realm.settings.as_ref().map_or("", |settings| shorten(&settings.name));
        let tag = &realm.rules.traffic().node_tag;
        format!("realm {name} is served only by nodes with the tag {tag}; connect to one of them")
    }

    /// Ends a session whose realm this node no longer serves.
    pub(super) fn send_away(&mut self, slot: Slot, realm: RealmIndex) {
        self.count(Counter::KilledWrongNode);
        self.leave(slot, Cause::WrongNode, &self.advice(realm));
        self.set_deadline(slot, endings::GOODBYE_TIME);
    }

    /// Follows a change of a realm's tag or of the node's. Its sessions end in this and later turns.
    pub(crate) fn follow_binding(&mut self, realm: RealmIndex) {
        if self.serves(realm) {
            return;
        }
        self.has_unserved_realms = true;
        let (shard, sessions) = (self.router.cx.env.me.0, self.router.cx.routes.realms[realm].sessions);
        if sessions > 0 {
            let reason = self.advice(realm);
            tracing::info!(shard, sessions, %reason, "disconnecting the clients of a realm");
            endings::end_in_realm(self, realm, SessionFilter::WrongNode, ("", ""));
        }
    }

    /// Follows a change of the node's tags.
    pub(super) fn follow_tags(&mut self) {
        for nth in 0..self.router.cx.routes.realms.len() {
            if let Some(realm) = self.router.cx.routes.nth(nth) {
                self.follow_binding(realm);
            }
        }
    }

    /// Whether the node has stopped serving a realm since the last call.
    pub(crate) fn take_unserved(&mut self) -> bool {
        std::mem::take(&mut self.has_unserved_realms)
    }
}
