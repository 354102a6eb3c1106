//! The failed list of a webhook: a JSON file for each event, named by an ascending id. It blocks.

use local::bridge_socket::Filter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use tracing::warn;

/// An event on its way to a receiver.
#[derive(Clone, Serialize, Deserialize)]
pub struct Delivery {
    /// Ascends in the order of arrival: microseconds since 1970-01-01 UTC, made unique.
    pub id: u64,
    pub message_id: String,
    pub topic: String,
    pub body: String,
    /// The headers of its trace context.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub context: Vec<(String, String)>,
    /// The status of the last attempt.
    pub status: Option<u16>,
    pub error: String,
    pub attempts: Vec<Attempt>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Attempt {
    pub time: String,
    pub status: Option<u16>,
    /// The start of the answer's body, or the reason why there was no answer.
    pub answer: String,
}

pub struct Failed {
    folder: PathBuf,
    entries: BTreeMap<u64, Entry>,
    bytes: u64,
}

struct Entry {
    bytes: u64,
    status: Option<u16>,
}

impl Failed {
    /// Reads the files of an earlier run. Those that a crash left incomplete are removed.
    pub fn open(folder: PathBuf) -> Self {
        let mut failed = Self { folder, entries: BTreeMap::new(), bytes: 0 };
        for file in fs::read_dir(&failed.folder).into_iter().flatten().flatten() {
            let name = file.file_name();
            let Some(id) = name.to_str().and_then(|it| it.strip_suffix(".json")?.parse().ok()) else {
                continue;
            };
            match failed.read(id) {
                Ok(delivery) => failed.index(id, delivery.status, file.metadata().map_or(0, |it| it.len())),
                Err(error) => {
                    warn!(%error, file = %file.path().display(), "cannot read a failed delivery");
                    if error.raw_os_error().is_none() {
                        failed.remove(id);
                    }
                }
            }
        }
        failed
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Adds or replaces a delivery. Returns how many had to make room.
    pub fn put(&mut self, delivery: &Delivery, bytes_max: u64) -> io::Result<u64> {
        let (text, new) = (serde_json::to_vec(delivery)?, self.folder.join("new"));
        if (text.len() as u64).next_multiple_of(BLOCK_BYTES) > bytes_max {
            return Err(io::Error::other("the event is larger than webhook.failed_max"));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        fs::write(&new, &text)?;
        fs::rename(&new, self.path(delivery.id))?;
        self.index(delivery.id, delivery.status, text.len() as u64);
        let count = self.count();
        while self.bytes > bytes_max
            && let Some(&oldest) = self.entries.keys().next()
        {
            self.remove(oldest);
        }
        Ok((count - self.count()) as u64)
    }

    pub fn read(&self, id: u64) -> io::Result<Delivery> {
        Ok(serde_json::from_slice(&fs::read(self.path(id))?)?)
    }

    pub fn remove(&mut self, id: u64) {
        self.bytes -= self.entries.remove(&id).map_or(0, |entry| entry.bytes);
        if let Err(error) = fs::remove_file(self.path(id))
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, id, "cannot remove a failed delivery");
        }
    }

    pub fn select(&self, filter: Filter) -> impl Iterator<Item = u64> {
        let range = self.entries.range(filter.first..).take_while(move |(id, _)| **id <= filter.last);
        let fits =
            move |entry: &Entry| filter.status.is_none() || filter.status == entry.status.map(u64::from);
        range.filter_map(move |(id, entry)| fits(entry).then_some(*id))
    }

    fn index(&mut self, id: u64, status: Option<u16>, bytes: u64) {
        let bytes = bytes.next_multiple_of(BLOCK_BYTES);
        self.bytes += bytes;
        self.bytes -= self.entries.insert(id, Entry { bytes, status }).map_or(0, |old| old.bytes);
    }

    fn path(&self, id: u64) -> PathBuf {
        self.folder.join(format!("{id}.json"))
    }
}

const BLOCK_BYTES: u64 = 4 << 10;
