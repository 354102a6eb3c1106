//! Where the partitions are: in a folder of the store, and in a table of a backup.

use crate::db::table_file::Names;

/// In the store's folder.
pub const FOLDER: &str = "partitions";
pub const NAMES: Names = Names { file: FOLDER, table: "partitions", subject: "log of the partitions" };
