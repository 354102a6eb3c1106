//! `signalbox cluster ...`

use crate::commands::{
    self, Admin, OperatorError, Output, call, lines, partitions, send, show_bytes, show_roles, show_seconds,
};
use local::clock::wall_us;
use model::roles::Roles;
use procedures::Procedure;
use procedures::table::{ForgetNode, JoinCluster, LeaveCluster, ListConflicts, ShowCluster};
use procedures::types::{
    Cluster, Conflicts, JoinTarget, Left, Membership, Node, NodeState, Peer, Relays, Sibling,
};
use serde_json::json;
use std::fmt::Write as _;
use std::sync::mpsc;
use std::time::Duration;
use uuid::Uuid;

pub fn members(admin: &Admin) -> Output {
    if admin.json {
        let nodes = send(admin, ShowCluster {}.request())?["nodes"].take();
        return Ok(admin.output(&nodes.as_array().cloned().unwrap_or_default(), String::new));
    }
    call(admin, ShowCluster {}).map(|cluster| show(cluster, show_members))
}

pub fn status(admin: &Admin) -> Output {
    commands::show(admin, ShowCluster {}, |cluster| show(cluster, show_status))
}

pub fn conflicts(admin: &Admin) -> Output {
    commands::show(admin, ListConflicts::default(), |all| show_conflicts(all, wall_us() / 1_000))
}

pub fn join(admin: &Admin, target: String) -> Output {
    commands::show(admin, JoinCluster { target: json!(JoinTarget { target }) }, |joining| {
        let addresses = joining.asked.join(", ");
        format!("asked {addresses}; `signalbox cluster members` shows the node once it has answered\n")
    })
}

pub fn leave(admin: &Admin) -> Output {
    let left = "left the cluster; the node serves by itself and is not ready until it is started again\n";
    let outcome = leave_with_progress(admin)?;
    Ok(admin.output(&outcome, || match outcome {
        Left { kept_sessions: 0, kept_messages: 0, .. } => left.to_owned(),
        Left { kept_sessions: sessions, kept_messages: messages, .. } => format!(
            "{left}not handed over: MQTT sessions {sessions}, messages {messages}. To save them, restart \
             this node and leave again while another node is up and has room\n"
        ),
    }))
}

/// Prints the progress to standard error.
fn leave_with_progress(admin: &Admin) -> Result<Left, OperatorError> {
    let (done, outcome) = mpsc::channel();
    let answers = std::iter::repeat_with(|| call(admin, LeaveCluster {}));
    std::thread::scope(|scope| {
        scope.spawn(move || {
            answers.filter(|it| !matches!(it, Ok(Left { left: false, .. }))).map(|it| done.send(it)).next()
        });
        let mut shown = None;
        loop {
            if let Ok(outcome) = outcome.recv_timeout(PROGRESS_PERIOD) {
                return outcome;
            }
            let before = std::mem::replace(&mut shown, partitions::replicas_left(admin));
            shown.iter().filter(|_| shown != before).for_each(|progress| crate::print_message(progress));
        }
    })
}

const PROGRESS_PERIOD: Duration = Duration::from_millis(500);

pub fn forget(admin: &Admin, node: Uuid) -> Output {
    let lacking = partitions::count_without_majority(admin);
    call(admin, ForgetNode { node: node.to_string() })?;
    let note = "partitions had no majority. Each goes on with what its survivors have, once all its absent \
                voters are forgotten";
    let note = if lacking > 0 { format!("{lacking} {note}\n") } else { String::new() };
    let result = json!({ "forgotten": node.to_string(), "partitions_without_majority": lacking });
    let text = || format!("node {node} forgotten by this node; others may still list it\n{note}");
    Ok(admin.output(&result, text))
}

/// A node that is in no cluster only says so.
fn show(cluster: Cluster, show: fn(Membership, Vec<Node>) -> String) -> String {
    match cluster.membership.filter(|_| cluster.configured) {
        Some(membership) => show(membership, cluster.nodes),
        None => cluster.note.unwrap_or_default() + "\n",
    }
}

fn show_members(cluster: Membership, nodes: Vec<Node>) -> String {
    let head = ["NODE", "ADDRESS", "RELAY", "STATE", "FOR", "VERSION", "RTT", "SYNCED", "ROUTES", "DOMAIN"];
    let mut table = vec![head.into_iter().chain(["ROLES", "TAGS"]).map(str::to_owned).collect()];
    for node in nodes {
        let (own, peer) = (node.id == cluster.local, node.peer.unwrap_or_default());
        let serves =
            if node.state == NodeState::Down && peer.relay_connected { ", serves clients" } else { "" };
        table.push(vec![
            node.id,
            node.address,
            node.relay.unwrap_or_default(),
            format!("{}{}", node.state, if own { " (this)" } else { serves }),
            if own { String::new() } else { show_seconds(peer.state_seconds) },
            node.version,
            peer.rtt_ms.map(|ms| format!("{ms:.1} ms")).unwrap_or_default(),
            peer.synced_seconds.map(show_seconds).unwrap_or_default(),
            node.routes.to_string(),
            node.failure_domain,
            show_roles(&node.roles),
            node.tags.join(","),
        ]);
    }
    format!("{}env {}\n", lines(&table), cluster.env)
}

