//! Names, locks, groups and stores as both planes see them: their procedures, topics and errors.

#[derive(Debug)]
pub struct Procedure {
    /// The URI after `signalbox.`.
    pub name: &'static str,
    pub writes: bool,
    /// The keywords that name its subjects. The first may be given by position.
    pub subjects: &'static [&'static str],
}

impl Procedure {
    pub fn of(uri: &str) -> Option<&'static Self> {
        Self::named(uri.strip_prefix("signalbox.")?)
    }

    pub fn named(name: &str) -> Option<&'static Self> {
        PROCEDURES.iter().find(|procedure| procedure.name == name)
    }

    pub fn service(&self) -> &'static str {
        self.name.split('.').next().unwrap_or_default()
    }

    /// Whether it gives progressive results until it is cancelled.
    pub fn is_stream(&self) -> bool {
        matches!(self.name, "kv.watch" | "group.monitor")
    }
}

const fn reads(name: &'static str, subjects: &'static [&'static str]) -> Procedure {
    Procedure { name, writes: false, subjects }
}

const fn writes(name: &'static str, subjects: &'static [&'static str]) -> Procedure {
    Procedure { name, writes: true, subjects }
}

/// Other procedures below `signalbox.group.` administer the groups of users.
const PROCEDURES: &[Procedure] = &[
    writes("lock.acquire", &["name"]),
    writes("lock.release", &["name"]),
    writes("lock.refresh", &["name"]),
    reads("lock.check", &["name"]),
    reads("lock.get", &["name"]),
    reads("lock.list", &["prefix"]),
    reads("kv.get", &["key"]),
    reads("kv.get_many", &["keys"]),
    reads("kv.list", &["prefix"]),
    reads("kv.watch", &["prefix", "key"]),
    reads("kv.info", &[]),
    writes("kv.put", &["key"]),
    writes("kv.delete", &["key"]),
    writes("kv.refresh", &["key"]),
    writes("kv.transact", &["steps"]),
    writes("name.register", &["name"]),
    writes("name.unregister", &["name"]),
    writes("name.free", &["name"]),
    reads("name.lookup", &["name"]),
    reads("name.list", &["prefix"]),
    writes("group.join", &["group"]),
    writes("group.leave", &["group"]),
    writes("group.broadcast", &["group"]),
    writes("group.broadcast_local", &["group"]),
    reads("group.members", &["group"]),
    reads("group.which", &["prefix"]),
    reads("group.monitor", &["group", "prefix"]),
];

pub const LOCK_LOST: &str = "signalbox.lock.lost";
/// Topics of events for one session. Clients cannot publish to them.
pub const TOPICS: [&str; 2] = [LOCK_LOST, crate::names::REVOKED];

/// The call had no effect.
pub const UNAVAILABLE: &str = "signalbox.error.unavailable";
/// The call may or may not have an effect.
pub const UNKNOWN: &str = "signalbox.error.outcome_unknown";
pub const BUSY: &str = "signalbox.error.too_many_requests";
/// A stream has ended because it would have had a gap.
pub const INTERRUPTED: &str = "signalbox.error.interrupted";

/// The arguments of one call, in the caller's serializer.
pub const ARGUMENTS_BYTES_MAX: usize = 512 << 10;
