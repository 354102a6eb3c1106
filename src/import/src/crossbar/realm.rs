//! One realm of a router, with the logins of that router's transports.
//!
//! Crossbar.io sets logins for each transport, and we for each realm. A login that only the local machine
//! could reach keeps that limit as a source.

use super::logins::{Logins, Principal, Reach};
use super::permissions::Rights;
use super::place::Place;
use crate::plan::{Error, Plan, Realm, User, quoted};
use base::uri::{UriRule, is_reserved, is_valid, order_name};
use model::security::{Method, Permission, folded};
use security::names::{self, ANONYMOUS};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

struct Role<'a> {
    place: String,
    /// The name of its group.
    group: String,
    rights: Rights,
    authorizer: Option<&'a str>,
}

struct Builder<'a, 'b> {
    realm: Realm,
    roles: BTreeMap<&'a str, Role<'a>>,
    /// The role of anonymous sessions, if they have a fixed one.
    anonymous: Option<&'a str>,
    plan: &'b mut Plan,
}

pub fn read<'a>(place: &Place<'a>, name: &str, logins: &Logins<'a>, plan: &mut Plan) -> Result<Realm, Error> {
    place.skip_others(&["name", "id", "roles", "options", "store"], plan)?;
    place.at("options").skip_others(&["enable_meta_api"], plan)?;
    if place.at("store").is_there() {
        plan.skip(place.at("store").path, "call queues are not imported; for events, add a [[history]]");
    }
    let realm = Realm { name: name.to_owned(), ..Realm::default() };
    let mut builder = Builder { realm, roles: BTreeMap::new(), anonymous: None, plan };
    builder.read_roles(&place.at("roles"), logins)?;
    builder.add_users(logins);
    builder.add_anonymous(logins);
    builder.add_authenticator(logins);
    builder.add_rights();
    if place.value["options"]["enable_meta_api"] == false {
        let apis = ["session", "registration", "subscription"];
        let resources = apis.map(|api| json!({ "uri": format!("wamp.{api}."), "match": "prefix" }));
        let denial =
            json!({ "roles": "all", "permissions": ["wamp.call"], "resources": resources, "deny": true });
        builder.realm.access.grants.push(denial);
    }
    Ok(builder.realm)
}

