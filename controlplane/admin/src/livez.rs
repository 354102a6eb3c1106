//! `/livez`: a line for each check of the control plane's health; 503 if one fails.

use crate::answer::Failure;
use crate::node::Node;
use crate::reply::Stopping;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use consensus::{Role, Status};
use std::time::Duration;

/// The reason of a failure.
type Check = Result<(), String>;

pub async fn livez(node: &Node) -> Result<Response, Failure> {
    let report = node.coordination.report().await.ok_or(Stopping)?;
    let health_score = match &node.membership {
        Some(membership) => Some(membership.view().await.ok_or(Stopping)?.health_score),
        None => None,
    };
    let status = report.status.as_ref();
    let checks = [
        ("cluster.gossip", health_score.map(|score| gossip(score, node.facts.started.elapsed()))),
        ("raft.last_contact", status.map(last_contact)),
        ("raft.disk", status.map(|status| disk(status, report.disk.error.as_deref()))),
    ];
    let line = |(name, check): &(&str, Option<Check>)| match check {
        None => format!("{name} off\n"),
        Some(Ok(())) => format!("{name} ok\n"),
        Some(Err(reason)) => format!("{name} failed: {reason}\n"),
    };
    let fails = checks.iter().any(|(_, check)| matches!(check, Some(Err(_))));
    let status = if fails { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    Ok((status, checks.iter().map(line).collect::<String>()).into_response())
}

fn gossip(health_score: u32, uptime: Duration) -> Check {
    if health_score > HEALTH_SCORE_MAX && uptime > BOOT_GRACE {
        return Err(format!("the health score is {health_score}: this node is slow or hears no other"));
    }
    Ok(())
}

fn last_contact(status: &Status) -> Check {
    let silence_max = match status.role {
        Role::Voter => VOTER_SILENCE_MAX,
        Role::Standby => STANDBY_SILENCE_MAX,
        Role::Leader | Role::Client => return Ok(()),
    };
    match status.last_contact {
        Some(silence) if silence > silence_max => Err(format!("no leader for {} s", silence.as_secs())),
        _ => Ok(()),
    }
}

fn disk(status: &Status, error: Option<&str>) -> Check {
    match error {
        Some(error) => Err(error.to_owned()),
        None if status.is_disk_failing => Err("a write of the log does not end".to_owned()),
        None => Ok(()),
    }
}

const HEALTH_SCORE_MAX: u32 = 4;
const BOOT_GRACE: Duration = Duration::from_secs(60);
const VOTER_SILENCE_MAX: Duration = Duration::from_secs(30);
const STANDBY_SILENCE_MAX: Duration = Duration::from_secs(300);
