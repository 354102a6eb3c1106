//! The gateway's standing with each partition, and the commands that wait to go there.
//!
//! ```text
//! Detached ─▶ Attached ─ any export is done ─▶ Watching ─ Listed ─▶ Ready: resumes, repeats, serves
//! ```

use crate::command::Command;
use crate::event::{Tell, Version};
use crate::gateway::Gateway;
use crate::gateway::routes::Place;
use crate::state::Partition;
use base::ids::RealmId;
use partitions::{Batch, PartitionId, Partitions, Set, SetId};
use std::collections::VecDeque;
use std::ops::{Index, IndexMut};
use std::time::{Duration, Instant};
use tracing::{info, warn};

#[derive(Default)]
pub struct Attachments {
    all: Vec<Attachment>,
    /// In order, each with the place of its first partition.
    sets: Vec<(Set, Place)>,
    /// Partitions whose interests are not known.
    unlisted: usize,
    /// Rises when those change.
    pub revision: u64,
    send_at: Option<Instant>,
    /// The state of the gateway that the partitions were told last.
    has_shards: bool,
    pub has_no_data_plane: bool,
}

pub struct Attachment {
    pub id: PartitionId,
    pub stage: Stage,
    /// How often it was attached.
    pub attachments: u32,
    /// Since when it has had no leader.
    pub detached_at: Instant,
    /// For so long that requests are refused.
    pub is_down: bool,
    pub list: u16,
    /// The routes have its interests, if perhaps old ones.
    pub is_listed: bool,
    /// That of the interests in the routes, if they are exactly those.
    pub version: Option<Version>,
    /// The last version that it has named. The routes have at least that.
    pub synced: Option<Version>,
    /// Interests have moved here that the routes lack, so it is not listed until they have this version.
    pub floor: Option<Version>,
    /// Sessions have moved away from it.
    pub has_heirs: bool,
    /// See [`Event::Unflushed`](crate::event::Event::Unflushed).
    pub wants_repeats: bool,
    /// Changes to confirm, each with the update of the shards that has them, once that is known.
    pub unconfirmed: VecDeque<(u64, Option<u64>)>,
    pub is_trimming: bool,
    /// It becomes ready at the end of this turn.
    pub is_new: bool,
    batch: Batch,
    /// Commands in the batch that could wait.
    lazy: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Detached,
    Attached,
    Watching { is_listing: bool },
    Ready,
}

impl Index<Place> for Attachments {
    type Output = Attachment;

    fn index(&self, place: Place) -> &Attachment {
        &self.all[usize::from(place)]
    }
}

impl IndexMut<Place> for Attachments {
    fn index_mut(&mut self, place: Place) -> &mut Attachment {
        &mut self.all[usize::from(place)]
    }
}

impl Attachments {
    pub fn follow_sets(&mut self, now: Instant, sets: &[Set]) {
        if self.sets.iter().map(|(set, _)| set).eq(sets) {
            return;
        }
        self.revision += 1;
        for set in sets {
            let at = match self.sets.binary_search_by_key(&set.id, |(known, _)| known.id) {
                Ok(at) => {
                    self.sets[at].0.tag.clone_from(&set.tag);
                    continue;
                }
                Err(at) => at,
            };
            self.sets.insert(at, (set.clone(), self.all.len() as Place));
            self.unlisted += usize::from(set.id.count());
            self.all.extend(set.id.partitions().map(|id| Attachment {
                id,
                stage: Stage::Detached,
                attachments: 0,
                detached_at: now,
                is_down: false,
                list: 0,
                is_listed: false,
                version: None,
                synced: None,
                floor: None,
                has_heirs: false,
                wants_repeats: false,
                unconfirmed: VecDeque::new(),
                is_trimming: false,
                is_new: false,
                batch: Batch::default(),
                lazy: 0,
            }));
        }
    }

    pub fn places(&self) -> std::ops::Range<Place> {
        0..self.all.len() as Place
    }

    pub fn iter(&self) -> impl Iterator<Item = &Attachment> {
        self.all.iter()
    }

    pub fn place(&self, id: PartitionId) -> Option<Place> {
        let (set, first) = self.sets.iter().find(|(set, _)| set.id == id.set())?;
        (u16::from(id.index()) < set.id.count()).then_some(first + Place::from(id.index()))
    }

