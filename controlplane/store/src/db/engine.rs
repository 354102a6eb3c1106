//! The interface between the store thread and its key-value engine.

pub use crate::record::Place;
use std::fs::File;
use std::ops::ControlFlow;

/// Takes a key and a record of a walk, and says whether to go on.
pub type Found<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Keeps records by place. Used by one thread.
pub trait Engine: Send {
    fn get(&self, place: &Place) -> Result<Option<Vec<u8>>, EngineError>;

    /// Calls `found` with every (key, record) from the key `from` on, in the order of the keys, until it
    /// breaks. It sees a single commit.
    fn walk(&self, from: &[u8], found: Found<'_>) -> Result<(), EngineError>;

    /// Calls `found` with every row of the hash tree.
    fn sums(&self, found: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), EngineError>;

    fn meta(&self, row: Row) -> Result<Option<Vec<u8>>, EngineError>;

    /// Commits all writes atomically and durably, in order. Grows the store if needed.
    fn commit(&mut self, writes: &[Write]) -> Result<(), EngineError>;

    fn usage(&self) -> Usage;

    /// Writes all that is committed to an empty file, as a store of its own.
    fn copy_to(&self, file: &File) -> Result<(), EngineError>;

    /// Saves bytes durably as a file next to the store, for operators.
    fn set_aside(&mut self, name: &str, bytes: &[u8]) -> Result<(), EngineError>;
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Write {
    Object {
        place: Place,
        record: Vec<u8>,
    },
    /// The record at a place goes, if there is one.
    Gone {
        place: Place,
    },
    /// A row of the hash tree: see `sums`.
    Sum {
        row: Vec<u8>,
        bytes: Vec<u8>,
    },
    Meta {
        row: Row,
        bytes: Vec<u8>,
    },
    /// All records and all rows of the hash tree go.
    Clear,
}

/// Metadata rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Row {
    /// See `identity`.
    Identity,
    /// See `replica::horizon`.
    Horizon,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Usage {
    /// Bytes reserved, and bytes in use of them.
    pub map_bytes: u64,
    pub used_bytes: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Nothing was written; later writes may succeed.
    #[error("the store has reached its largest size, {map_bytes} bytes")]
    Full { map_bytes: u64 },
    /// After a commit it is unknown whether it was written.
    #[error(transparent)]
    Broken(Box<dyn std::error::Error + Send + Sync>),
}

/// The store has a form that this program does not know. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it was written by a later version of Signalbox")]
pub struct LaterVersion;

impl Row {
    /// Its key on disk.
    pub const fn name(self) -> &'static [u8] {
        match self {
            Self::Identity => b"node",
            Self::Horizon => b"floor",
        }
    }
}
