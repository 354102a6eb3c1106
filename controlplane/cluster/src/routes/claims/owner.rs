//! The map of one owner as this node holds it, the owner being this node or another. Pure.
//!
//! `(collected, version)` only grows lexicographically within an incarnation. The content is the owner's map
//! at some moment not before `collected`, truncated after `version`. While `version < collected` it is a
//! fragment: it may miss removals of what others still name, so it is not passed on.
//!
//! Old entries stay valid until the new map is complete, after a new incarnation of the same data plane or
//! when a map is fetched again, and so does the relay's address. So a restarting control plane removes no
//! route.

use crate::routes::claims::message::{
    About, Entry, Head, Life, MESSAGE_BYTES_MAX, PART_HEAD_BYTES, Part, Pull, entry_bytes,
};
use crate::routes::claims::table::{SlotId, Table};
use base::ids::{BootEpoch, NodeId};

#[derive(Default, Debug)]
pub(super) struct Owner {
    pub head: Head,
    pub about_at: u64,
    pub about: About,
    /// It is a live member.
    pub live: bool,
    /// It has left the cluster; its table is being cleared.
    pub gone: bool,
    pub table: Table,
    /// The next slot to look at, of a walk over all of them.
    pub sweep: Option<SlotId>,
    /// The version from which on old entries can be dropped.
    kept_until: u64,
}

/// The result of applying a part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Applied {
    /// These slots changed.
    Changed { slots: Vec<SlotId>, reset: bool },
    /// Nothing new in it.
    Known,
    /// Something before it is missing.
    Gap,
    /// The owner has more routes than a node may have.
    Overfull,
}

impl Owner {
    pub fn new(node: NodeId) -> Self {
        Self { head: Head { owner: node, ..Head::default() }, ..Self::default() }
    }

    /// Something is known of it.
    pub fn is_begun(&self) -> bool {
        self.head.life > Life::default()
    }

    /// It may be passed on.
    pub fn is_complete(&self) -> bool {
        self.is_begun() && self.head.version > 0 && self.head.version >= self.head.collected
    }

    /// The head to send to peers; for a fragment it has the incarnation only. A copy may know of versions
    /// that it has not reached, which no message may name.
    pub fn public_head(&self) -> Head {
        if self.is_complete() {
            return Head { whole_at: if self.is_whole() { self.head.whole_at } else { 0 }, ..self.head };
        }
        Head { version: 0, collected: 0, whole_at: 0, ..self.head }
    }

    /// Routes of this owner may be used.
    pub fn is_routed(&self) -> bool {
        self.live && self.is_listed()
    }

    /// Its subscriptions are listed, also while it is down, so that missed events can be counted.
    pub fn is_listed(&self) -> bool {
        !self.gone && self.head.epoch.is_some()
    }

    /// It is known to hold everything its data plane claims.
    pub fn is_whole(&self) -> bool {
        self.head.whole_at > 0 && self.head.version >= self.head.whole_at
    }

    /// Begins another incarnation. Old entries are kept for now if the data plane is the same.
    pub fn begin(&mut self, life: Life, epoch: Option<BootEpoch>) {
        let keep = epoch.is_some() && epoch == self.head.epoch;
        self.head = Head { life, epoch, version: 0, collected: 0, whole_at: 0, ..self.head };
        self.about_at = 0;
        if !keep {
            self.about = About::default();
        }
        self.kept_until = 0;
        self.table.outdate(keep);
        self.sweep = Some(0);
    }

    /// Forgets everything.
    pub fn drop_map(&mut self) {
        self.begin(Life::default(), None);
    }

    /// The data plane, once it is known where its relay is.
    pub fn data_plane(&self) -> Option<(BootEpoch, &About)> {
        let is_known = self.about_at > 0 || self.about != About::default();
        self.head.epoch.filter(|_| is_known).map(|epoch| (epoch, &self.about))
    }

    /// Whether `head`, of a peer, promises anything that is not here.
    pub fn is_behind(&self, head: &Head) -> bool {
        (head.life, head.version) > (self.head.life, self.head.version)
    }

