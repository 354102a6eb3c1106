//! Passes each procedure of this crate to its handler.

use crate::password::Secrets;
use crate::plan::{Call, Context, Plan, Put};
use crate::refusal::Refusal;
use crate::{access, api_keys, apis, groups, oauth, oidc, realms, roles, ticket, users};
use model::security::order::Order;
use procedures::table::{self, SecurityProcedure as P};
use procedures::{Declaration, Rejection, Service};

/// The procedure of an order and its arguments, if whoever gives it may do so.
pub fn admit(order: Order) -> Result<(&'static Declaration, Call), Refusal> {
    let declaration = table::named(&order.procedure).filter(|it| it.service == Service::Security);
    let declaration = declaration.ok_or_else(|| Rejection::unknown_procedure(&order.procedure))?;
    Ok((declaration, declaration.admit(order)?))
}

pub fn plan(of: &Declaration, cx: Context<'_>, call: &Call, secrets: &mut Secrets) -> Result<Plan, Refusal> {
    if of.has_realm {
        cx.check_realm(&call.realm)?;
    }
    match P::parse(of, &call.args, &call.kwargs)? {
        P::RealmCreate(it) => realms::create(cx, call, secrets, it.realm),
        P::RealmLoad(it) => realms::load(cx, call, secrets, it),
        P::RealmList(it) => realms::list(cx, &it.page),
        P::RealmGet(_) => realms::get(cx, call),
        P::RealmUpdate(it) => realms::update(cx, call, secrets, it.settings),
        P::RealmDelete(it) => realms::delete(cx, call, it.force == Some(true)),
        P::DecisionsClear(_) => realms::clear_decisions(cx, call),
        P::SecurityEnable(_) => realms::switch(cx, call, true),
        P::SecurityDisable(_) => realms::switch(cx, call, false),
        P::SecurityStatus(_) => realms::status(cx, call),
        P::SecurityIsEnabled(_) => realms::is_enabled(cx, call),
        P::UserList(it) => users::list(cx, call, it),
        P::UserAdd(it) => users::add(cx, call, secrets, it.user),
        P::UserGet(it) => users::get(cx, call, &it.user),
        P::UserUpdate(it) => users::update(cx, call, secrets, &it.user, it.changes),
        P::UserDelete(it) => users::delete(cx, call, &it.user),
        P::UserChangePassword(it) => users::change_password(cx, call, secrets, it),
        P::UserIsEnabled(it) => users::is_enabled(cx, call, &it.user),
        P::UserEnable(it) => users::enable(cx, call, &it.user),
        P::UserDisable(it) => users::disable(cx, call, &it.user),
        P::UserAddAlias(it) => users::add_alias(cx, call, &it.user, &it.alias),
        P::UserRemoveAlias(it) => users::remove_alias(cx, call, &it.user, &it.alias),
        P::UserAddGroup(it) => users::add_groups(cx, call, &it.user, &it.groups),
        P::UserAddGroups(it) => users::add_groups(cx, call, &it.user, &it.groups),
        P::UserRemoveGroup(it) => users::remove_groups(cx, call, &it.user, &it.groups),
        P::UserRemoveGroups(it) => users::remove_groups(cx, call, &it.user, &it.groups),
        P::GroupList(it) => groups::list(cx, call, &it.page),
        P::GroupAdd(it) => groups::add(cx, call, it.group),
        P::GroupGet(it) => groups::get(cx, call, &it.group),
        P::GroupUpdate(it) => groups::update(cx, call, &it.group, it.changes),
        P::GroupDelete(it) => groups::delete(cx, call, &it.group),
        P::GroupAddGroup(it) => groups::add_groups(cx, call, &it.group, it.parents),
        P::GroupAddGroups(it) => groups::add_groups(cx, call, &it.group, it.parents),
        P::GroupRemoveGroup(it) => groups::remove_groups(cx, call, &it.group, &it.parents),
        P::GroupRemoveGroups(it) => groups::remove_groups(cx, call, &it.group, &it.parents),
        P::RealmGrants(it) => roles::grants_of(cx, call, &it.page, None),
        P::UserGrants(it) => users::grants(cx, call, &it.user, &it.page),
        P::GroupGrants(it) => groups::grants(cx, call, &it.group, &it.page),
        P::GrantCreate(it) => access::create_grant(cx, call, it.grant),
        P::GrantRevoke(it) => access::revoke_grant(cx, call, it.grant),
        P::Authorize(it) => access::authorize(cx, call, it),
        P::SourceList(it) => access::list_sources(cx, call, &it.page),
        P::SourceAdd(it) => access::add_source(cx, call, it.source),
        P::SourceGet(it) => access::get_source(cx, call, it),
        P::SourceDelete(it) => access::delete_source(cx, call, it),
        P::SourceMatch(it) => access::match_sources(cx, call, it),
        P::ApiKeyList(it) => api_keys::list(cx, call, &it.user),
        P::ApiKeyAdd(it) => api_keys::add(cx, call, secrets, &it.user, it.key),
        P::ApiKeyDelete(it) => api_keys::delete(cx, call, &it.user, &it.name),
        P::TicketIssue(it) => ticket::issue(cx, call, secrets, it),
        P::TicketRevokeAll(it) => ticket::revoke_all(cx, call, &it.user),
        P::TicketVerify(it) => ticket::verify(cx, call, &it.ticket),
        P::TicketRevoke(it) => ticket::revoke(cx, call, &it.ticket),
        P::KeysList(_) => ticket::list_keys(cx, call),
        P::KeysRotate(it) => ticket::rotate_keys(cx, call, secrets, it.revoke == Some(true)),
        P::OauthToken(_) => oauth::token(cx, call, secrets),
        P::OauthRevoke(_) => oauth::revoke(cx, call, secrets),
        P::OidcAdmit(it) => oidc::admit(cx, call, secrets, it.login),
        P::OidcLogout(it) => ticket::withdraw(cx, call, secrets, &it.ticket, ""),
        P::ApiLoad(it) => apis::put(cx, call, it.specification, it.configured, Put::Load),
        P::ApiAdd(it) => apis::put(cx, call, it.specification, it.configured, Put::Add),
        P::ApiList(it) => apis::list(cx, call, it),
        P::ApiGet(it) => apis::get(cx, call, &it.id),
        P::ApiInfo(it) => apis::info(cx, call, &it.id),
        P::ApiDelete(it) => apis::delete(cx, call, &it.id),
    }
}
