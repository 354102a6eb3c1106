//! Keeps banned clients out, and ends their sessions. Their wills and testaments are not published.

use crate::feed::BanUpdate;
use crate::service::frontends::{End, Frontends};
use crate::service::presence::{self, Reason};
use crate::service::{Sessions, endings, logins};
use crate::session::joining::Joining;
use auth::values::Refusal;
use identity::{Identity, Origin, Slot};
use model::metrics::Counter;
use router::meta::endings::SessionFilter;
use router::values::RealmIndex;

/// The reason of a ban is for operators only.
pub(super) const BANNED: &str = "this client is banned";

/// Puts bans in force, and checks the sessions of the realms that have new ones.
pub(crate) fn take<F: Frontends>(sessions: &mut Sessions<F>, update: &BanUpdate) {
    sessions.bans = update.bans.clone();
    for id in &update.realms {
        if let Some(realm) = sessions.router.cx.routes.find(*id) {
            endings::end_in_realm(sessions, realm, SessionFilter::Banned, ("", ""));
        }
    }
}

/// Refuses a client that has logged in if it is banned, and says so.
pub(crate) fn refuses<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot, joining: &Joining) -> bool {
    let user = joining.user.as_deref();
    let is_banned = is_banned(sessions, slot, joining.realm, user);
    if is_banned {
        // The log of refusals takes its names from the login.
        sessions.begin_login(slot, joining.clone(), None, user.map_or("", |user| &user.authid));
        sessions.refuse_login(slot, Refusal::Banned);
    }
    is_banned
}

pub(super) fn is_banned<F: Frontends>(
    sessions: &Sessions<F>,
    slot: Slot,
    realm: RealmIndex,
    identity: Option<&Identity>,
) -> bool {
    if sessions.bans.is_empty() || identity.is_some_and(Identity::is_bridge) {
        return false;
    }
    let cx = &sessions.router.cx;
    let conn = cx.clients.peek(slot);
    let address = match conn.origin {
        Origin::Page(address) => Some(address),
        origin => logins::client(origin, None).ip,
    };
    let (user, client_id) = (identity.map(|it| &*it.authid), conn.client_id());
    sessions.bans.hits((cx.routes.realms[realm].id, cx.env.unix_ms()), user, client_id, address)
}

/// As [`is_banned`], for a client that has gone and whose address is not known any more.
pub(crate) fn is_name_banned<F: Frontends>(
    sessions: &Sessions<F>,
    realm: RealmIndex,
    user: Option<&str>,
    client_id: &str,
) -> bool {
    let cx = &sessions.router.cx;
    !sessions.bans.is_empty()
        && sessions.bans.hits((cx.routes.realms[realm].id, cx.env.unix_ms()), user, Some(client_id), None)
}

/// A persistent session stays, and waits for the end of the ban.
pub(super) fn end<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot) {
    F::discard_will(sessions.conn(slot), false);
    sessions.session(slot).testaments = Vec::new();
    sessions.count(Counter::KilledBanned);
    presence::note_reason(sessions, slot, Reason::Banned);
    F::end(sessions, slot, End::Revoked(BANNED));
}
