//! `signalbox webhook`

use crate::commands::{Show, Wanted};
use clap::{Args, Subcommand};
use procedures::Procedure;
use procedures::table::{FailedEvents, WebhookFailed, WebhookList, WebhookResend};

#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// List the webhooks of this node with their counters
    List,
    /// List the events that this node could not deliver, oldest first; --json shows each attempt
    Failed {
        #[command(flatten)]
        selection: Selection,
    },
    /// Send failed events again; without a filter, all of them
    Resend(Selection),
}

#[derive(Debug, Args)]
pub struct Selection {
    /// The name of the webhook
    name: String,
    /// Only the event with this id
    #[arg(long)]
    id: Option<u64>,
    /// Only events after this id
    #[arg(long, value_name = "ID")]
    after: Option<u64>,
    /// Only events from this time on, such as 2026-11-21T14:40:00Z
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only events up to this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only events whose last attempt got this HTTP status
    #[arg(long)]
    status: Option<u16>,
}

impl WebhookCommand {
    pub fn order(self) -> Wanted {
        let (request, show) = match self {
            Self::List => (WebhookList {}.request(), Show::Page(WEBHOOKS)),
            Self::Failed { selection } => {
                let WebhookResend { name, events } = selection.into();
                (WebhookFailed { name, events, limit: None }.request(), Show::Page(FAILED))
            }
            Self::Resend(selection) => (WebhookResend::from(selection).request(), Show::Fields),
        };
        Wanted { request, show }
    }
}

impl From<Selection> for WebhookResend {
    fn from(Selection { name, id, after, since, until, status }: Selection) -> Self {
        Self { name, events: FailedEvents { id, after, since, until, status: status.map(u64::from) } }
    }
}

const WEBHOOKS: &[(&str, &str)] = &[
    ("NAME", "name"),
    ("REALM", "realm"),
    ("TOPIC", "topic"),
    ("TARGET", "target"),
    ("STATE", "state"),
    ("QUEUED", "queued"),
    ("DELIVERED", "delivered"),
    ("FAILED", "failed"),
    ("DROPPED", "dropped"),
];
const FAILED: &[(&str, &str)] = &[("ID", "id"), ("TIME", "time"), ("TOPIC", "topic"), ("ERROR", "error")];