    /// The set that takes the new keys of the realms with this tag.
    pub fn first_with(&self, tag: &str) -> Option<SetId> {
        self.sets.iter().find(|(set, _)| set.tag == tag).map(|(set, _)| set.id)
    }

    pub fn primary(&self) -> Option<SetId> {
        self.first_with("")
    }

    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// The partition of a key that is in none yet.
    pub fn by_hash(&self, tag: &str, key: u64) -> Option<Place> {
        self.place(self.first_with(tag)?.partition_of(key))
    }

    /// The partition of a key in each set.
    pub fn in_each_set(&self, key: u64) -> impl Iterator<Item = Place> {
        self.sets.iter().map(move |(set, first)| first + Place::from(set.id.partition_of(key).index()))
    }

    pub fn has_several_sets(&self) -> bool {
        self.sets.len() > 1
    }

    pub fn are_all_listed(&self) -> bool {
        self.unlisted == 0
    }

    pub fn set_listed(&mut self, place: Place) {
        if self[place].floor.is_none() && !std::mem::replace(&mut self[place].is_listed, true) {
            (self.unlisted, self.revision) = (self.unlisted - 1, self.revision + 1);
        }
    }

    /// Versions of different eras do not compare. Then only those of the present leader count.
    pub fn set_floor(&mut self, place: Place, floor: Version) {
        let it = &mut self[place];
        let is_current = it.stage == Stage::Ready || it.is_new;
        let reaches =
            |known: Version| if known.era == floor.era { known.count >= floor.count } else { is_current };
        if !it.synced.is_some_and(reaches) {
            it.floor = it.floor.filter(|old| old.era == floor.era && old.count > floor.count).or(Some(floor));
            if std::mem::take(&mut it.is_listed) {
                (self.unlisted, self.revision) = (self.unlisted + 1, self.revision + 1);
            }
        }
    }

    /// Returns whether the partition has reached its floor with this version.
    pub fn set_synced(&mut self, place: Place, version: Version) -> bool {
        let it = &mut self[place];
        (it.version, it.synced) = (Some(version), Some(version));
        it.unconfirmed.push_back((version.count, None));
        let has_reached = it.floor.take_if(|it| it.era != version.era || it.count <= version.count).is_some();
        self.set_listed(place);
        has_reached
    }

    pub fn detach(&mut self, now: Instant, place: Place) {
        let it = &mut self[place];
        (it.stage, it.detached_at, it.batch, it.lazy) = (Stage::Detached, now, Batch::default(), 0);
        (it.unconfirmed, it.is_trimming, it.is_new) = Default::default();
    }

