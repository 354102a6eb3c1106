//! Messages that need a shard: wills, and those of a shared subscription that has no member for them yet.
//!
//! Only shards know a group's members. So the leader asks one, again and again, until it names a member.

use crate::command::Upkeep;
use crate::event::Event;
use crate::state::Partition;
use crate::state::leading::Turn;
use crate::state::leading::forwarding::read_first;
use crate::state::session::WINDOW_MESSAGES_MAX;
use base::ids::NodeId;
use model::inbox::Body;
use partitions::PartitionId;
use partitions::log::Span;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Hands {
    /// The attached nodes that have shards.
    nodes: BTreeSet<NodeId>,
    /// By the key of the group's queue; none: the wills.
    hands: BTreeMap<Option<u64>, Hand>,
    ticket_last: u64,
    /// The wills of a realm that takes none must not hold up the others.
    will_cursor: (u64, u64),
}

enum Hand {
    Asked {
        ticket: u64,
        node: NodeId,
        what: Handed,
    },
    Answered {
        what: Handed,
        members: Vec<Option<(u64, PartitionId)>>,
        is_over: bool,
    },
    /// The outcomes are proposed.
    Settling,
    /// The shard has taken nothing. The next try has one message.
    Paused(Instant),
}

enum Handed {
    Messages(Vec<Span>),
    Wills(Vec<(u64, u64)>),
}

impl Hands {
    pub fn set_shards(&mut self, node: NodeId, has_shards: bool) {
        if has_shards {
            self.nodes.insert(node);
        } else {
            self.detach(node);
        }
    }

    pub fn detach(&mut self, gone: NodeId) {
        self.nodes.remove(&gone);
        self.hands.retain(|_, hand| !matches!(hand, Hand::Asked { node, .. } if *node == gone));
    }

    /// Whether a shard has messages of this queue, which must stay as they are until its answer is applied.
    pub fn has_lent(&self, key: u64) -> bool {
        matches!(self.hands.get(&Some(key)), Some(Hand::Asked { .. } | Hand::Answered { .. }))
    }

    pub fn answer(&mut self, answered: u64, members: Vec<Option<(u64, PartitionId)>>, is_over: bool) {
        let found = self
            .hands
            .values_mut()
            .find(|it| matches!(it, Hand::Asked { ticket, .. } if *ticket == answered));
        if let Some(hand) = found
            && let Hand::Asked { what, .. } = std::mem::replace(hand, Hand::Settling)
        {
            *hand = Hand::Answered { what, members, is_over };
        }
    }
}

impl Partition {
    pub(super) fn hand_out(&mut self, turn: &mut Turn<'_, '_>) {
        let wills = (!self.core.outbox.wills.is_empty()).then_some(None);
        let subjects: Vec<_> =
            wills.into_iter().chain(self.core.effects.groups.iter().copied().map(Some)).collect();
        self.leading.hands.hands.retain(|subject, _| subjects.binary_search(subject).is_ok());
        for subject in subjects {
            let next = match self.leading.hands.hands.remove(&subject) {
                Some(Hand::Settling) if turn.batch.is_none() => Some(Hand::Settling),
                Some(Hand::Paused(until)) if !turn.is_due(until) => Some(Hand::Paused(until)),
                Some(Hand::Paused(_)) => self.ask(subject, 1, turn),
                None | Some(Hand::Settling) => self.ask(subject, WINDOW_MESSAGES_MAX, turn),
                Some(Hand::Answered { members, is_over: false, .. }) if members.is_empty() => {
                    let until = turn.leader.now() + PAUSE;
                    turn.is_due(until);
                    Some(Hand::Paused(until))
                }
                Some(Hand::Answered { what, members, is_over }) if turn.can_propose() => {
                    turn.propose(|_| match what {
                        Handed::Wills(places) => {
                            Upkeep::WillsDone(places.into_iter().take(members.len()).collect())
                        }
                        Handed::Messages(spans) => {
                            let (key, outcomes) =
                                (subject.unwrap_or(0), spans.into_iter().zip(members).collect());
                            Upkeep::Handed { key, outcomes, is_over }
                        }
                    });
                    Some(Hand::Settling)
                }
                waiting => waiting,
            };
            self.leading.hands.hands.extend(next.map(|hand| (subject, hand)));
        }
    }

    fn ask(&mut self, subject: Option<u64>, count: usize, turn: &mut Turn<'_, '_>) -> Option<Hand> {
        let (hands, effects) = (&mut self.leading.hands, &mut self.core.effects);
        let node = *hands.nodes.get(&turn.leader.node()).or(hands.nodes.first())?;
        let output =
            effects.outputs.get_mut(&node).filter(|output| output.bytes() < turn.leader.room(node))?;
        let (realm, group, what, messages) = match subject {
            Some(key) => {
                // A proposal under way may pack these messages.
                let session = self.sessions.get(&key).filter(|_| turn.batch.is_some())?;
                effects.to_unpack.extend(session.queue.front().is_some_and(|it| it.is_page()).then_some(key));
                let items = || session.queue.items().take_while(|item| !item.is_page());
                let bodies = read_first(turn, items().map(|item| item.span), count);
                let spans = items().take(bodies.len()).map(|item| item.span).collect();
                let messages: Vec<_> = items().map(|item| item.qos).zip(bodies).collect();
                (session.realm, session.group().map(str::to_owned), Handed::Messages(spans), messages)
            }
            None => {
                let (wills, cursor) = (&self.core.outbox.wills, hands.will_cursor);
                let ring = || wills.range(cursor..).chain(wills.range(..cursor));
                let (_, &(realm, _)) = ring().next()?;
                let of_realm = || ring().take(count).filter(|(_, (its_realm, _))| *its_realm == realm);
                let bodies = read_first(turn, of_realm().map(|(_, (_, item))| item.span), count);
                let places: Vec<_> = of_realm().take(bodies.len()).map(|(place, _)| *place).collect();
                hands.will_cursor = places.last().map_or(cursor, |&(key, sequence)| (key, sequence + 1));
                let name_of = |place: &(u64, u64)| {
                    let name = self.core.outbox.will_names.get(place);
                    name.or_else(|| self.sessions.get(&place.0).map(|session| &session.name))
                };
                let messages: Vec<_> =
                    places.iter().zip(bodies).map(|(place, body)| (0, named(body, name_of(place)))).collect();
                (realm, None, Handed::Wills(places), messages)
            }
        };
        if messages.is_empty() {
            return None;
        }
        hands.ticket_last += 1;
        output.push(&Event::Hand { ticket: hands.ticket_last, realm, group, messages });
        Some(Hand::Asked { ticket: hands.ticket_last, node, what })
    }
}

/// A will, followed by NUL and the name of its session, by which the shard looks for bans. Shards of release
/// 0.1.0 ignore what follows a will.
fn named(will: Body, name: Option<&String>) -> Body {
    let Some(name) = name else { return will };
    Body([&will.0[..], "\0".as_bytes(), name.as_bytes()].concat().into())
}

const PAUSE: Duration = Duration::from_millis(250);
