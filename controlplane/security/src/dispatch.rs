//! Passes each procedure of this crate to its handler.

use crate::plan::{Answer, Draft, Interrupt, Later, Plan, Put};
use crate::refusal::Refusal;
use crate::{
    access, api_keys, apis, bans, explain, group, groups, oauth, oidc, realms, roles, ticket, users,
};
use model::security::order::Order;
use procedures::table::{self, ApiAdd, ApiLoad, SecurityProcedure as P};
use procedures::{Call, Declaration, Rejection, Returns, Service};
use serde::Serialize;
use serde_json::Value;

/// The procedure of an order and its arguments, if its caller is allowed to give it.
pub fn admit(order: Order) -> Result<(&'static Declaration, Call), Refusal> {
    let declaration = table::named(&order.procedure).filter(|it| it.service == Service::Security);
    let declaration = declaration.ok_or_else(|| Rejection::unknown_procedure(&order.procedure))?;
    Ok((declaration, declaration.admit(order)?))
}

/// `args`: those after the realm.
pub fn plan(of: &Declaration, args: &[Value], mut draft: Draft<'_>) -> Result<Plan, Interrupt> {
    if of.has_realm {
        draft.check_realm(draft.realm)?;
    }
    let answer = handle(P::parse(of, args, draft.kwargs).map_err(Refusal::from)?, &mut draft)?;
    if draft.secrets.is_waiting() { Err(Interrupt::Waiting) } else { Ok(draft.end(answer)) }
}