    /// Applies a part of the current incarnation. `routes_max`: most entries, removed ones included.
    pub fn apply(&mut self, part: Part, routes_max: usize) -> Applied {
        let Part { head, about_at, about, from, to, entries } = part;
        self.head.whole_at = self.head.whole_at.max(head.whole_at);
        let mut is_changed = false;
        if about_at > self.about_at {
            (self.about_at, self.about) = (about_at, about);
            is_changed = true;
        }
        let mut reset = false;
        if head.collected > self.head.version.max(self.head.collected) {
            // The owner no longer records removals that are missing here.
            if from != 0 {
                return Applied::Gap;
            }
            self.table.outdate(true);
            self.head.version = 0;
            self.head.collected = head.collected;
            self.kept_until = head.version;
            reset = true;
        } else if head.version < self.head.collected {
            // Its map is older than the removals this one has no marks of.
            return Applied::Known;
        } else if from > self.head.version {
            return Applied::Gap;
        }
        let mut slots = Vec::new();
        if to > self.head.version {
            let held = self.head.version;
            if self.table.len() + entries.len() > routes_max {
                return Applied::Overfull;
            }
            slots = entries
                .into_iter()
                .filter(|entry| entry.version > held)
                .map(|entry| self.table.put(entry))
                .collect();
            self.head.version = to;
            is_changed = true;
        }
        if head.collected > self.head.collected {
            self.head.collected = head.collected;
            self.table.collect(head.collected);
        }
        self.settle();
        if is_changed || reset { Applied::Changed { slots, reset } } else { Applied::Known }
    }

    /// Answers a pull; none: this map has nothing newer.
    pub fn supply(&self, pull: &Pull) -> Option<Part> {
        if !self.is_complete() || self.head.life < pull.life {
            return None;
        }
        let from = if self.head.life > pull.life || self.head.collected > pull.from.max(pull.collected) {
            0
        } else if self.head.version < pull.collected {
            return None;
        } else {
            pull.from.min(self.head.version)
        };
        Some(self.part(from))
    }

    /// The current incarnation with the data plane's relay address and no routes; `None` until the address is
    /// known.
    pub fn introduction(&self) -> Option<Part> {
        self.data_plane().filter(|_| self.about_at > 0)?;
        let (head, about) = (self.head, self.about.clone());
        Some(Part { head, about_at: self.about_at, about, from: 0, to: 0, entries: Vec::new() })
    }

    /// The changes after version `from`, as many as a message takes.
    pub fn part(&self, from: u64) -> Part {
        let mut bytes = PART_HEAD_BYTES;
        let mut entries: Vec<Entry> = Vec::new();
        let mut to = self.head.version;
        for held in self.table.after(from) {
            bytes += entry_bytes(&held.key, held.share.is_some());
            if bytes > MESSAGE_BYTES_MAX {
                to = entries.last().map_or(from, |last| last.version);
                break;
            }
            entries.push(held.entry());
        }
        // An address from a later version is passed on too: the earlier one is no longer valid.
        let about_at = self.about_at.min(self.head.version);
        Part { head: self.public_head(), about_at, about: self.about.clone(), from, to, entries }
    }

    /// Drops old entries once the new map is complete.
    pub fn settle(&mut self) {
        let whole_at = self.head.whole_at;
        let whole = whole_at > 0 && self.head.version >= whole_at.max(self.kept_until);
        if whole && self.table.keeps() {
            self.table.drop_kept();
            self.sweep = Some(0);
        }
    }

    // The owner itself.

    /// Makes a change of this node's own map.
    pub fn change(&mut self, entry: Entry) -> SlotId {
        self.head.version += 1;
        self.table.put(Entry { version: self.head.version, ..entry })
    }

    /// Numbers another change that is no route.
    pub fn next_version(&mut self) -> u64 {
        self.head.version += 1;
        self.head.version
    }

    /// Drops marks up to `version`, for everybody.
    pub fn collect(&mut self, version: u64) {
        self.head.collected = self.head.collected.max(version.min(self.head.version));
        self.table.collect(self.head.collected);
    }
}