impl<'a> Builder<'a, '_> {
    fn read_roles(&mut self, list: &Place<'a>, logins: &Logins<'a>) -> Result<(), Error> {
        let users: BTreeSet<_> = logins.principals.iter().map(|user| folded(user.name)).collect();
        let mut groups = BTreeSet::new();
        for place in list.list()? {
            place.skip_others(&["name", "id", "permissions", "authorizer"], self.plan)?;
            let name = place.at("name").required()?;
            if self.roles.contains_key(name) || name == TRUSTED {
                return Err(place.error(format!("there is a role {} already", quoted(name))));
            }
            let is_free = |group: &str| {
                names::group(group).is_ok()
                    && !users.contains(&folded(group))
                    && !groups.contains(&folded(group))
            };
            let Some(group) = [name.to_owned(), format!("{name}-role")].into_iter().find(|it| is_free(it))
            else {
                self.plan.skip(place.path, format!("no group can have the name {}", quoted(name)));
                continue;
            };
            groups.insert(folded(&group));
            let (rights, authorizer) =
                (Rights::read(&place.at("permissions"), self.plan)?, place.at("authorizer").text()?);
            self.roles.insert(name, Role { place: place.path, group, rights, authorizer });
        }
        let mut roles =
            logins.principals.iter().map(|it| it.role).chain(logins.anonymous.iter().map(|it| it.role));
        if roles.any(|role| role == TRUSTED) && !users.contains(TRUSTED) && !groups.contains(TRUSTED) {
            let (place, rights) = (list.path.clone(), Rights::trusted(self.plan));
            self.roles.insert(TRUSTED, Role { place, group: TRUSTED.to_owned(), rights, authorizer: None });
        }
        Ok(())
    }

    fn add_users(&mut self, logins: &Logins<'a>) {
        let mut accepted = BTreeMap::<String, Vec<&Principal<'a>>>::new();
        for user in &logins.principals {
            let is_here = user.realm.is_none_or(|realm| realm == self.realm.name);
            if !is_here || !self.roles.contains_key(user.role) {
                continue;
            }
            let key = names::user(user.name).map_err(|refusal| refusal.text).and_then(|key| {
                let clash = accepted.get(&key).into_iter().flatten().find_map(|other| clash(user, other));
                clash.map_or(Ok(key), |cause| Err(cause.to_owned()))
            });
            match key {
                Ok(key) => accepted.entry(key).or_default().push(user),
                Err(cause) => {
                    self.plan.skip(&user.place, format!("in realm {}: {cause}", quoted(&self.realm.name)))
                }
            }
        }
        for (name, entries) in accepted {
            let user = self.realm.users.entry(name.clone()).or_default();
            user.fields.insert("username".to_owned(), name.as_str().into());
            user.fields.insert("groups".to_owned(), json!([self.roles[entries[0].role].group]));
            let is_limited = entries.iter().any(|entry| entry.reach == Reach::Loopback);
            for entry in entries {
                self.realm.methods.insert(entry.method);
                user.fields.insert(entry.credential.0.to_owned(), entry.credential.1.clone());
                if is_limited {
                    user.access.sources.extend(sources(&name, entry.method, entry.reach == Reach::Loopback));
                }
                if entry.name != name {
                    self.plan
                        .remark(&entry.place, format!("the authid is {} here, in lower case", quoted(&name)));
                }
            }
        }
    }

    /// Chooses the role of the transport that most clients can reach.
    fn add_anonymous(&mut self, logins: &Logins<'a>) {
        let offered = || logins.anonymous.iter().filter(|it| self.roles.contains_key(it.role));
        let Some(chosen) = offered().min_by_key(|it| it.reach) else { return };
        for other in offered().filter(|other| other.role != chosen.role) {
            let (realm, role) = (quoted(&self.realm.name), quoted(chosen.role));
            let text = format!(
                "all anonymous sessions of realm {realm} get the role {role}; give these clients a user"
            );
            self.plan.skip(&other.place, text);
        }
        if chosen.reach == Reach::Some {
            let text = "not everybody could reach this transport, so anonymous clients must be on the node's \
                        machine; add a source for their network, and set `anonymous` to \"anybody\"";
            self.plan.skip(&chosen.place, text);
        }
        self.anonymous = Some(chosen.role);
        self.realm.methods.insert(Method::Anonymous);
        self.realm.is_public = chosen.reach == Reach::Anybody;
        if !self.realm.is_public {
            self.realm.access.sources.extend(sources(ANONYMOUS, Method::Anonymous, true));
        }
    }

    fn add_authenticator(&mut self, logins: &Logins<'a>) {
        let (mut chosen, mut methods) = (None, BTreeSet::new());
        for dynamic in &logins.dynamic {
            let cause = match dynamic.callback {
                (procedure, realm) if !is_callback(procedure) || realm.is_some_and(|it| !is_callback(it)) => {
                    "its procedure or realm is not allowed here"
                }
                _ if dynamic.method == Method::Anonymous && self.anonymous.is_some() => {
                    "anonymous sessions have a fixed role already"
                }
                callback if *chosen.get_or_insert(callback) != callback => {
                    "a realm has only one authenticator"
                }
                _ => {
                    methods.insert(dynamic.method);
                    self.realm.is_public |=
                        (dynamic.method, dynamic.reach) == (Method::Anonymous, Reach::Anybody);
                    if dynamic.reach != Reach::Anybody {
                        let text = "the authenticator is asked on every listener; have it check the `peer`";
                        self.plan.remark(&dynamic.place, text);
                    }
                    continue;
                }
            };
            self.plan.skip(&dynamic.place, format!("in realm {}: {cause}", quoted(&self.realm.name)));
        }
        let Some((procedure, realm)) = chosen else { return };
        let names: Vec<_> = methods.iter().map(|method| method.name()).collect();
        let setting = json!({ "procedure": procedure, "realm": realm, "authmethods": names });
        self.realm.settings.insert("authenticator".to_owned(), setting);
        self.realm.methods.extend(methods);
    }

    /// Adds groups, grants, the authorizer, and the settings that make sessions behave as in Crossbar.io.
    fn add_rights(&mut self) {
        let (mut authorizer, mut asked, mut disclosed) = (None, Vec::new(), [Vec::new(), Vec::new()]);
        let mut anonymous_role = "";
        for (&name, role) in &self.roles {
            let is_anonymous = self.anonymous == Some(name);
            // The role `anonymous` is built in, and needs a group only if logins give it too.
            let is_given = |user: &User| user.fields["groups"][0] == role.group;
            let has_group = name != ANONYMOUS || self.realm.users.values().any(is_given);
            if has_group && role.group != name {
                let text =
                    format!("this name is taken here, so the group and authrole are {}", quoted(&role.group));
                self.plan.remark(&role.place, text);
            }
            let group = has_group.then_some(role.group.as_str());
            self.realm.groups.extend(group.map(str::to_owned));
            if is_anonymous && name != ANONYMOUS {
                anonymous_role = &role.group;
            }
            let holders = || group.into_iter().chain(is_anonymous.then_some(ANONYMOUS));
            self.realm.access.grants.extend(holders().flat_map(|holder| role.rights.entries(holder)));
            let kinds = [Permission::DiscloseCaller, Permission::DisclosePublisher];
            for (kind, roles) in kinds.into_iter().zip(&mut disclosed) {
                let is_authrole = |holder: &&str| *holder != ANONYMOUS || name == ANONYMOUS;
                roles.extend(holders().filter(is_authrole).filter(|_| role.rights.grants(kind)));
            }
            match role.authorizer {
                Some(procedure)
                    if is_callback(procedure) && *authorizer.get_or_insert(procedure) == procedure =>
                {
                    asked.extend(holders());
                }
                Some(_) => {
                    let text =
                        "a realm has one authorizer, not below wamp. or signalbox.; this role may do nothing";
                    self.plan.skip(format!("{}.authorizer", role.place), text);
                }
                None => {}
            }
        }
        if let Some(procedure) = authorizer.filter(|_| !asked.is_empty()) {
            self.realm
                .settings
                .insert("authorizer".to_owned(), json!({ "procedure": procedure, "roles": asked }));
        }
        let options = json!({
            "disclose_caller": disclosed[0], "disclose_publisher": disclosed[1], "meta_events": "crossbar",
            "anonymous_authid": self.anonymous.is_some(), "anonymous_role": anonymous_role,
        });
        self.realm.settings.insert("wamp_opts".to_owned(), options);
    }
}

/// Why two entries with one folded name cannot be the same user.
fn clash(one: &Principal<'_>, other: &Principal<'_>) -> Option<&'static str> {
    let [is_key, other_is_key] = [one, other].map(|it| it.method == Method::Cryptosign);
    if one.name != other.name {
        Some("its name differs only in case from that of another user")
    } else if one.role != other.role {
        Some("the user has another role elsewhere")
    } else if is_key == other_is_key && one.credential != other.credential {
        Some("the user has another password or other keys elsewhere")
    } else {
        None
    }
}

fn sources(user: &str, method: Method, is_local: bool) -> [Value; 2] {
    let networks = if is_local { ["127.0.0.0/8", "::1/128"] } else { ["0.0.0.0/0", "::/0"] };
    networks.map(|cidr| json!({ "usernames": [user], "cidr": cidr, "authmethod": method.name() }))
}

fn is_callback(uri: &str) -> bool {
    is_valid(uri, UriRule::Loose) && !is_reserved(uri) && order_name(uri).is_none()
}

/// The built-in role that may do everything.
const TRUSTED: &str = "trusted";
