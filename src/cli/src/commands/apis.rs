//! The commands that read API specifications from files.

use crate::commands::{OperatorError, call, report, write_out};
use local::object_files::read_apis;
use model::config::Config;
use model::process::chain;
use procedures::table::UploadApi;
use std::path::PathBuf;
use std::process::ExitCode;
use store::api::Api;

/// `signalbox api check`
pub fn check(files: &[PathBuf]) -> ExitCode {
    for_each(files, |Api { spec, .. }| Ok(format!("{} is valid, with {} routes", spec.id, spec.routes.len())))
}

/// `signalbox api load`
pub fn load(config: &Config, files: &[PathBuf]) -> ExitCode {
    for_each(files, |Api { spec, source }| {
        call(config, UploadApi { text: source.clone() })?;
        Ok(format!("{} is loaded, with {} routes", spec.id, spec.routes.len()))
    })
}

/// Checks all files before it handles the first, and prints a line for each.
fn for_each(files: &[PathBuf], handle: impl Fn(&Api) -> Result<String, OperatorError>) -> ExitCode {
    let apis = read_apis(files).map_err(|error| OperatorError::Refused(chain(&error)));
    report(apis.and_then(|apis| {
        for (path, api) in apis {
            let path = path.display();
            let line = handle(&api).map_err(|error| OperatorError::Refused(format!("{path}: {error}")))?;
            write_out(&format!("{path}: {line}\n"))?;
        }
        Ok(String::new())
    }))
}
