//! Questions and orders of operators.

use crate::command::Command;
use crate::event::{Peek, Query, Tell};
use crate::gateway::Gateway;
use crate::gateway::attachments::Stage;
use crate::gateway::lines::Kind;
use crate::gateway::routes::Place;
use crate::values::{Listed, QueuePage, Status};
use base::ids::RealmId;
use model::inbox::client_key;
use partitions::Health;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Operators {
    tasks: BTreeMap<u64, Task>,
    ticket_last: u64,
    answers: VecDeque<(u64, Answer)>,
    pages: VecDeque<(u64, Option<QueuePage>)>,
}

struct Task {
    order: Order,
    awaited: BTreeSet<Place>,
    found: Vec<Listed>,
    /// None: it is repeated until it is done.
    until: Option<Instant>,
}

enum Order {
    List(Query),
    /// With the longest answer so far: a session that is moving is in two partitions.
    Peek(Peek, QueuePage),
    Remove(u64),
    Purge(Vec<(RealmId, Option<String>)>),
}

/// The sessions that were asked for, if any. None: a partition does not answer.
pub type Answer = Option<Vec<Listed>>;

impl Operators {
    pub fn deadline(&self) -> Option<Instant> {
        self.tasks.values().filter_map(|task| task.until).min()
    }
}

impl Gateway {
    /// Asks for the first sessions of a realm whose names have `prefix`, from `from` on. Returns the ticket
    /// of the [answer](Self::poll_answer).
    pub fn list(&mut self, realm: RealmId, (from, prefix): (&str, &str), limit: usize) -> u64 {
        let query = Query { realm, from: from.to_owned(), prefix: prefix.to_owned(), limit };
        self.begin(Order::List(query), self.attachments.places().collect(), Some(LIST_WAIT))
    }

    /// Asks for the messages of a session, but for the first `skip`. Returns the ticket of the
    /// [page](Self::poll_page).
    pub fn peek(&mut self, realm: RealmId, client: &str, skip: usize, limit: usize) -> u64 {
        let key = client_key(realm, client);
        self.begin(
            Order::Peek(Peek { key, skip, limit }, QueuePage::default()),
            self.routes.places_of(key).chain(self.home(realm, key)).collect(),
            Some(LIST_WAIT),
        )
    }

    /// Without a page, the session's partition does not answer.
    pub fn poll_page(&mut self) -> Option<(u64, Option<QueuePage>)> {
        self.operators.pages.pop_front()
    }

    /// Ends a session without its will.
    pub fn remove(&mut self, realm: RealmId, client: &str) -> u64 {
        let key = client_key(realm, client);
        self.begin(
            Order::Remove(key),
            self.routes.places_of(key).chain(self.home(realm, key)).collect(),
            Some(REMOVE_WAIT),
        )
    }

    /// Ends the sessions of these realms, or of these users in them.
    pub fn purge(&mut self, owners: Vec<(RealmId, Option<String>)>) {
        self.begin(Order::Purge(owners), self.attachments.places().collect(), None);
    }

    pub fn poll_answer(&mut self) -> Option<(u64, Answer)> {
        self.operators.answers.pop_front()
    }

    fn begin(&mut self, order: Order, awaited: BTreeSet<Place>, wait: Option<Duration>) -> u64 {
        self.operators.ticket_last += 1;
        let (ticket, places) = (self.operators.ticket_last, Vec::from_iter(awaited.iter().copied()));
        let until = wait.map(|wait| self.now() + wait);
        self.operators.tasks.insert(ticket, Task { order, awaited, found: Vec::new(), until });
        self.send_task(ticket, &places);
        ticket
    }

