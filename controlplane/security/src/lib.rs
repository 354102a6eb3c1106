//! Users and permissions of realms: carries out orders, stores their changes, and keeps the data plane
//! informed. Sans-IO.
//!
//! ```text
//! order ─▶ plan ─▶ (work on passwords, plan again) ─▶ writes ─▶ store ─▶ directory ─▶ feed ─▶ data plane
//!                                                        answer ◀─ confirmed ◀──────────────────┘
//! ```
//! Invariants: an order is answered once, when what it changed is durable and the data plane has it, or after
//! [`CONFIRMED_MAX`]; of two orders that change one object the second is planned when the first is stored; at
//! most [`PUTS_MAX`] writes are under way.

mod access;
pub mod administrators;
mod api_keys;
mod apis;
mod ban;
mod bans;
mod certificates;
mod data;
pub mod directory;
mod dispatch;
mod dynamic_auth;
mod explain;
pub mod feed;
pub mod files;
pub mod grant;
mod group;
mod groups;
mod index;
pub mod issuer;
pub mod items;
pub mod names;
pub mod oauth;
mod oidc;
pub mod password;
pub mod plan;
pub mod provider;
mod realms;
pub mod refusal;
pub mod revoked;
mod roles;
mod route_overlap;
mod settings;
mod slots;
mod source;
mod ticket;
pub mod user;
mod users;
mod wamp_options;

use crate::directory::{Directory, Part, Touched};
use crate::feed::Feed;
use crate::issuer::KeySource;
use crate::password::{Job, Outcome, Secrets};
use crate::plan::{Answer, Draft, Interrupt, Plan, Write};
use crate::refusal::Refusal;
use base::binary::RecordError;
use model::security::VerifyingKey;
use model::security::order::{Order, Reply};
use model::uplink::Down;
use procedures::{Call, Declaration};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};
use store::catalog::Catalog;
use store::db::StoreError;
use store::db::task::Token;
use store::realm;
use store::record::Object;
use store::value::Kind;

/// The number of an order, never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct OrderId(pub u64);

#[derive(Debug)]
pub enum Output {
    /// Do this work on another thread, then call [`Security::worked`].
    Work {
        order: OrderId,
        jobs: BTreeMap<String, Job>,
    },
    Answer {
        order: OrderId,
        reply: Reply,
    },
}

#[derive(Default)]
pub struct Security {
    directory: Directory,
    feed: Feed,
    /// Counts the changes of realms' settings.
    settings_version: u64,
    /// See [`Security::take_removed`].
    removed: Vec<(String, Option<String>)>,
    orders: BTreeMap<OrderId, Doing>,
    last: OrderId,
    /// Writes that wait for their turn. Those of no order have the number 0.
    waiting: VecDeque<(OrderId, Write)>,
    puts: BTreeMap<Token, (OrderId, Kind, String)>,
    /// Objects that are being written.
    busy: BTreeSet<(Kind, String)>,
    /// Orders to be planned again, because they would have changed a busy object.
    put_off: VecDeque<OrderId>,
    /// When [`Security::poll`] looks for orders that are confirmed; none: when something happens.
    look_at: Option<Instant>,
    realm_seq: Option<u64>,
    /// Secured realms that were deleted, with the number of that change. They stay closed until the data
    /// plane has it.
    leaving: BTreeMap<String, u64>,
    outputs: VecDeque<Output>,
}

struct Doing {
    procedure: &'static Declaration,
    call: Call,
    secrets: Secrets,
    stage: Stage,
}

enum Stage {
    /// It waits for work on passwords, or for another order.
    Planned,
    Storing {
        left: usize,
        failed: Option<StoreError>,
        then: Vec<Write>,
        answer: Answer,
    },
    /// The data plane is to have the changes up to these numbers.
    Confirming {
        mark: u64,
        realm_seq: u64,
        until: Instant,
        then: Vec<Write>,
        answer: Answer,
    },
}

impl Security {
    /// Takes a stored object.
    pub fn follow(&mut self, now: Instant, object: &Object) -> Result<(), RecordError> {
        if object.kind == Kind::Api {
            self.feed.touch_api(now, &object.key);
            return self.directory.apis_mut().follow(object);
        }
        if let Some(name) = ban::Name::of(object) {
            self.feed.touch_ban(now, name.realm, &name.subject);
            return self.directory.bans_mut().follow(&name, object);
        }
        let accounts = revoked::Accounts::before(&self.directory, object);
        let touched = self.directory.follow(object)?;
        self.removed.extend(accounts.barred(&self.directory).map(|(realm, user)| (realm, Some(user))));
        self.settings_version += u64::from(object.kind == Kind::Security);
        if let Some(user) = &touched.user {
            let linked: Vec<_> = self.directory.linked(&touched.realm, user).cloned().collect();
            for realm in linked {
                self.feed.touch(now, Touched { realm, part: None, user: Some(user.clone()) });
            }
        }
        self.feed.touch(now, touched);
        Ok(())
    }

