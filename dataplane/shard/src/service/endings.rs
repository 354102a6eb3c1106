//! Ends many sessions together: those killed by the meta API, and those of a removed realm.
//!
//! Ending a session notifies its peers, other shards and the control plane, so the work is spread over
//! several turns. Sessions that join later are unaffected.

use crate::conn::Phase;
use crate::service::frontends::Frontends;
use crate::service::users::revoking;
use crate::service::{Sessions, bans};
use crate::session::Session;
use crate::session::errors::Cause;
use identity::Slot;
use model::metrics::Counter;
use router::meta::endings::{Ending, SessionFilter};
use router::meta::query::Part;
use router::sessions::SessionTable;
use router::values::RealmIndex;
use std::time::Duration;

/// Estimated cost of checking a session.
const LOOK_NS: usize = 300;
/// Estimated cost of checking a login against the rules of its realm.
const RECHECK_NS: usize = 1_000;
/// Maximum number of endings in progress that callers wait for; further ones are refused.
const ENDINGS_MAX: usize = 64;
/// How long such a client may take to answer GOODBYE.
pub(crate) const GOODBYE_TIME: Duration = Duration::from_secs(2);

/// An ending in progress.
#[derive(Debug)]
pub(crate) struct EndingProgress {
    ending: Ending,
    /// Only sessions that joined earlier are ended; see [`Session::join_order`].
    before: u64,
    /// Sessions up to this id have been checked.
    after: u64,
    part: Part,
}

/// Ends matching sessions as far as this turn's budget allows, and the rest in later turns. Returns the
/// result if all are done; otherwise the asker gets it later.
fn end_sessions(sessions: &mut Sessions<impl Frontends>, ending: Ending) -> Option<Part> {
    if ending.asker.is_some() && sessions.endings.len() >= ENDINGS_MAX {
        sessions.count(Counter::LimitReached);
        return Some(Part { partial: true, ..Part::default() });
    }
    // One pass that has not begun yet checks all bans.
    let is_same =
        |it: &EndingProgress| (it.after, it.ending.realm, &it.ending.whom) == (0, ending.realm, &ending.whom);
    if ending.whom == SessionFilter::Banned && sessions.endings.iter().any(is_same) {
        return None;
    }
    if let SessionFilter::Session(id) = ending.whom {
        if let Some(&slot) = sessions.router.cx.clients.ids().get(&id) {
            end_target(sessions, slot, &ending);
        }
        return None;
    }
    let mut progress =
        EndingProgress { ending, before: sessions.router.cx.env.token(), after: 0, part: Part::default() };
    if sessions.endings.is_empty() && continue_ending(sessions, &mut progress) {
        return Some(progress.part);
    }
    sessions.endings.push_back(progress);
    None
}

/// Ends sessions of a realm on the node's own account, after the current input. If they are all of them, no
/// meta events and no wills are published.
pub(crate) fn end_in_realm(
    sessions: &mut Sessions<impl Frontends>,
    realm: RealmIndex,
    whom: SessionFilter,
    (reason, message): (&str, &str),
) {
    if sessions.router.cx.routes.realms[realm].sessions > 0 {
        let (reason, message, silent) = (reason.to_owned(), message.to_owned(), whom == SessionFilter::All);
        let (except, counter, limit, asker) = (0, None, 0, None);
        let ending = Ending { realm, whom, except, reason, message, silent, counter, limit, asker };
        sessions.meta.endings.push(ending);
    }
}

/// Continues the endings in progress.
pub(crate) fn end_more_sessions(sessions: &mut Sessions<impl Frontends>) {
    while !sessions.is_budget_spent()
        && let Some(mut progress) = sessions.endings.pop_front()
    {
        if !continue_ending(sessions, &mut progress) {
            sessions.endings.push_front(progress);
            return;
        }
        let EndingProgress { ending, part, .. } = progress;
        if let Some((shard, token)) = ending.asker {
            sessions.meta.answer_shard(&mut sessions.router, shard, token, part);
        }
    }
}

/// Returns true when all matching sessions have ended.
fn continue_ending(sessions: &mut Sessions<impl Frontends>, progress: &mut EndingProgress) -> bool {
    while !sessions.is_budget_spent() {
        let mut later = sessions.router.cx.clients.ids().range(progress.after.saturating_add(1)..);
        let Some((&id, &slot)) = later.next() else {
            progress.part.bound(progress.ending.limit);
            return true;
        };
        progress.after = id;
        sessions.spend(if progress.ending.whom == SessionFilter::Banned { RECHECK_NS } else { LOOK_NS });
        if is_target(sessions, slot, progress) {
            progress.part.count += 1;
            // One id more than requested shows that there are more.
            if progress.part.ids[0].len() <= progress.ending.limit {
                progress.part.ids[0].push(id);
            }
            end_target(sessions, slot, &progress.ending);
        }
    }
    false
}

fn is_target<F: Frontends>(sessions: &Sessions<F>, slot: Slot, progress: &EndingProgress) -> bool {
    let EndingProgress { ending, before, .. } = progress;
    let Some(conn) = sessions.router.cx.clients.find(slot) else { return false };
    let Some(session) = conn.session.as_deref().filter(|_| conn.phase == Phase::Open) else { return false };
    let Session { id, realm, join_order, ref identity, .. } = *session;
    let is_whom = match &ending.whom {
        SessionFilter::All | SessionFilter::Refused => true,
        SessionFilter::WrongNode => sessions.is_misplaced(slot, realm),
        // The pass may be older than the ban, so sessions that joined since count too.
        SessionFilter::Banned => {
            return realm == ending.realm && bans::is_banned(sessions, slot, realm, Some(identity));
        }
        SessionFilter::Mqtt => F::maps_topics(conn),
        SessionFilter::Session(session) => id == *session,
        SessionFilter::Authid(authid) => identity.name().is(authid),
        SessionFilter::Authrole(authrole) => identity.authrole == *authrole,
    };
    realm == ending.realm && join_order < *before && id != ending.except && is_whom
}

fn end_target<F: Frontends>(sessions: &mut Sessions<F>, slot: Slot, ending: &Ending) {
    if ending.whom == SessionFilter::Refused {
        sessions.spend(RECHECK_NS);
        return revoking::recheck_login(sessions, slot);
    }
    if ending.whom == SessionFilter::Banned {
        return bans::end(sessions, slot);
    }
    if ending.whom == SessionFilter::WrongNode {
        return sessions.send_away(slot, ending.realm);
    }
    if ending.silent {
        let session = sessions.session(slot);
        session.silent = true;
        session.testaments = Vec::new();
        F::discard_will(sessions.conn(slot), false);
    }
    if let Some(counter) = ending.counter {
        sessions.count(counter);
    }
    sessions.leave(slot, Cause::named(&ending.reason), &ending.message);
    sessions.set_deadline(slot, GOODBYE_TIME);
}

#[cold]
pub(super) fn begin_endings(sessions: &mut Sessions<impl Frontends>) {
    for ending in std::mem::take(&mut sessions.meta.endings) {
        let asker = ending.asker;
        if let (Some(part), Some((shard, token))) = (end_sessions(sessions, ending), asker) {
            sessions.meta.answer_shard(&mut sessions.router, shard, token, part);
        }
    }
}

pub(crate) fn has_endings(sessions: &Sessions<impl Frontends>) -> bool {
    !sessions.endings.is_empty()
}