    /// Queues a command if the partition is ready. Otherwise the caller repeats it when that changes.
    pub fn send<'a>(
        &mut self,
        partitions: &mut Partitions<Partition>,
        place: Place,
        command: impl FnOnce(&mut Batch) -> Command<'a>,
    ) {
        if self.queue(partitions, place, command) {
            self.send_at = Some(partitions.now());
        }
    }

    /// As [`Self::send`], for an acknowledgement. It waits a moment for a flush that others need, unless a
    /// client with this window might have to wait for it.
    pub fn send_lazily(
        &mut self,
        partitions: &mut Partitions<Partition>,
        place: Place,
        window: u16,
        command: Command<'_>,
    ) {
        if self.queue(partitions, place, |_| command) {
            self[place].lazy += 1;
            let can_wait = 4 * self[place].lazy < usize::from(window);
            let at = partitions.now() + if can_wait { LAZY_DELAY } else { Duration::ZERO };
            self.send_at = Some(self.send_at.map_or(at, |earlier| earlier.min(at)));
        }
    }

    fn queue<'a>(
        &mut self,
        partitions: &mut Partitions<Partition>,
        place: Place,
        command: impl FnOnce(&mut Batch) -> Command<'a>,
    ) -> bool {
        let Attachment { id, stage: Stage::Ready, batch, .. } = &mut self[place] else { return false };
        let command = command(batch);
        batch.push(&command);
        if batch.bytes() >= BATCH_BYTES {
            partitions.propose(*id, batch);
        }
        true
    }

    pub fn send_batches(&mut self, partitions: &mut Partitions<Partition>) {
        if self.send_at.take_if(|at| *at <= partitions.now()).is_some() {
            for attachment in self.all.iter_mut().filter(|attachment| !attachment.batch.is_empty()) {
                partitions.propose(attachment.id, &mut attachment.batch);
                attachment.lazy = 0;
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.send_at
    }
}

impl Gateway {
    pub(super) fn tell(&mut self, place: Place, tell: &Tell) {
        let mut message = Vec::new();
        base::compact::append(&mut message, tell);
        self.partitions.tell(self.attachments[place].id, message);
    }

    /// The partition that has a client's session.
    pub(super) fn existing_home(&self, key: u64) -> Option<Place> {
        self.routes.places_of(key).min_by_key(|place| self.attachments[*place].id)
    }

    /// The partition that has a client's session, or would get it.
    pub(super) fn home(&self, realm: RealmId, key: u64) -> Option<Place> {
        self.existing_home(key).or_else(|| self.attachments.by_hash(self.bindings.tag_of(realm), key))
    }

    /// The partition for the waiting messages of a group. A queue stays where it is until it is empty, so
    /// that it keeps its order when the realm is rebound.
    pub(super) fn queue_home(&self, realm: RealmId, key: u64) -> Option<Place> {
        let existing = self.routes.queues_of(key).min_by_key(|place| self.attachments[*place].id);
        existing.or_else(|| self.attachments.by_hash(self.bindings.tag_of(realm), key))
    }

    /// Moves each partition on as far as it can go, and brings the shards up to date.
    pub(super) fn tend_attachments(&mut self) {
        let (now, may_watch) = (self.now(), !self.presence.is_legacy && self.exporting.is_none());
        let (mut has_new, mut has_fallen) = (false, false);
        for place in self.attachments.places() {
            let Attachment { id, stage, detached_at, version, floor, is_listed, is_new, .. } =
                self.attachments[place];
            has_new |= is_new;
            if stage == Stage::Attached && may_watch {
                self.attachments[place].stage = Stage::Watching { is_listing: false };
                self.tell(place, &Tell::Watch(version));
            } else if stage == Stage::Detached {
                if !is_listed && floor.is_none() && may_watch && detached_at + LOCAL_LIST_DELAY <= now {
                    self.list_from_replica(place);
                }
                if detached_at + DOWN_DELAY <= now
                    && !std::mem::replace(&mut self.attachments[place].is_down, true)
                {
                    has_fallen = true;
                    self.report_down(id);
                }
            }
        }
        if has_new {
            self.resume_ready();
        }
        if self.attachments.is_empty() {
            self.unblock();
        }
        if has_fallen {
            self.give_up_down();
        }
        if may_watch {
            self.resume_greeted();
            self.tend_data_plane();
        }
        self.tend_flushes();
        self.update_shards(may_watch);
    }

    fn report_down(&self, partition: PartitionId) {
        if self.attachments.iter().filter(|it| it.is_down).count() == 1 {
            let remedy = "start the missing nodes, or see `signalbox partition list`";
            warn!(%partition, "a partition has no leader, so its MQTT sessions are refused; {remedy}");
        }
    }

    pub(super) fn set_attached(&mut self, place: Place) {
        self.attachments[place].stage = Stage::Attached;
        self.attachments[place].attachments += 1;
        if std::mem::take(&mut self.attachments[place].is_down)
            && self.attachments.iter().all(|it| !it.is_down)
        {
            info!("all partitions have a leader again");
        }
    }

    /// Without a leader, the interests of the own replica are better than none.
    fn list_from_replica(&mut self, place: Place) {
        let Attachment { id, list, .. } = self.attachments[place];
        let Some(holdings) = self.partitions.machine(id).and_then(Partition::holdings) else { return };
        holdings.for_each(|holding| self.routes.set(holding.clone(), place, Some(list)));
        self.attachments.set_listed(place);
        self.unblock();
    }

    fn tend_data_plane(&mut self) {
        let since = self.shards.silent_since.max(self.joined_at).filter(|_| self.shards.epoch().is_none());
        let has_none =
            self.presence.runs_no_data_plane || since.is_some_and(|it| it + HELLO_WAIT <= self.now());
        let has_shards = self.shards.pick(0).is_some() && !self.presence.is_stopping;
        let had_none = std::mem::replace(&mut self.attachments.has_no_data_plane, has_none);
        let had_shards = std::mem::replace(&mut self.attachments.has_shards, has_shards);
        if has_none && !had_none {
            self.lines.clear();
        }
        if (has_none, has_shards) != (had_none, had_shards) {
            self.attachments.places().for_each(|place| self.describe_data_plane(place));
        }
    }

    pub(super) fn describe_data_plane(&mut self, place: Place) {
        let epoch = self.shards.epoch();
        if epoch.is_some() || self.attachments.has_no_data_plane {
            self.attachments.send(&mut self.partitions, place, |_| Command::DataPlane(epoch));
        }
        self.tell(place, &Tell::HasShards(self.attachments.has_shards));
        if !self.orphans.is_empty() {
            self.tell(place, &Tell::Orphans(self.orphans.clone()));
        }
    }

    /// The first update ends a shard's list and admits clients, so it waits a while for the partitions.
    fn update_shards(&mut self, may_watch: bool) {
        let (now, are_all_listed) = (self.now(), self.attachments.are_all_listed());
        let has_waited = self.joined_at.is_some_and(|at| at + LIST_WAIT <= now);
        let is_complete = self.presence.has_joined && are_all_listed && self.partitions.are_all_known();
        let has_begun = self.shards.have_list();
        if may_watch
            && (is_complete || has_begun || (has_waited && (self.shards.is_current || are_all_listed)))
        {
            let is_serving =
                |it: &Attachment| it.stage == Stage::Ready || now < it.detached_at + UNAVAILABLE_DELAY;
            // The clients of a realm with another tag do not connect here.
            let is_needed = |it: &&Attachment| {
                let tag = self.partitions.tag_of(it.id);
                tag.is_empty() || self.partitions.settings().tags.iter().any(|own| own == tag)
            };
            let can_store = !self.attachments.is_empty()
                || (self.presence.allows_set && self.partitions.has_node_for(""));
            let is_available = can_store
                && self.attachments.iter().filter(is_needed).all(is_serving)
                && self.partitions.disk_error().is_none();
            self.shards.update(&mut self.routes, !are_all_listed, is_available);
            if !self.attachments.is_empty() && !self.presence.alive.is_empty() {
                self.shards.ask_for_returns();
            }
        } else {
            self.routes.news.clear();
        }
        for place in self.attachments.places() {
            let (sync, confirmed) = (self.shards.sync_last(), self.shards.confirmed());
            let unconfirmed = &mut self.attachments[place].unconfirmed;
            unconfirmed.iter_mut().for_each(|(_, update)| *update = update.or(Some(sync)));
            let count = unconfirmed.partition_point(|(_, update)| *update <= Some(confirmed));
            let last = unconfirmed.drain(..count).next_back();
            last.into_iter().for_each(|(changes, _)| self.tell(place, &Tell::Synced(changes)));
        }
    }

    /// While anything waits for a time, the gateway looks often.
    pub(super) fn patience_deadline(&self) -> Option<Instant> {
        let is_waiting = self.attachments.iter().any(|it| it.stage != Stage::Ready && !it.is_down)
            || (self.shards.epoch().is_none()
                && !self.attachments.has_no_data_plane
                && !self.presence.is_legacy)
            || self.joined_at.is_some_and(|at| self.now() < at + LIST_WAIT);
        is_waiting.then(|| self.now() + LOOK_PERIOD)
    }
}

const BATCH_BYTES: usize = 128 << 10;
const LAZY_DELAY: Duration = Duration::from_millis(2);
/// Times without a leader: until the own replica's interests are used, until shards no longer wait with QoS 0
/// and wills, and until requests are refused.
const LOCAL_LIST_DELAY: Duration = Duration::from_secs(2);
const UNAVAILABLE_DELAY: Duration = Duration::from_secs(3);
const DOWN_DELAY: Duration = Duration::from_secs(10);
const LIST_WAIT: Duration = Duration::from_millis(2_500);
/// The connections of a data plane that has not said hello by then have ended.
const HELLO_WAIT: Duration = Duration::from_secs(10);
const LOOK_PERIOD: Duration = Duration::from_millis(250);