    /// Realms that were deleted since the last call, and users that were barred. Anonymous clients of a
    /// changed realm are listed whether it admits them or not. Call it after each event.
    pub fn take_removed(&mut self) -> Vec<(String, Option<String>)> {
        std::mem::take(&mut self.removed)
    }

    /// Takes a stored realm. `realm_seq`: the number of the last change of realms, this one included.
    pub fn follow_realm(&mut self, now: Instant, object: &Object, realm_seq: u64) {
        let name = &object.key;
        if let Some(bytes) = object.resolved().and_then(|value| value.bytes) {
            self.leaving.remove(name);
            self.removed.push((name.clone(), Some(revoked::ANONYMOUS.to_owned())));
            if self.directory.secure(name, realm::is_secured(&bytes)) {
                self.feed.await_realm(now, name);
            }
            return;
        }
        self.removed.push((name.clone(), None));
        if self.directory.get(name).is_some_and(|members| members.is_secured) {
            self.leaving.insert(name.clone(), realm_seq);
            self.look_at = Some(now);
        }
    }

    /// The store was emptied.
    pub fn reset(&mut self, now: Instant) {
        let gone: Vec<_> = self.directory.iter().map(|(realm, _)| realm.clone()).collect();
        self.directory.apis().specs().for_each(|spec| self.feed.touch_api(now, &spec.id));
        self.directory
            .bans()
            .subjects()
            .for_each(|(realm, subject)| self.feed.touch_ban(now, realm, subject));
        self.directory.clear();
        self.settings_version += 1;
        gone.into_iter().for_each(|realm| self.feed.touch(now, Touched::realm(realm, Part::Whole)));
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Changes whenever [`Directory::key_sources`] may have.
    pub fn settings_version(&self) -> u64 {
        self.settings_version
    }

    /// Takes the keys that were fetched from a source; none: no realm names it any more.
    pub fn put_keys(&mut self, now: Instant, source: &KeySource, keys: Option<Vec<VerifyingKey>>) {
        for realm in self.directory.put_keys(source, keys) {
            self.feed.touch(now, Touched::realm(realm, Part::Settings));
        }
    }

    /// See [`Feed::mark`].
    pub fn mark(&self) -> u64 {
        self.feed.mark()
    }

    pub fn is_confirmed(&self, mark: u64) -> bool {
        self.feed.is_confirmed(mark)
    }

    /// Notes the ids in `api.files`. Only the files may change these specifications.
    pub fn configure_apis(&mut self, ids: BTreeSet<String>) {
        self.directory.apis_mut().configure(ids);
    }

    // Orders.

    /// Carries out an order; [`Output::Answer`] follows.
    pub fn order(&mut self, context: (&Catalog, u64), order: Order) -> OrderId {
        self.last.0 += 1;
        let id = self.last;
        if self.orders.len() >= ORDERS_MAX {
            let text = format!("{ORDERS_MAX} orders are being carried out; try again later");
            self.answer(id, Err(Refusal::too_many_requests(text)));
            return id;
        }
        match dispatch::admit(order) {
            Ok((procedure, call)) => {
                let doing = Doing { procedure, call, secrets: Secrets::default(), stage: Stage::Planned };
                self.orders.insert(id, doing);
                self.plan(context, id);
            }
            Err(refusal) => self.answer(id, Err(refusal)),
        }
        id
    }

    /// The work of [`Output::Work`] is done.
    pub fn worked(
        &mut self,
        context: (&Catalog, u64),
        order: OrderId,
        outcomes: impl IntoIterator<Item = (String, Outcome)>,
    ) {
        if let Some(doing) = self.orders.get_mut(&order) {
            doing.secrets.add(outcomes);
            self.plan(context, order);
        }
    }

    fn plan(&mut self, context: (&Catalog, u64), id: OrderId) {
        let Some(doing) = self.orders.get_mut(&id) else { return };
        let draft = Draft::new(&self.directory, context, &doing.call, &mut doing.secrets);
        let plan = dispatch::plan(doing.procedure, &doing.call.args, draft);
        let jobs = doing.secrets.take_wanted();
        match plan {
            Err(Interrupt::Refused(refusal)) => self.answer(id, Err(refusal)),
            Err(Interrupt::Waiting) => self.outputs.push_back(Output::Work { order: id, jobs }),
            Ok(Plan { writes, then, answer }) if writes.is_empty() && then.is_empty() => {
                let value = answer(&self.directory);
                self.answer(id, Ok(value));
            }
            Ok(Plan { writes, then, answer }) => {
                let is_busy = |write: &Write| match write.kind {
                    // Any two specifications may clash.
                    Kind::Api => self.busy.iter().any(|(kind, _)| *kind == Kind::Api),
                    kind => self.busy.contains(&(kind, write.key.clone())),
                };
                if writes.iter().chain(&then).any(is_busy) {
                    return self.put_off.push_back(id);
                }
                let names = writes.iter().chain(&then).map(|write| (write.kind, write.key.clone()));
                self.busy.extend(names);
                self.store(id, writes, then, answer);
            }
        }
    }

    fn store(&mut self, id: OrderId, writes: Vec<Write>, then: Vec<Write>, answer: Answer) {
        let Some(doing) = self.orders.get_mut(&id) else { return };
        // The rules of a new realm may be there already.
        let (writes, then) = if writes.is_empty() { (then, writes) } else { (writes, then) };
        doing.stage = Stage::Storing { left: writes.len(), failed: None, then, answer };
        self.waiting.extend(writes.into_iter().map(|write| (id, write)));
    }

    /// Deletes what belongs to a realm that is being removed.
    pub fn remove_realm(&mut self, realm: &str) {
        let writes = realms::remove(&self.directory, realm);
        self.waiting.extend(writes.into_iter().map(|write| (OrderId(0), write)));
    }

    /// Deletes what was left of realms that were being removed when the node ended. A later realm of that
    /// name would have their users. `objects`: all that are stored.
    pub fn end_removals<'a>(&mut self, objects: impl Iterator<Item = &'a Object> + Clone) {
        let removed = objects.clone().filter(|object| object.kind == Kind::Realm && object.is_tombstone());
        let removed: BTreeMap<_, _> = removed.map(|realm| (realm.key.as_str(), realm.last())).collect();
        let is_left = |object: &&Object| {
            let realm = object.key.split(' ').next().unwrap_or_default();
            // A newer object belongs to a realm that is being made again.
            let is_older = removed.get(realm).is_some_and(|removed| object.last() < *removed);
            object.kind.is_document() && is_older && !object.is_tombstone()
        };
        let left = objects.filter(is_left);
        let writes = left.map(|object| Write { kind: object.kind, key: object.key.clone(), bytes: None });
        self.waiting.extend(writes.map(|write| (OrderId(0), write)));
    }

