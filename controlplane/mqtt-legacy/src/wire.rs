//! Notes between the inboxes of two nodes.
//!
//! Notes travel in bundles, which are versioned like records and carry each body once. A bundle is split into
//! frames; the first byte of a frame says whether more follow.

use crate::directory::Sums;
use crate::record::{BodyId, Change, Entry, Head, Id, Item, Placement, Revision, decode, encode};
use crate::store::Store;
use base::ids::NodeId;
use model::inbox::{Body, PACKET_ID_MAX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Note {
    /// Asks for the entries that differ.
    Pull {
        sums: Sums,
        asked_ms: u64,
    },
    /// Follows those entries, and names the nodes that the sender has long missed.
    Pulled {
        absent: Vec<NodeId>,
        asked_ms: u64,
    },
    Entries(Vec<Entry>),
    /// All of the sender's announcements up to this number were sent.
    Announced(u64),
    /// They are on disk and in force on the shards.
    Noted(u64),
    /// The first items of the tray that `source` has for `target`.
    Offer {
        source: Id,
        target: Id,
        ticket: u64,
        items: Vec<(u64, Item)>,
    },
    /// The target has all items up to sequence `through`.
    Taken {
        source: Id,
        target: Id,
        ticket: u64,
        through: u64,
    },
    /// Asks the owner to hand a session over.
    Want(Id),
    /// Asks the owner to end a session.
    Remove(Id),
    /// From owner to copy. Answered by `Has`, after a `Whole` if the copy is ahead.
    Compare {
        entry: Box<Entry>,
        revision: Revision,
    },
    Has {
        id: Id,
        placement: Placement,
        revision: Revision,
    },
    Whole {
        entry: Box<Entry>,
        head: Box<Head>,
        rows: Vec<Change>,
    },
    /// Leads from revision `base` to that of `head`. An entry that changed with it comes along.
    Changes {
        id: Id,
        base: Revision,
        entry: Option<Box<Entry>>,
        head: Box<Head>,
        changes: Vec<Change>,
    },
    /// Answers the owner's `Whole` and `Changes`.
    Stored {
        id: Id,
        placement: Placement,
        revision: Revision,
    },
    /// The sender is about to leave, and wants no further mailboxes or copies.
    Leaving,
    /// Answers `Leaving` with the bytes of messages that the sender can take.
    Room(u64),
}

impl Note {
    /// The bodies that must travel with the note.
    fn bodies(&self) -> Vec<BodyId> {
        match self {
            Self::Offer { items, .. } => items.iter().map(|(_, item)| item.body).collect(),
            Self::Whole { rows, .. } => rows.iter().filter_map(Change::body).collect(),
            Self::Changes { changes, .. } => (changes.iter())
                // An item with one of our packet ids replaces one that the copy has.
                .filter(|it| {
                    !matches!(it, Change::Item(.., Some(Item { packet: Some(..=PACKET_ID_MAX), .. })))
                })
                .filter_map(Change::body)
                .collect(),
            _ => Vec::new(),
        }
    }

    fn row_count(&self) -> usize {
        match self {
            Self::Entries(entries) => entries.iter().map(|entry| 1 + entry.filters.len()).sum(),
            Self::Offer { items, .. } => items.len(),
            Self::Whole { rows, .. } | Self::Changes { changes: rows, .. } => 1 + rows.len(),
            _ => 1,
        }
    }
}

/// A note that keeps its bodies alive while it waits.
pub struct Letter {
    pub note: Note,
    pub bodies: Vec<(BodyId, Body)>,
}

impl Letter {
    pub fn new(note: Note, store: &Store) -> Self {
        Self { bodies: note.bodies().into_iter().map(|id| (id, store.body(id))).collect(), note }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Bundle {
    pub bodies: BTreeMap<BodyId, Body>,
    pub notes: Vec<Note>,
}

/// Both directions of one link.
#[derive(Default)]
pub struct Wire {
    /// Each with the number of the write that it waits for.
    letters: VecDeque<(u64, Letter)>,
    frames: VecDeque<Vec<u8>>,
    arriving: Vec<u8>,
}

/// A bundle is too long, malformed or of an unknown version.
pub struct Unreadable;

impl Wire {
    pub fn send(&mut self, barrier: u64, letter: Letter) {
        self.letters.push_back((barrier, letter));
    }

    pub fn poll_frame(&mut self, flushed: u64) -> Option<Vec<u8>> {
        if self.frames.is_empty() {
            let bytes = encode(&self.pack(flushed)?);
            let mut parts = bytes.chunks(FRAME_BYTES_MAX - 1).peekable();
            while let Some(part) = parts.next() {
                self.frames.push_back([&[u8::from(parts.peek().is_some())], part].concat());
            }
        }
        self.frames.pop_front()
    }

    fn pack(&mut self, flushed: u64) -> Option<Bundle> {
        let (mut bundle, mut rows, mut bytes) = (Bundle::default(), 0, 0);
        while let Some((barrier, letter)) = self.letters.front() {
            let new = letter.bodies.iter().filter(|(id, _)| !bundle.bodies.contains_key(id));
            let added: usize = new.map(|(_, body)| body.0.len()).sum();
            if *barrier > flushed || rows >= BUNDLE_ROWS || (bytes >= BUNDLE_BYTES && added > 0) {
                break;
            }
            let (_, letter) = self.letters.pop_front()?;
            (rows, bytes) = (rows + letter.note.row_count(), bytes + added);
            bundle.bodies.extend(letter.bodies);
            bundle.notes.push(letter.note);
        }
        (!bundle.notes.is_empty()).then_some(bundle)
    }

    /// Returns the bundle that `frame` completes. One bundle may hold a mailbox of `mailbox_bytes_max`.
    pub fn receive(&mut self, frame: &[u8], mailbox_bytes_max: u64) -> Result<Option<Bundle>, Unreadable> {
        let mut bytes = std::mem::take(&mut self.arriving);
        let (more, part) = frame.split_first().ok_or(Unreadable)?;
        bytes.extend_from_slice(part);
        match more {
            0 => decode(&bytes).map(Some).ok_or(Unreadable),
            1 if bytes.len() as u64 <= mailbox_bytes_max.saturating_add(SPARE_BYTES) => {
                self.arriving = bytes;
                Ok(None)
            }
            _ => Err(Unreadable),
        }
    }
}

const FRAME_BYTES_MAX: usize = 256 << 10;
/// A bundle takes no further note once it has this many rows, and no further body once it has this many
/// bytes.
const BUNDLE_ROWS: usize = 4_096;
const BUNDLE_BYTES: usize = 1 << 20;
/// Room for entries, and for mailboxes that were filled under a higher limit.
const SPARE_BYTES: u64 = 1 << 30;
