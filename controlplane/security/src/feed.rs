//! Sends the [`Directory`] and its changes to the data plane. Sans-IO.
//!
//! ```text
//! linked ─▶ Begin, all realms, users and APIs, End ─▶ changes, in batches, each with a Confirm behind it
//! ```
//! Users and grants are sent one by one, the other parts of a realm together. Users go at once; other changes
//! wait [`JOIN_DELAY`] for more, because shards check their sessions again after each message. The frames of
//! a message follow each other.

use crate::directory::{Directory, Part, Touched};
use model::security::ban::Subject;
use model::security::{Resource, SecurityChange};
use model::uplink::{Down, ToData};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

#[derive(Default, Debug)]
pub struct Feed {
    /// A data plane is linked.
    is_on: bool,
    /// It understands patches and placeholders. Otherwise a realm is sent whole when anything in it changes,
    /// and denials hold for all names.
    knows_patches: bool,
    /// The next part of the complete set; none: all was sent.
    next_of_all: Option<Step>,
    /// The batch under way, and its number.
    batch: Batch,
    number: u64,
    /// Changes made meanwhile, and when they are sent.
    later: Batch,
    later_at: Option<Instant>,
    confirmed: u64,
    /// Realms that the data plane must not learn of before their rules.
    awaited: BTreeSet<String>,
    frames: VecDeque<Down>,
}

#[derive(Default, Debug)]
struct Batch {
    realms: BTreeMap<String, Changed>,
    users: BTreeMap<String, BTreeSet<String>>,
    apis: BTreeSet<String>,
    bans: BTreeMap<String, BTreeSet<Subject>>,
    is_open: bool,
}

/// The [`Part`]s of one realm.
#[derive(Clone, Default, Debug)]
struct Changed {
    is_whole: bool,
    has_settings: bool,
    rules: BTreeSet<(String, Resource)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Step {
    Begin,
    /// The realm after this one.
    Realm {
        after: String,
    },
    /// The users of a realm after this one.
    Users {
        realm: String,
        after: String,
    },
    /// The bans of a realm after this one.
    Bans {
        realm: String,
        after: String,
    },
    /// The API specification after this id.
    Api {
        after: String,
    },
    End,
}

impl Feed {
    /// A data plane is linked. It is sent everything.
    pub fn start(&mut self, knows_patches: bool) {
        let (number, confirmed) = (self.number, self.confirmed);
        *self = Self {
            is_on: true,
            knows_patches,
            next_of_all: Some(Step::Begin),
            number,
            confirmed,
            ..Self::default()
        };
    }

    /// No data plane is linked.
    pub fn stop(&mut self) {
        *self = Self { number: self.number, confirmed: self.number, ..Self::default() };
    }

    /// Whether the data plane was sent the complete set, and the rules of awaited realms.
    pub fn is_complete(&self) -> bool {
        !self.is_on || self.next_of_all.is_none() && self.frames.is_empty() && self.awaited.is_empty()
    }

    /// Sends the rules of a realm without delay. The feed is not complete until then.
    pub fn await_realm(&mut self, now: Instant, realm: &str) {
        if self.is_on {
            self.touch(now, Touched::realm(realm.to_owned(), Part::Whole));
            self.awaited.insert(realm.to_owned());
            self.later_at = Some(now);
        }
    }

    pub fn touch(&mut self, now: Instant, touched: Touched) {
        if !self.is_on {
            return;
        }
        let Touched { realm, part, user } = touched;
        let at = if part.is_some() || !self.later.realms.is_empty() { now + JOIN_DELAY } else { now };
        self.later_at = Some(self.later_at.map_or(at, |before| before.min(at)));
        self.later.is_open = true;
        if let Some(user) = user {
            self.later.users.entry(realm.clone()).or_default().insert(user);
        }
        let Some(part) = part else { return };
        let changed = self.later.realms.entry(realm).or_default();
        match part {
            Part::Settings if self.knows_patches => changed.has_settings = true,
            Part::Rule(role, resource) if self.knows_patches => _ = changed.rules.insert((role, resource)),
            _ => changed.is_whole = true,
        }
    }

