//! Public tools for OpenAPI documents. `tests/interop/run.sh install` installs them.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

/// Checks a document with two independent validators, one in Python and one in JavaScript.
pub fn validate(document: &str) {
    let folder = folder_with(document);
    for validator in ["venv/bin/openapi-spec-validator", "js/node_modules/.bin/validate-api"] {
        if let Some(validator) = installed(validator) {
            run(Command::new(validator).arg("openapi.json").current_dir(&folder));
        }
    }
}

/// Generates the Python package `client` from a document, and runs a script that uses it.
pub fn with_generated_client(document: &str, script: &str, arguments: &[&str]) {
    let Some(generator) = installed("venv/bin/openapi-python-client") else { return };
    let folder = folder_with(document);
    std::fs::write(folder.path().join("config.json"), r#"{"post_hooks": []}"#).unwrap();
    let generate = "generate --path openapi.json --config config.json --meta none --output-path client";
    run(Command::new(&generator).args(generate.split(' ')).current_dir(&folder));
    run(Command::new(generator.with_file_name("python"))
        .args(["-c", script])
        .args(arguments)
        .current_dir(&folder));
}

/// A path, absolute or below target/interop. Reports the skip when it is missing.
pub fn installed(tool: &str) -> Option<PathBuf> {
    let path = super::built::target().join("interop").join(tool);
    if !path.exists() {
        let _ = writeln!(std::io::stderr(), "skipped {tool}: it is not installed");
        return None;
    }
    Some(path)
}

/// Runs a command that must succeed.
pub fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{:?}: {}", command.get_program(), String::from_utf8_lossy(&text));
}

fn folder_with(document: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("openapi.json"), document).unwrap();
    folder
}