    pub(super) fn repeat_tasks(&mut self, places: &[Place]) {
        self.operators
            .tasks
            .keys()
            .copied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|it| self.send_task(it, places));
    }

    fn send_task(&mut self, ticket: u64, places: &[Place]) {
        for &place in
            places.iter().filter(|place| self.attachments[**place].stage == Stage::Ready).collect::<Vec<_>>()
        {
            let Some(task) = self.operators.tasks.get(&ticket).filter(|task| task.awaited.contains(&place))
            else {
                continue;
            };
            let command = match &task.order {
                Order::List(query) => {
                    self.tell(place, &Tell::Sessions(ticket, query.clone()));
                    continue;
                }
                Order::Peek(peek, _) => {
                    self.tell(place, &Tell::Peek(ticket, *peek));
                    continue;
                }
                Order::Remove(key) => Command::Remove { key: *key, ticket },
                Order::Purge(owners) => Command::Purge { ticket, owners: owners.clone() },
            };
            self.attachments.send(&mut self.partitions, place, |_| command);
        }
    }

    pub(super) fn peek_answered(&mut self, place: Place, ticket: u64, page: QueuePage) {
        if let Some(Task { order: Order::Peek(_, longest), .. }) = self.operators.tasks.get_mut(&ticket)
            && page.messages.len() > longest.messages.len()
        {
            *longest = page;
        }
        self.task_answered(place, ticket, Vec::new());
    }

    pub(super) fn task_answered(&mut self, place: Place, ticket: u64, mut sessions: Vec<Listed>) {
        let Some(task) = self.operators.tasks.get_mut(&ticket).filter(|task| task.awaited.contains(&place))
        else {
            return;
        };
        task.awaited.remove(&place);
        let view = self.partitions.view_of(self.attachments[place].id);
        let other = view
            .replicas
            .iter()
            .filter(|it| it.is_voter)
            .map(|it| it.node)
            .find(|it| Some(*it) != view.leader);
        sessions.iter_mut().for_each(|session| session.copy = other);
        task.found.append(&mut sessions);
        task.until =
            task.until.map(|until| if task.awaited.is_empty() { self.partitions.now() } else { until });
    }

    pub(super) fn tend_operators(&mut self) {
        let now = self.now();
        let is_over = |task: &Task| {
            task.awaited.iter().all(|place| task.until.is_some() && self.attachments[*place].is_down)
                || task.until.is_some_and(|until| until <= now)
        };
        let over: Vec<_> =
            self.operators.tasks.iter().filter(|(_, task)| is_over(task)).map(|(it, _)| *it).collect();
        for ticket in over {
            match self.operators.tasks.remove(&ticket).filter(|task| task.until.is_some()) {
                Some(Task { order: Order::Peek(_, page), awaited, .. }) => {
                    self.operators.pages.push_back((ticket, awaited.is_empty().then_some(page)));
                }
                Some(task) => {
                    let answer = self.finish(task);
                    self.operators.answers.push_back((ticket, answer));
                }
                None => {}
            }
        }
    }

    /// For a partition without a leader, the own replica says which sessions there are.
    fn finish(&self, Task { order, awaited, mut found, .. }: Task) -> Answer {
        let Order::List(query) = order else { return awaited.is_empty().then(Vec::new) };
        for place in awaited {
            let sessions =
                self.partitions.machine(self.attachments[place].id)?.list(self.partitions.node(), &query);
            found.extend(sessions.into_iter().map(|session| Listed { queue: None, ..session }));
        }
        found.sort_by(|one, other| one.client.cmp(&other.client));
        found.dedup_by(|one, other| one.client == other.client);
        found.truncate(query.limit);
        Some(found)
    }

    /// Whether the partitions have carried out all requests of the shards.
    pub fn is_settled(&self) -> bool {
        self.lines
            .values()
            .all(|state| state.pending.is_empty() && !matches!(state.kind, Kind::Closing { .. }))
    }

    /// The sessions of this node's replicas that have no majority once it stops.
    pub fn sessions_needing_this_node(&mut self) -> u64 {
        let counts: Vec<_> =
            self.partitions.machines().map(|(it, _)| (it.id(), it.session_count() as u64)).collect();
        counts
            .into_iter()
            .filter(|(id, _)| self.partitions.needs_this_node(*id))
            .map(|(_, count)| count)
            .sum()
    }

    /// The sessions and messages of the partitions that still have a replica here.
    pub fn unmoved(&mut self) -> (u64, u64) {
        let (mut status, (_, views)) = (Status::default(), self.partitions.evacuation());
        let machines =
            self.partitions.machines().filter(|(it, _)| views.iter().any(|view| view.id == it.id()));
        machines.for_each(|(machine, _)| machine.describe(0, &mut status));
        (status.owned, status.queued + status.forwarding)
    }

    /// Takes time in proportion to the connections of the partitions that this node leads.
    pub fn status(&mut self) -> Status {
        let mut status = Status {
            sessions: self.routes.client_count() as u64,
            bytes: self.shares().0,
            ..Status::default()
        };
        let (node, wall_ms) = (self.partitions.node(), self.partitions.wall_ms());
        let views: BTreeMap<_, _> = self.partitions.view().into_iter().map(|view| (view.id, view)).collect();
        for (machine, _) in self.partitions.machines() {
            self.counters.add(&machine.take_counters());
            let sessions = machine.session_count() as u64;
            match views.get(&machine.id()).filter(|view| view.leader == Some(node)) {
                Some(view) => {
                    machine.describe(wall_ms, &mut status);
                    status.short_of_copies += if view.health == Health::Healthy { 0 } else { sessions };
                }
                None => status.copies += sessions,
            }
        }
        Status { counters: self.counters.clone(), ..status }
    }
}

const LIST_WAIT: Duration = Duration::from_secs(3);
const REMOVE_WAIT: Duration = Duration::from_secs(5);
