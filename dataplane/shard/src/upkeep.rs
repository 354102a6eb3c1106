//! Applies snapshots and deltas: opens, changes and closes realms, and sweeps obsolete overlay entries.

use crate::feed::{FeedUp, SharedSnapshot};
use crate::service::frontends::Frontends;
use crate::service::users::revoking;
use crate::service::{Sessions, endings};
use base::ids::SnapshotVersion;
use base::uri::{UriRule, wamp};
use model::history::History;
use model::metrics::Counter;
use model::snapshot::{Delta, RealmView};
use router::jobs::Budget;
use router::meta::endings::SessionFilter;
use router::routes::overlay::Sweep;
use router::routes::realm::Settings;
use router::values::RealmIndex;
use std::collections::VecDeque;
use std::sync::Arc;

/// Estimated cost of opening or closing a realm, and of checking an overlay entry.
const REALM_NS: usize = 500;
const ENTRY_NS: usize = 250;
/// The cost of a realm without overlay entries, in entries.
const REALM_ENTRIES: usize = 2;
/// The cost of checking a member of a shared subscription, in entries.
const MEMBER_ENTRIES: usize = 6;

/// Progress of applying the current snapshot.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// Version of the current snapshot.
    pub version: SnapshotVersion,
    pub taking: Option<Taking>,
    /// Realm and position of the overlay sweep; `None` if it is complete.
    pub sweep: Option<(usize, Sweep)>,
    /// Deltas received while a snapshot is being applied; they are applied after it.
    deltas: VecDeque<Arc<Delta>>,
}

/// A snapshot whose routes are in use while its realms are still being applied.
#[derive(Debug)]
pub(crate) struct Taking {
    snapshot: SharedSnapshot,
    /// Number of the snapshot's realms that are open.
    opened: usize,
    /// Number of this shard's realms that have been checked.
    checked: usize,
}

impl Upkeep {
    pub fn take_snapshot(&mut self, sessions: &mut Sessions<impl Frontends>, snapshot: &SharedSnapshot) {
        let cx = &mut sessions.router.cx;
        let process = (cx.env.config.epoch, cx.env.config.shards);
        if cx.routes.folded.take(snapshot, process, &mut cx.env.nodes, cx.routes.changes.span()) {
            cx.routes.generation += 1;
            self.start_sweep();
        }
        self.taking = Some(Taking { snapshot: snapshot.clone(), opened: 0, checked: 0 });
        self.deltas.clear();
        if self.version == SnapshotVersion::default() {
            // Connections are accepted from now on and must find their realms and retained events.
            while sessions.router.broker.retained.has_arrivals() {
                sessions.router.cx.env.budget = Budget::new();
                sessions.router.broker.take_arrivals(&mut sessions.router.cx);
            }
            while self.taking.is_some() {
                sessions.router.cx.env.budget = Budget::new();
                self.take_realms(sessions);
            }
            while self.sweep.is_some() {
                sessions.router.cx.env.budget = Budget::new();
                self.sweep_overlays(sessions);
            }
        }
        self.take_realms(sessions);
        self.sweep_overlays(sessions);
    }

    /// Opens and closes realms according to the current snapshot.
    pub fn take_realms(&mut self, sessions: &mut Sessions<impl Frontends>) {
        let Some(mut taking) = self.taking.take() else { return };
        let snapshot = taking.snapshot.clone();
        let steps = sessions.router.cx.env.budget.steps(REALM_NS);
        let mut left = steps;
        for realm in snapshot.realms_from(taking.opened).take(left) {
            self.open_realm(sessions, &realm, snapshot.histories(realm.id).collect());
            taking.opened += 1;
            left -= 1;
        }
        let end = sessions.router.cx.routes.realms.len().min(taking.checked + left);
        sessions.spend((steps - left + end - taking.checked) * REALM_NS);
        for nth in taking.checked..end {
            let index = sessions.router.cx.routes.nth(nth).expect("realms are never removed");
            let realm = &sessions.router.cx.routes.realms[index];
            if realm.settings.is_some() && snapshot.realm(realm.id).is_none() {
                self.close_realm(sessions, index);
            }
        }
        taking.checked = end;
        if left > 0 && end == sessions.router.cx.routes.realms.len() {
            self.taken(sessions, snapshot.version());
            for delta in std::mem::take(&mut self.deltas) {
                self.take_delta(sessions, &delta);
            }
        } else {
            self.taking = Some(taking);
        }
    }

    /// Starts removing obsolete overlay entries.
    pub fn start_sweep(&mut self) {
        self.sweep = Some((0, Sweep::default()));
    }

