//! Answers whether a user may do something, with the rules that decide.
//!
//! The verdict comes from the [`Policy`] that the shards use. A rule counts as deciding if a policy with only
//! that rule decides the same way, so only wide subscriptions are matched with grants here.

use crate::access::space_of;
use crate::directory::Directory;
use crate::grant::{StoredGrant, invalid, parse_match};
use crate::names::{ALL, ANONYMOUS, BYTES_MAX};
use crate::plan::{Draft, shown};
use crate::refusal::Refusal;
use crate::roles::find_groups;
use base::ids::Match;
use base::pattern::overlap;
use base::uri::{SYSTEM, UriRule, is_valid_pattern};
use codec::mqtt::Filter;
use model::coordination::{Procedure, TOPICS};
use model::security::ban::Subject;
use model::security::policy::builtin;
use model::security::{
    Access, Coverage, Names, Permission, PermissionSet, Policy, Resource, Rule, User, folded,
};
use procedures::GROUPS_MAX;
use procedures::table::Explain;
use procedures::types::{self, DecidingRule, Decision, Ground, Verdict};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Most rules in an answer.
const RULES_MAX: usize = 16;

struct Question<'a> {
    user: User,
    client_id: &'a str,
    permission: Permission,
    resource: Resource,
    is_shared: bool,
    is_banned: bool,
    /// The realm's policy without any rule.
    empty: Policy,
}

