//! The commands that read API specifications from files.

use crate::commands::{Admin, OperatorError, Output, output, refused, send, write_out};
use local::object_files::read_apis;
use procedures::Procedure;
use procedures::table::UploadApi;
use serde_json::json;
use std::path::PathBuf;
use store::api::Api;

/// `signalbox api check`
pub fn check(files: &[PathBuf], json: bool) -> Output {
    for_each(files, json, "valid", |_| Ok(()))
}

/// `signalbox api load`
pub fn load(admin: &Admin, files: &[PathBuf]) -> Output {
    for_each(files, admin.json, "loaded", |api| {
        send(admin, UploadApi { text: api.source.clone() }.request()).map(drop)
    })
}

/// Checks all files before it handles the first, and prints a line for each.
fn for_each(
    files: &[PathBuf],
    json: bool,
    done: &str,
    handle: impl Fn(&Api) -> Result<(), OperatorError>,
) -> Output {
    let mut rows = Vec::new();
    for (path, api) in read_apis(files).map_err(refused)? {
        let path = path.display();
        handle(&api).map_err(|error| OperatorError::Refused(format!("{path}: {error}")))?;
        let (id, routes) = (api.spec.id.to_string(), api.spec.routes.len());
        if !json {
            write_out(&format!("{path}: {id} is {done}, with {routes} routes\n"))?;
        }
        rows.push(json!({ "file": path.to_string(), "id": id, "routes": routes }));
    }
    Ok(output(json, &rows, String::new))
}
