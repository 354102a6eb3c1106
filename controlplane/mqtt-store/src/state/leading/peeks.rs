//! Reads the messages of a session for an operator. It changes nothing: pages stay packed.

use crate::command::Options;
use crate::event::{Event, Peek};
use crate::state::Partition;
use crate::state::leading::Turn;
use crate::state::leading::pages::split_page;
use crate::state::session::Session;
use crate::values::{QueuePage, Queued};
use model::inbox::Body;

impl Partition {
    /// One in a turn, so that deliveries go on in between.
    pub(super) fn answer_peek(&mut self, turn: &mut Turn<'_, '_>) {
        let Some((node, ticket, peek)) = self.leading.peeks.pop_front() else { return };
        let page = self.sessions.get(&peek.key).map(|session| read_page(session, peek, turn));
        self.core.effects.emit(node, &Event::Peeked(ticket, page.unwrap_or_default()));
        if !self.leading.peeks.is_empty() {
            turn.wake_at = Some(turn.leader.now());
        }
    }
}

fn read_page(session: &Session, Peek { mut skip, limit, .. }: Peek, turn: &mut Turn<'_, '_>) -> QueuePage {
    let (mut messages, mut bytes, mut read_bytes) = (Vec::new(), Vec::new(), 0);
    let (sent, limit) = (session.sent().count(), limit.min(MESSAGES_MAX));
    for (at, item) in session.items().enumerate() {
        let count = item.fill().messages;
        if skip >= count {
            skip -= count;
            continue;
        }
        if messages.len() >= limit || read_bytes > READ_BYTES_MAX {
            return QueuePage { messages, has_more: true };
        }
        bytes.clear();
        let _ = turn.leader.read(item.span, &mut bytes);
        let (mut heads, mut bodies) = match item.is_page() {
            true => split_page(&bytes),
            false => (vec![(item.options(), item.span.bytes, 0)], &bytes[..]),
        };
        // A page that cannot be read still has its places in the queue.
        heads.resize(heads.len().max(count), (item.options(), 0, 0));
        // The oldest messages of a page may have been dropped.
        let first = heads.len() - count + std::mem::take(&mut skip);
        for (place, (Options { qos, expires_ms, .. }, length, _)) in heads.into_iter().enumerate() {
            let body = bodies.split_off(..length as usize).unwrap_or_default();
            if place < first {
                continue;
            }
            if messages.len() >= limit || read_bytes > READ_BYTES_MAX {
                return QueuePage { messages, has_more: true };
            }
            read_bytes += body.len();
            let body = Body(body[..body.len().min(BODY_BYTES_MAX)].into());
            messages.push(Queued { is_sent: at < sent, qos, expires_ms, bytes: length, body });
        }
    }
    QueuePage { messages, has_more: false }
}

const MESSAGES_MAX: usize = 1_000;
/// A page ends once its messages are longer together. It is far below the window of a gateway.
const READ_BYTES_MAX: usize = 128 << 10;
/// Longer bodies are cut. The topic comes first, so it stays.
const BODY_BYTES_MAX: usize = 4 << 10;
