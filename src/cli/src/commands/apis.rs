//! The commands that read API specifications from files.

use crate::commands::{OperatorError, Output, refused, send, write_out};
use local::object_files::read_apis;
use model::config::Config;
use procedures::Procedure;
use procedures::table::UploadApi;
use std::path::PathBuf;
use store::api::Api;

/// `signalbox api check`
pub fn check(files: &[PathBuf]) -> Output {
    for_each(files, |Api { spec, .. }| Ok(format!("{} is valid, with {} routes", spec.id, spec.routes.len())))
}

/// `signalbox api load`
pub fn load(config: &Config, files: &[PathBuf]) -> Output {
    for_each(files, |Api { spec, source }| {
        send(config, UploadApi { text: source.clone() }.request())?;
        Ok(format!("{} is loaded, with {} routes", spec.id, spec.routes.len()))
    })
}

/// Checks all files before it handles the first, and prints a line for each.
fn for_each(files: &[PathBuf], handle: impl Fn(&Api) -> Output) -> Output {
    for (path, api) in read_apis(files).map_err(refused)? {
        let path = path.display();
        let line = handle(&api).map_err(|error| OperatorError::Refused(format!("{path}: {error}")))?;
        write_out(&format!("{path}: {line}\n"))?;
    }
    Ok(String::new())
}