    /// Removes overlay entries that the current snapshot contains, and follows its shared subscriptions.
    pub fn sweep_overlays(&mut self, sessions: &mut Sessions<impl Frontends>) {
        let Some((mut index, mut sweep)) = self.sweep.take() else { return };
        let cx = &mut sessions.router.cx;
        let steps = cx.env.budget.steps(ENTRY_NS);
        let mut left = steps;
        while let Some(realm) = cx.routes.nth(index) {
            while left > 0 && cx.routes.sweep_member(realm, &mut sweep.member) {
                left = left.saturating_sub(MEMBER_ENTRIES);
            }
            let looked_at = cx.routes.realms[realm].overlay.sweep(&mut sweep, &cx.routes.folded, left);
            // Even an empty realm costs as much as some entries.
            left = left.saturating_sub(looked_at.max(REALM_ENTRIES));
            if sweep.is_done() {
                (index, sweep) = (index + 1, Sweep::default());
            }
            if left == 0 {
                self.sweep = Some((index, sweep));
                break;
            }
        }
        cx.env.budget.spend((steps - left) * ENTRY_NS);
    }

    /// Applies a delta, which changes realms only. The uplink thread has checked that it is the next one.
    pub fn take_delta(&mut self, sessions: &mut Sessions<impl Frontends>, delta: &Arc<Delta>) {
        if self.taking.is_some() {
            return self.deltas.push_back(delta.clone());
        }
        for realm in &delta.realms_put {
            self.open_realm(sessions, &realm.view(), realm.histories.clone());
        }
        for id in &delta.realms_removed {
            if let Some(index) = sessions.router.cx.routes.find(*id) {
                self.close_realm(sessions, index);
            }
        }
        self.taken(sessions, delta.version);
    }

    fn taken(&mut self, sessions: &mut Sessions<impl Frontends>, version: SnapshotVersion) {
        self.version = version;
        let cx = &mut sessions.router.cx;
        cx.env.metrics.count(Counter::SnapshotsTaken);
        cx.env.reports.retain(|up| !matches!(up, FeedUp::Taken { .. }));
        cx.env.reports.push_back(FeedUp::Taken { shard: cx.env.me, version });
    }

    fn open_realm(
        &mut self,
        sessions: &mut Sessions<impl Frontends>,
        realm: &RealmView<'_>,
        histories: Vec<History>,
    ) {
        let RealmView { id, name, strict, uri_strict, anonymous, rules } = *realm;
        let cx = &mut sessions.router.cx;
        let known = cx.routes.realms.len();
        let index = cx.routes.realm_of(id);
        if cx.routes.realms.len() > known {
            // The snapshot may have members of its shared subscriptions.
            self.sweep.get_or_insert((known, Sweep::default()));
        }
        let uri_rule = if uri_strict { UriRule::Strict } else { UriRule::Loose };
        let realm = &mut cx.routes.realms[index];
        let same = |old: &Settings| {
            *old.name == *name
                && (old.strict, old.uri_rule, old.anonymous) == (strict, uri_rule, anonymous)
                && old.histories == histories
        };
        let recheck = realm.settings.as_ref().is_some_and(|old| old.anonymous != anonymous);
        if !realm.settings.as_ref().is_some_and(same) {
            realm.settings = Some(Settings { name: name.into(), strict, uri_rule, anonymous, histories });
            realm.version += 1;
            sessions.router.broker.keep_histories(cx, index);
        }
        let realm = &mut cx.routes.realms[index];
        let before = realm.rules.space().clone();
        let tag_before = realm.rules.traffic().node_tag.clone();
        realm.rules.set(rules, anonymous);
        let has_new_tag = realm.rules.traffic().node_tag != tag_before;
        let now = realm.rules.space();
        if (now.is_off, now.prefix()) != (before.is_off, before.prefix()) {
            let reason = (wamp::KILLED, "the MQTT settings of the realm have changed");
            endings::end_in_realm(sessions, index, SessionFilter::Mqtt, reason);
        }
        if has_new_tag {
            sessions.follow_binding(index);
        }
        if recheck {
            revoking::recheck_logins(sessions, index);
        }
    }

    /// Removes a realm: ends its sessions and refuses new ones.
    fn close_realm(&mut self, sessions: &mut Sessions<impl Frontends>, index: RealmIndex) {
        sessions.router.broker.retained.forget(index);
        let realm = &mut sessions.router.cx.routes.realms[index];
        realm.settings = None;
        realm.version += 1;
        sessions.router.broker.keep_histories(&mut sessions.router.cx, index);
        let reason = (wamp::CLOSE_REALM, "the realm was removed");
        endings::end_in_realm(sessions, index, SessionFilter::All, reason);
    }
}
