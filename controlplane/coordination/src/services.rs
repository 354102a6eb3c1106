//! The list of services, and which of them answers a call.

use crate::context::{Kind, Service};
use crate::crdt::Crdt;
use crate::expiry::Expiry;
use crate::groups::Groups;
use crate::holders::Holders;
use crate::kv::Kv;
use crate::locks::Locks;
use crate::mirror::Feed;
use crate::names::service::Names;
use crate::values::Call;
use std::time::Instant;

#[derive(Default)]
pub struct Services {
    feed: Feed,
    pub holders: Holders,
    expiry: Expiry,
    pub groups: Groups,
    pub crdt: Crdt,
    pub names: Names,
    locks: Locks,
    kv: Kv,
}

impl Services {
    pub fn all(&mut self) -> impl Iterator<Item = (Kind, &mut dyn Service)> {
        [
            (Kind::Feed, &mut self.feed as &mut dyn Service),
            (Kind::Holders, &mut self.holders),
            (Kind::Expiry, &mut self.expiry),
            (Kind::Groups, &mut self.groups),
            (Kind::Crdt, &mut self.crdt),
            (Kind::Names, &mut self.names),
            (Kind::Locks, &mut self.locks),
            (Kind::Kv, &mut self.kv),
        ]
        .into_iter()
    }

    pub fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.feed.deadline(),
            self.holders.deadline(),
            self.expiry.deadline(),
            self.crdt.deadline(),
            self.names.deadline(),
            self.locks.deadline(),
            self.kv.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }
}

pub fn kind_of(call: &Call) -> Option<Kind> {
    match call.procedure.split_once('.')?.0 {
        "lock" => Some(Kind::Locks),
        "kv" if call.kwargs.get("store").is_some_and(|store| store == "crdt") => Some(Kind::Crdt),
        "kv" => Some(Kind::Kv),
        "name" => Some(Kind::Names),
        "group" => Some(Kind::Groups),
        _ => None,
    }
}
