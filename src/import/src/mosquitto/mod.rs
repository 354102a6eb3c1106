//! The password file and the ACL file of mosquitto.
//!
//! `topic` lines become grants of their user, and `pattern` lines grants of [`GROUP`] with placeholders.
//! Where `${user}` would not stand for the same topics as `%u`, each user gets the pattern with its name.

mod lines;

use crate::plan::{Error, File, Plan, Realm, User, quoted};
use base::ids::Match;
use base::pattern::overlap;
use codec::topics::Space;
use lines::{Access, Acl, Rule};
use model::security::credential::Imported;
use model::security::{Method, Names, Resource, folded};
use security::grant::StoredGrant;
use security::names::{self, ANONYMOUS};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The group that has the grants of the `pattern` lines.
pub const GROUP: &str = "mosquitto-users";

/// Reads either file or both, for the realm of this name.
///
/// # Errors
/// A file is not of its kind, or a `deny` line cannot be carried over.
pub fn read(passwords: Option<File<'_>>, acl: Option<File<'_>>, realm: &str) -> Result<Plan, Error> {
    let password_text = passwords.map(File::text).transpose()?.unwrap_or_default();
    let acl_file = acl.unwrap_or(File { name: "no ACL file", bytes: WITHOUT_ACL.as_bytes() });
    let acl_text = acl_file.text()?;
    let rules = lines::acl(acl_file, &acl_text)?;
    let mut import = Import::new(acl_file);
    let mut realm = Realm { name: realm.to_owned(), groups: vec![GROUP.to_owned()], ..Realm::default() };
    match passwords {
        Some(file) => {
            realm.methods.insert(Method::Password);
            import.read_passwords(file, &password_text)?;
        }
        None => {
            realm.methods.insert(Method::Tls);
            for section in &rules.users {
                import.add_user(&acl_file.line(section.line), section.name, None);
            }
            let text = "without --passwords, the users of this file log in only with certificates";
            import.plan.remark(acl_file.name, text);
        }
    }
    if acl.is_none() {
        import.plan.remark(acl_file.name, "as in mosquitto, every user may read and write every topic");
    }
    import.add_topics(&rules)?;
    realm.access.grants = import.add_patterns(&rules.patterns)?;
    if let Some(first) = rules.anonymous.first() {
        realm.methods.insert(Method::Anonymous);
        realm.access.grants.extend(import.anonymous_grants(&rules)?);
        let text = "topics before the first user are for anonymous clients; the realm's setting `anonymous` \
                    decides which of them may join, by default only those of the node's machine";
        import.plan.remark(acl_file.line(first.line), text);
    }
    import.note_overruled(&rules);
    realm.settings.insert("wide_subscriptions".to_owned(), true.into());
    realm.users = import.users.into_iter().map(|(key, (_, user))| (key, user)).collect();
    Ok(Plan { realms: vec![realm], ..import.plan })
}

/// Reads a password file for a realm that has permissions of its own, and leaves those as they are.
///
/// # Errors
/// The file is not of its kind.
pub fn read_users(passwords: File<'_>, realm: &str) -> Result<Plan, Error> {
    let text = passwords.text()?;
    let mut import = Import::new(passwords);
    import.read_passwords(passwords, &text)?;
    let remark = "it is secured or has grants, so without --acl the import adds no grant; give new users \
                  grants or groups";
    import.plan.remark(format!("realm {realm}"), remark);
    let users = import.users.into_iter().map(|(key, (_, user))| (key, user)).collect();
    let realm =
        Realm { name: realm.to_owned(), methods: [Method::Password].into(), users, ..Realm::default() };
    Ok(Plan { realms: vec![realm], ..import.plan })
}

struct Import<'a> {
    /// The ACL file.
    file: File<'a>,
    plan: Plan,
    /// By folded name, each with the name as mosquitto has it.
    users: BTreeMap<String, (&'a str, User)>,
    grants: usize,
    /// Lines of the ACL file that have a note. A pattern would get one for each user.
    noted: BTreeSet<usize>,
}

impl<'a> Import<'a> {
    fn new(file: File<'a>) -> Self {
        Self { file, plan: Plan::default(), users: BTreeMap::new(), grants: 0, noted: BTreeSet::new() }
    }

