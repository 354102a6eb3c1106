//! Packs runs of queued messages into pages, and unpacks those that are about to be delivered.
//!
//! ```text
//! page: count │ (options, length, checksum) ... │ payloads
//! ```

use crate::command::{Options, Upkeep};
use crate::state::Partition;
use crate::state::leading::Turn;
use crate::state::queue::{Item, PAGE_MESSAGES_MIN};
use base::compact::{append, decode};
use partitions::{Payload, Read};

impl Partition {
    pub(super) fn tend_pages(&mut self, turn: &mut Turn<'_, '_>) {
        let (effects, sessions) = (&mut self.core.effects, &self.sessions);
        effects.to_unpack.retain(|&key| {
            let Some(session) = sessions.get(&key) else { return false };
            let pages = || session.queue.items().take_while(|item| item.is_page()).take(PAGES_UNPACKED_MAX);
            pages().take_while(|page| unpack(key, page, turn)).count() == 0 && pages().next().is_some()
        });
        while turn.can_propose()
            && let Some(key) = effects.to_pack.pop_first()
        {
            let Some(session) =
                sessions.get(&key).filter(|it| it.wants_packing() && !self.leading.hands.has_lent(key))
            else {
                continue;
            };
            let loose: Vec<_> = session.queue.loose().take(PAGES_PACKED_MAX * PAGE_MESSAGES_MAX).collect();
            let mut runs = loose.chunks(PAGE_MESSAGES_MAX).filter(|run| run.len() >= PAGE_MESSAGES_MIN);
            runs.all(|run| pack(key, run, turn));
        }
    }
}

/// False: a payload cannot be read, or the proposal is full.
fn pack(key: u64, run: &[&Item], turn: &mut Turn<'_, '_>) -> bool {
    let mut page = Vec::new();
    append(&mut page, &Vec::from_iter(run.iter().map(|it| (it.options(), it.span.bytes, it.span.checksum))));
    let (first, last, count) = (run[0].span, run[run.len() - 1].span, run.len() as u32);
    turn.can_propose()
        && run.iter().all(|item| turn.leader.read(item.span, &mut page) == Read::Found)
        && turn.propose(|batch| Upkeep::Pack { key, first, last, count, page: batch.payload(&page) })
}

/// A page that is lost has no messages.
fn unpack(key: u64, page: &Item, turn: &mut Turn<'_, '_>) -> bool {
    let mut bytes = Vec::new();
    if !turn.can_propose() || turn.leader.read(page.span, &mut bytes) == Read::Waiting {
        return false;
    }
    let (heads, payloads) = split_page(&bytes);
    let mut end = (bytes.len() - payloads.len()) as u32;
    let items = heads.into_iter().map(|(options, bytes, checksum)| {
        end += bytes;
        (options, Payload::part(end - bytes, bytes, checksum))
    });
    turn.propose(|_| Upkeep::Unpack { key, page: page.span, items: items.collect() })
}

/// The options, length and checksum of each message of a page, and all their payloads.
pub(super) fn split_page(mut page: &[u8]) -> (Vec<(Options, u32, u32)>, &[u8]) {
    (decode(&mut page).unwrap_or_default(), page)
}

const PAGE_MESSAGES_MAX: usize = 256;
/// For one session in one proposal.
const PAGES_PACKED_MAX: usize = 16;
const PAGES_UNPACKED_MAX: usize = 8;
