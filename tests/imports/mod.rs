//! `signalbox import`, and the settings for applications of Crossbar.io.

mod authenticators;
mod crossbar;
mod mosquitto;

use serde_json::{Value, json};
use testkit::{Client, Node};

fn sample(name: &str) -> String {
    format!("{}/tests/imports/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// The report of an import, or its error.
fn import(node: &Node, arguments: &[&str]) -> Result<Value, String> {
    let mut command = node.command(&[&["import"], arguments, &["--json"]].concat());
    let output = command.env("BACKEND_TICKET", "secret of backend").output().unwrap();
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

/// The places of what an import has left out, without the folder of the file.
fn skipped(report: &Value) -> Vec<String> {
    let places = report["skipped"].as_array().unwrap().iter().map(|note| note["place"].as_str().unwrap());
    places.map(|place| place.replace(&sample(""), "")).collect()
}

/// Sends HELLO with all roles, and returns the answer.
fn hello(client: &mut Client, realm: &str, mut details: Value) -> Value {
    details["roles"] = json!({"publisher": {}, "subscriber": {}, "caller": {}, "callee": {}});
    client.send(&json!([1, realm, details]));
    client.recv()
}
