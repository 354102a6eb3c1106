//! The replicated locks: an owner each, and its waiters in the order of the log.
//!
//! Invariants: a lock exists while it has an owner. A token is the index of the command that granted the
//! lock, and no command grants one lock twice, so the tokens of a lock only rise.

use crate::ledger::{Ledger, Notice, Timed};
use crate::quota::Quota;
use crate::values::{BUSY, Holder, LockId, Loss, Outcome, Refusal, STALE_TOKEN, Ticket};
use base::ids::NodeId;
use procedures::Procedure;
use procedures::table::{LockAcquire, LockRefresh, LockRelease};
use procedures::types::{Acquired, Denied, LockOwner, Refreshed, Released};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Default, Serialize, Deserialize)]
pub struct LockTable {
    locks: BTreeMap<LockId, Lock>,
    by_holder: BTreeMap<Holder, BTreeSet<(LockId, Ticket)>>,
    quota: Quota<REALM_BYTES_MAX, BYTES_MAX>,
    /// The latest losses, for holders whose control plane was down at the time.
    losses: VecDeque<Lost>,
}

#[derive(Serialize, Deserialize)]
pub struct Lock {
    pub owner: Bid,
    pub token: u64,
    /// False from the turn of a waiter until its node has accepted the grant.
    pub is_accepted: bool,
    pub waiters: VecDeque<Bid>,
    /// The [`Ledger::stamp`] of the grant.
    #[serde(default)]
    stamp: u64,
}

/// A request for a lock.
#[derive(Serialize, Deserialize)]
pub struct Bid {
    pub ticket: Ticket,
    pub holder: Option<Holder>,
    pub ttl_ms: Option<u64>,
    pub label: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Lost {
    pub holder: Holder,
    pub name: String,
    pub token: u64,
    pub loss: Loss,
}

#[derive(Serialize, Deserialize)]
pub enum LockCommand {
    /// Gives `null` if the bid was queued.
    Acquire { lock: LockId, bid: Bid, waits: bool },
    /// The node of a waiter takes the grant that it was passed.
    Accept { lock: LockId, token: u64 },
    /// Starts the time to live again.
    Refresh { lock: LockId, proof: Proof, ttl_ms: Option<u64> },
    /// The owner gives the lock up.
    Release { lock: LockId, proof: Proof },
    /// An operator takes the lock from its owner.
    Revoke { lock: LockId, token: Option<u64> },
    /// Removes bids that nobody stands behind, whether they wait or own.
    Withdraw(BTreeSet<(LockId, Ticket)>),
}

/// A lock of a session obeys that session alone. Any other obeys its token.
#[derive(Serialize, Deserialize)]
pub struct Proof {
    pub holder: Option<Holder>,
    pub token: Option<u64>,
}

impl LockTable {
    pub fn all(&self) -> &BTreeMap<LockId, Lock> {
        &self.locks
    }

    pub fn count(&self) -> usize {
        self.locks.len()
    }

    pub fn losses(&self) -> impl Iterator<Item = &Lost> {
        self.losses.iter()
    }

    pub fn check(&self, id: &LockId, token: u64) -> Result<(), Refusal> {
        self.locks.get(id).filter(|lock| lock.token == token).map(drop).ok_or_else(|| stale(id))
    }

    pub fn apply(&mut self, ledger: &mut Ledger, command: LockCommand) -> Outcome {
        match command {
            LockCommand::Acquire { lock, bid, waits } => self.acquire(ledger, lock, bid, waits),
            LockCommand::Accept { lock: id, token } => {
                let lock = self.locks.get_mut(&id).filter(|lock| lock.token == token);
                let lock = lock.ok_or_else(|| stale(&id))?;
                lock.is_accepted = true;
                ledger.enroll_node(lock.owner.ticket.node);
                lock.start_timer(ledger, &id);
                Ok(granted(token))
            }
            LockCommand::Refresh { lock, proof, ttl_ms } => self.refresh(ledger, &lock, &proof, ttl_ms),
            LockCommand::Release { lock, proof } => self.free(ledger, &lock, None, |lock| lock.obeys(&proof)),
            LockCommand::Revoke { lock, token } => {
                let is_meant = |lock: &Lock| token.is_none_or(|token| token == lock.token);
                self.free(ledger, &lock, Some(Loss::Revoked), is_meant)
            }
            LockCommand::Withdraw(bids) => {
                self.withdraw(ledger, &bids, None);
                Ok(Value::Null)
            }
        }
    }