pub fn explain(draft: &Draft<'_>, it: &Explain) -> Result<Decision, Refusal> {
    let (directory, realm) = (draft.directory, draft.realm);
    let question = Question::read(draft, it)?;
    let User { name, groups, .. } = &question.user;
    let roles = directory.roles(realm, name, groups);
    let grants = directory.grants(realm, |members| roles.iter().flat_map(|role| members.grants_of(role)));
    let grants: Vec<_> = grants.filter(|grant| grant.permissions.has(question.permission)).collect();
    let (verdict, reason, deciding) = question.decide(directory.is_enabled(realm), &grants);
    let rules: Vec<_> = deciding.into_iter().map(|grant| describe(directory, realm, groups, grant)).collect();
    let Resource { policy, uri } = question.resource.clone();
    Ok(Decision {
        verdict,
        reason,
        text: text(verdict, reason, &rules, realm),
        user: name.clone(),
        groups: groups.clone(),
        resource: types::Resource { uri, r#match: policy, topic: it.topic.clone() },
        rules,
    })
}

impl<'a> Question<'a> {
    fn read(draft: &Draft<'_>, it: &'a Explain) -> Result<Self, Refusal> {
        let unknown = || invalid(format!("{:?} is no permission", shown(&it.permission)));
        let permission = Permission::named(&it.permission).ok_or_else(unknown)?;
        let (resource, is_shared) = match (&it.uri, &it.topic) {
            (Some(uri), None) => {
                let policy = it.policy.as_deref().map_or(Ok(Match::Exact), parse_match)?;
                if !is_valid_pattern(uri, policy, UriRule::Loose) {
                    return Err(invalid("uri is no URI, or does not go with its policy"));
                }
                (Resource { policy, uri: uri.clone() }, false)
            }
            (None, Some(topic)) => {
                let (filter, mut buffer) = (Filter::parse(topic).map_err(invalid)?, String::new());
                let (policy, uri) =
                    space_of(draft, draft.realm).pattern(filter.filter, &mut buffer).map_err(invalid)?;
                (Resource { policy, uri: uri.to_owned() }, filter.group.is_some())
            }
            _ => return Err(Refusal::missing_required_value("name either a uri or a topic")),
        };
        if resource.policy != Match::Exact
            && !matches!(permission, Permission::Subscribe | Permission::Register)
        {
            return Err(invalid("only subscriptions and registrations have patterns"));
        }
        let empty = Policy::new(Arc::new(draft.directory.without_grants(draft.realm).unwrap_or_default()));
        let client_id = it.client_id.as_deref().unwrap_or_default();
        let (user, is_banned) = (user_of(draft, it)?, is_banned(draft, &it.user, client_id));
        Ok(Self { user, client_id, permission, resource, is_shared, is_banned, empty })
    }

    /// `grants`: those of the user's roles for the permission.
    fn decide<'g>(
        &self,
        is_secured: bool,
        grants: &[&'g StoredGrant],
    ) -> (Verdict, Ground, Vec<&'g StoredGrant>) {
        let (permission, Resource { policy, uri }) = (self.permission, &self.resource);
        match permission {
            _ if self.is_banned => return (Verdict::Refused, Ground::Banned, Vec::new()),
            _ if self.user.is_disabled => return (Verdict::Refused, Ground::UserDisabled, Vec::new()),
            _ if !is_secured => return (Verdict::Allowed, Ground::NotSecured, Vec::new()),
            Permission::Cancel | Permission::Unsubscribe | Permission::Unregister => {
                return (Verdict::Allowed, Ground::NoGrantNeeded, Vec::new());
            }
            _ => {}
        }
        let access = self.access(grants.iter().map(|grant| grant.rule()).collect());
        let mut rules = self.denials(grants);
        let is_denied = !rules.is_empty();
        let (verdict, reason) = match self.coverage(&access) {
            Coverage::Whole if permission == Permission::Call && Procedure::of(uri).is_some() => {
                (Verdict::Undecided, Ground::Arguments)
            }
            Coverage::Whole if self.coverage(&self.access(Vec::new())) == Coverage::Whole => {
                (Verdict::Allowed, Ground::NoGrantNeeded)
            }
            Coverage::Whole if self.lacks_system(grants) => (Verdict::Partly, Ground::Grant),
            Coverage::Whole => (Verdict::Allowed, Ground::Grant),
            Coverage::Part if permission == Permission::Register => (Verdict::Refused, Ground::Denial),
            Coverage::Part => (Verdict::Partly, if is_denied { Ground::Denial } else { Ground::Grant }),
            _ if !access.leaves_open(permission, *policy, uri) => (Verdict::Refused, Ground::Denial),
            _ if self.is_authorizer_asked() => (Verdict::Undecided, Ground::Authorizer),
            _ if self.is_wider(&access) => (
                if self.meets_grant(grants) { Verdict::Partly } else { Verdict::Refused },
                Ground::WideSubscription,
            ),
            _ if is_denied && *policy == Match::Exact => (Verdict::Refused, Ground::Denial),
            _ => (Verdict::Refused, Ground::NoGrant),
        };
        if reason == Ground::Grant || (verdict, reason) == (Verdict::Partly, Ground::Denial) {
            let allows =
                |grant: &&StoredGrant| self.coverage(&self.access(vec![grant.rule()])) != Coverage::None;
            rules.extend(grants.iter().copied().filter(|it| !it.denies).filter(allows).take(RULES_MAX));
        }
        rules.truncate(if reason == Ground::NoGrant { 0 } else { RULES_MAX });
        (verdict, reason, rules)
    }

    /// The denials that would take something away from a grant of just what is asked.
    fn denials<'g>(&self, grants: &[&'g StoredGrant]) -> Vec<&'g StoredGrant> {
        let asked = Rule::new(None, self.resource.clone(), PermissionSet::of([self.permission]), false);
        let denies = |it: &&StoredGrant| {
            self.coverage(&self.access(vec![asked.clone(), it.rule()])) != Coverage::Whole
        };
        grants.iter().copied().filter(|it| it.denies).filter(denies).take(RULES_MAX).collect()
    }

    fn access(&self, rules: Vec<Rule>) -> Access {
        let policy = self.empty.with_rules(rules.into_iter());
        let names = Names { user: &self.user.name, client_id: self.client_id };
        policy.access_within(names, &policy.all_groups(&self.user.groups), &BTreeSet::new())
    }

    fn coverage(&self, access: &Access) -> Coverage {
        let Resource { policy, uri } = &self.resource;
        match policy {
            Match::Exact if builtin::allows(access, self.permission, uri) => Coverage::Whole,
            Match::Exact => Coverage::None,
            Match::Prefix | Match::Wildcard => access.coverage(self.permission, *policy, uri),
        }
    }

    /// Whether it is a pattern below `$SYS` without a grant there, which the router's topics need.
    fn lacks_system(&self, grants: &[&StoredGrant]) -> bool {
        let own = grants.iter().filter(|grant| grant.resource.uri.starts_with(SYSTEM));
        self.permission == Permission::Subscribe
            && self.resource.policy != Match::Exact
            && self.resource.uri.starts_with(SYSTEM)
            && self.coverage(&self.access(own.map(|grant| grant.rule()).collect())) == Coverage::None
    }

    fn is_wider(&self, access: &Access) -> bool {
        let Resource { policy, uri } = &self.resource;
        let coverage = access.coverage_or_wider(self.permission, *policy, uri);
        *policy != Match::Exact && coverage.for_subscriber(self.is_shared) == Coverage::Wider
    }

    /// Whether the pattern shares a topic with a grant, or has one that needs none. Below `$SYS` both must
    /// begin with it.
    fn meets_grant(&self, grants: &[&StoredGrant]) -> bool {
        let Resource { policy, uri } = &self.resource;
        let user = if self.user.name == ANONYMOUS { "" } else { self.user.name.as_str() };
        let names = Names { user, client_id: self.client_id };
        let mut granted = grants.iter().filter(|it| !it.denies).filter_map(|it| it.resource.filled(names));
        TOPICS.iter().any(|topic| self.resource.matches(topic))
            || granted.any(|it| {
                it.uri.starts_with(SYSTEM) == uri.starts_with(SYSTEM)
                    && overlap((it.policy, it.uri.as_str()), (*policy, uri.as_str()))
            })
    }

    fn is_authorizer_asked(&self) -> bool {
        use Permission::{Call, Publish, Register, Subscribe};
        let authorizer = self.empty.security().authorizer.as_ref();
        authorizer.is_some_and(|it| self.empty.has_any_role(&self.user.groups, &it.roles))
            && matches!(self.permission, Call | Publish | Register | Subscribe)
            && self.empty.may_approve(self.permission, self.resource.policy, &self.resource.uri)
    }
}

