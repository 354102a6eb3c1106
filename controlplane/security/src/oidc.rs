//! Users who log in at an OpenID provider. They are stored at their first login, so that they can be listed,
//! disabled and logged out like all others.
//!
//! Invariant: a user belongs to one subject of one issuer. Nobody gets another account by choosing its name.

use crate::data::Data;
use crate::plan::{Draft, Interrupt};
use crate::refusal::Refusal;
use crate::roles::is_group;
use crate::user::StoredUser;
use crate::{names, ticket};
use procedures::GROUPS_MAX;
use serde_json::Value;

/// Stores the user of an ID token, and answers with a ticket.
pub fn admit(draft: &mut Draft<'_>, login: Value) -> Result<String, Interrupt> {
    let (realm, mut data) = (draft.realm, Data::new("login", login)?);
    let name = names::user(&data.required("username", names::BYTES_MAX)?)?;
    let subject = data.required("subject", names::BYTES_MAX)?;
    let seconds = data.bounded("expires_in", 1..=ticket::EXPIRY_SECS_MAX)?.unwrap_or_default();
    let mut stored = match draft.members(realm).users.get(&name) {
        Some(before) if before.oidc_subject == subject && !before.user.is_disabled => before.clone(),
        None if draft.directory.account(realm, &name).is_none() && !is_group(draft, realm, &name) => {
            let mut stored = StoredUser { oidc_subject: subject, ..StoredUser::default() };
            stored.user.name.clone_from(&name);
            stored.end_tickets(draft.wall_ms);
            stored
        }
        _ => {
            return Err(
                Refusal::not_authorized(format!("user {name:?} is disabled, or is somebody else")).into()
            );
        }
    };
    if let Some(Value::Array(groups)) = data.take("groups") {
        let known = groups.iter().filter_map(|group| draft.directory.group(realm, group.as_str()?));
        stored.user.groups = known.map(|group| group.name.clone()).take(GROUPS_MAX).collect();
    }
    draft.put_user(realm, &stored)?;
    Ok(ticket::sign(draft, &stored.resolved(), "", seconds)?.0)
}
