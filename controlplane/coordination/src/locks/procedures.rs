//! Turns the calls of `signalbox.lock.*` into commands and queries.

use crate::arguments::{PAGE_OPTIONS, Page, READ_OPTIONS};
use crate::locks::table::{Bid, Lock, LockCommand, LockTable, Proof};
use crate::values::{Call, Holder, LockId, NOT_AUTHORIZED, Refusal, Ticket};
use serde_json::{Value, json};
use std::ops::Bound;

pub enum Procedure {
    Acquire { lock: LockId, bid: Bid, wait_ms: u64 },
    Refresh { lock: LockId, proof: Proof, ttl_ms: Option<u64> },
    Release(LockCommand),
    Read(Query),
}

pub enum Query {
    Get(LockId),
    Check(LockId, u64),
    List { realm: String, page: Page },
}

impl Procedure {
    pub fn parse(call: &Call, holder: Option<Holder>, ticket: Ticket) -> Result<Self, Refusal> {
        let lock =
            || call.text(0, "name").map(|name| LockId { realm: call.realm.clone(), name: name.into() });
        Ok(match call.procedure.as_str() {
            "lock.acquire" => {
                call.takes(&["name"], &[&["wait_ms", "ttl_ms", "label"]])?;
                let ttl_ms = call.ttl_ms()?.filter(|ttl_ms| *ttl_ms > 0);
                if holder.is_none() && ttl_ms.is_none() {
                    return Err(Refusal::invalid(
                        "a caller without a lasting session must give a ttl_ms of at least 1",
                    ));
                }
                let bid = Bid { ticket, holder, ttl_ms, label: call.word("label")?.map(str::to_owned) };
                Self::Acquire { lock: lock()?, bid, wait_ms: call.milliseconds("wait_ms")?.unwrap_or(0) }
            }
            "lock.refresh" => {
                call.takes(&["name", "token"], &[&["ttl_ms"]])?;
                Self::Refresh { lock: lock()?, proof: proof(call, holder)?, ttl_ms: call.ttl_ms()? }
            }
            "lock.release" => {
                call.takes(&["name", "token"], &[&["force"]])?;
                Self::Release(match (call.flag("force")?, call.is_operator) {
                    (false, _) => LockCommand::Release { lock: lock()?, proof: proof(call, holder)? },
                    (true, true) => LockCommand::Revoke { lock: lock()?, token: call.token()? },
                    (true, false) => {
                        return Err(Refusal::new(NOT_AUTHORIZED, "only operators may use force"));
                    }
                })
            }
            "lock.check" => {
                call.takes(&["name", "token"], &[])?;
                let token = call.token()?.ok_or_else(|| Refusal::invalid("token is missing"))?;
                Self::Read(Query::Check(lock()?, token))
            }
            "lock.get" => {
                call.takes(&["name"], &[READ_OPTIONS])?;
                Self::Read(Query::Get(lock()?))
            }
            "lock.list" => {
                call.takes(&["prefix"], &[READ_OPTIONS, PAGE_OPTIONS])?;
                Self::Read(Query::List { realm: call.realm.clone(), page: call.page()? })
            }
            _ => return Err(Refusal::no_procedure(call)),
        })
    }
}

impl Query {
    pub fn answer(&self, table: &LockTable, revision: u64) -> Value {
        let mut result = match self {
            Self::Check(id, token) => return json!({ "valid": table.check(id, *token).is_ok() }),
            Self::Get(id) => describe(id, table.all().get(id)),
            Self::List { realm, page } => {
                let start = page.start().map(|name| LockId { realm: realm.clone(), name });
                let locks =
                    table.all().range((start, Bound::Unbounded)).take_while(|(id, _)| id.realm == *realm);
                page.fill(locks.map(|(id, lock)| (id.name.as_str(), describe(id, Some(lock)))))
            }
        };
        result["revision"] = revision.into();
        result
    }
}

fn proof(call: &Call, holder: Option<Holder>) -> Result<Proof, Refusal> {
    match (holder, call.token()?) {
        (None, None) => Err(Refusal::invalid("a caller without a lasting session must give the token")),
        (holder, token) => Ok(Proof { holder, token }),
    }
}

fn describe(id: &LockId, lock: Option<&Lock>) -> Value {
    let waiting = lock.map_or(0, |lock| lock.waiters.len());
    json!({ "name": id.name, "owner": lock.map(Lock::describe_owner), "waiting": waiting })
}
