//! Procedures about bans.

use crate::ban::{KIND, Term};
use crate::plan::{Draft, Write, shown};
use crate::refusal::Refusal;
use base::time::iso_8601;
use model::security::ban::Subject;
use procedures::Page;
use procedures::table::{BanAdd, Banned};
use procedures::types::Ban;

/// Replaces an earlier ban of the same subject.
pub fn add(draft: &mut Draft<'_>, BanAdd { who, seconds, reason }: BanAdd) -> Result<Ban, Refusal> {
    let (bans, realm, subject) = (draft.directory.bans(), draft.realm, subjects(draft, who)?.0);
    let (seconds, reason) = (seconds.unwrap_or(SECONDS_DEFAULT), reason.unwrap_or_default());
    let before = bans.get(realm, &subject).map_or(&[][..], |ban| &ban.terms);
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(Refusal::property_range_limit("a ban lasts from one second to ten years"));
    }
    if reason.len() > REASON_BYTES_MAX {
        return Err(Refusal::property_range_limit(format!("reason may have {REASON_BYTES_MAX} bytes")));
    }
    if before.is_empty() && bans.count(realm) >= REALM_BANS_MAX {
        let text = format!("a realm can have {REALM_BANS_MAX} bans; remove some, or ban whole networks");
        return Err(Refusal::property_range_limit(text));
    }
    let (created_ms, by) = (draft.wall_ms, draft.asker.authid.clone());
    let term = Term { until_ms: created_ms + seconds * 1_000, created_ms, reason, by };
    draft.put(KIND, term.key(realm, &subject), None, term.fields())?;
    // Earlier terms go last, so the client is never let in meanwhile.
    let replaced = before.iter().filter(|it| it.until_ms != term.until_ms);
    draft.then.extend(replaced.map(|it| Write { kind: KIND, key: it.key(realm, &subject), bytes: None }));
    Ok(show(&subject, &term, created_ms))
}

pub fn remove(draft: &mut Draft<'_>, who: Banned) -> Result<(), Refusal> {
    let (bans, realm, (subject, as_given)) = (draft.directory.bans(), draft.realm, subjects(draft, who)?);
    // The name may have become an alias since it was banned.
    for ban in [&subject, &as_given].into_iter().filter_map(|it| bans.get(realm, it)) {
        let terms = ban.terms.iter().filter(|term| draft.wall_ms < term.until_ms);
        draft.writes.extend(terms.map(|term| ((KIND, term.key(realm, &ban.subject)), None)));
    }
    if draft.writes.is_empty() {
        let (kind, value) = (subject.kind(), shown(&subject.value()));
        return Err(Refusal::not_found(format!("there is no ban of {kind} {value:?} in realm {realm:?}")));
    }
    Ok(())
}

pub fn list(draft: &Draft<'_>, page: &Page) -> Vec<Ban> {
    let bans = draft.directory.bans().after(draft.realm, page.after());
    let in_force = bans.filter_map(|(id, ban)| {
        Some((id, (&ban.subject, ban.terms.last().filter(|term| draft.wall_ms < term.until_ms)?)))
    });
    page.select(in_force).map(|(subject, term)| show(subject, term, draft.wall_ms)).collect()
}

/// The subject of an order twice: with an alias resolved to its user, and as it was given.
fn subjects(
    draft: &Draft<'_>,
    Banned { user, client_id, address }: Banned,
) -> Result<(Subject, Subject), Refusal> {
    let (kind, text) = match (user, client_id, address) {
        (Some(text), None, None) => ("user", text),
        (None, Some(text), None) => ("client_id", text),
        (None, None, Some(text)) => ("address", text),
        _ => return Err(Refusal::invalid_argument("give one of user, client_id and address")),
    };
    let given = Subject::parse(kind, &text).map_err(Refusal::invalid_value)?;
    let account =
        if let Subject::User(name) = &given { draft.directory.account(draft.realm, name) } else { None };
    Ok((account.map_or_else(|| given.clone(), |(user, _)| Subject::User(user.name)), given))
}

fn show(subject: &Subject, term: &Term, wall_ms: u64) -> Ban {
    Ban {
        id: subject.to_string(),
        kind: subject.kind(),
        value: subject.value(),
        reason: term.reason.clone(),
        by: term.by.clone(),
        created: iso_8601(term.created_ms),
        until: iso_8601(term.until_ms),
        seconds_left: term.until_ms.saturating_sub(wall_ms).div_ceil(1_000),
    }
}

const SECONDS_DEFAULT: u64 = 3_600;
const SECONDS_MAX: u64 = 3_650 * 86_400;
const REASON_BYTES_MAX: usize = 1_024;
const REALM_BANS_MAX: usize = 250_000;
