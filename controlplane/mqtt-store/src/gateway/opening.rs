//! Opens the session of a new connection in its partition.
//!
//! An earlier connection first gets a moment to end by itself, because its DISCONNECT may still be on its
//! way.

use crate::command::{self, Command, Line};
use crate::event::Claim;
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::lines::{Kind, LineState};
use crate::gateway::routes::Place;
use base::ids::ShardId;
use model::inbox::{Down, Open, Opened, Reason, WILL_GUARD, client_key};
use std::time::{Duration, Instant};

pub struct Opening {
    pub key: u64,
    /// The partition that it was sent to.
    pub place: Option<Place>,
    pub open: Open,
    /// A partition that the session has moved away from.
    left: Option<Place>,
    since: Instant,
    /// The number of the attachment in which it was sent, while it awaits an answer.
    sent_in: Option<u32>,
    /// The generation of the connection that has the session, and since when.
    busy: Option<(u64, Instant)>,
    wake_at: Option<Instant>,
}

impl Gateway {
    pub(super) fn open(&mut self, line: Line, open: Open) {
        if self.lines.get(&line).is_some_and(|state| matches!(state.kind, Kind::Closing { .. })) {
            self.reopenings.insert(line, open);
            return;
        }
        if open.client.is_empty() {
            self.lines.insert(line, LineState::new(Kind::Common, 0));
            let opened =
                Opened { is_present: false, expiry_s: 0, filters: vec![], held: vec![], sent: vec![] };
            self.shards
                .send(line.shard, Down::Opened { connection: line.connection, opened: Box::new(opened) });
            // One partition of each set, since any set may be down when the line is resumed.
            let is_ready = |place: &Place| self.attachments[*place].stage == Stage::Ready;
            let mut ready: Vec<_> = self.attachments.places().filter(is_ready).collect();
            ready.dedup_by_key(|place| self.attachments[*place].id.set());
            return ready
                .into_iter()
                .for_each(|it| self.attachments.send(&mut self.partitions, it, |_| Command::Common(line)));
        }
        let (key, since) = (client_key(open.realm, &open.client), self.now());
        let opening =
            Opening { key, place: None, open, left: None, since, sent_in: None, busy: None, wake_at: None };
        self.lines.insert(line, LineState::new(Kind::Opening(Box::new(opening)), 0));
        self.try_opening(line);
    }

    fn opening(&mut self, line: Line) -> Option<&mut Opening> {
        match &mut self.lines.get_mut(&line)?.kind {
            Kind::Opening(opening) => Some(opening),
            _ => None,
        }
    }

    fn opening_lines(&self) -> Vec<Line> {
        self.lines
            .iter()
            .filter(|(_, it)| matches!(it.kind, Kind::Opening(_)))
            .map(|(line, _)| *line)
            .collect()
    }

    pub(super) fn retry_openings(&mut self) {
        self.opening_lines().into_iter().for_each(|line| self.try_opening(line));
    }

    /// The shard gives them up with its uplink.
    pub(super) fn drop_openings(&mut self) {
        self.reopenings.clear();
        self.opening_lines().into_iter().for_each(|line| self.abandon(line, Reason::Interrupted));
    }

    pub(super) fn tend_openings(&mut self) {
        while let Some((line, ())) = self.openings.pop_due(self.now()) {
            self.opening(line).into_iter().for_each(|opening| opening.wake_at = None);
            self.try_opening(line);
        }
    }

    fn wake_opening(&mut self, line: Line, at: Option<Instant>) {
        let before = self.opening(line).and_then(|opening| std::mem::replace(&mut opening.wake_at, at));
        self.openings.reschedule(line, before, at);
    }

