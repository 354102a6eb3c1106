//! Printing that does not panic on a closed pipe or a full disk.

use crate::Failure;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};

/// Prints to standard output. Ignores a closed pipe, so the exit status still gives the verdict.
pub fn line(text: impl Display) -> Result<(), Failure> {
    match writeln!(io::stdout(), "{text}") {
        Err(source) if source.kind() != ErrorKind::BrokenPipe => {
            Err(Failure::Write { path: "standard output".into(), source })
        }
        _ => Ok(()),
    }
}

/// Best effort: prints to standard error.
pub fn note(text: impl Display) {
    let _ = writeln!(io::stderr(), "{text}");
}