/// `user` may be an alias. It does not count in a realm without security, where nobody logs in.
fn is_banned(draft: &Draft<'_>, user: &str, client_id: &str) -> bool {
    let (directory, realm) = (draft.directory, draft.realm);
    let name = directory.account(realm, &folded(user)).map_or_else(|| user.to_owned(), |(user, _)| user.name);
    let user = Subject::parse("user", &name).ok().filter(|_| directory.is_enabled(realm));
    let mut subjects = user.into_iter().chain(Subject::parse("client_id", client_id).ok());
    subjects.any(|subject| draft.wall_ms < directory.bans().in_force(realm, subject).until_ms)
}

/// A stored user, or one that a token, an authenticator or a certificate may bring.
fn user_of(draft: &Draft<'_>, it: &Explain) -> Result<User, Refusal> {
    let (directory, realm) = (draft.directory, draft.realm);
    let named = |groups| User { name: it.user.clone(), groups, ..User::default() };
    if it.user == ANONYMOUS {
        return Ok(named(vec![ANONYMOUS.to_owned()]));
    }
    let stored = directory.account(realm, &folded(&it.user)).map(|(user, _)| user);
    if let Some(groups) = it.groups.as_deref().filter(|groups| !groups.is_empty()) {
        if groups.split(',').count() > GROUPS_MAX {
            return Err(Refusal::property_range_limit(format!("a user has at most {GROUPS_MAX} groups")));
        }
        // The role that an authenticator gives need not be stored.
        let spelt = |name: &str| {
            find_groups(draft, realm, &[name.to_owned()]).unwrap_or_else(|_| vec![name.to_owned()])
        };
        let is_disabled = stored.is_some_and(|user| user.is_disabled);
        return Ok(User { is_disabled, ..named(groups.split(',').flat_map(spelt).collect()) });
    }
    let of_certificate = || directory.certificates(realm).filter(|_| it.user.len() <= BYTES_MAX);
    stored.or_else(|| Some(named(of_certificate()?.groups))).ok_or_else(|| draft.missing("user", &it.user))
}

