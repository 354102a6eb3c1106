//! Keeps the grants of names in step with the control plane.

use crate::conn::conns::Conns;
use identity::Slot;
use model::names::{Ended, GRANTED, Grant, RELEASED, RESTORE, REVOKED};
use router::Router;
use router::uplink::OpenCall;

/// Applies an event about a name. False if the session must not get it: it has had this revocation.
pub(super) fn name_event(router: &mut Router<Conns>, slot: Slot, topic: &str, json: &str) -> bool {
    let (cx, broker, dealer) = (&mut router.cx, &mut router.broker, &mut router.dealer);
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
            let ended =
                Ended::from_json(json).and_then(|it| dealer.end_name(cx, (realm, slot), &it.name, it.scope));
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
pub(super) fn restore_names(router: &mut Router<Conns>) {
    let cx = &mut router.cx;
    for (slot, grant) in router.dealer.names.all() {
        let session = cx.clients.session(slot);
        if let Some(realm) = &cx.routes.realms[session.realm].settings {
            let call = OpenCall { session: Some(session.id), ..OpenCall::default() };
            cx.coordination.call(&mut cx.env, &realm.name, RESTORE, [String::new(), grant.to_json()], call);
        }
    }
}
