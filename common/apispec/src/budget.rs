//! The bound on the work of one load or one evaluation, counted in bytes copied or scanned.

use super::error::EvalError;
use codec::wamp::OwnedValue;
use std::borrow::Cow;
use std::cell::Cell;

pub(super) struct Budget(Cell<usize>);

impl Budget {
    pub fn new() -> Self {
        Self(Cell::new(WORK_BYTES_MAX))
    }

    pub fn spend(&self, bytes: usize) -> Result<(), EvalError> {
        let left = self.0.get().checked_sub(bytes).ok_or_else(|| EvalError {
            status: 413,
            message: format!("the expressions expand to more than {} MiB", WORK_BYTES_MAX >> 20),
        })?;
        self.0.set(left);
        Ok(())
    }

    /// Copies a borrowed value, after paying for it.
    pub fn own(&self, value: Cow<'_, OwnedValue>) -> Result<OwnedValue, EvalError> {
        if let Cow::Borrowed(value) = value {
            self.spend(weight(value))?;
        }
        Ok(value.into_owned())
    }
}

/// The memory that a value occupies.
pub(super) fn weight(value: &OwnedValue) -> usize {
    let inner = match value {
        OwnedValue::Str(text) => text.len(),
        OwnedValue::Bin(bytes) => bytes.len(),
        OwnedValue::List(items) => items.iter().map(weight).sum(),
        OwnedValue::Dict(entries) => {
            entries.iter().map(|(key, value)| size_of::<String>() + key.len() + weight(value)).sum()
        }
        _ => 0,
    };
    size_of::<OwnedValue>() + inner
}

const WORK_BYTES_MAX: usize = 64 << 20;