    /// Deletes bans that have ended by `wall_ms`, if it is time to look. Nodes with different `lot`s look at
    /// different times, so mostly one of them deletes a ban.
    pub fn sweep_bans(&mut self, now: Instant, lot: u8, wall_ms: impl FnOnce() -> u64) {
        let period = BAN_SWEEP + BAN_SWEEP * u32::from(lot) / 512;
        let keys = self.directory.bans_mut().sweep(now, period, wall_ms).into_iter();
        self.waiting.extend(keys.map(|key| (OrderId(0), Write { kind: ban::KIND, key, bytes: None })));
    }

    /// The next write, if fewer than [`PUTS_MAX`] are under way; [`Security::began`] must follow.
    pub fn take_write(&mut self) -> Option<(OrderId, Write)> {
        if self.puts.len() < PUTS_MAX { self.waiting.pop_front() } else { None }
    }

    pub fn began(&mut self, token: Token, order: OrderId, kind: Kind, key: String) {
        self.puts.insert(token, (order, kind, key));
    }

    /// A write has ended. False: the token is not one of an order. `realm_seq`: the number of the last change
    /// of realms in force.
    pub fn stored(
        &mut self,
        now: Instant,
        context: (&Catalog, u64),
        token: Token,
        result: &Result<(), StoreError>,
        realm_seq: u64,
    ) -> bool {
        let Some((id, kind, key)) = self.puts.remove(&token) else { return false };
        self.busy.remove(&(kind, key));
        if let Some(Doing { stage: Stage::Storing { left, failed, .. }, .. }) = self.orders.get_mut(&id) {
            *left -= 1;
            if let Err(error) = result {
                failed.get_or_insert_with(|| error.clone());
            }
            // Orders that were put off may be large, so they are not planned again after each write.
            if *left > 0 {
                return true;
            }
            self.all_stored(now, id, realm_seq);
        }
        for id in std::mem::take(&mut self.put_off) {
            self.plan(context, id);
        }
        true
    }

