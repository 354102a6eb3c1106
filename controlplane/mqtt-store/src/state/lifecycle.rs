//! The beginning and the end of sessions: expiry, wills, removal, and making room.

use crate::command::{Options, Part};
use crate::event::Holding;
use crate::state::Partition;
use crate::state::core::Core;
use crate::state::index::Index;
use crate::state::queue::Item;
use crate::state::session::Session;
use base::ids::RealmId;
use model::inbox::{Interest, Reason, WILL_GUARD};
use std::cmp::Reverse;
use std::collections::BTreeSet;

impl Session {
    /// Beside its filters.
    pub fn holdings(&self) -> impl Iterator<Item = Holding> {
        let client = self.is_of_client().then_some(Holding::Interest(Interest::Client(self.key)));
        let queue = self.group().map(|_| Holding::Queue(self.key));
        let counts = !self.is_stub() && !self.name.starts_with(WILL_GUARD);
        [Some(Holding::Realm(self.realm)), client, queue].into_iter().flatten().filter(move |_| counts)
    }
}

impl Partition {
    /// Enters a session in the indexes. Its messages count in the usage already.
    pub(super) fn insert(&mut self, session: Box<Session>) {
        let (core, owner) = (&mut self.core, (session.realm, session.key));
        let replace = if session.is_stub() { Index::replace_silently } else { Index::replace };
        session.filters.iter().for_each(|filter| replace(&mut core.index, owner, None, Some(filter)));
        core.leaving.extend((session.departure.is_some() && !session.is_stub()).then_some(session.key));
        core.index.table_bytes += weight(&session) + session.will.map_or(0, |(_, span)| span.bytes.into());
        core.timers.extend(session.timer_ms.map(|due| (due, session.key)));
        core.holders.extend(session.holder.iter().map(|it| ((it.node, it.line), session.key)));
        session.holdings().for_each(|holding| core.index.count(holding, true));
        if session.is_of_client() && !session.is_stub() {
            self.names.insert((session.realm, session.name.clone()));
        }
        core.effects
            .groups
            .extend((core.effects.is_leading && session.group().is_some()).then_some(session.key));
        self.sessions.insert(session.key, session);
    }

    /// Ends a session and publishes its will.
    pub(super) fn end(&mut self, key: u64, reason: Reason) {
        let Some(mut session) = self.sessions.remove(&key) else { return };
        let core = &mut self.core;
        session.dismiss(core, reason);
        publish_will(&mut session, core);
        session.end_arrival(core);
        for sent in std::mem::take(&mut session.to_repeat) {
            core.usage.remove(&sent.item);
            core.effects.count(|it| &mut it.dropped_ended, u64::from(!sent.is_received));
        }
        std::iter::from_fn(|| session.queue.pop()).for_each(|item| core.give_back(session.realm, item, true));
        let replace = if session.is_stub() { Index::replace_silently } else { Index::replace };
        session.filters.iter().for_each(|it| replace(&mut core.index, (session.realm, key), Some(it), None));
        core.leaving.remove(&key);
        core.index.table_bytes -= weight(&session);
        session.timer_ms.into_iter().for_each(|due| _ = core.timers.remove(&(due, key)));
        core.effects.groups.remove(&key);
        session.holdings().for_each(|holding| core.index.count(holding, false));
        if session.is_of_client() && !session.is_stub() {
            self.names.remove(&(session.realm, session.name));
        }
    }

