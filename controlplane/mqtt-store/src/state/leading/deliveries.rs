//! Sends the answers that had to wait, and the deliveries, as far as each gateway has room.

use crate::command::Upkeep;
use crate::event::{Event, Slice};
use crate::state::Partition;
use crate::state::leading::Turn;
use crate::state::session::Sent;
use model::inbox::{Opened, PACKET_ID_MAX};
use partitions::Read;
use std::time::Duration;

impl Partition {
    /// `spread`: the changes of the interests that all nodes have in force.
    pub(super) fn answer_waiting(&mut self, spread: u64, turn: &mut Turn<'_, '_>) {
        let effects = &mut self.core.effects;
        let ready = effects.held.iter().filter(|(_, (changes, _))| *changes <= spread).map(|(it, _)| *it);
        ready.collect::<Vec<_>>().into_iter().for_each(|(node, line)| effects.release(node, line));
        self.leading.will_waits.retain(|key, _| effects.greetings.contains_key(key));
        let ready = effects.greetings.iter().filter(|(_, changes)| **changes <= spread).map(|(key, _)| *key);
        for key in ready.collect::<Vec<_>>() {
            if !self.awaits_will(key, turn) {
                self.core.effects.greetings.remove(&key);
                self.send_greeting(key);
            }
        }
    }

    /// The will of the last connection comes before the new one's messages, or not at all.
    fn awaits_will(&mut self, key: u64, turn: &mut Turn<'_, '_>) -> bool {
        let wills: Vec<_> = self.core.outbox.wills_of(key).collect();
        if wills.is_empty() {
            return false;
        }
        let is_guard = self.sessions.get(&key).is_some_and(|session| !session.is_of_client());
        let since = *self.leading.will_waits.entry(key).or_insert(turn.leader.now());
        if turn.is_due(since + if is_guard { GUARD_WAIT_MAX } else { WILL_WAIT_MAX }) {
            turn.propose(|_| Upkeep::WillsDone(wills));
        }
        true
    }

    fn send_greeting(&mut self, key: u64) {
        let Some(session) = self.sessions.get_mut(&key) else { return };
        let Some((claim, holder)) = session.claim(&self.core).zip(session.holder.as_ref()) else { return };
        let opened = Opened {
            is_present: holder.was_present,
            expiry_s: session.expiry_s,
            filters: session.filters.clone(),
            held: session.held.iter().copied().collect(),
            sent: session.sent().map(|sent| sent.packet).filter(|packet| *packet > PACKET_ID_MAX).collect(),
        };
        self.core.effects.emit(holder.node, &Event::Opened(holder.line, Box::new(opened), claim));
        session.start_emitting(&mut self.core, 0);
    }

    /// Sessions take turns, so a long backlog does not hold up the others of its node.
    pub(super) fn send_deliveries(&mut self, turn: &mut Turn<'_, '_>) {
        let (effects, mut payload) = (&mut self.core.effects, Vec::new());
        for (&node, output) in &mut effects.outputs {
            let (room, mut last_span) = (turn.leader.room(node), None);
            for _ in 0..output.due.len() {
                let Some(key) = (output.bytes() < room).then(|| output.due.pop_front()).flatten() else {
                    break;
                };
                let holder = self.sessions.get_mut(&key).and_then(|session| session.holder.as_mut());
                let Some(holder) = holder.filter(|holder| holder.node == node && holder.is_due) else {
                    continue;
                };
                let (line, emitted, open) =
                    (holder.line, holder.emitted.unwrap_or(u64::MAX), &holder.unacknowledged);
                holder.is_due = false;
                for sent in open.range(open.partition_point(|sent| sent.sequence <= emitted)..) {
                    let Sent { ref item, packet, sequence, is_duplicate, is_received, .. } = *sent;
                    if sent.can_change_member() && sequence > holder.confirmed {
                        if holder.asked <= holder.confirmed {
                            holder.asked = holder.sequence_last;
                            output.push(&Event::Confirm(line, holder.asked));
                        }
                        break;
                    }
                    let is_repeated = last_span == Some(item.span);
                    payload.clear();
                    let read = match () {
                        () if output.bytes() >= room => Read::Waiting,
                        () if is_received || is_repeated => Read::Found,
                        () => turn.leader.read(item.span, &mut payload),
                    };
                    if read == Read::Waiting {
                        holder.is_due = true;
                        output.due.push_back(key);
                        break;
                    }
                    holder.emitted = Some(sequence);
                    if is_received {
                        output.push(&Event::Release { line, sequence, packet });
                        continue;
                    }
                    // The shard skips a message without a body, which removes it.
                    effects.counters.records_damaged += u64::from(read == Read::Lost);
                    let (options, body) = (item.options(), (!is_repeated).then_some(Slice(&payload)));
                    let (qos, retain, identifiers) = (options.qos, options.retain, options.identifiers);
                    output.push(&Event::Deliver {
                        line,
                        sequence,
                        packet,
                        qos,
                        is_duplicate,
                        retain,
                        identifiers,
                        body,
                    });
                    last_span = Some(item.span);
                }
            }
        }
    }
}

const WILL_WAIT_MAX: Duration = Duration::from_secs(3);
/// A shard holds the CONNACK of a clean session only a little longer.
const GUARD_WAIT_MAX: Duration = Duration::from_millis(200);