    /// A crowd waits for as long as its partition works.
    fn try_opening(&mut self, line: Line) {
        let now = self.now();
        let Some(&mut Opening { key, place, since, sent_in, ref open, .. }) = self.opening(line) else {
            return;
        };
        let (realm, is_counted) = (open.realm, !open.client.starts_with('\0'));
        self.wants_set = true;
        // With several sets, only the interests say where a session is.
        let is_known = !self.attachments.has_several_sets() || self.knows_routes(realm);
        let may_send = self.presence.has_joined && !self.to_resume.contains(&ShardId(line.shard));
        let home = place.or(self.home(realm, key).filter(|_| is_known));
        let has_no_node = home.is_none() && is_known && !self.ask_for_set(realm);
        match home.map(|place| (place, &self.attachments[place])) {
            Some((_, it)) if it.stage == Stage::Ready && sent_in == Some(it.attachments) => {}
            Some((place, it)) if it.stage == Stage::Ready && may_send => {
                let is_new = is_counted && self.routes.places_of(key).next().is_none();
                if is_new && self.routes.client_count() >= self.settings.sessions_max {
                    return self.abandon(line, Reason::TooMany);
                }
                self.send_opening(line, place);
            }
            Some((_, it)) if it.is_down => return self.abandon(line, Reason::Minority),
            None if self.is_unable_to_found() => {
                return self.abandon(line, Reason::Minority);
            }
            None if has_no_node => {
                return self.refuse_for_want_of_nodes(line, realm);
            }
            _ if since + OPENING_TIME_MAX <= now => return self.abandon(line, Reason::Unreachable),
            _ => {}
        }
        self.wake_opening(line, Some(now + LOOK_PERIOD));
    }

    fn send_opening(&mut self, line: Line, place: Place) {
        let now = self.now();
        let Some(Kind::Opening(opening)) = self.lines.get_mut(&line).map(|state| &mut state.kind) else {
            return;
        };
        (opening.place, opening.sent_in) = (Some(place), Some(self.attachments[place].attachments));
        let Open { realm, ref client, ref user, clean_start, expiry_s, window, ref will } = opening.open;
        let is_guard = client.starts_with(WILL_GUARD);
        let patience = if is_guard { GUARD_PATIENCE } else { PATIENCE };
        let evicts =
            opening.busy.filter(|(_, since)| *since + patience <= now).map(|(generation, _)| generation);
        let is_late = is_guard && (!clean_start || opening.since + GUARD_LATE <= now);
        let (client, user, has_looked_elsewhere) =
            (client.clone(), user.clone(), opening.left == Some(place));
        self.attachments.send(&mut self.partitions, place, |batch| {
            let will = will.as_ref().map(|will| (will.delay_s, batch.payload(&will.body.0)));
            let opening = command::Opening {
                line,
                realm,
                client,
                user,
                clean_start,
                expiry_s,
                window,
                will,
                evicts,
                is_late,
                has_looked_elsewhere,
            };
            Command::Open(Box::new(opening))
        });
    }

    pub(super) fn busy(&mut self, line: Line, generation: u64) {
        let now = self.now();
        let Some(opening) = self.opening(line) else { return };
        let since = opening.busy.filter(|(known, _)| *known == generation).map_or(now, |(_, since)| since);
        (opening.busy, opening.sent_in) = (Some((generation, since)), None);
        self.wake_opening(line, Some(now + ((now - since) / 2).max(RETRY_PAUSE_MIN)));
    }

    /// A move takes about a second, unless one of its partitions is down.
    pub(super) fn await_move(&mut self, place: Place, line: Line) {
        let now = self.now();
        let Some(opening) = self.opening(line).filter(|opening| opening.place == Some(place)) else { return };
        (opening.sent_in, opening.busy) = (None, None);
        if opening.since + OPENING_TIME_MAX <= now {
            return self.abandon(line, Reason::Unreachable);
        }
        self.wake_opening(line, Some(now + MOVE_PAUSE));
    }

    /// The routes have got the end of the session in that partition before this answer.
    pub(super) fn look_elsewhere(&mut self, place: Place, line: Line) {
        let now = self.now();
        let Some(opening) = self.opening(line).filter(|opening| opening.place == Some(place)) else { return };
        (opening.place, opening.left, opening.sent_in, opening.busy) = (None, Some(place), None, None);
        self.wake_opening(line, Some(now + RETRY_PAUSE_MIN));
    }

    pub(super) fn opened(&mut self, place: Place, line: Line, opened: Box<Opened>, claim: Claim) {
        if self.opening(line).is_some_and(|opening| opening.key == claim.key) {
            self.wake_opening(line, None);
            self.lines.insert(line, LineState::new(Kind::Session(place, claim), 0));
            self.shards.send(line.shard, Down::Opened { connection: line.connection, opened });
        }
    }
}

/// Longer than it takes to replace a leader that has fallen silent.
const OPENING_TIME_MAX: Duration = Duration::from_secs(6);
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// The time that an earlier connection gets to end by itself.
const PATIENCE: Duration = Duration::from_millis(600);
const GUARD_PATIENCE: Duration = Duration::from_millis(100);
/// A shard holds the CONNACK of a clean session only a little longer.
const GUARD_LATE: Duration = Duration::from_millis(250);
const MOVE_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(1);
