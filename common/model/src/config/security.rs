//! The table that names security files.

use super::kind::Kind::Text;
use super::table::table;
use std::path::PathBuf;

table! {
    /// Realms with their users, groups, sources and grants from files.
    "[security]" SecurityConfig {
        /// Files in TOML, or in Bondy's JSON if the name ends in `.json`. They are loaded at each start and
        /// reload, and add to what is stored or overwrite it.
        ///
        /// A file that is missing, empty or wrong stops the start.
        files: Vec<PathBuf> = "",
            Text("the path of a file, a list of at most 64, or \"\"", |path| !path.contains('\0')), Now;
        /// Removes users, groups, sources and grants that the files had at an earlier load and have no
        /// longer. With `false` they stay, and each start and reload names them.
        ///
        /// Objects that no file had stay, unless they belong to a removed user or group.
        remove_missing: bool = false, super::kind::Kind::Boolean, Now;
    }
}
