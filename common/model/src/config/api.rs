//! The table that names API specifications.

use super::kind::Kind::Text;
use super::table::table;
use std::path::PathBuf;

table! {
    /// API specifications from files.
    "[api]" ApiConfig {
        /// Files in JSON. They are loaded at each start and reload, and replace stored ones of the same id.
        ///
        /// The node does not start if a file is missing or invalid.
        files: Vec<PathBuf> = "",
            Text("the path of a file, a list of at most 64, or \"\"", |path| !path.contains('\0')), Now;
    }
}
