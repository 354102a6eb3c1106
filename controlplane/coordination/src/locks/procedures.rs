//! Turns the calls of `signalbox.lock.*` into commands and queries.

use crate::locks::table::{Bid, Lock, LockCommand, LockTable, Proof};
use crate::values::{Call, Holder, LockId, NOT_AUTHORIZED, Refusal, Ticket};
use procedures::table::CoordinationProcedure as P;
use procedures::types::{self, Checked, Items};
use procedures::{KeyPage, Returns};
use serde_json::Value;
use std::ops::Bound;

pub enum Procedure {
    Acquire { lock: LockId, bid: Bid, wait_ms: u64 },
    Refresh { lock: LockId, proof: Proof, ttl_ms: Option<u64> },
    Release(LockCommand),
    Read(Query),
}

pub enum Query {
    Get(LockId, Returns<types::Lock>),
    Check(LockId, u64, Returns<Checked>),
    List { realm: String, page: KeyPage, to: Returns<Items<types::Lock>> },
}

impl Procedure {
    pub fn parse(call: &Call, holder: Option<Holder>, ticket: Ticket) -> Result<Self, Refusal> {
        let lock = |name| LockId { realm: call.realm.clone(), name };
        Ok(match call.read()? {
            P::LockAcquire(it, _) => {
                let ttl_ms = it.ttl_ms.filter(|ttl_ms| *ttl_ms > 0);
                if holder.is_none() && ttl_ms.is_none() {
                    return Err(Refusal::invalid(
                        "a caller without a lasting session must give a ttl_ms of at least 1",
                    ));
                }
                let bid = Bid { ticket, holder, ttl_ms, label: it.label };
                Self::Acquire { lock: lock(it.name), bid, wait_ms: it.wait_ms.unwrap_or(0) }
            }
            P::LockRefresh(it, _) => {
                Self::Refresh { lock: lock(it.name), proof: proof(holder, it.token)?, ttl_ms: it.ttl_ms }
            }
            P::LockRelease(it, _) => Self::Release(match (it.force == Some(true), call.is_operator) {
                (false, _) => LockCommand::Release { lock: lock(it.name), proof: proof(holder, it.token)? },
                (true, true) => LockCommand::Revoke { lock: lock(it.name), token: it.token },
                (true, false) => return Err(Refusal::new(NOT_AUTHORIZED, "only operators may use force")),
            }),
            P::LockCheck(it, to) => Self::Read(Query::Check(lock(it.name), it.token, to)),
            P::LockGet(it, to) => Self::Read(Query::Get(lock(it.name), to)),
            P::LockList(it, to) => Self::Read(Query::List { realm: call.realm.clone(), page: it.page, to }),
            _ => return Err(Refusal::no_procedure(call)),
        })
    }
}

impl Query {
    pub fn answer(self, table: &LockTable, revision: u64) -> Value {
        let revision = Some(revision);
        match self {
            Self::Check(id, token, to) => to.encode(Checked { valid: table.check(&id, token).is_ok() }),
            Self::Get(id, to) => to.encode(types::Lock { revision, ..describe(&id, table.all().get(&id)) }),
            Self::List { realm, page, to } => {
                let start = page.start().map(|name| LockId { realm: realm.clone(), name });
                let locks =
                    table.all().range((start, Bound::Unbounded)).take_while(|(id, _)| id.realm == realm);
                let items = page.fill(locks.map(|(id, lock)| (id.name.as_str(), describe(id, Some(lock)))));
                to.encode(Items { revision, ..items })
            }
        }
    }
}

fn proof(holder: Option<Holder>, token: Option<u64>) -> Result<Proof, Refusal> {
    match (holder, token) {
        (None, None) => Err(Refusal::invalid("a caller without a lasting session must give the token")),
        (holder, token) => Ok(Proof { holder, token }),
    }
}

fn describe(id: &LockId, lock: Option<&Lock>) -> types::Lock {
    let waiting = lock.map_or(0, |lock| lock.waiters.len());
    types::Lock { name: id.name.clone(), owner: lock.map(Lock::describe_owner), waiting, revision: None }
}