fn show_status(cluster: Membership, nodes: Vec<Node>) -> String {
    let Membership { objects, claims, exchange, broadcast, .. } = cluster;
    let has_left = nodes.iter().any(|node| node.id == cluster.local && node.state == NodeState::Left);
    let waited = cluster.waiting_seconds.map(show_seconds).unwrap_or_default();
    let joined = match cluster.waiting_for {
        _ if has_left => "no: this node has left the cluster".to_owned(),
        Some(reason) => format!("no: {reason}, for {waited}"),
        None if cluster.without.is_empty() => "yes".to_owned(),
        None => format!("yes, without the state of {}", cluster.without.join(", ")),
    };
    let links = broken_links(nodes.iter().filter(|node| node.id != cluster.local));
    let has_role = |name: &str| {
        let alive = nodes.iter().filter(|node| matches!(node.state, NodeState::Alive | NodeState::Suspect));
        format!("{name} {}", alive.filter(|node| node.roles.iter().any(|role| role == name)).count())
    };
    let roles = Roles::NAMES.map(has_role).join(", ");
    let mut states: Vec<(NodeState, usize)> = vec![];
    for node in nodes {
        match states.iter_mut().find(|(state, _)| *state == node.state) {
            Some((_, count)) => *count += 1,
            None => states.push((node.state, 1)),
        }
    }
    let states: Vec<_> = states.iter().map(|(state, count)| format!("{count} {state}")).collect();
    let splits = match cluster.cuts {
        0 => "none since the start".to_owned(),
        count => {
            format!("{count} healed since the start, {} apart in all", show_seconds(cluster.cut_seconds))
        }
    };
    let exchanges = format!(
        "{} ended, {} broken off, {} found differences, {} records repaired here, {} moved",
        exchange.ended,
        exchange.aborted,
        exchange.divergent,
        exchange.repaired,
        show_bytes(exchange.bytes_in + exchange.bytes_out)
    );
    let relays = match cluster.relays {
        Relays { open, missing: 0 } => format!("{open} open"),
        Relays { open, missing } => format!("{open} open, {missing} missing: the data plane's log says why"),
    };
    let mut out = String::new();
    let mut line = |name: &str, text: String| _ = writeln!(out, "{name:<14} {text}");
    line("env", cluster.env);
    line("node", cluster.local);
    line("joined", joined);
    line("nodes", states.join(", "));
    line("live by role", roles);
    links.into_iter().for_each(|text| line("broken link", text));
    line("clocks", cluster.clocks);
    line("objects", format!("{}, digest {}", objects.records, objects.digest));
    let (own, others) = (claims.routes, claims.remote_routes);
    line("routes", format!("{own} own, {others} of other nodes, digest {}", claims.digest));
    line("cuts", splits);
    line("exchanges", exchanges);
    let (peers, eager) = (broadcast.peers, broadcast.eager);
    line("broadcast", format!("{peers} peers, {eager} of them eager, {} owed", broadcast.missing));
    line("relays", relays);
    out
}

/// The live nodes without a working link to this one.
fn broken_links<'a>(others: impl Iterator<Item = &'a Node>) -> Vec<String> {
    let live = others.filter(|node| matches!(node.state, NodeState::Alive | NodeState::Suspect));
    let text = |node: &Node| match node.peer.as_ref()? {
        Peer { detour_through: Some(helper), .. } => {
            Some(format!("to {}; Raft traffic goes through {helper}", node.id))
        }
        Peer { link_seconds: None, .. } => Some(format!("to {}", node.id)),
        Peer { .. } => None,
    };
    live.filter_map(text).collect()
}