    fn all_stored(&mut self, now: Instant, id: OrderId, realm_seq: u64) {
        let Some(doing) = self.orders.get_mut(&id) else { return };
        let Stage::Storing { failed, then, answer, .. } = std::mem::replace(&mut doing.stage, Stage::Planned)
        else {
            return;
        };
        if let Some(error) = failed {
            then.into_iter().for_each(|write| _ = self.busy.remove(&(write.kind, write.key)));
            return self.answer(id, Err(error.into()));
        }
        let (mark, until) = (self.feed.mark(), now + CONFIRMED_MAX);
        doing.stage = Stage::Confirming { mark, realm_seq, until, then, answer };
        self.look_at = Some(now);
    }

    fn answer(&mut self, order: OrderId, result: Result<Value, Refusal>) {
        self.orders.remove(&order);
        let reply = match result {
            Ok(value) => Reply::Done { result: value.to_string() },
            Err(refusal) => refusal.into(),
        };
        self.outputs.push_back(Output::Answer { order, reply });
    }

    /// Answers orders whose changes the data plane has. `realm_seq`: the last change of realms that it has;
    /// none: no data plane is linked.
    pub fn poll(&mut self, now: Instant, realm_seq: Option<u64>) -> Option<Output> {
        if std::mem::replace(&mut self.realm_seq, realm_seq) != realm_seq
            || self.look_at.is_some_and(|at| at <= now)
        {
            self.look(now);
        }
        self.outputs.pop_front()
    }

    fn look(&mut self, now: Instant) {
        self.look_at = None;
        self.leaving.retain(|realm, deleted| {
            let is_served = self.realm_seq.is_some_and(|seq| seq < *deleted);
            if !is_served && self.directory.secure(realm, false) {
                self.feed.touch(now, Touched::realm(realm.clone(), Part::Whole));
            }
            is_served
        });
        let mut done = Vec::new();
        for (id, doing) in &self.orders {
            let Stage::Confirming { mark, realm_seq, until, .. } = &doing.stage else { continue };
            let has_realms = self.realm_seq.is_none_or(|seq| seq >= *realm_seq);
            if self.feed.is_confirmed(*mark) && has_realms || *until <= now {
                done.push(*id);
            } else {
                self.look_at = Some(self.look_at.map_or(*until, |at| at.min(*until)));
            }
        }
        for id in done {
            let Some(doing) = self.orders.get_mut(&id) else { continue };
            let stage = std::mem::replace(&mut doing.stage, Stage::Planned);
            let Stage::Confirming { then, answer, .. } = stage else { continue };
            if then.is_empty() {
                let value = answer(&self.directory);
                self.answer(id, Ok(value));
            } else {
                self.store(id, then, Vec::new(), answer);
            }
        }
    }

    /// When [`Security::poll`] must be called at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        self.look_at.into_iter().chain(self.directory.bans().sweep_at()).min()
    }

    // The data plane.

    /// A data plane is linked that speaks this version of the uplink's protocol. It is sent everything.
    pub fn linked(&mut self, now: Instant, protocol: u32) {
        self.lost(now);
        self.feed.start(protocol >= PATCHES_PROTOCOL);
    }

    pub fn lost(&mut self, now: Instant) {
        self.feed.stop();
        self.look_at = Some(now);
    }

    pub fn confirmed(&mut self, now: Instant, number: u64) {
        self.feed.confirm(number);
        self.look_at = Some(now);
    }

    /// Whether the data plane was sent everything, so that clients may join.
    pub fn is_complete(&self) -> bool {
        self.feed.is_complete()
    }

    pub fn has_frame(&self, now: Instant) -> bool {
        self.feed.is_due(now)
    }

    /// When there will be a frame, if there is none now.
    pub fn frame_at(&self) -> Option<Instant> {
        self.feed.due_at()
    }

    pub fn frame(&mut self, now: Instant) -> Option<Down> {
        self.feed.frame(now, &self.directory)
    }
}

/// The protocol that brought patches of realms.
const PATCHES_PROTOCOL: u32 = 9;
/// Least time between two looks for bans that have ended.
const BAN_SWEEP: Duration = Duration::from_secs(10);
/// Orders at a time.
const ORDERS_MAX: usize = 1_024;
/// Writes under way.
pub const PUTS_MAX: usize = 512;
/// How long an answer waits for the data plane.
pub const CONFIRMED_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
