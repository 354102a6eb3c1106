//! The bridge. All its requests go to servers that these tests run on loopback.

mod forward;
mod process;
mod reach;
mod server;
mod services;
mod spans;
mod tracing;
mod webhooks;

use serde_json::{Value, json};
use testkit::{Client, Node, Setup, Wire, eventually};

const BAD_GATEWAY: &str = "signalbox.error.bad_gateway";

/// A service with the procedures `NAME.get` and `NAME.post`, whose keyword `path` is the path.
fn service(name: &str, url: &str, keys: &str) -> String {
    let procedure = |method| {
        format!("[[service.procedure]]\nuri = '{name}.{method}'\nmethod = '{method}'\npath = '/{{path}}'\n")
    };
    format!("[[service]]\nname = '{name}'\nurl = '{url}'\n{keys}\n{}{}", procedure("get"), procedure("post"))
}

fn start(tables: &str) -> (Node, Client) {
    let node = Node::with(Setup::tables(tables));
    let client = Client::join(&node, Wire::PLAIN);
    (node, client)
}

/// RESULT or ERROR, once the bridge has registered the procedure.
fn call(client: &mut Client, procedure: &str, kwargs: Value) -> Value {
    eventually("the bridge registers", || {
        let reply = client.ask(json!([48, 0, {}, procedure, [], kwargs]));
        (reply[4] != "wamp.error.no_such_procedure").then_some(reply)
    })
}

fn fetch(client: &mut Client, procedure: &str, path: &str) -> Value {
    call(client, procedure, json!({ "path": path }))
}

#[track_caller]
fn assert_refused(reply: &Value, words: &str) {
    assert!(reply[4] == BAD_GATEWAY && reply[5].to_string().contains(words), "{reply}");
}

#[track_caller]
fn run(node: &Node, arguments: &[&str]) -> String {
    let output = node.command(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn edit(node: &Node, change: impl FnOnce(String) -> String) {
    let text = std::fs::read_to_string(node.config_path()).unwrap();
    std::fs::write(node.config_path(), change(text)).unwrap();
}

fn reload(node: &Node, change: impl FnOnce(String) -> String) {
    edit(node, change);
    run(node, &["reload"]);
}

fn bridge_pid(node: &Node) -> Option<i32> {
    let lock = node.data_dir().join(store::lock::BRIDGE_LOCK);
    let pid = std::fs::read_to_string(lock).ok()?.trim().parse().ok()?;
    std::fs::exists(format!("/proc/{pid}")).unwrap().then_some(pid)
}

fn signal_bridge(node: &Node, signal: rustix::process::Signal) {
    let pid = bridge_pid(node).expect("a bridge");
    rustix::process::kill_process(rustix::process::Pid::from_raw(pid).unwrap(), signal).unwrap();
    eventually("the bridge ends", || (bridge_pid(node) != Some(pid)).then_some(()));
}
