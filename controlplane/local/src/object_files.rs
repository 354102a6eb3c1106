//! Reads and checks the files with objects that a configuration names. Blocks.

use crate::security_files::{self, FileError, read_bounded};
use apispec::SPEC_BYTES_MAX;
use base::text;
use model::config::Config;
use security::files::Declared;
use std::path::PathBuf;
use store::api::Api;

pub use procedures::types::Leftovers;

pub struct ObjectFiles {
    pub realms: Vec<Declared>,
    pub apis: Vec<(PathBuf, Api)>,
    /// `security.remove_missing`
    pub removes_missing: bool,
}

impl ObjectFiles {
    pub fn read(config: &Config) -> Result<Self, FileError> {
        let realms = security_files::read(&config.security.files, config)?;
        Ok(Self {
            realms,
            apis: read_apis(&config.api.files)?,
            removes_missing: config.security.remove_missing,
        })
    }

    pub fn is_empty(&self) -> bool {
        self.realms.is_empty() && self.apis.is_empty()
    }
}

/// API specifications that can be served together.
pub fn read_apis(paths: &[PathBuf]) -> Result<Vec<(PathBuf, Api)>, FileError> {
    let mut apis: Vec<(PathBuf, Api)> = Vec::new();
    for path in paths {
        let invalid = |error: String| FileError::Invalid(format!("{}: {error}", path.display()));
        let unread = |source| FileError::Read { what: "API specification", path: path.clone(), source };
        let bytes = read_bounded(path, SPEC_BYTES_MAX).map_err(unread)?;
        let source = text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;
        let api = Api::parse(source.into_owned()).map_err(|error| invalid(error.to_string()))?;
        for (earlier, other) in &apis {
            if other.spec.id == api.spec.id {
                return Err(invalid(format!("{} has the id {:?} too", earlier.display(), api.spec.id)));
            }
            if let Some(clash) = api.spec.clash(&other.spec) {
                return Err(invalid(clash.to_string()));
            }
        }
        apis.push((path.clone(), api));
    }
    Ok(apis)
}
