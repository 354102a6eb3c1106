//! The table that names security files.

use super::kind::Kind::Text;
use super::table::table;
use std::path::PathBuf;

table! {
    /// Security files, which define realms with their users, groups, sources and grants.
    "[security]" SecurityConfig {
        /// Files in TOML, or in Bondy's JSON if the name ends in `.json`. They are loaded at each start and
        /// reload, and add to what is stored or overwrite it.
        ///
        /// The node does not start if a file is missing, empty or invalid.
        files: Vec<PathBuf> = "",
            Text("the path of a file, a list of at most 64, or \"\"", |path| !path.contains('\0')), Now;
        /// Remove the users, groups, sources and grants that have been taken out of the files since an
        /// earlier load. With `false` they stay, and each start and reload lists them.
        ///
        /// Objects that never came from a file stay, unless they belong to a removed user or group.
        remove_missing: bool = false, super::kind::Kind::Boolean, Now;
    }
}
