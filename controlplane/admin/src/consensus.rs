//! `/consensus`: the core as this node sees it; transfer, remove and recover.

use crate::answer::{Failure, fail};
use crate::reply::{Stopping, invalid};
use axum::http::StatusCode;
use base::ids::NodeId;
use consensus::{MemberStatus, Operation, Role};
use drivers::io::coordination::{CoordinationHandle, Report};
use local::clock::wall_us;
use model::security::order::Reply;
use procedures::table::ConsensusRecover;
use procedures::types::{Cluster, Consensus, ConsensusRole, NodeRole, RaftGroup, RaftMember};
use std::time::{Duration, Instant};
use uuid::Uuid;

pub async fn show(coordination: &CoordinationHandle) -> Result<Consensus, Stopping> {
    coordination.report().await.map(render).ok_or(Stopping)
}

pub async fn transfer(raft_group: &CoordinationHandle, node: Option<String>) -> Result<Consensus, Reply> {
    operate(raft_group, Operation::Transfer(node.map(node_id).transpose()?)).await
}

pub async fn remove(raft_group: &CoordinationHandle, node: String) -> Result<Consensus, Reply> {
    operate(raft_group, Operation::Remove(node_id(node)?)).await
}

pub async fn recover(raft_group: &CoordinationHandle, it: ConsensusRecover) -> Result<Consensus, Reply> {
    if it.accept_data_loss != Some(true) {
        return Err(invalid("writes that only the lost nodes had will be gone: set accept_data_loss"));
    }
    operate(raft_group, Operation::Recover { wall_ms: wall_us() / 1_000 }).await
}

pub(super) fn node_id(text: String) -> Result<NodeId, Reply> {
    Uuid::parse_str(&text).map(|id| NodeId(id.into_bytes())).map_err(|_| invalid("a node id is a UUID"))
}

async fn operate(coordination: &CoordinationHandle, operation: Operation) -> Result<Consensus, Reply> {
    if coordination.report().await.ok_or(Stopping)?.status.is_none() {
        return Err(invalid(OFF));
    }
    match coordination.operate(operation).await.ok_or(Stopping)? {
        Reply::Done { .. } => Ok(show(coordination).await?),
        refusal => Err(refusal),
    }
}

/// Takes this node out of the core before it leaves the cluster. Fails if the core cannot spare its vote.
pub(super) async fn give_up_membership(coordination: &CoordinationHandle) -> Result<(), Failure> {
    let (until, mut refusal) = (Instant::now() + MEMBER_WAIT_MAX, String::new());
    loop {
        let Report { node, status, .. } = coordination.report().await.ok_or(Stopping)?;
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
        match coordination.operate(Operation::Remove(node)).await.ok_or(Stopping)? {
            Reply::Done { .. } => return Ok(()),
            Reply::Failed { text, .. } => refusal = text,
        }
        tokio::time::sleep(MEMBER_RETRY).await;
    }
}

/// Adds role, term and lag to `/cluster` and to its nodes.
pub fn describe_cluster(cluster: &mut Cluster, report: Report) {
    cluster.consensus = render(report);
    let Some(raft_group) = &cluster.consensus.raft_group else { return };
    for row in &mut cluster.nodes {
        let (consensus_role, consensus_lag) = match raft_group.members.iter().find(|it| it.node == row.id) {
            Some(member) => (member.role, member.lag),
            None => (ConsensusRole::Client, None),
        };
        row.consensus = Some(NodeRole { consensus_role, consensus_lag });
    }
}

fn render(report: Report) -> Consensus {
    let node = report.node.to_string();
    let Some(status) = report.status else {
        return Consensus { node, role: ConsensusRole::Off, note: Some(OFF), raft_group: None };
    };
    let member = |member: &MemberStatus| RaftMember {
        node: member.node.to_string(),
        role: match member.is_voter {
            _ if status.leader == Some(member.node) => ConsensusRole::Leader,
            true => ConsensusRole::Voter,
            false => ConsensusRole::Standby,
        },
        linked: member.is_linked,
        // Only the leader knows the lag of others.
        lag: member.lag.or((member.node == report.node).then_some(status.lag)),
    };
    let raft_group = RaftGroup {
        core: status.raft_group,
        leader: status.leader.map(|leader| leader.to_string()),
        term: status.term,
        commit_index: status.commit_index,
        applied_index: status.applied_index,
        last_index: status.last_index,
        snapshot_index: status.snapshot_index,
        snapshot_bytes: status.snapshot_bytes,
        lag: status.lag,
        last_contact_ms: status.last_contact.map(|time| time.as_millis() as u64),
        voters: status.members.iter().filter(|member| member.is_voter).count(),
        members: status.members.iter().map(member).collect(),
        problem: status.problem,
        disk_error: report.disk.error,
    };
    let role = match status.role {
        Role::Leader => ConsensusRole::Leader,
        Role::Voter => ConsensusRole::Voter,
        Role::Standby => ConsensusRole::Standby,
        Role::Client => ConsensusRole::Client,
    };
    Consensus { node, role, note: None, raft_group: Some(raft_group) }
}

/// Long enough for an election, after which the new leader must hear the voters.
const MEMBER_WAIT_MAX: Duration = Duration::from_secs(6);
const MEMBER_RETRY: Duration = Duration::from_millis(250);
const OFF: &str = "there is no consensus core; consensus.bootstrap_expect asks for one";
