//! `signalbox consensus status`

use crate::commands::orders::cell;
use crate::commands::{Admin, Output, lines, send, table};
use procedures::Procedure;
use procedures::table::ShowCluster;
use serde_json::Value;

pub fn status(admin: &Admin) -> Output {
    let mut cluster = send(admin, ShowCluster {}.request())?;
    let core = cluster["consensus"].take();
    Ok(if admin.json { format!("{core:#}\n") } else { show(core, &cluster["nodes"]) })
}

fn show(mut core: Value, nodes: &Value) -> String {
    if core.is_null() {
        return "the running node is of a release without a consensus core\n".to_owned();
    }
    let known = FIELDS.iter().filter(|key| !core[key].is_null() || **key == "leader");
    let text = lines(&known.map(|key| vec![key.replace('_', " "), cell(&core[key])]).collect::<Vec<_>>());
    let Some(members) = core["members"].as_array_mut().filter(|members| !members.is_empty()) else {
        return text;
    };
    for member in members {
        let node = nodes.as_array().into_iter().flatten().find(|node| node["id"] == member["node"]);
        member["address"] = node.map(|node| node["address"].clone()).unwrap_or_default();
    }
    format!("{text}\n{}", table(COLUMNS, &core["members"]))
}

const FIELDS: &[&str] = &[
    "node",
    "role",
    "core",
    "leader",
    "term",
    "last_index",
    "commit_index",
    "lag",
    "note",
    "problem",
    "disk_error",
];
const COLUMNS: &[(&str, &str)] =
    &[("MEMBER", "node"), ("ADDRESS", "address"), ("ROLE", "role"), ("LINKED", "linked"), ("LAG", "lag")];