    pub fn touch_api(&mut self, now: Instant, id: &str) {
        if self.is_on {
            self.later.apis.insert(id.to_owned());
            self.later.is_open = true;
            self.later_at = Some(now);
        }
    }

    /// A data plane that knows no patches knows no bans.
    pub fn touch_ban(&mut self, now: Instant, realm: &str, subject: &Subject) {
        if self.is_on && self.knows_patches {
            self.later.bans.entry(realm.to_owned()).or_default().insert(subject.clone());
            self.later.is_open = true;
            self.later_at.get_or_insert(now + JOIN_DELAY);
        }
    }

    /// The number whose confirmation says that the data plane has all there was until now.
    pub fn mark(&self) -> u64 {
        self.number + u64::from(self.later.is_open)
    }

    /// The data plane has all that came before this number.
    pub fn confirm(&mut self, number: u64) {
        self.confirmed = self.confirmed.max(number.min(self.number));
    }

    pub fn is_confirmed(&self, number: u64) -> bool {
        self.confirmed >= number
    }

    /// Whether [`Feed::frame`] has one.
    pub fn is_due(&self, now: Instant) -> bool {
        let is_later_due = self.later_at.is_some_and(|at| at <= now);
        let has_more = self.next_of_all.is_some() || self.batch.is_open || is_later_due;
        self.is_on && (!self.frames.is_empty() || has_more)
    }

    /// When the next frame is due; none: now, or none waits.
    pub fn due_at(&self) -> Option<Instant> {
        self.later_at
    }

    pub fn frame(&mut self, now: Instant, directory: &Directory) -> Option<Down> {
        while self.frames.is_empty() && self.is_due(now) {
            if let Some(step) = self.next_of_all.take() {
                self.send(directory, step);
            } else if let Some(change) = self.batch.next(directory) {
                self.put(change);
            } else if self.batch.is_open {
                self.batch.is_open = false;
                self.frames.push_back(Down::Confirm { number: self.number });
            } else {
                self.batch = std::mem::take(&mut self.later);
                self.later_at = None;
                self.number += 1;
                self.batch.add_dependents(directory);
            }
        }
        self.frames.pop_front()
    }

    /// Sends a part of the complete set.
    fn send(&mut self, directory: &Directory, step: Step) {
        let next = match step {
            Step::Begin => {
                self.put(SecurityChange::Begin);
                Step::Realm { after: String::new() }
            }
            Step::Realm { after } => match directory.after(&after) {
                Some((realm, _)) => {
                    if let Some(security) = directory.security(realm) {
                        self.put(SecurityChange::Realm(Box::new(security)));
                    }
                    Step::Users { realm: realm.clone(), after: String::new() }
                }
                None if self.knows_patches => Step::Bans { realm: String::new(), after: String::new() },
                None => Step::Api { after: String::new() },
            },
            Step::Users { realm, after } => {
                let names = directory.users_after(&realm, &after).take(USERS_MAX);
                let put: Vec<_> = names.filter_map(|name| directory.user(&realm, name)).collect();
                match put.last().map(|user| user.name.clone()) {
                    Some(after) => {
                        self.put(SecurityChange::Users { realm: realm.clone(), put, gone: Vec::new() });
                        Step::Users { realm, after }
                    }
                    None => Step::Realm { after: realm },
                }
            }
            Step::Bans { realm, after } => {
                let page: Vec<_> = directory.bans().after(&realm, &after).take(BANS_MAX).collect();
                match (page.last(), directory.bans().realm_after(&realm)) {
                    (Some((after, _)), _) => {
                        self.put(ban_change(directory, &realm, page.iter().map(|it| it.1.subject.clone())));
                        Step::Bans { realm, after: (*after).clone() }
                    }
                    (None, Some(next)) => Step::Bans { realm: next.clone(), after: String::new() },
                    (None, None) => Step::Api { after: String::new() },
                }
            }
            Step::Api { after } => match directory.apis().specs().find(|spec| spec.id > after) {
                Some(spec) => {
                    self.put(api_change(directory, spec.id.clone()));
                    Step::Api { after: spec.id.clone() }
                }
                None => Step::End,
            },
            Step::End => return self.put(SecurityChange::End),
        };
        self.next_of_all = Some(next);
    }

