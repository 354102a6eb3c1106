//! Permissions of callees, and of callers that get one result after another.
//!
//! When permissions change, all registrations are checked again in slices, and those that are no longer
//! allowed are revoked. One that is called before is checked at once.

use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::dealer::calls::CALLEE_LEFT;
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Owner};
use crate::rights::{UNCHECKED, forbidden};
use crate::values::{Calling, RealmIndex, Route};
use base::ids::Match;
use identity::Slot;
use model::security::{Coverage, Permission};

/// Estimated cost of checking a registration.
const CHECK_NS: usize = 100;

/// The target of a call with progressive results.
#[derive(Debug)]
pub(super) struct Stream {
    pub realm: RealmIndex,
    pub procedure: Box<str>,
}

impl Dealer {
    /// Checks all registrations again.
    pub fn recheck_all(&mut self) {
        self.rechecks.add_all(self.procedures.capacity());
    }

    /// Checks the registrations of a session again, whose rights have changed.
    pub fn recheck(&mut self, slot: Slot) {
        let Some(party) = self.parties.get(slot) else { return };
        for index in party.registrations.values() {
            self.procedures[*index as usize].checked_at = UNCHECKED;
            self.rechecks.add(*index);
        }
    }

    pub fn has_rechecks(&self) -> bool {
        !self.rechecks.are_done()
    }

    pub fn continue_rechecks(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some(index) = self.rechecks.next(self.procedures.capacity())
        {
            cx.env.budget.spend(CHECK_NS);
            let Some(procedure) = self.procedures.get(index as usize) else { continue };
            let is_shadowed = self.names.is_shadowed(procedure.callee, &procedure.key.uri);
            if !self.is_leaving(procedure.callee) && !is_shadowed && !self.may_serve(cx, index) {
                self.forbid(cx, index);
            }
        }
    }

    /// Whether the callee of a registration may get its calls.
    #[cold]
    pub(super) fn may_serve(&mut self, cx: &mut Context<impl Clients>, index: u32) -> bool {
        let procedure = &mut self.procedures[index as usize];
        let version = cx.routes.realms[procedure.key.realm].rights.version;
        if procedure.checked_at == version {
            return true;
        }
        if self.names.is_shadowed(procedure.callee, &procedure.key.uri) {
            return false;
        }
        let pattern = (procedure.key.policy, &*procedure.key.uri);
        let coverage = cx.coverage(procedure.callee, procedure.key.realm, Permission::Register, pattern);
        if coverage == Coverage::Whole {
            procedure.checked_at = version;
        }
        coverage == Coverage::Whole
    }

    /// Routes a call whose callee has ended or lost its permission. Returns `None` if it was answered.
    #[cold]
    pub(super) fn call_instead(
        &mut self,
        cx: &mut Context<impl Clients>,
        index: u32,
        uri: &str,
        calling: &Calling<'_>,
    ) -> Option<Route> {
        let procedure = &self.procedures[index as usize];
        let (slot, realm, registration) = (procedure.callee, procedure.key.realm, procedure.key.id);
        if self.is_leaving(slot) {
            self.party(slot).registrations.remove(&registration);
            self.remove_procedure(cx, index, None, false);
        } else if self.names.is_shadowed(slot, &procedure.key.uri) {
            return self.fail(cx, calling, RouterError::NoSuchProcedure, "the name's owner takes no calls");
        } else if procedure.is_shared() {
            // The home shard chooses another callee. The registration is revoked by a later slice.
            return self.fail(cx, calling, RouterError::NoAvailableCallee, CALLEE_LEFT);
        } else {
            self.forbid(cx, index);
        }
        self.route_again(cx, realm, uri, calling)
    }

    /// Whether a session may still call the procedure that sends it a progressive result. If not, the call is
    /// ended.
    pub(super) fn may_go_on(&mut self, cx: &mut Context<impl Clients>, caller: Caller) -> bool {
        let Caller { owner: Owner { slot, session, .. }, request } = caller;
        let Some(Stream { realm, procedure }) = self.streams.get(&(session, request)) else { return true };
        let coverage = cx.coverage(slot, *realm, Permission::Call, (Match::Exact, procedure));
        if coverage == Coverage::Whole {
            return true;
        }
        let text = forbidden("call", procedure);
        self.give_up_call(cx, slot, request, CancelMode::KillNoWait, RouterError::NotAuthorized, &text);
        false
    }

    fn forbid(&mut self, cx: &mut Context<impl Clients>, index: u32) {
        let text = forbidden("register", &self.procedures[index as usize].key.uri);
        self.take_away(cx, index, RouterError::NotAuthorized, &text, false);
    }
}
