//! Procedures about the webhooks of this node. The bridge has the answers.

use crate::reply::{invalid, value};
use base::time::rfc_3339;
use local::bridge_socket::{self, Filter, Question};
use model::security::order::{Asker, Reply};
use procedures::table::{FailedEvents, WebhookFailed, WebhookResend};
use procedures::types::{FailedPage, Queued, Raw, Webhooks};
use security::refusal::Refusal;
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::Path;

pub async fn list(data_dir: &Path, asker: &Asker) -> Result<Raw<Webhooks>, Reply> {
    ask(data_dir, Question::Webhooks { realm: realm(asker) }).await.map(Raw::from)
}

pub async fn failed(data_dir: &Path, asker: &Asker, it: WebhookFailed) -> Result<Raw<FailedPage>, Reply> {
    let (filter, limit) = (filter(it.events)?, it.limit.unwrap_or(PAGE_DEFAULT).clamp(1, PAGE_MAX) as usize);
    let question = Question::Failed { realm: realm(asker), webhook: it.name, filter, limit };
    ask(data_dir, question).await.map(Raw::from)
}

pub async fn resend(data_dir: &Path, asker: &Asker, it: WebhookResend) -> Result<Raw<Queued>, Reply> {
    let question = Question::Resend { realm: realm(asker), webhook: it.name, filter: filter(it.events)? };
    ask(data_dir, question).await.map(Raw::from)
}

/// None: all realms.
fn realm(asker: &Asker) -> Option<String> {
    (!asker.is_operator).then(|| asker.realm.clone())
}

async fn ask(data_dir: &Path, question: Question) -> Result<Value, Reply> {
    match bridge_socket::ask(data_dir, &question).await {
        Ok(reply) => value(reply),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Refusal::unavailable(format!("the bridge does not answer: {error}")).into())
        }
        Err(_) if matches!(question, Question::Webhooks { .. }) => Ok(json!({ "webhooks": [] })),
        Err(_) => Err(Refusal::not_found("this node runs no bridge, so it has no webhooks").into()),
    }
}

/// Ids are times in microseconds, so all filters but the status come down to one range.
fn filter(FailedEvents { id, since, until, status, after }: FailedEvents) -> Result<Filter, Reply> {
    let time_us = |key, text: Option<String>| {
        let read = |text: &str| {
            let wrong = || invalid(format!("{key} must be a time such as 2026-11-21T14:40:00Z"));
            rfc_3339(text).map(|(ms, _)| ms.max(0).cast_unsigned() * 1_000).ok_or_else(wrong)
        };
        text.as_deref().map(read).transpose()
    };
    let starts = [id, after.map(|id| id.saturating_add(1)), time_us("since", since)?];
    let ends = [id, time_us("until", until)?.map(|us| us + 999)];
    Ok(Filter {
        first: starts.into_iter().flatten().max().unwrap_or(0),
        last: ends.into_iter().flatten().min().unwrap_or(u64::MAX),
        status,
    })
}

const PAGE_DEFAULT: u64 = 100;
const PAGE_MAX: u64 = 1_000;
