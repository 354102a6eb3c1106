//! Keeps the grants of names in step with the control plane.

use crate::wamp::Sessions;
use model::names::{Ended, GRANTED, Grant, RELEASED, RESTORE, REVOKED};
use router::coordination::Open;

impl Sessions {
    /// Applies an event about a name. False if the session must not get it: it has had this revocation.
    pub(super) fn name_event(&mut self, slot: u32, topic: &str, json: &str) -> bool {
        let (cx, broker, dealer) = (&mut self.router.cx, &mut self.router.broker, &mut self.router.dealer);
        match topic {
            GRANTED => {
                let Some(grant) = Grant::from_json(json) else { return false };
                if let Some(mark) = grant.mark() {
                    broker.mark(cx, slot, &mark);
                }
                if let Some(mark) = dealer.grant_name(slot, grant).and_then(|replaced| replaced.mark()) {
                    broker.unmark(cx, slot, &mark);
                }
            }
            RELEASED | REVOKED => {
                let realm = cx.clients.session(slot).realm;
                let ended = Ended::from_json(json)
                    .and_then(|it| dealer.end_name(cx, (realm, slot), &it.name, it.scope));
                let Some(grant) = ended else { return false };
                if let Some(mark) = grant.mark() {
                    broker.unmark(cx, slot, &mark);
                }
            }
            _ => {}
        }
        true
    }

    /// Hands all grants back to a control plane that may have restarted.
    pub(super) fn restore_names(&mut self) {
        let cx = &mut self.router.cx;
        for (slot, grant) in self.router.dealer.names.all() {
            let session = cx.clients.session(slot);
            if let Some(realm) = &cx.routes.realms[session.realm as usize].settings {
                let open = Open { session: Some(session.id), ..Open::default() };
                cx.coordination.call(&realm.name, RESTORE, [String::new(), grant.to_json()], open);
            }
        }
    }
}