    fn read_passwords(&mut self, file: File<'_>, text: &'a str) -> Result<(), Error> {
        let mut hashes = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, hash) in lines::passwords(text).filter_map(|it| it.entry) {
            hashes.entry(name).or_default().insert(hash);
        }
        if hashes.is_empty() {
            return Err(Error::new(file.name, "it has no line NAME:HASH, as mosquitto_passwd writes them"));
        }
        for password in lines::passwords(text) {
            let place = file.line(password.line);
            let Some((name, hash)) = password.entry else {
                self.plan.skip(place, "the line is not NAME:HASH");
                continue;
            };
            let cause = match Imported::parse(hash) {
                _ if hashes[name].len() > 1 => {
                    "it has several lines with different hashes; keep one".to_owned()
                }
                _ if !["$6$", "$7$", "$argon2id$"].iter().any(|start| hash.starts_with(start)) => {
                    "its password is no $6$, $7$ or $argon2id$ hash; `mosquitto_passwd -U` hashes a file of \
                     plain passwords"
                        .to_owned()
                }
                Err(error) => error.to_string(),
                Ok(_) => {
                    self.add_user(&place, name, Some(hash));
                    continue;
                }
            };
            self.plan.skip(place, format!("user {}: {cause}", quoted(name)));
        }
        Ok(())
    }

    fn add_user(&mut self, place: &str, name: &'a str, hash: Option<&str>) {
        let cause = match names::user(name).map(|key| (self.users.get(&key).map(|(it, _)| *it), key)) {
            Err(refusal) => refusal.text,
            Ok((Some(other), _)) if other == name => return,
            Ok((Some(other), _)) => format!("it differs only in case from {}; rename one", quoted(other)),
            Ok((None, key)) if key == GROUP => "the group of all imported users has this name".to_owned(),
            Ok((None, key)) => {
                let mut user = User::default();
                user.fields.insert("username".to_owned(), key.as_str().into());
                user.fields.extend(hash.map(|hash| ("password_hash".to_owned(), hash.into())));
                self.users.insert(key, (name, user));
                return;
            }
        };
        self.plan.skip(place, format!("user {}: {cause}", quoted(name)));
    }

    /// The user of exactly this name.
    fn user(&mut self, name: &str) -> Option<&mut User> {
        self.users.get_mut(&folded(name)).filter(|(own, _)| *own == name).map(|(_, user)| user)
    }

    fn add_topics(&mut self, acl: &Acl<'_>) -> Result<(), Error> {
        for section in &acl.users {
            if self.user(section.name).is_none() {
                let text = format!("the topics of {}: no such user is imported", quoted(section.name));
                self.plan.skip(self.file.line(section.line), text);
                continue;
            }
            for rule in &section.rules {
                let grant = self.grant(&folded(section.name), *rule, &literal(rule.filter))?;
                if let Some(user) = self.user(section.name) {
                    user.access.grants.extend(grant);
                }
            }
        }
        Ok(())
    }

    /// Gives users the patterns that they need spelt out, and returns the grants of the group.
    fn add_patterns(&mut self, patterns: &[Rule<'_>]) -> Result<Vec<Value>, Error> {
        let (spelt, shared): (Vec<Rule<'_>>, Vec<_>) =
            patterns.iter().partition(|it| is_inside_level(it.filter, "%u"));
        let has_names = patterns.iter().any(|rule| rule.filter.contains("%u"));
        let mut users = std::mem::take(&mut self.users);
        for (key, (name, user)) in &mut users {
            // mosquitto applies no pattern to such a name.
            let is_wild = name.contains(['+', '#']);
            let is_member = !is_wild && (!has_names || fills_placeholder(name));
            user.fields.insert("groups".to_owned(), is_member.then_some(GROUP).into_iter().collect());
            let rules = spelt.iter().chain(shared.iter().filter(|_| !is_member)).filter(|_| !is_wild);
            for rule in rules {
                user.access.grants.extend(self.pattern_grant(key, *rule, &literal(name))?);
            }
        }
        self.users = users;
        let grants = shared.into_iter().map(|rule| self.pattern_grant(GROUP, rule, "${user}"));
        grants.filter_map(Result::transpose).collect()
    }

    fn anonymous_grants(&mut self, acl: &Acl<'_>) -> Result<Vec<Value>, Error> {
        let mut grants = Vec::new();
        for rule in &acl.anonymous {
            grants.extend(self.grant(ANONYMOUS, *rule, &literal(rule.filter))?);
        }
        for rule in acl.patterns.iter().filter(|rule| !rule.filter.contains("%u")) {
            grants.extend(self.pattern_grant(ANONYMOUS, *rule, "")?);
        }
        Ok(grants)
    }

    /// `user` takes the place of `%u`.
    fn pattern_grant(&mut self, role: &str, rule: Rule<'_>, user: &str) -> Result<Option<Value>, Error> {
        if is_inside_level(rule.filter, "%c") {
            let outcome = match rule.access {
                Access::Deny => "so the denial holds for every text in that level",
                _ => "so the pattern allows nothing",
            };
            self.skip_line(rule.line, &format!("%c can only be a whole level, {outcome}"));
            if rule.access != Access::Deny {
                return Ok(None);
            }
        }
        self.grant(role, rule, &filled(rule.filter, user))
    }

    fn grant(&mut self, role: &str, rule: Rule<'_>, topic: &str) -> Result<Option<Value>, Error> {
        self.grants += 1;
        if self.grants > GRANTS_MAX {
            return Err(Error::new(self.file.line(rule.line), format!("more than {GRANTS_MAX} grants")));
        }
        let grant = grant(role, rule.access, topic);
        match resource(grant.clone()) {
            Ok(_) => return Ok(Some(grant)),
            Err(cause) if rule.access == Access::Deny => {
                let text = format!("without this denial the import would allow too much: {cause}");
                return Err(Error::new(self.file.line(rule.line), text));
            }
            Err(cause) => self.skip_line(rule.line, &cause),
        }
        Ok(None)
    }

    /// In mosquitto a `topic` line wins over a `pattern deny`. Here every denial wins.
    fn note_overruled(&mut self, acl: &Acl<'_>) {
        let of = |topic: &str| resource(grant(GROUP, Access::Read, topic)).ok().map(|it| it.for_any_name());
        let denials = acl.patterns.iter().filter(|rule| rule.access == Access::Deny);
        let denials: Vec<_> =
            denials.filter_map(|it| Some((it.line, of(&filled(it.filter, "${user}"))?))).collect();
        if denials.is_empty() {
            return;
        }
        let sections: Vec<_> = acl.users.iter().filter(|section| self.user(section.name).is_some()).collect();
        let rules = acl.anonymous.iter().chain(sections.into_iter().flat_map(|section| &section.rules));
        for rule in rules.filter(|rule| rule.access != Access::Deny) {
            let Some(own) = of(&literal(rule.filter)) else { continue };
            let hits = |(_, it): &&(usize, Resource)| overlap((own.policy, &own.uri), (it.policy, &it.uri));
            if let Some((line, _)) = denials.iter().find(hits) {
                let text =
                    format!("where the pattern of line {line} denies these topics, the denial wins here");
                self.skip_line(rule.line, &text);
            }
        }
    }

    fn skip_line(&mut self, line: usize, text: &str) {
        if self.noted.insert(line) {
            self.plan.skip(self.file.line(line), text);
        }
    }
}

fn grant(role: &str, access: Access, topic: &str) -> Value {
    let permissions: &[&str] = match access {
        Access::Read => &["wamp.subscribe"],
        Access::Write => &["wamp.publish"],
        Access::ReadWrite | Access::Deny => &["wamp.publish", "wamp.subscribe"],
    };
    json!({ "roles": [role], "permissions": permissions, "topic": topic, "deny": access == Access::Deny })
}

/// The resource that the node makes of a grant, or its reason to refuse it.
fn resource(grant: Value) -> Result<Resource, String> {
    let mut stored = StoredGrant::parse(grant, &Space::default()).map_err(|refusal| refusal.text)?;
    Ok(stored.pop().expect("a grant has a role and a resource").resource)
}

/// A text in which nothing is a placeholder.
fn literal(text: &str) -> String {
    text.replace("${", "${$}{")
}

/// A pattern with `user` for `%u`. A level that has `%c` among other text becomes `+`.
fn filled(pattern: &str, user: &str) -> String {
    let level = |level: &str| match level {
        "%c" => "${client_id}".to_owned(),
        "%u" => user.to_owned(),
        _ if level.contains("%c") => "+".to_owned(),
        _ => level.split("%u").map(literal).collect::<Vec<_>>().join(user),
    };
    pattern.split('/').map(level).collect::<Vec<_>>().join("/")
}

/// Whether `${user}` stands for this name as it is written, in every level.
fn fills_placeholder(name: &str) -> bool {
    let own = Resource::read(Match::Exact, "${user}").expect("it is a placeholder");
    folded(name) == name && own.filled(Names { user: name, client_id: "" }).is_some()
}

fn is_inside_level(pattern: &str, placeholder: &str) -> bool {
    pattern.split('/').any(|level| level != placeholder && level.contains(placeholder))
}

/// What mosquitto allows without an ACL file.
const WITHOUT_ACL: &str = "pattern readwrite #\npattern read $SYS/#";
const GRANTS_MAX: usize = 1_000_000;
