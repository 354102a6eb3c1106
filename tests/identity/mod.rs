//! Where the users of real nodes come from.

mod files;
mod issuers;
mod sso;

use serde_json::{Value, json};
use testkit::{Client, Node, Wire, http};

/// Runs a command of the operator, and returns what it prints.
fn run(node: &Node, arguments: &[&str]) -> Result<String, String> {
    let output = node.command(arguments).output().expect("the command runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Calls a procedure as the operator; it must succeed.
fn call(node: &Node, procedure: &str, args: Value) -> Value {
    let body = json!({ "procedure": format!("signalbox.{procedure}"), "args": args }).to_string();
    let answer =
        http::request_as(node.admin().unwrap(), &node.operator_token(), "POST", "/call", &body).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.body);
    serde_json::from_str(&answer.body).unwrap()
}

/// Logs in as `ann`. Returns the client and the details of WELCOME.
fn login(node: &Node, realm: &str, method: &str, secret: &str) -> Option<(Client, Value)> {
    let mut client = Client::connect(node, Wire::PLAIN);
    let roles = json!({ "caller": {}, "callee": {} });
    client.send(&json!([1, realm, { "roles": roles, "authid": "ann", "authmethods": [method] }]));
    (client.recv()[0] == 4).then(|| client.send(&json!([5, secret, {}])))?;
    let mut answer = client.recv();
    (answer[0] == 2).then(|| (client, answer[2].take()))
}