fn handle(procedure: P, draft: &mut Draft<'_>) -> Result<Answer, Interrupt> {
    let (directory, realm) = (draft.directory, draft.realm);
    Ok(match procedure {
        P::RealmCreate(it, to) => later(to, realms::create(draft, it.realm)?),
        P::RealmLoad(it, to) => now(to, realms::load(draft, it)?),
        P::RealmList(it, to) => now(to, realms::list(draft, &it.page)),
        P::RealmGet(_, to) => now(to, realms::show(directory, realm)),
        P::RealmUpdate(it, to) => later(to, realms::update(draft, it.settings)?),
        P::RealmDelete(it, to) => now(to, realms::delete(draft, it.force == Some(true))?),
        P::DecisionsClear(_, to) => now(to, realms::clear_decisions(draft)?),
        P::SecurityEnable(_, to) => now(to, realms::switch(draft, true)?),
        P::SecurityDisable(_, to) => now(to, realms::switch(draft, false)?),
        P::SecurityStatus(_, to) => now(to, realms::status(directory, realm)),
        P::SecurityIsEnabled(_, to) => now(to, directory.is_enabled(realm)),
        P::UserList(it, to) => now(to, users::list(draft, it)?),
        P::UserAdd(it, to) => later(to, users::add(draft, it.user)?),
        P::UserGet(it, to) => now(to, users::find(draft, &it.user)?.show()),
        P::UserUpdate(it, to) => later(to, users::update(draft, &it.user, it.changes)?),
        P::UserDelete(it, to) => now(to, users::delete(draft, &it.user)?),
        P::UserChangePassword(it, to) => now(to, users::change_password(draft, it)?),
        P::UserIsEnabled(it, to) => now(to, !users::find(draft, &it.user)?.user.is_disabled),
        P::UserEnable(it, to) => later(to, users::enable(draft, &it.user, true)?),
        P::UserDisable(it, to) => later(to, users::enable(draft, &it.user, false)?),
        P::UserAddAlias(it, to) => later(to, users::add_alias(draft, &it.user, &it.alias)?),
        P::UserRemoveAlias(it, to) => later(to, users::remove_alias(draft, &it.user, &it.alias)?),
        P::UserAddGroup(it, to) => later(to, users::join(draft, &it.user, &it.groups)?),
        P::UserAddGroups(it, to) => later(to, users::join(draft, &it.user, &it.groups)?),
        P::UserRemoveGroup(it, to) => later(to, users::leave(draft, &it.user, &it.groups)?),
        P::UserRemoveGroups(it, to) => later(to, users::leave(draft, &it.user, &it.groups)?),
        P::GroupList(it, to) => now(to, groups::list(draft, &it.page)),
        P::GroupAdd(it, to) => later(to, groups::add(draft, it.group)?),
        P::GroupGet(it, to) => now(to, group::show(groups::find(draft, &it.group)?)),
        P::GroupUpdate(it, to) => later(to, groups::update(draft, &it.group, it.changes)?),
        P::GroupDelete(it, to) => now(to, groups::delete(draft, &it.group)?),
        P::GroupAddGroup(it, to) => later(to, groups::join(draft, &it.group, it.parents)?),
        P::GroupAddGroups(it, to) => later(to, groups::join(draft, &it.group, it.parents)?),
        P::GroupRemoveGroup(it, to) => later(to, groups::leave(draft, &it.group, &it.parents)?),
        P::GroupRemoveGroups(it, to) => later(to, groups::leave(draft, &it.group, &it.parents)?),
        P::RealmGrants(it, to) => now(to, roles::grants_of(draft, &it.page, None)),
        P::UserGrants(it, to) => now(to, users::grants(draft, &it.user, &it.page)?),
        P::GroupGrants(it, to) => now(to, groups::grants(draft, &it.group, &it.page)?),
        P::GrantCreate(it, to) => now(to, access::put_grants(draft, realm, it.grant)?),
        P::GrantRevoke(it, to) => now(to, access::revoke_grant(draft, it.grant)?),
        P::Authorize(it, to) => now(to, access::authorize(draft, it)?),
        P::Explain(it, to) => now(to, explain::explain(draft, &it)?),
        P::SourceList(it, to) => now(to, access::list_sources(draft, &it.page)),
        P::SourceAdd(it, to) => now(to, access::put_sources(draft, realm, it.source)?),
        P::SourceGet(it, to) => now(to, access::get_source(draft, it)?),
        P::SourceDelete(it, to) => now(to, access::delete_source(draft, it)?),
        P::SourceMatch(it, to) => now(to, access::match_sources(draft, it)?),
        P::BanList(it, to) => now(to, bans::list(draft, &it.page)),
        P::BanAdd(it, to) => now(to, bans::add(draft, it)?),
        P::BanRemove(it, to) => now(to, bans::remove(draft, it.who)?),
        P::ApiKeyList(it, to) => now(to, api_keys::list(draft, &it.user)?),
        P::ApiKeyAdd(it, to) => now(to, api_keys::add(draft, &it.user, it.key)?),
        P::ApiKeyDelete(it, to) => now(to, api_keys::delete(draft, &it.user, &it.name)?),
        P::TicketIssue(it, to) => now(to, ticket::issue(draft, it)?),
        P::TicketRevokeAll(it, to) => now(to, ticket::revoke_all(draft, &it.user)?),
        P::TicketVerify(it, to) => now(to, ticket::verify(draft, &it.ticket)),
        P::TicketRevoke(it, to) => now(to, ticket::revoke(draft, &it.ticket)?),
        P::KeysList(_, to) => now(to, ticket::list_keys(draft.members(realm))),
        P::KeysRotate(it, to) => later(to, ticket::rotate_keys(draft, it.revoke == Some(true))?),
        P::OauthToken(_, to) => now(to, oauth::token(draft)?),
        P::OauthRevoke(_, to) => now(to, oauth::revoke(draft)?),
        P::OidcAdmit(it, to) => now(to, oidc::admit(draft, it.login)?),
        P::OidcLogout(it, to) => now(to, ticket::withdraw(draft, &it.ticket, "")?),
        P::ApiLoad(it, to) => now(to, apis::put(draft, it, Put::Load)?),
        P::ApiAdd(ApiAdd { specification, configured }, to) => {
            now(to, apis::put(draft, ApiLoad { specification, configured }, Put::Add)?)
        }
        P::ApiList(it, to) => now(to, apis::list(draft, it)),
        P::ApiGet(it, to) => now(to, apis::get(draft, &it.id)?),
        P::ApiInfo(it, to) => now(to, apis::info(draft, &it.id)?),
        P::ApiDelete(it, to) => now(to, apis::delete(draft, &it.id)?),
    })
}

fn now<T: Serialize>(to: Returns<T>, result: T) -> Answer {
    ready(to.encode(result))
}

/// Not generic, so that all procedures share one closure.
fn ready(result: Value) -> Answer {
    Box::new(|_| result)
}

fn later<T: Serialize + 'static>(to: Returns<T>, read: Later<T>) -> Answer {
    Box::new(|directory| read(directory).map(|result| to.encode(result)).unwrap_or_default())
}