    pub fn release(&mut self, ledger: &mut Ledger, gone: &BTreeSet<Holder>) {
        let bids = gone.iter().filter_map(|holder| self.by_holder.remove(holder)).flatten().collect();
        self.withdraw(ledger, &bids, None);
    }

    pub fn evict(&mut self, ledger: &mut Ledger, node: NodeId) {
        let bids = self.bids_of(node).map(|(id, ticket)| (id.clone(), ticket)).collect();
        self.withdraw(ledger, &bids, Some(Loss::CutOff));
    }

    /// Revokes a realm's grants up to a stamp, and sends their waiters away.
    pub fn purge(&mut self, ledger: &mut Ledger, realm: &str, stamp: u64) {
        let mut bids = BTreeSet::new();
        for (id, lock) in self.locks.iter().filter(|(id, lock)| id.realm == realm && lock.stamp <= stamp) {
            bids.extend(lock.waiters.iter().chain([&lock.owner]).map(|bid| (id.clone(), bid.ticket)));
        }
        self.withdraw(ledger, &bids, Some(Loss::Revoked));
    }

    /// The bids that depend on a node. An owner without a session depends on its time to live alone.
    pub fn bids_of(&self, node: NodeId) -> impl Iterator<Item = (&LockId, Ticket)> {
        let bids = self.locks.iter().flat_map(|(id, lock)| {
            let owner = (lock.owner.holder.is_some() || !lock.is_accepted).then_some(&lock.owner);
            owner.into_iter().chain(&lock.waiters).map(move |bid| (id, bid.ticket))
        });
        bids.filter(move |(_, ticket)| ticket.node == node)
    }

    /// Takes the lock from its owner and grants it to the first waiter.
    pub fn pass_on(&mut self, ledger: &mut Ledger, id: &LockId, loss: Option<Loss>) {
        let Some(Lock { owner, token, is_accepted, mut waiters, .. }) = self.locks.remove(id) else { return };
        ledger.stop(&Timed::Lock(id.clone()));
        self.forget(ledger, id, &owner, loss);
        if let (Some(holder), Some(loss), true) = (owner.holder, loss, is_accepted) {
            self.losses.truncate(LOSSES_MAX - 1);
            self.losses.push_front(Lost { holder, name: id.name.clone(), token, loss });
        }
        if let Some(owner) = waiters.pop_front() {
            ledger.notify(Notice::Lock { lock: id.clone(), ticket: owner.ticket, loss: None });
            let lock = Lock { owner, token: ledger.index, stamp: ledger.stamp, is_accepted: false, waiters };
            self.locks.insert(id.clone(), lock);
        }
    }

    fn acquire(&mut self, ledger: &mut Ledger, id: LockId, bid: Bid, waits: bool) -> Outcome {
        match self.locks.get(&id) {
            Some(lock) if !waits => return Ok(denied(Some(lock))),
            Some(lock) if lock.waiters.len() >= WAITERS_MAX => {
                return Err(Refusal::new(BUSY, format!("{WAITERS_MAX} callers wait for the lock already")));
            }
            _ => self.quota.check(&id.realm, bid.bytes(&id), "locks")?,
        }
        if let Some(holder) = &bid.holder {
            ledger.enroll(holder)?;
            self.by_holder.entry(holder.clone()).or_default().insert((id.clone(), bid.ticket));
        }
        self.quota.add(&id.realm, bid.bytes(&id));
        ledger.enroll_node(bid.ticket.node);
        ledger.notify(Notice::Lock { lock: id.clone(), ticket: bid.ticket, loss: None });
        if let Some(lock) = self.locks.get_mut(&id) {
            lock.waiters.push_back(bid);
            return Ok(Value::Null);
        }
        let (token, stamp) = (ledger.index, ledger.stamp);
        let lock = Lock { owner: bid, token, stamp, is_accepted: true, waiters: VecDeque::new() };
        lock.start_timer(ledger, &id);
        self.locks.insert(id, lock);
        Ok(granted(token))
    }

