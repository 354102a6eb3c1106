//! `/consensus`: the core as this node sees it; transfer, remove and recover.

use crate::answer::{Answer, fail, stopping};
use crate::reply::invalid;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use base::ids::NodeId;
use consensus::{MemberStatus, Operation, Role, Status};
use drivers::io::coordination::{CoordinationHandle, PROTOCOL_MIN, Report};
use local::clock::wall_us;
use model::security::order::Reply;
use security::refusal::Refusal;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use uuid::Uuid;

pub async fn show(State(coordination): State<CoordinationHandle>) -> Answer {
    Ok(Json(render(&coordination.report().await.ok_or_else(stopping)?)))
}

pub async fn transfer(raft_group: &CoordinationHandle, node: Option<&str>) -> Result<Value, Reply> {
    operate(raft_group, Operation::Transfer(node.map(node_id).transpose()?)).await
}

pub async fn remove(raft_group: &CoordinationHandle, node: &str) -> Result<Value, Reply> {
    operate(raft_group, Operation::Remove(node_id(node)?)).await
}

pub async fn recover(raft_group: &CoordinationHandle, accepts_loss: bool) -> Result<Value, Reply> {
    if !accepts_loss {
        return Err(invalid("writes that only the lost nodes had will be gone: set accept_data_loss"));
    }
    operate(raft_group, Operation::Recover { wall_ms: wall_us() / 1_000 }).await
}

fn node_id(text: &str) -> Result<NodeId, Reply> {
    Uuid::parse_str(text).map(|id| NodeId(id.into_bytes())).map_err(|_| invalid("a node id is a UUID"))
}

async fn operate(coordination: &CoordinationHandle, operation: Operation) -> Result<Value, Reply> {
    let stopping = || Refusal::unavailable("the control plane is stopping");
    if coordination.report().await.ok_or_else(stopping)?.status.is_none() {
        return Err(invalid(OFF));
    }
    match coordination.operate(operation).await.ok_or_else(stopping)? {
        Reply::Done { .. } => Ok(render(&coordination.report().await.ok_or_else(stopping)?)),
        refusal => Err(refusal),
    }
}

/// Takes this node out of the core before it leaves the cluster. Fails if the core cannot spare its vote.
pub(super) async fn give_up_membership(coordination: &CoordinationHandle) -> Result<(), Response> {
    let (until, mut refusal) = (Instant::now() + MEMBER_WAIT_MAX, String::new());
    loop {
        let Report { node, status, .. } = coordination.report().await.ok_or_else(stopping)?;
        let members = status.map(|status| status.members).unwrap_or_default();
        let Some(raft_member) = members.iter().find(|member| member.node == node) else { return Ok(()) };
        if Instant::now() >= until {
            let text = format!(
                "this node votes in the consensus core and cannot give up its seat: {refusal}. Bring missing \
                 voters back or add one, then leave again. To restart the node, stop it without leaving"
            );
            // The leader drops a silent standby by itself.
            return if raft_member.is_voter { Err(fail(StatusCode::CONFLICT, text)) } else { Ok(()) };
        }
        match coordination.operate(Operation::Remove(node)).await.ok_or_else(stopping)? {
            Reply::Done { .. } => return Ok(()),
            Reply::Failed { text, .. } => refusal = text,
        }
        tokio::time::sleep(MEMBER_RETRY).await;
    }
}

/// Adds role, term and lag to `/cluster` and to its nodes.
pub fn describe_cluster(cluster: &mut Value, report: &Report) {
    cluster["consensus"] = render(report);
    let Some(status) = &report.status else { return };
    for row in cluster["nodes"].as_array_mut().into_iter().flatten() {
        let member = status.members.iter().find(|member| row["id"] == member.node.to_string());
        let outside = if row["protocol"][1].as_u64() < Some(PROTOCOL_MIN.into()) {
            "off"
        } else {
            Role::Client.as_str()
        };
        row["consensus_role"] = json!(member.map_or(outside, |member| role(status, member).as_str()));
        row["consensus_lag"] = json!(member.and_then(|member| lag(report.node, status, member)));
    }
}

fn render(report: &Report) -> Value {
    let node = report.node.to_string();
    let Some(status) = &report.status else { return json!({ "node": node, "role": "off", "note": OFF }) };
    let member = |member: &MemberStatus| {
        json!({
            "node": member.node.to_string(),
            "role": role(status, member).as_str(),
            "linked": member.is_linked,
            "lag": lag(report.node, status, member),
        })
    };
    json!({
        "node": node,
        "role": status.role.as_str(),
        "core": status.raft_group,
        "leader": status.leader.map(|leader| leader.to_string()),
        "term": status.term,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "last_index": status.last_index,
        "snapshot_index": status.snapshot_index,
        "snapshot_bytes": status.snapshot_bytes,
        "lag": status.lag,
        "last_contact_ms": status.last_contact.map(|time| time.as_millis() as u64),
        "voters": status.members.iter().filter(|member| member.is_voter).count(),
        "members": status.members.iter().map(member).collect::<Vec<_>>(),
        "problem": status.problem,
        "disk_error": report.disk.error,
    })
}

fn role(status: &Status, member: &MemberStatus) -> Role {
    match member.is_voter {
        _ if status.leader == Some(member.node) => Role::Leader,
        true => Role::Voter,
        false => Role::Standby,
    }
}

/// Only the leader knows the lag of others.
fn lag(own: NodeId, status: &Status, member: &MemberStatus) -> Option<u64> {
    member.lag.or((member.node == own).then_some(status.lag))
}

/// Long enough for an election, after which the new leader must hear the voters.
const MEMBER_WAIT_MAX: Duration = Duration::from_secs(6);
const MEMBER_RETRY: Duration = Duration::from_millis(250);
const OFF: &str = "there is no consensus core; consensus.bootstrap_expect asks for one";
