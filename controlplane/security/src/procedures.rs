//! The procedures that there are, who may call them, and how many arguments they take.

use crate::password::Secrets;
use crate::plan::{Call, Context, Plan, shown};
use crate::refusal::Refusal;
use crate::{access, api_keys, apis, groups, oauth, oidc, realms, ticket, users};
use model::security::order::Order;
use serde_json::{Map, Value};

pub struct Procedure {
    name: &'static str,
    access: Access,
    realm: Realm,
    /// Least and most arguments after the realm.
    args: (usize, usize),
    run: fn(Context<'_>, &Call, &mut Secrets) -> Result<Plan, Refusal>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
    /// Only those who may administer every realm.
    Operator,
    /// Only the API gateway; for all others it does not exist.
    Gateway,
}

/// Whether the first argument names a realm.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Realm {
    No,
    /// Without it, it is the caller's own.
    Optional,
}

macro_rules! procedures {
    ($($name:literal $access:ident $realm:ident $least:literal..=$most:literal $run:path;)*) => {
        const PROCEDURES: &[Procedure] = &[$(Procedure {
            name: $name,
            access: Access::$access,
            realm: Realm::$realm,
            args: ($least, $most),
            run: $run,
        }),*];
    };
}

procedures! {
    "realm.create" Operator No 1..=1 realms::create;
    "realm.load" Operator No 1..=1 realms::load;
    "realm.list" Operator No 0..=0 realms::list;
    "http_gateway.api.load" Write No 1..=1 apis::load;
    "http_gateway.api.add" Write No 1..=1 apis::add;
    "http_gateway.api.get" Read No 1..=1 apis::get;
    "http_gateway.api.info" Read No 1..=1 apis::info;
    "http_gateway.api.list" Read No 0..=0 apis::list;
    "http_gateway.api.delete" Write No 1..=1 apis::delete;
    "realm.get" Read Optional 0..=0 realms::get;
    "realm.update" Operator Optional 1..=1 realms::update;
    "realm.delete" Operator Optional 0..=0 realms::delete;
    "realm.grants" Read Optional 0..=0 realms::grants;
    "realm.decisions.clear" Write Optional 0..=0 realms::clear_decisions;
    "realm.security.enable" Operator Optional 0..=0 realms::enable;
    "realm.security.disable" Operator Optional 0..=0 realms::disable;
    "realm.security.status" Read Optional 0..=0 realms::status;
    "realm.security.is_enabled" Read Optional 0..=0 realms::is_enabled;
    "user.add" Write Optional 1..=1 users::add;
    "user.get" Read Optional 1..=1 users::get;
    "user.list" Read Optional 0..=0 users::list;
    "user.update" Write Optional 2..=2 users::update;
    "user.delete" Write Optional 1..=1 users::delete;
    "user.enable" Write Optional 1..=1 users::enable;
    "user.disable" Write Optional 1..=1 users::disable;
    "user.is_enabled" Read Optional 1..=1 users::is_enabled;
    "user.change_password" Write Optional 2..=3 users::change_password;
    "user.add_alias" Write Optional 2..=2 users::add_alias;
    "user.remove_alias" Write Optional 2..=2 users::remove_alias;
    "user.add_group" Write Optional 2..=2 users::add_groups;
    "user.add_groups" Write Optional 2..=2 users::add_groups;
    "user.remove_group" Write Optional 2..=2 users::remove_groups;
    "user.remove_groups" Write Optional 2..=2 users::remove_groups;
    "user.grants" Read Optional 1..=1 users::grants;
    "user.api_key.add" Write Optional 2..=2 api_keys::add;
    "user.api_key.list" Read Optional 1..=1 api_keys::list;
    "user.api_key.delete" Write Optional 2..=2 api_keys::delete;
    "oauth2.token" Gateway Optional 0..=0 oauth::token;
    "oauth2.revoke" Gateway Optional 0..=0 oauth::revoke;
    "oidc.admit" Gateway Optional 1..=1 oidc::admit;
    "oidc.logout" Gateway Optional 1..=1 oidc::logout;
    "group.add" Write Optional 1..=1 groups::add;
    "group.get" Read Optional 1..=1 groups::get;
    "group.list" Read Optional 0..=0 groups::list;
    "group.update" Write Optional 2..=2 groups::update;
    "group.delete" Write Optional 1..=1 groups::delete;
    "group.add_group" Write Optional 2..=2 groups::add_groups;
    "group.add_groups" Write Optional 2..=2 groups::add_groups;
    "group.remove_group" Write Optional 2..=2 groups::remove_groups;
    "group.remove_groups" Write Optional 2..=2 groups::remove_groups;
    "group.grants" Read Optional 1..=1 groups::grants;
    "source.add" Write Optional 1..=1 access::add_source;
    "source.get" Read Optional 2..=2 access::get_source;
    "source.list" Read Optional 0..=0 access::list_sources;
    "source.delete" Write Optional 2..=2 access::delete_source;
    "source.match" Read Optional 1..=2 access::match_sources;
    "grant.create" Write Optional 1..=1 access::create_grant;
    "grant.revoke" Write Optional 1..=1 access::revoke_grant;
    "realm.keys.list" Read Optional 0..=0 ticket::list_keys;
    "realm.keys.rotate" Operator Optional 0..=0 ticket::rotate_keys;
    "ticket.issue" Write Optional 0..=1 ticket::issue;
    "ticket.verify" Read Optional 1..=1 ticket::verify;
    "ticket.revoke" Write Optional 1..=1 ticket::revoke;
    "ticket.revoke_all" Write Optional 1..=1 ticket::revoke_all;
    "rbac.authorize" Read Optional 3..=3 access::authorize;
}

