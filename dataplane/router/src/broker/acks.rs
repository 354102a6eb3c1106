//! Publications with `acknowledge`: each waits until other nodes have received it and, if its topic retains
//! it or persistent sessions get it, until the control plane has stored it.

use crate::broker::Broker;
use crate::broker::deposits::Deposited;
use crate::broker::retained::reached_limit;
use crate::context::{Clients, Context, Request, Tell};
use crate::env::IdMap;
use crate::env::nodes::NodeSet;
use crate::error::RouterError;
use crate::mesh::{Item, Owner, RetainedItem};
use crate::uplink::Waiting;
use foldhash::fast::RandomState;
use identity::Slot;
use model::metrics::Counter;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A publication whose PUBLISHED is not sent yet.
#[derive(Debug)]
struct Ack {
    owner: Owner,
    request: u64,
    /// Nodes that have not acknowledged it.
    missing: NodeSet,
    /// It is retained, and the control plane has not confirmed that it is stored.
    awaits_store: bool,
    /// The limit that prevented retaining it. The publisher is notified after all other steps.
    limit: Option<&'static str>,
    /// [`Deposited::No`] once the inbox has stored it.
    deposit: Deposited,
    deadline: Instant,
}

/// The pending publications of a shard, by publication id.
#[derive(Debug)]
pub struct Acks {
    open: IdMap<Ack>,
    /// Publishers to answer in later turns: a node that goes down may leave thousands.
    ended: VecDeque<(Owner, u64, Outcome<'static>)>,
    /// When the control plane last confirmed or refused a retained event.
    store_answered_at: Option<Instant>,
    /// The last retained event was refused by the control plane, or not confirmed in time.
    is_store_failing: bool,
    /// When to look for late acknowledgements next.
    next: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum Outcome<'a> {
    /// All nodes that are still up have received this publication.
    Published(u64),
    /// A node did not acknowledge it, and why.
    Unpublished(u16, &'static str),
    /// It was published, but is not retained for this reason.
    Unstored(&'a str),
    /// It was published, but is not stored for persistent sessions for this reason.
    Undeposited(&'a str),
}

/// Time limit for acknowledgements of other nodes, and for a store that makes no progress.
const ACK_TIME: Duration = Duration::from_secs(5);
/// Extra time for one publication while the store makes progress.
const STORE_TIME_MAX: Duration = Duration::from_secs(55);
/// Limit on pending publications of a shard.
const ACKS_MAX: usize = 1 << 16;
/// Cost of answering a publisher.
const ANSWER_NS: usize = 2_000;
const STORE_IS_LATE: &str = "the control plane did not say in time that it is stored";

impl Acks {
    pub(super) fn new(hasher: &RandomState) -> Self {
        let open = IdMap::with_hasher(hasher.clone());
        Self { open, ended: VecDeque::new(), store_answered_at: None, is_store_failing: false, next: None }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len() + self.ended.len()
    }

    /// When to call [`Broker::end_late_acks`] next.
    pub const fn deadline(&self) -> Option<Instant> {
        self.next
    }

    pub const fn is_store_failing(&self) -> bool {
        self.is_store_failing
    }

    pub fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Drops all pending publications: no session is left.
    pub fn clear(&mut self) {
        self.open.clear();
    }

    /// Stops waiting for the publications to which `outcome` gives a result.
    fn give_up(&mut self, mut outcome: impl FnMut(u64, &mut Ack) -> Option<Outcome<'static>>) {
        self.open.retain(|publication, ack| {
            let outcome = outcome(*publication, ack);
            self.ended.extend(outcome.map(|outcome| (ack.owner, ack.request, outcome)));
            outcome.is_none()
        });
    }
}

impl Ack {
    /// The result, if it waits for nothing any more.
    fn outcome(&self, publication: u64) -> Option<Outcome<'static>> {
        let is_complete = self.missing.is_empty() && !self.awaits_store && self.deposit == Deposited::No;
        is_complete.then(|| self.limit.map_or(Outcome::Published(publication), Outcome::Unstored))
    }

    /// When the publisher gets an error. A store that makes progress gets more time, up to a limit.
    fn ends_at(&self, store_answered_at: Option<Instant>) -> Option<Instant> {
        let at_work =
            store_answered_at.filter(|_| self.missing.is_empty()).map(|answered_at| answered_at + ACK_TIME);
        let at = at_work.map_or(self.deadline, |at| at.clamp(self.deadline, self.deadline + STORE_TIME_MAX));
        (self.deposit != Deposited::Untimed).then_some(at)
    }
}

impl Broker {
    /// Answers the PUBLISH at once, or when the nodes in `sent` have acknowledged the publication and, if it
    /// is retained or deposited, the control plane has stored it. `sent` also names a node whose lane did not
    /// accept it. Returns whether the publisher waits for the store of retained events.
    pub(super) fn await_acks(
        &mut self,
        cx: &mut Context<impl Clients>,
        slot: Slot,
        (request, publication): (u64, u64),
        sent: (NodeSet, Option<u16>),
        is_retained: bool,
        deposit: Deposited,
    ) -> bool {
        let (taken, refused) = if deposit == Deposited::Untimed { (NodeSet::EMPTY, None) } else { sent };
        let owner = Owner { shard: cx.env.me, slot, session: self.table.subscriber(slot).session };
        if let Some(node) = refused {
            self.answer(cx, owner, request, Outcome::Unpublished(node, "cannot be handed the event"));
            return false;
        }
        if taken.is_empty() && !is_retained && deposit == Deposited::No {
            cx.tell(slot, Tell::Published { request, publication });
            return false;
        }
        // Deposits have a limit of their own.
        if self.acks.open.len() >= ACKS_MAX && deposit != Deposited::Untimed {
            if !taken.is_empty() {
                cx.env.metrics.count(Counter::RelayAcksFailed);
            }
            cx.env.metrics.count(Counter::LimitReached);
            let text = "too many publications wait to be acknowledged";
            cx.refuse(slot, Request::Publish, request, RouterError::Unavailable, text);
            return false;
        }
        let deadline = cx.env.now + ACK_TIME;
        let ack =
            Ack { owner, request, missing: taken, awaits_store: is_retained, limit: None, deposit, deadline };
        self.acks.open.insert(publication, ack);
        self.acks.next = Some(self.acks.next.map_or(deadline, |next| next.min(deadline)));
        is_retained
    }

    /// Reports the result for a publication to the publisher's shard.
    pub(crate) fn report_stored(
        &mut self,
        cx: &mut Context<impl Clients>,
        waiting: Waiting,
        refusal: Option<&str>,
    ) {
        let Waiting { shard, publication } = waiting;
        if shard != cx.env.me {
            let batch = cx.env.mesh(shard);
            let refusal = refusal.map(|refusal| batch.put(refusal.as_bytes()));
            return batch.push(Item::Retained(RetainedItem::Stored { publication, refusal }));
        }
        self.acks.store_answered_at = Some(cx.env.now);
        self.acks.is_store_failing = refusal.is_some_and(|refusal| reached_limit(refusal).is_none());
        let Some(ack) = self.acks.open.get_mut(&publication) else { return };
        (ack.awaits_store, ack.limit) = (false, refusal.and_then(reached_limit));
        let failure = refusal.filter(|_| ack.limit.is_none()).map(Outcome::Unstored);
        self.end_ack(cx, publication, failure);
    }

    /// The inbox has stored a publication, or has not for this reason.
    pub fn report_deposited(
        &mut self,
        cx: &mut Context<impl Clients>,
        publication: u64,
        refusal: Option<&str>,
    ) {
        self.acks.store_answered_at = Some(cx.env.now);
        let Some(ack) = self.acks.open.get_mut(&publication) else { return };
        if std::mem::replace(&mut ack.deposit, Deposited::No) == Deposited::Untimed {
            ack.deadline = cx.env.now + ACK_TIME;
            self.acks.next.get_or_insert(ack.deadline);
        }
        self.end_ack(cx, publication, refusal.map(Outcome::Undeposited));
    }

    pub(crate) fn acknowledged_by(&mut self, cx: &mut Context<impl Clients>, node: u16, publication: u64) {
        if let Some(ack) = self.acks.open.get_mut(&publication) {
            ack.missing.remove(node);
            self.end_ack(cx, publication, None);
        }
    }

    /// Answers the publisher if there is a `failure`, or if its publication waits for nothing any more.
    fn end_ack(&mut self, cx: &mut Context<impl Clients>, publication: u64, failure: Option<Outcome<'_>>) {
        if let Some(outcome) = failure.or_else(|| self.acks.open.get(&publication)?.outcome(publication))
            && let Some(ack) = self.acks.open.remove(&publication)
        {
            self.answer(cx, ack.owner, ack.request, outcome);
        }
    }

    /// Counts a failure, and sends the result to the publisher if its session still exists.
    fn answer(&mut self, cx: &mut Context<impl Clients>, owner: Owner, request: u64, outcome: Outcome<'_>) {
        let (exists, mut error) = (self.table.subscriber_of(owner).is_some(), RouterError::Unavailable);
        let text = match outcome {
            Outcome::Published(publication) if exists => {
                return cx.tell(owner.slot, Tell::Published { request, publication });
            }
            Outcome::Published(_) => return,
            Outcome::Unpublished(node, what) => {
                cx.env.metrics.count(Counter::RelayAcksFailed);
                let name = cx.env.nodes.get(node).map(|node| node.id.to_string()).unwrap_or_default();
                format!("node {name} {what}; other subscribers may have it")
            }
            Outcome::Unstored(reason) => {
                cx.env.metrics.count(Counter::RetainedUnstored);
                error = reached_limit(reason).map_or(error, |_| RouterError::RetainLimit);
                self.acks.is_store_failing |= reason == STORE_IS_LATE;
                format!("the event was published, and is not retained for certain: {reason}")
            }
            Outcome::Undeposited(reason) => {
                format!("the event was published, but persistent MQTT sessions may not get it: {reason}")
            }
        };
        if exists {
            cx.refuse(owner.slot, Request::Publish, request, error, &text);
        }
    }

    /// Answers publishers that no longer wait, within the turn's budget.
    pub fn answer_ended_acks(&mut self, cx: &mut Context<impl Clients>) {
        while !cx.env.budget.is_spent()
            && let Some((owner, request, outcome)) = self.acks.ended.pop_front()
        {
            self.answer(cx, owner, request, outcome);
            cx.env.budget.spend(ANSWER_NS);
        }
    }

    /// A lane lost its queued frames: fails publications that wait for its node, unless that is down.
    pub fn acks_lost(&mut self, cx: &mut Context<impl Clients>, node: u16, lane: usize) {
        if !cx.env.nodes.live().contains(node) {
            return;
        }
        self.acks.give_up(|_, ack| {
            let is_lost = ack.missing.contains(node) && cx.relay.lane_of(node, ack.owner.slot.0) == lane;
            is_lost.then_some(Outcome::Unpublished(node, "was lost before it had the event"))
        });
        self.answer_ended_acks(cx);
    }

    pub(crate) fn drop_acks_of_lost_nodes(&mut self, cx: &mut Context<impl Clients>) {
        self.acks.give_up(|publication, ack| {
            ack.missing = ack.missing.intersection(cx.env.nodes.live());
            ack.outcome(publication)
        });
        self.answer_ended_acks(cx);
    }

    pub fn end_late_acks(&mut self, cx: &mut Context<impl Clients>) {
        let (now, answered_at) = (cx.env.now, self.acks.store_answered_at);
        if self.acks.next.is_none_or(|next| next > now) {
            return;
        }
        self.acks.give_up(|_, ack| {
            ack.ends_at(answered_at).filter(|at| *at <= now).map(|_| match ack.missing.iter().next() {
                Some(node) => Outcome::Unpublished(node, "did not say in time that it has the event"),
                None if ack.awaits_store => Outcome::Unstored(STORE_IS_LATE),
                None => Outcome::Undeposited(STORE_IS_LATE),
            })
        });
        self.acks.next = self.acks.open.values().filter_map(|ack| ack.ends_at(answered_at)).min();
        self.answer_ended_acks(cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::relay::tests::lane;
    use crate::relay::tests::shard_with;
    use base::ids::ShardId;

    #[test]
    fn publications_fail_only_with_their_own_lane() {
        let now = Instant::now();
        let mut shard = shard_with(now, 1, 2);
        lane(&mut shard, now);
        let (cx, broker) = (&mut shard.cx, &mut shard.broker);
        let node = cx.env.nodes.live().iter().next().expect("a node");
        for slot in 0..4 {
            let owner = Owner { shard: ShardId(0), slot: Slot(slot), session: 1 };
            let mut missing = NodeSet::default();
            missing.insert(node);
            let ack = Ack {
                owner,
                request: 1,
                missing,
                awaits_store: false,
                limit: None,
                deposit: Deposited::No,
                deadline: now + ACK_TIME,
            };
            broker.acks.open.insert(u64::from(slot), ack);
        }
        let lost = cx.relay.lane_of(node, 1);
        broker.acks_lost(cx, node, lost);
        let mut left: Vec<u64> = broker.acks.open.keys().copied().collect();
        left.sort_unstable();
        assert_eq!(left, [0, 2]);
        assert_eq!(cx.env.metrics.get(Counter::RelayAcksFailed), 2);
    }
}