    fn put(&mut self, mut change: SecurityChange) {
        if let (SecurityChange::Realm(security), false) = (&mut change, self.knows_patches) {
            let denied = security.grants.iter_mut().filter(|it| it.denies).flat_map(|it| &mut it.resources);
            denied.for_each(|resource| *resource = resource.for_any_name());
        }
        match &change {
            SecurityChange::Realm(security) => _ = self.awaited.remove(&security.realm),
            SecurityChange::RealmGone { realm } => _ = self.awaited.remove(realm),
            _ => {}
        }
        ToData::Security(change).encode(&mut self.frames);
    }
}

impl Batch {
    fn add_dependents(&mut self, directory: &Directory) {
        let mut passed = Vec::new();
        for (realm, changed) in &self.realms {
            for other in directory.dependents(realm) {
                let inherits = directory.prototype(other).is_some_and(|(prototype, _)| prototype == realm);
                if inherits || changed.is_whole || changed.has_settings {
                    passed.push((other.clone(), changed.clone()));
                }
            }
        }
        for (realm, Changed { is_whole, has_settings, rules }) in passed {
            let changed = self.realms.entry(realm).or_default();
            changed.is_whole |= is_whole;
            changed.has_settings |= has_settings;
            changed.rules.extend(rules);
        }
    }

    /// Realms go first: they say how their users may log in.
    fn next(&mut self, directory: &Directory) -> Option<SecurityChange> {
        if let Some((realm, changed)) = self.realms.pop_first() {
            return Some(realm_change(directory, realm, changed));
        }
        if let Some(id) = self.apis.pop_first() {
            return Some(api_change(directory, id));
        }
        if let Some((realm, mut subjects)) = self.bans.pop_first() {
            let change = ban_change(directory, &realm, std::iter::from_fn(|| subjects.pop_first()));
            self.bans.extend((!subjects.is_empty()).then_some((realm, subjects)));
            return Some(change);
        }
        let mut entry = self.users.first_entry()?;
        let (mut put, mut gone) = (Vec::new(), Vec::new());
        while put.len() + gone.len() < USERS_MAX
            && let Some(name) = entry.get_mut().pop_first()
        {
            match directory.user(entry.key(), &name) {
                Some(user) => put.push(user),
                None => gone.push(name),
            }
        }
        let realm = entry.key().clone();
        if entry.get().is_empty() {
            entry.remove();
        }
        Some(SecurityChange::Users { realm, put, gone })
    }
}

fn realm_change(directory: &Directory, realm: String, changed: Changed) -> SecurityChange {
    if changed.is_whole || directory.get(&realm).is_none() {
        return match directory.security(&realm) {
            Some(security) => SecurityChange::Realm(Box::new(security)),
            None => SecurityChange::RealmGone { realm },
        };
    }
    let settings = changed.has_settings.then(|| directory.without_grants(&realm)).flatten().map(Box::new);
    let rules =
        changed.rules.into_iter().map(|(role, resource)| directory.rule(&realm, role, resource)).collect();
    SecurityChange::Patch { realm, settings, rules }
}

/// Takes as many subjects as fit a message.
fn ban_change(directory: &Directory, realm: &str, subjects: impl Iterator<Item = Subject>) -> SecurityChange {
    let bans = subjects.take(BANS_MAX).map(|subject| directory.bans().in_force(realm, subject)).collect();
    SecurityChange::Bans { realm: realm.to_owned(), bans }
}

fn api_change(directory: &Directory, id: String) -> SecurityChange {
    SecurityChange::Api { source: directory.apis().stored().get(&id).map(|api| api.source.clone()), id }
}

/// How long a change of a realm waits for others.
const JOIN_DELAY: Duration = Duration::from_millis(10);
/// Users of one message.
const USERS_MAX: usize = 64;
/// Bans of one message.
const BANS_MAX: usize = 256;