impl Procedure {
    pub fn named(name: &str) -> Option<&'static Self> {
        PROCEDURES.iter().find(|procedure| procedure.name == name)
    }

    /// Whether it takes so many arguments, with or without a realm.
    pub fn takes(&self, count: usize) -> bool {
        (self.args.0..=self.args.1 + usize::from(self.realm == Realm::Optional)).contains(&count)
    }

    /// The procedure of an order and its arguments, if whoever gives it may do so.
    pub fn of(order: Order) -> Result<(&'static Self, Call), Refusal> {
        let Order { asker, procedure: name, args, kwargs } = order;
        let missing = || Refusal::no_such_procedure(format!("there is no procedure {:?}", shown(&name)));
        let procedure = Self::named(&name).ok_or_else(missing)?;
        if (procedure.access == Access::Gateway) != asker.is_gateway() {
            return Err(missing());
        }
        if procedure.access == Access::Operator && !asker.is_operator {
            let text = format!("{name} is for administrators of all realms");
            return Err(Refusal::not_authorized(text));
        }
        if procedure.access != Access::Read && asker.is_viewer {
            return Err(Refusal::not_authorized(format!("you may read only, and {name} changes something")));
        }
        let args = if args.is_empty() { Ok(Vec::new()) } else { serde_json::from_str::<Vec<Value>>(&args) };
        let mut args = args.map_err(|_| Refusal::invalid_argument("the arguments are not a list in JSON"))?;
        let kwargs =
            if kwargs.is_empty() { Ok(Map::new()) } else { serde_json::from_str::<Map<_, _>>(&kwargs) };
        let kwargs =
            kwargs.map_err(|_| Refusal::invalid_argument("the keywords are not an object in JSON"))?;
        let has_realm = procedure.realm == Realm::Optional && args.len() > procedure.args.0;
        if !procedure.takes(args.len()) {
            return Err(Refusal::invalid_argument(procedure.usage(args.len())));
        }
        let realm = if has_realm {
            match args.remove(0) {
                Value::String(realm) => realm,
                _ => return Err(Refusal::invalid_argument("the first argument must be the name of a realm")),
            }
        } else {
            asker.realm.clone()
        };
        if realm != asker.realm && !asker.is_operator {
            let text = format!("you may administer realm {:?} only", asker.realm);
            return Err(Refusal::not_authorized(text));
        }
        Ok((procedure, Call { asker, realm, args, kwargs }))
    }

    pub fn plan(&self, context: Context<'_>, call: &Call, secrets: &mut Secrets) -> Result<Plan, Refusal> {
        if self.realm == Realm::Optional {
            context.check_realm(&call.realm)?;
        }
        (self.run)(context, call, secrets)
    }

    fn usage(&self, given: usize) -> String {
        let (least, most) = self.args;
        let count = if least == most { least.to_string() } else { format!("{least} to {most}") };
        let realm = if self.realm == Realm::Optional { ", and before them a realm if you like" } else { "" };
        format!("{} takes {count} arguments{realm}; {given} were given", self.name)
    }
}