    /// Ends a session without its will.
    pub(super) fn remove(&mut self, key: u64) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        session.set_will(&mut self.core, None);
        if !session.is_stub() {
            session.tell_heir(&mut self.core, Part::Removed);
        }
        self.end(key, Reason::Removed);
    }

    pub(super) fn purge(&mut self, owners: &[(RealmId, Option<String>)]) {
        let owners: BTreeSet<_> = owners.iter().map(|(realm, user)| (*realm, user.as_deref())).collect();
        let is_owned =
            |it: &Session| [None, Some(&*it.user)].iter().any(|user| owners.contains(&(it.realm, *user)));
        // A group's queue has no user.
        let goes =
            |it: &Session| is_owned(it) && (it.group().is_none() || owners.contains(&(it.realm, None)));
        let keys: Vec<u64> =
            self.sessions.values().filter(|it| goes(it)).map(|session| session.key).collect();
        keys.into_iter().for_each(|key| self.remove(key));
    }

    /// Ends a session's connection.
    pub(super) fn detach(&mut self, key: u64, reason: Reason) {
        self.sessions.get_mut(&key).into_iter().for_each(|session| session.dismiss(&mut self.core, reason));
        self.review(key, reason);
    }

    /// Publishes the will and ends the session if their time has come.
    pub(super) fn review(&mut self, key: u64, reason: Reason) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        let (core, is_empty) = (&mut self.core, session.queue.front().is_none());
        let is_due = |time: Option<u64>, now_ms| time.is_some_and(|time| time <= now_ms);
        if is_due(session.arrival.as_ref().map(|arrival| arrival.until_ms), core.now_ms) {
            session.note_silence(core);
        }
        let is_expired = is_due(session.expires_ms(), core.now_ms);
        if is_expired || (is_empty && session.group().is_some()) {
            let counts = is_expired && session.expiry_s > 0 && !session.is_stub();
            core.effects.count(|it| &mut it.sessions_expired, counts.into());
            return self.end(key, reason);
        } else if is_due(session.will_ms(), core.now_ms) {
            publish_will(session, core);
        }
        session.schedule(core);
        core.effects.to_pack.extend((core.effects.is_leading && session.wants_packing()).then_some(key));
    }

    /// Handles a slice of the expired timers. Returns the work.
    pub(super) fn tick(&mut self) -> usize {
        let (now_ms, mut work) = (self.core.now_ms, 0);
        while work < TICK_WORK_MAX
            && let Some(&(_, key)) = self.core.timers.first().filter(|(due, _)| *due <= now_ms)
        {
            self.core.timers.pop_first();
            let Some(session) = self.sessions.get_mut(&key) else { continue };
            work += SESSION_WORK + session.queue.items().count();
            session.timer_ms = None;
            session.expire_items(&mut self.core);
            self.review(key, Reason::Asked);
        }
        if self.sweep_ms().is_some_and(|due| due <= now_ms) {
            self.swept_ms = now_ms;
            let age_max_ms = self.core.limits.queue_age_max_ms;
            self.migration.sweep(now_ms, age_max_ms);
            self.data_planes
                .retain(|_, it| it.gone_ms.is_none_or(|gone_ms| gone_ms.abs_diff(now_ms) < age_max_ms));
            self.senders.retain(|_, sender| sender.is_recent(now_ms));
            let expired = self.core.outbox.expire(&mut self.core.usage, now_ms);
            self.core.effects.count(|it| &mut it.dropped_expired, expired);
        }
        work
    }

    fn sweep_ms(&self) -> Option<u64> {
        let has_any = !self.senders.is_empty()
            || self.migration.has_memory()
            || self.data_planes.values().any(|it| it.gone_ms.is_some())
            || !self.core.outbox.is_empty();
        has_any.then_some(self.swept_ms.saturating_add(SWEEP_PERIOD_MS))
    }

    pub(super) fn tick_ms(&self) -> Option<u64> {
        self.core.timers.first().map(|(due, _)| *due).into_iter().chain(self.sweep_ms()).min()
    }

    /// Takes from the longest queues first, and never a queue's last message.
    pub(super) fn trim(&mut self, level: u64, mut bytes: u64) {
        let mut long: Vec<_> =
            self.sessions.values_mut().filter(|it| it.queue.fill().weight() > level).collect();
        long.sort_by_key(|session| Reverse(session.queue.fill().weight()));
        for session in long {
            let before = session.queue.fill().messages;
            while bytes > 0
                && session.queue.fill().weight() > level
                && session.queue.fill().messages > 1
                && let Some(dropped) = session.queue.drop_oldest(&mut self.core.usage)
            {
                bytes = bytes.saturating_sub(dropped.weight());
            }
            if let dropped @ 1.. = before - session.queue.fill().messages {
                session.note_full(&mut self.core, dropped as u64);
            }
        }
    }
}

fn publish_will(session: &mut Session, core: &mut Core) {
    let Some((_, span)) = session.will else { return };
    session.set_will(core, None);
    let item = Item::new(span, Options { expires_ms: core.capped(None), ..Options::default() }, None, false);
    core.usage.add(&item);
    core.outbox.push_will((session.realm, session.key), Some(session.name.clone()), item);
    core.effects.count(|it| &mut it.wills, 1);
}

/// The share of a session in the table bytes, without its filters and its will.
fn weight(session: &Session) -> u64 {
    SESSION_BYTES + 2 * (session.name.len() + session.user.len()) as u64
}

const SESSION_BYTES: u64 = 512;
pub const SESSION_WORK: usize = 20;
const TICK_WORK_MAX: usize = 20_000;
const SWEEP_PERIOD_MS: u64 = 600_000;