fn describe(directory: &Directory, realm: &str, groups: &[String], grant: &StoredGrant) -> DecidingRule {
    let own = directory.get(realm).and_then(|members| members.grants.get(&grant.name()));
    let is_own = own.is_some_and(|own| std::ptr::eq(own, grant));
    let source = directory.prototype(realm).filter(|_| !is_own).map_or(realm, |(prototype, _)| prototype);
    DecidingRule {
        grant: grant.show(),
        realm: source.to_owned(),
        through: path(directory, realm, groups, &grant.role),
    }
}

/// The shortest chain from one of `groups` to `role`; empty if that is no group of theirs.
fn path(directory: &Directory, realm: &str, groups: &[String], role: &String) -> Vec<String> {
    let mut children: BTreeMap<_, Option<&String>> = groups.iter().map(|group| (group, None)).collect();
    let mut open: VecDeque<_> = groups.iter().collect();
    while let Some(name) = open.pop_front() {
        for parent in directory.group(realm, name).into_iter().flat_map(|group| &group.groups) {
            children.entry(parent).or_insert_with(|| {
                open.push_back(parent);
                Some(name)
            });
        }
    }
    let last = children.contains_key(role).then_some(role);
    let mut path: Vec<_> = std::iter::successors(last, |name| children[name]).cloned().collect();
    path.reverse();
    path
}

fn text(verdict: Verdict, reason: Ground, rules: &[DecidingRule], realm: &str) -> String {
    let rule =
        rules.first().map(|rule| name_rule(rule, realm)).unwrap_or_else(|| "the grants together".to_owned());
    let text = match (verdict, reason) {
        (Verdict::Allowed, Ground::Grant) => return format!("Allowed by {rule}."),
        (_, Ground::Grant) => {
            let others = "the topic before a final /# and the router's topics below $SYS";
            return format!("Allowed by {rule}, but {others} need grants of their own.");
        }
        (Verdict::Partly, Ground::Denial) => {
            return format!("Allowed, except for what is forbidden by {rule}.");
        }
        (_, Ground::Denial) => return format!("Refused by {rule}."),
        (_, Ground::NoGrant) => "Refused: no grant of the user, of its groups or of all covers it.",
        (Verdict::Refused, Ground::WideSubscription) => {
            "The realm has wide subscriptions, so the subscription is accepted. \
             But it would deliver nothing, because none of its topics is granted."
        }
        (_, Ground::WideSubscription) => {
            "No grant covers the pattern, but the realm has wide subscriptions. \
             It delivers only what is granted."
        }
        (_, Ground::NotSecured) => "Allowed: the realm is not secured, so its grants are not in force.",
        (_, Ground::NoGrantNeeded) => "Allowed: this needs no grant.",
        (_, Ground::Authorizer) => {
            "No grant allows it and no denial forbids it, so the realm's authorizer decides."
        }
        (_, Ground::Arguments) => "It depends on the key, lock, name or group in the arguments of the call.",
        (_, Ground::UserDisabled) => "Refused: the user is disabled, and cannot log in.",
        (_, Ground::Banned) => "Refused: the user or the client id is banned.",
    };
    text.to_owned()
}

fn name_rule(DecidingRule { grant, realm: source, through }: &DecidingRule, realm: &str) -> String {
    let kind = if grant.deny { "denial" } else { "grant" };
    let resource = grant.resources.first().map(|it| match (&it.topic, it.r#match) {
        (Some(topic), _) => topic.clone(),
        _ if it.uri.is_empty() => "any URI".to_owned(),
        (None, Match::Exact) => it.uri.clone(),
        (None, policy) => format!("{} ({})", it.uri, policy.name()),
    });
    let role = match (&grant.roles, &through[..]) {
        (_, [group]) => format!("the group {group}"),
        (_, [children @ .., group]) => format!("the group {group}, through {}", children.join(" and ")),
        (types::Names::Named(names), []) => format!("the user {}", names.join(", ")),
        (types::Names::All, []) => ALL.to_owned(),
    };
    let origin = if source == realm { String::new() } else { format!(", in the prototype {source}") };
    format!("the {kind} of {} to {role}{origin}", resource.unwrap_or_default())
}
