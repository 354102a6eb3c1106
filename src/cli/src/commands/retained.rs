//! `signalbox retained`

use crate::commands::orders::{cell, perform};
use crate::commands::{Admin, OperatorError, Output, refused, show_bytes, write_out};
use crate::grammar::retained::{RetainedCommand, Spelling};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use procedures::table::{RetainedDelete, RetainedGet, RetainedList, Topics};
use procedures::types::RetainedRemoved;
use procedures::{Listing, Procedure};
use serde_json::{Value, json};
use std::io::{self, IsTerminal, Write};

impl RetainedCommand {
    pub fn run(self, admin: &Admin) -> Output {
        match self {
            Self::List { topic, spelling, search, limit, at } => {
                let readings =
                    topic.map_or_else(|| vec![Topics::default()], |name| spelling.readings(&name, true));
                let (realm, mut printer) = (admin.realm(at.realm)?, Printer { admin, rows: 0, width: 0 });
                for topics in readings {
                    if printer.rows == 0 {
                        let wanted =
                            RetainedList { topics, search: search.clone(), ..RetainedList::default() };
                        printer.list(&realm, wanted, limit.map_or(usize::MAX, |limit| limit as usize))?;
                    }
                }
                Ok(printer.end().to_owned())
            }
            Self::Get { topic, mqtt, at } => {
                get(admin, &admin.realm(at.realm)?, Spelling { mqtt, policy: None }.readings(&topic, false))
            }
            Self::Remove { topic, spelling, at } => {
                // A shell variable that is not set must not turn `a.$NAME` into a prefix.
                remove(admin, &admin.realm(at.realm)?, spelling.readings(&topic, topic.contains(['>', '*'])))
            }
        }
    }
}

/// Prints a list page by page, since it may have a million rows.
struct Printer<'a> {
    admin: &'a Admin,
    rows: usize,
    /// Of the column of topics; the first page decides.
    width: usize,
}

impl Printer<'_> {
    fn list(&mut self, realm: &str, mut wanted: RetainedList, limit: usize) -> Result<(), OperatorError> {
        loop {
            wanted.limit = Some(PAGE_ROWS.min(limit - self.rows));
            let page = Listing::of(&perform(self.admin, &wanted.clone().in_realm(realm))?);
            wanted.after = page.next.as_ref().and_then(Value::as_str).map(str::to_owned);
            if !write_out(&self.page(&page.rows))? || wanted.after.is_none() || self.rows >= limit {
                return Ok(());
            }
        }
    }

    fn page(&mut self, rows: &[Value]) -> String {
        let mut text = String::new();
        for row in rows {
            if self.admin.json {
                text.extend([if self.rows == 0 { "[\n  " } else { ",\n  " }, &row.to_string()]);
            } else {
                if self.rows == 0 {
                    let widths = rows.iter().map(|row| cell(&row["topic"]).chars().count());
                    self.width = widths.max().unwrap_or(0).clamp("TOPIC".len(), COLUMN_CHARS_MAX);
                    text += &self.line("TOPIC", "SIZE", "PAYLOAD");
                }
                let size = show_bytes(row["bytes"].as_u64().unwrap_or(0));
                text += &self.line(&cell(&row["topic"]), &size, &preview(row));
            }
            self.rows += 1;
        }
        text
    }

    fn line(&self, topic: &str, size: &str, payload: &str) -> String {
        format!("{topic:<width$}  {size:>9}  {payload}\n", width = self.width)
    }

    const fn end(&self) -> &'static str {
        match (self.admin.json, self.rows) {
            (true, 0) => "[]\n",
            (true, _) => "\n]\n",
            (false, 0) => "no retained messages\n",
            (false, _) => "",
        }
    }
}

fn preview(message: &Value) -> String {
    match message["payload"].as_str() {
        Some(text) => {
            let start: String = text.chars().take(COLUMN_CHARS_MAX).collect();
            cell(&start.as_str().into()) + if start.len() < text.len() { "…" } else { "" }
        }
        None if message["payload_base64"].is_string() => "(binary)".to_owned(),
        None => "-".to_owned(),
    }
}

/// A pipe or file gets exactly the bytes, and a terminal only harmless text.
fn get(admin: &Admin, realm: &str, readings: Vec<Topics>) -> Output {
    let mut found = Err(OperatorError::Refused(String::new()));
    for topics in readings {
        found = found.or_else(|_| perform(admin, &RetainedGet { topics }.in_realm(realm)));
    }
    let message = found?;
    if admin.json {
        return Ok(admin.output(&message, String::new));
    }
    let is_harmless = |text: &str| !text.contains(|it: char| it.is_control() && !matches!(it, '\n' | '\t'));
    match (message["payload"].as_str(), message["payload_base64"].as_str(), io::stdout().is_terminal()) {
        (Some(text), _, false) => Ok(text.to_owned()),
        (Some(text), _, true) if is_harmless(text) => Ok(format!("{}\n", text.trim_end_matches('\n'))),
        (Some(text), _, true) => Ok(format!("{text:?}\n")),
        (None, Some(base64), false) => {
            let bytes = STANDARD.decode(base64).map_err(refused)?;
            let mut out = io::stdout().lock();
            out.write_all(&bytes).and_then(|()| out.flush()).map_err(OperatorError::Output)?;
            Ok(String::new())
        }
        (None, ..) => {
            Err(OperatorError::Refused("the payload is no text; redirect it, or use --json".to_owned()))
        }
    }
}

fn remove(admin: &Admin, realm: &str, readings: Vec<Topics>) -> Output {
    let mut removed = 0;
    for topics in readings {
        let mut wanted = RetainedDelete { topics, after: None };
        loop {
            let answer = perform(admin, &wanted.clone().in_realm(realm))?;
            let answer: RetainedRemoved = serde_json::from_value(answer).map_err(refused)?;
            removed += answer.removed;
            wanted.after = answer.next;
            if wanted.after.is_none() {
                break;
            }
        }
        if removed > 0 {
            break;
        }
    }
    let plural = if removed == 1 { "" } else { "s" };
    Ok(admin
        .output(&json!({ "removed": removed }), || format!("{removed} retained message{plural} removed\n")))
}

const PAGE_ROWS: usize = 1_000;
const COLUMN_CHARS_MAX: usize = 60;
