//! The executables that Cargo built with the running test or benchmark.
//!
//! Cargo names them at compile time only to the targets of their own package, and this is a library.

use std::path::PathBuf;

pub fn signalbox() -> PathBuf {
    profile().join("signalbox")
}

pub fn loadgen() -> PathBuf {
    profile().join("loadgen")
}

/// Cargo's target folder.
pub fn target() -> PathBuf {
    profile().parent().expect("a profile's folder has a parent").to_owned()
}

/// The nearest folder above the running program that has the router, such as `target/debug`.
fn profile() -> PathBuf {
    let program = std::env::current_exe().expect("the path of this program");
    let found = program.ancestors().find(|folder| folder.join("signalbox").is_file());
    found.unwrap_or_else(|| panic!("no executable `signalbox` in a folder above {program:?}")).to_owned()
}
