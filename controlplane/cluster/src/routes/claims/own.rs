//! This node's own map, from the claims of its data plane.

use crate::routes::claims::maps::{Claims, OWN, ROUTES_MAX};
use crate::routes::claims::message::{About, Entry, Life, RELAY_BYTES_MAX, RouteKey, Wanted};
use base::ids::BootEpoch;
use model::names::LOCAL_PROCEDURES;
use model::share::Share;
use std::time::Instant;
use store::hlc::Hlc;

impl Claims {
    /// Takes the linked data plane. True when it is new, or the same after [`Claims::end`]: all its claims
    /// must then be passed to [`Claims::set`], followed by [`Claims::whole`].
    pub fn begin(&mut self, now: Instant, epoch: BootEpoch, about: About) -> bool {
        let is_new = self.own().head.epoch != Some(epoch);
        if is_new {
            self.collect.1.get_or_insert(now);
            self.new_life(Some(epoch));
        }
        self.set_about(about);
        is_new
    }

    pub fn set_about(&mut self, mut about: About) {
        if about.relay.len() > RELAY_BYTES_MAX {
            about.relay.clear();
        }
        let own = self.own_mut();
        if own.head.epoch.is_none() || (own.about_at > 0 && own.about == about) {
            return;
        }
        own.about = about;
        own.about_at = own.next_version();
    }

    /// A route came or went, or its share changed. `stamp`: the hybrid logical clock, used if it is new.
    /// Repeating a known route has no effect.
    pub fn set(&mut self, key: RouteKey, wanted: impl Into<Wanted>, stamp: Hlc) {
        let Wanted { wanted: present, share } = wanted.into();
        let share = share.filter(|_| present);
        let own = self.own_mut();
        if own.head.epoch.is_none() || key.uri.starts_with(LOCAL_PROCEDURES) {
            return;
        }
        let found = own.table.find(&key).and_then(|slot| own.table.get(slot));
        let held = found.filter(|held| own.table.is_held(held));
        if held.is_some() == present && held.is_none_or(|held| held.share.as_deref() == share.as_ref()) {
            return;
        }
        // A registration that has just replaced others gets a new stamp; other changes of its callees keep
        // its rank.
        let renewed = |old: Option<&Share>| {
            share.is_some_and(|share| {
                share.forced && old.is_none_or(|old| !old.forced || share.first > old.last)
            })
        };
        let kept = held.filter(|held| present && !renewed(held.share.as_deref())).map(|held| held.stamp);
        if found.is_none() && own.table.len() >= ROUTES_MAX {
            self.counts.refused += 1;
            return;
        }
        let stamp = if present { kept.unwrap_or(stamp) } else { Hlc::default() };
        let slot = own.change(Entry { key, version: 0, stamp, present, share });
        // A repeated registration may be revoked again.
        own.table.get_mut(slot).expect("just put").shown = false;
        self.changed(OWN, slot);
        self.collect_excess();
    }

    /// All claims of the data plane were passed in.
    pub fn whole(&mut self) {
        let own = self.own_mut();
        if own.head.epoch.is_some() && own.head.whole_at == 0 {
            own.head.whole_at = own.next_version();
            own.settle();
        }
    }

    /// The data plane and its claims have ended. A control plane that starts without a data plane calls it
    /// too, after a while, because other nodes may hold older claims.
    pub fn end(&mut self) {
        if self.own().head.epoch.is_some() || !self.own().is_begun() {
            self.new_life(None);
            self.own_mut().next_version();
            self.own_mut().head.whole_at = 1;
        }
    }

    /// Begins a new incarnation of this node's map, greater than all earlier ones.
    pub(super) fn new_life(&mut self, epoch: Option<BootEpoch>) {
        self.owners_revision += 1;
        self.life = Life { control: self.life.control, count: self.life.count.saturating_add(1) };
        let life = self.life;
        let own = self.own_mut();
        // Entries of the earlier incarnation are dropped: the data plane sends its claims again.
        own.head.epoch = None;
        own.begin(life, epoch);
        self.collect.0 = 0;
    }

    /// Publishes this node's map again, in an incarnation greater than any known one.
    pub(super) fn begin_again(&mut self) {
        let own = self.own();
        let (epoch, about, whole) = (own.head.epoch, own.about.clone(), own.head.whole_at > 0);
        let entries: Vec<Entry> =
            own.table.after(0).filter(|held| held.present).map(|held| held.entry()).collect();
        self.new_life(epoch);
        if epoch.is_none() {
            self.own_mut().head.whole_at = 1;
            self.own_mut().next_version();
            return;
        }
        self.set_about(about);
        for entry in entries {
            let slot = self.own_mut().change(entry);
            self.changed(OWN, slot);
        }
        if whole {
            self.whole();
        }
    }

    /// Bounds the number of removal marks: with more of them, fetching the whole map is cheaper.
    pub(super) fn collect_excess(&mut self) {
        let own = self.own_mut();
        let marks_max = own.table.present().0.max(MARKS_MIN);
        if let Some(version) = own.table.excess(marks_max) {
            own.collect(version);
        }
    }
}

pub const MARKS_MIN: usize = 16_384;
