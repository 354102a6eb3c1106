//! Why a change is not stored, or a store cannot be used, and what an operator can do about it.

use crate::db::engine::{EngineError, LaterVersion};
use crate::hlc::FutureStamp;
use crate::record::ObjectError;
use std::error::Error;
use std::io::ErrorKind;
use std::path::PathBuf;

/// Why a change is not stored.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    /// It is not known whether it is stored.
    #[error("the store is out of order after a failed write; restart the control plane")]
    Poisoned,
    /// Nothing was stored.
    #[error("the store has reached its largest size, {map_bytes} bytes")]
    Full { map_bytes: u64 },
    /// Nothing was stored.
    #[error("{ORDERS_MAX} changes wait for the disk already; try again later")]
    Busy,
    /// Nothing was stored.
    #[error("the store cannot be read: {0}")]
    Read(String),
    /// Nothing was changed.
    #[error("the store cannot be copied: {0}")]
    Copy(String),
    /// Nothing was stored.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// Nothing was stored.
    #[error(transparent)]
    Future(#[from] FutureStamp),
    /// Nothing was stored.
    #[error(
        "the remembered deletions of this type of object have reached aae.tombstones_max; the node's log \
         says why they are not forgotten"
    )]
    Tombstones,
    /// It is not known whether it is stored.
    #[error("the store is closed")]
    Closed,
}

/// Why a store cannot be used at all.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("cannot make the folder {}", path.display())]
    Folder { path: PathBuf, source: std::io::Error },
    /// `path`: of the data file.
    #[error("cannot use the store in {}", path.display())]
    Engine { path: PathBuf, source: EngineError },
    #[error("cannot start the store thread")]
    Thread(#[source] std::io::Error),
}

impl OpenError {
    /// Advice for operators.
    pub fn advice(&self) -> Option<&'static str> {
        match self {
            Self::Folder { source, .. } => Some(advice(source)),
            Self::Engine { source: EngineError::Broken(cause), .. } => {
                let first: &(dyn Error + 'static) = &**cause;
                let mut causes = std::iter::successors(Some(first), |error| (**error).source());
                let of_cause = |error: &(dyn Error + 'static)| match error.downcast_ref() {
                    Some(LaterVersion) => Some(ADVICE_LATER),
                    None => error.downcast_ref().map(advice),
                };
                Some(causes.find_map(of_cause).unwrap_or(ADVICE_DAMAGED))
            }
            Self::Engine { .. } | Self::Thread(_) => None,
        }
    }
}

/// Advice for operators about an I/O error.
pub fn advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::PermissionDenied => "It must belong to the user that runs Signalbox.",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "Make room on the disk and start again.",
        ErrorKind::ReadOnlyFilesystem => "Make the disk writable and start again.",
        _ => "Look for errors of the disk in the log of the kernel.",
    }
}

/// Changes and steps that may wait for the store thread.
pub const ORDERS_MAX: usize = 4_096;
const ADVICE_LATER: &str =
    "Run that version, or begin anew with `signalbox store reset` and the --config of this node.";
/// Advice for the operator of an unusable store.
pub const ADVICE_DAMAGED: &str = "`signalbox store reset`, with the --config of this node, sets the \
    store aside: after it a node of a cluster gets everything \
    anew from the others, and a node by itself begins with nothing or with a backup (see \
    docs/operating/failures.md).";
