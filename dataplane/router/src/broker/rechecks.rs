//! Permissions of subscribers.
//!
//! When permissions change, all subscriptions are checked again in slices, and those that are no longer
//! allowed are revoked. Until a topic was checked, each of its events is, for each subscriber.

use crate::broker::{Broker, Table, Topic};
use crate::context::{Clients, Context};
use crate::error::RouterError;
use crate::rights::UNCHECKED;
use crate::rights::rechecks::Rechecks;
use crate::routes::Routes;
use base::ids::Match;
use identity::Slot;
use model::security::{Coverage, Permission};

/// Estimated cost of looking at a topic, and of checking a subscriber.
const TOPIC_NS: usize = 20;
const SUBSCRIBER_NS: usize = 150;

#[derive(Debug, Default)]
pub(super) struct TopicChecks {
    topics: Rechecks,
    current: Option<TopicCheck>,
}

/// How far the check of a topic is.
#[derive(Clone, Copy, Debug)]
struct TopicCheck {
    topic: u32,
    subscription: u64,
    version: u32,
    /// Subscribers still to check: the first ones.
    left: usize,
    /// The rights of one have changed since it began, so another check of the topic follows.
    is_outdated: bool,
}

impl Topic {
    /// Whether every subscriber may get every event.
    #[inline]
    pub(super) fn is_unrestricted(&self, routes: &Routes) -> bool {
        self.partly_denied.is_empty() && self.checked_at == routes.realms[self.realm].rights.version
    }
}

impl Table {
    /// Whether a subscriber of a topic may get an event that was published to `uri`.
    pub(super) fn may_get(&self, cx: &mut Context<impl Clients>, slot: Slot, index: u32, uri: &str) -> bool {
        let topic = &self.topics[index as usize];
        if topic.checked_at == cx.routes.realms[topic.realm].rights.version {
            if !topic.partly_denied.contains(&slot) {
                return true;
            }
        } else {
            let pattern = (topic.policy, &*topic.uri);
            match cx.coverage(slot, topic.realm, Permission::Subscribe, pattern) {
                Coverage::None => return false,
                Coverage::Part | Coverage::Wider => {}
                Coverage::Whole => return true,
            }
        }
        cx.coverage(slot, topic.realm, Permission::Subscribe, (Match::Exact, uri)) == Coverage::Whole
    }
}

impl Broker {
    /// Whether a session may get an event that was kept for it. Events of exact subscriptions have no `uri`.
    pub fn may_get_kept(
        &self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        subscription: u64,
        uri: Option<&str>,
    ) -> bool {
        let subscriber = self.table.subscribers.get(slot);
        let Some(held) = subscriber.and_then(|it| it.subscriptions.get(&subscription)) else { return false };
        self.table.may_get(cx, slot, held.topic, uri.unwrap_or(&self.table.topics[held.topic as usize].uri))
    }

    /// Checks all subscriptions again.
    #[inline]
    pub fn recheck_all(&mut self) {
        self.rechecks.topics.add_all(self.table.topics.capacity());
    }

    /// Checks the subscriptions of a session again, whose rights have changed.
    pub fn recheck(&mut self, slot: Slot) {
        let Some(subscriber) = self.table.subscribers.get(slot) else { return };
        for held in subscriber.subscriptions.values() {
            self.table.topics[held.topic as usize].checked_at = UNCHECKED;
            self.rechecks.topics.add(held.topic);
            if let Some(check) = self.rechecks.current.as_mut().filter(|check| check.topic == held.topic) {
                check.is_outdated = true;
            }
        }
    }

    #[inline]
    pub fn has_rechecks(&self) -> bool {
        self.rechecks.current.is_some() || !self.rechecks.topics.are_done()
    }

    pub fn continue_rechecks(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent() {
            let Some(mut check) = self.rechecks.current.take().or_else(|| self.next_check(cx)) else {
                if self.has_rechecks() {
                    continue;
                }
                return;
            };
            if !self.continue_check(cx, &mut check) {
                self.rechecks.current = Some(check);
            }
        }
    }

    /// The next topic to check, if the next place has one.
    fn next_check(&mut self, cx: &mut Context<impl Clients>) -> Option<TopicCheck> {
        cx.env.budget.spend(TOPIC_NS);
        let index = self.rechecks.topics.next(self.table.topics.capacity())?;
        let topic = self.table.topics.get_mut(index as usize)?;
        let version = cx.routes.realms[topic.realm].rights.version;
        let (subscription, left) = (topic.id, topic.subscribers.len());
        let check = TopicCheck { topic: index, subscription, version, left, is_outdated: false };
        (topic.checked_at != version).then_some(check)
    }

    /// Returns true when the topic was checked or does not exist any more.
    fn continue_check(&mut self, cx: &mut Context<impl Clients>, check: &mut TopicCheck) -> bool {
        loop {
            let Some(topic) = self.table.topics.get_mut(check.topic as usize) else { return true };
            if topic.id != check.subscription {
                return true;
            }
            let version = cx.routes.realms[topic.realm].rights.version;
            if version != check.version {
                (check.version, check.left) = (version, topic.subscribers.len());
            }
            // The last subscriber takes the place of one that leaves, so the unchecked ones stay at the
            // front.
            check.left = check.left.min(topic.subscribers.len());
            if check.left == 0 {
                topic.checked_at = if check.is_outdated { UNCHECKED } else { version };
                return true;
            }
            if cx.env.budget.is_spent() {
                return false;
            }
            check.left -= 1;
            cx.env.budget.spend(SUBSCRIBER_NS);
            let slot = topic.subscribers[check.left];
            let (subscription, pattern) = (topic.id, (topic.policy, &*topic.uri));
            let takes_share = self.shared.is_member(check.topic) || topic.keys.has(slot);
            match cx.coverage(slot, topic.realm, Permission::Subscribe, pattern).for_subscriber(takes_share) {
                Coverage::Whole => _ = topic.partly_denied.remove(&slot),
                Coverage::Part | Coverage::Wider => _ = topic.partly_denied.insert(slot),
                Coverage::None if self.is_leaving(slot) => {}
                Coverage::None => _ = self.revoke(cx, slot, subscription, RouterError::NotAuthorized),
            }
        }
    }
}
