//! Reads and checks security files. Blocks.

use model::config::Config;
use model::security::file::{from_json, from_toml};
use security::files::{self, Declared};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read the {what} {}", path.display())]
    Read {
        what: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The text names file and place.
    #[error("{0}")]
    Invalid(String),
}

/// The realms of these files, in the order in which they can be loaded.
pub fn read(paths: &[PathBuf], config: &Config) -> Result<Vec<Declared>, FileError> {
    if paths.is_empty() {
        return Ok(Vec::new());
    }
    let mut declared = Vec::new();
    for path in paths {
        let bytes = read_bounded(path, BYTES_MAX).map_err(|source| FileError::Read {
            what: "security file",
            path: path.clone(),
            source,
        })?;
        let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
        let realms = if is_json { from_json(&bytes) } else { from_toml(&bytes) };
        let file = path.display().to_string();
        let realms = realms.map_err(|error| FileError::Invalid(format!("{file}: {error}")))?;
        declared.extend(Declared::all(&file, realms));
    }
    files::check(declared, &config.realms, config.limits.realms_max).map_err(FileError::Invalid)
}

/// Reads regular files only, since opening a pipe may wait for ever.
pub fn read_bounded(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::other(format!("it is longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Longest security file.
pub const BYTES_MAX: usize = 32 << 20;