fn show_conflicts(Conflicts { conflicts, total, competing }: Conflicts, now_ms: u64) -> String {
    if conflicts.is_empty() {
        return "no object was written by two nodes that did not know of each other's value\n".to_owned();
    }
    let ago = |stamp_ms| format!("{} ago", show_seconds(now_ms.saturating_sub(stamp_ms) / 1_000));
    let sibling = |it: &Sibling| format!("{} {} ({})", it.node, ago(it.stamp_ms), it.wrote);
    let mut table = vec![["TYPE", "NAME", "FOUND", "WRITTEN BY", "RULE", "USED"].map(str::to_owned).into()];
    for row in conflicts {
        let siblings = row.siblings.iter().map(sibling).collect::<Vec<_>>().join(", ");
        table.push(vec![row.r#type, row.name, ago(row.found_ms), siblings, row.rule, row.used.to_string()]);
    }
    format!("{}{total} since the start, {competing} not settled yet\n", lines(&table))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;
    use serde_json::Value;

    fn read<T: DeserializeOwned>(answer: &Value) -> T {
        T::deserialize(answer).unwrap()
    }

    #[test]
    fn members_line_up_and_say_which_is_this() {
        assert_eq!(show(read(&json!({ "configured": false, "note": "no" })), show_members), "no\n");
        let node = |id: &str, since: Option<u64>, rtt: Option<f64>| {
            json!({
                "id": id, "address": "10.0.0.1:1", "relay": "10.0.0.1:2",
                "state": "alive", "state_seconds": since,
                "version": "1", "rtt_ms": rtt, "synced_seconds": since, "routes": 3, "failure_domain": "",
            })
        };
        let mut nodes = [node("a", None, None), node("b", Some(61), Some(0.25))];
        (nodes[1]["roles"], nodes[1]["tags"]) = (json!([]), json!(["eu"]));
        let cluster = json!({ "configured": true, "env": "e", "local": "a", "nodes": nodes });
        let expected = "\
            NODE  ADDRESS     RELAY       STATE         FOR    VERSION  RTT     SYNCED  ROUTES  DOMAIN  \
            ROLES  TAGS\n\
            a     10.0.0.1:1  10.0.0.1:2  alive (this)         1                        3               all\n\
            b     10.0.0.1:1  10.0.0.1:2  alive         1m 1s  1        0.2 ms  1m 1s   3               \
            seed   eu\n\
            env e\n";
        assert_eq!(show(read(&cluster), show_members), expected);
    }

    #[test]
    fn the_status_tells_whether_the_node_has_joined() {
        let mut cluster = json!({
            "configured": true, "env": "e", "local": "a", "waiting_for": "no link to b", "waiting_seconds": 3,
            "nodes": [{ "state": "alive" }, { "state": "down" }, { "state": "alive" }],
            "clocks": "the clocks of the nodes differ by 60 s",
            "objects": { "records": 7, "digest": "0a" },
            "claims": { "routes": 1, "remote_routes": 2, "digest": "0b" },
            "exchange": { "ended": 4, "aborted": 0, "divergent": 1, "repaired": 5,
                "bytes_in": 1_024, "bytes_out": 1_024 },
            "broadcast": { "peers": 2, "eager": 1, "missing": 0 }, "cuts": 2, "cut_seconds": 70,
            "relays": { "open": 3, "missing": 1 },
        });
        let shown = show(read(&cluster), show_status);
        for part in [
            "joined         no: no link to b, for 3s\n",
            "nodes          2 alive, 1 down\n",
            "live by role   clients 2, storage 2, voter 2, bridge 2\n",
            "cuts           2 healed since the start, 1m 10s apart in all\n",
            "differ by 60 s\n",
            "2.0 KiB moved",
            "relays         3 open, 1 missing: the data plane's log says why\n",
        ] {
            assert!(shown.contains(part), "{shown}");
        }
        cluster["waiting_for"] = Value::Null;
        cluster["without"] = json!(["b"]);
        cluster["relays"]["missing"] = json!(0);
        let shown = show(read(&cluster), show_status);
        assert!(shown.contains("joined         yes, without the state of b\n"), "{shown}");
        assert!(shown.ends_with("relays         3 open\n"), "{shown}");
        cluster["nodes"] = json!([{ "id": "a", "state": "left" }]);
        let shown = show(read(&cluster), show_status);
        assert!(shown.contains("joined         no: this node has left the cluster\n"), "{shown}");
    }

    #[test]
    fn conflicts_are_listed_and_their_absence_is_told() {
        assert!(show_conflicts(read(&json!({ "conflicts": [] })), 0).starts_with("no object"));
        let sibling = |node: &str, wrote: &str| json!({ "node": node, "stamp_ms": 1_000, "wrote": wrote });
        let row = json!({
            "type": "realm", "name": "com.a", "found_ms": 1_000, "rule": "fields", "used": "value",
            "siblings": [sibling("a", "value"), sibling("b", "deletion")],
        });
        let answer = json!({ "conflicts": [row], "total": 3, "competing": 0 });
        let expected = "TYPE   NAME   FOUND      WRITTEN BY                                   RULE    USED\n\
            realm  com.a  1m 1s ago  a 1m 1s ago (value), b 1m 1s ago (deletion)  fields  value\n\
            3 since the start, 0 not settled yet\n";
        assert_eq!(show_conflicts(read(&answer), 62_000), expected);
    }
}
