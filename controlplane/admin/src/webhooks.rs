//! Procedures about the webhooks of this node. The bridge has the answers.

use crate::orders::{Given, invalid, unknown, value};
use crate::route::{Passed, Route};
use base::time::rfc_3339;
use local::bridge_socket::{self, Filter, Question};
use model::security::order::{Order, Reply};
use security::refusal::Refusal;
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::Path;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::calls("GET /webhooks", "webhook.list", Passed::Nothing, "List webhooks").answers(
            "{webhooks: [{name: string, realm: string, topic: string, target: string, \
             state: 'sending'|'standby'|'connecting', queued: integer, delivered: integer, failed: integer, \
             dropped: integer}]}",
        ),
        Route::calls(
            "GET /webhooks/{name}/failed",
            "webhook.failed.list",
            Passed::Keywords,
            "List failed events",
        )
        .query("id", "integer", "Only the event with this id")
        .query("since", "string", "Only events from this time on (RFC 3339)")
        .query("until", "string", "Only events up to this time (RFC 3339)")
        .query("status", "integer", "Only events whose last attempt got this status")
        .query("after", "integer", "Only events after this id")
        .query("limit", "integer", "Events per page: 100 by default, at most 1000")
        .answers(
            "{failed: [{id: integer, message_id: string, time: string, topic: string, status: integer|null, \
             error: string, attempts: [{time: string, status: integer|null, answer: string}]}], \
             more: boolean, after: integer|null}",
        ),
        Route::calls(
            "POST /webhooks/{name}/resend",
            "webhook.resend",
            Passed::Keywords,
            "Resend failed events",
        )
        .takes("{id?: integer, after?: integer, since?: string, until?: string, status?: integer}")
        .answers("{queued: integer}"),
    ]
}

pub async fn perform(data_dir: &Path, order: Order) -> Result<Value, Reply> {
    let question = question(order)?;
    match bridge_socket::ask(data_dir, &question).await {
        Ok(reply) => value(reply),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Refusal::unavailable(format!("the bridge does not answer: {error}")).into())
        }
        Err(_) if matches!(question, Question::Webhooks { .. }) => Ok(json!({ "webhooks": [] })),
        Err(_) => Err(Refusal::not_found("this node runs no bridge, so it has no webhooks").into()),
    }
}

fn question(order: Order) -> Result<Question, Reply> {
    let realm = (!order.asker.is_operator).then(|| order.asker.realm.clone());
    let is_resend = match order.procedure.as_str() {
        "webhook.list" => return Given::read(order, 0).map(|_| Question::Webhooks { realm }),
        "webhook.failed.list" => false,
        "webhook.resend" => true,
        other => return Err(unknown(other)),
    };
    let given = Given::read(order, 1)?;
    let (webhook, filter) = (given.text(0, "the name of a webhook")?.to_owned(), filter(&given)?);
    if is_resend {
        return Ok(Question::Resend { realm, webhook, filter });
    }
    let limit = given.named_number("limit")?.unwrap_or(PAGE_DEFAULT).clamp(1, PAGE_MAX) as usize;
    Ok(Question::Failed { realm, webhook, filter, limit })
}

/// Ids are times in microseconds, so all filters but the status come down to one range.
fn filter(given: &Given) -> Result<Filter, Reply> {
    let time_us = |key| {
        let read = |text| {
            let wrong = || invalid(format!("{key} must be a time such as 2026-11-21T14:40:00Z"));
            rfc_3339(text).map(|(ms, _)| ms.max(0).cast_unsigned() * 1_000).ok_or_else(wrong)
        };
        given.named_text(key)?.map(read).transpose()
    };
    let (id, after) = (given.named_number("id")?, given.named_number("after")?);
    let starts = [id, after.map(|id| id.saturating_add(1)), time_us("since")?];
    let ends = [id, time_us("until")?.map(|us| us + 999)];
    Ok(Filter {
        first: starts.into_iter().flatten().max().unwrap_or(0),
        last: ends.into_iter().flatten().min().unwrap_or(u64::MAX),
        status: given.named_number("status")?,
    })
}

const PAGE_DEFAULT: u64 = 100;
const PAGE_MAX: u64 = 1_000;
