//! Users who log in at an OpenID provider. They are stored at their first login, so that they can be listed,
//! disabled and logged out like all others.
//!
//! Invariant: a user belongs to one subject of one issuer. Nobody gets another account by choosing its name.

use crate::data::Data;
use crate::password::Secrets;
use crate::plan::{Call, Context, Draft, Plan};
use crate::refusal::Refusal;
use crate::roles::is_group;
use crate::user::StoredUser;
use crate::{names, ticket};
use procedures::GROUPS_MAX;
use serde_json::Value;
use store::value::Kind;

/// Stores the user of an ID token, and answers with a ticket.
pub fn admit(
    context: Context<'_>,
    call: &Call,
    secrets: &mut Secrets,
    login: Value,
) -> Result<Plan, Refusal> {
    let (realm, mut draft) = (call.realm.as_str(), Draft::new(context));
    let mut data = Data::new("login", login)?;
    let name = names::user(&data.required("username", names::BYTES_MAX)?)?;
    let subject = data.required("subject", names::BYTES_MAX)?;
    let seconds = data.bounded("expires_in", 1..=ticket::EXPIRY_SECS_MAX)?.unwrap_or_default();
    let before = context.members(realm).users.get(&name);
    let mut stored = match before {
        Some(before) if before.oidc_subject == subject && !before.user.is_disabled => before.clone(),
        None if context.directory.account(realm, &name).is_none() && !is_group(&mut draft, realm, &name) => {
            let mut stored = StoredUser { oidc_subject: subject, ..StoredUser::default() };
            stored.user.name.clone_from(&name);
            stored.end_tickets(context.wall_ms);
            stored
        }
        _ => return Err(Refusal::not_authorized(format!("user {name:?} is disabled, or is somebody else"))),
    };
    if let Some(Value::Array(groups)) = data.take("groups") {
        let known = groups.iter().filter_map(|group| context.directory.group(realm, group.as_str()?));
        stored.user.groups = known.map(|group| group.name.clone()).take(GROUPS_MAX).collect();
    }
    draft.put(Kind::User, (realm, &name), before.map(StoredUser::fields), stored.fields())?;
    let signed = ticket::sign(&mut draft, secrets, realm, &stored.resolved(), "", seconds)?;
    Ok(Plan::write(draft, |_| signed.map(|(ticket, _)| ticket).into()))
}