    fn refresh(&mut self, ledger: &mut Ledger, id: &LockId, proof: &Proof, ttl_ms: Option<u64>) -> Outcome {
        let lock = self.locks.get_mut(id).filter(|lock| lock.obeys(proof)).ok_or_else(|| stale(id))?;
        // A holder that misses the answer goes on counting with the old time.
        if ttl_ms.is_some_and(|new| lock.owner.ttl_ms.is_none_or(|old| new < old)) {
            return Err(Refusal::invalid("a refresh cannot shorten the life of a lock"));
        }
        lock.owner.ttl_ms = ttl_ms.or(lock.owner.ttl_ms);
        lock.start_timer(ledger, id);
        Ok(LockRefresh::RETURNS.encode(Refreshed { token: lock.token, ttl_ms: lock.owner.ttl_ms }))
    }

    fn free(
        &mut self,
        ledger: &mut Ledger,
        id: &LockId,
        loss: Option<Loss>,
        is_meant: impl Fn(&Lock) -> bool,
    ) -> Outcome {
        let is_released = self.locks.get(id).is_some_and(is_meant);
        if is_released {
            self.pass_on(ledger, id, loss);
        }
        Ok(LockRelease::RETURNS.encode(Released { released: is_released }))
    }

    /// Waiters go first, so that none of them is granted the lock on the way.
    fn withdraw(&mut self, ledger: &mut Ledger, bids: &BTreeSet<(LockId, Ticket)>, loss: Option<Loss>) {
        let mut owned = Vec::new();
        for (id, ticket) in bids {
            let Some(lock) = self.locks.get_mut(id) else { continue };
            if lock.owner.ticket == *ticket {
                owned.push(id);
            } else if let Some(bid) = lock.place_of(*ticket).and_then(|place| lock.waiters.remove(place)) {
                self.forget(ledger, id, &bid, loss);
            }
        }
        owned.into_iter().for_each(|id| self.pass_on(ledger, id, loss));
    }

    fn forget(&mut self, ledger: &mut Ledger, id: &LockId, bid: &Bid, loss: Option<Loss>) {
        self.quota.subtract(&id.realm, bid.bytes(id));
        if let Some(bids) = bid.holder.as_ref().and_then(|holder| self.by_holder.get_mut(holder)) {
            bids.remove(&(id.clone(), bid.ticket));
        }
        ledger.notify(Notice::Lock { lock: id.clone(), ticket: bid.ticket, loss });
    }
}

impl Lock {
    pub fn has(&self, ticket: Ticket) -> bool {
        self.owner.ticket == ticket || self.place_of(ticket).is_some()
    }

    pub fn describe_owner(&self) -> LockOwner {
        let Bid { ticket, holder, ttl_ms, label } = &self.owner;
        let (node, session) = (ticket.node.to_string(), holder.as_ref().map(|holder| holder.session));
        LockOwner { node, session, token: self.token, label: label.clone(), ttl_ms: *ttl_ms }
    }

    fn place_of(&self, ticket: Ticket) -> Option<usize> {
        self.waiters.iter().rposition(|bid| bid.ticket == ticket)
    }

    fn obeys(&self, proof: &Proof) -> bool {
        let is_owner = match self.owner.holder {
            Some(_) => self.owner.holder == proof.holder,
            None => proof.token.is_some(),
        };
        self.is_accepted && is_owner && proof.token.is_none_or(|token| token == self.token)
    }

    fn start_timer(&self, ledger: &mut Ledger, id: &LockId) {
        if let Some(ttl_ms) = self.owner.ttl_ms {
            ledger.start(Timed::Lock(id.clone()), ttl_ms);
        }
    }
}

impl Bid {
    fn bytes(&self, id: &LockId) -> usize {
        BID_BYTES + id.realm.len() + id.name.len() + self.label.as_ref().map_or(0, String::len)
    }
}

fn granted(token: u64) -> Value {
    LockAcquire::RETURNS.encode(Acquired { acquired: true, token: Some(token), denied: None })
}

pub fn denied(lock: Option<&Lock>) -> Value {
    let denied = Some(Denied { owner: lock.map(Lock::describe_owner) });
    LockAcquire::RETURNS.encode(Acquired { acquired: false, token: None, denied })
}

pub fn stale(id: &LockId) -> Refusal {
    Refusal::new(STALE_TOKEN, format!("the lock {:?} is free or has another owner", id.name))
}

const WAITERS_MAX: usize = 4_096;
const LOSSES_MAX: usize = 1_024;
/// Charged for each bid beside its texts.
const BID_BYTES: usize = 128;
const REALM_BYTES_MAX: usize = 4 << 20;
const BYTES_MAX: usize = 16 << 20;
