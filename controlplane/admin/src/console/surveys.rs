//! Asks the shards of the cluster for rows: one page in the order of their keys, or the leaders by a figure.

use crate::reply::invalid;
use crate::sessions::ask_router;
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::{Call, RowPage};
use serde_json::{Map, Value, json};

/// A question to all shards about one realm.
#[derive(Clone, Copy)]
pub struct Survey<'a> {
    handle: &'a Handle,
    realm: &'a str,
    subject: &'a str,
}

pub struct Answer {
    /// By key, ascending.
    pub rows: Map<String, Value>,
    pub more: bool,
    pub partial: bool,
    pub checked: Option<u64>,
}

impl<'a> Survey<'a> {
    /// The realm is no part of the path: its name may have a slash, which proxies decode or refuse.
    pub fn new(
        handle: &'a Handle,
        call: &'a Call,
        realm: Option<&'a str>,
        subject: &'a str,
    ) -> Result<Self, Reply> {
        let realm = realm.unwrap_or(&call.realm);
        if realm != call.asker.realm && !call.asker.is_operator {
            return Err(Reply::failed(wamp::NOT_AUTHORIZED, "you may administer your own realm only"));
        }
        Ok(Self { handle, realm, subject })
    }

    pub const fn about(self, subject: &'a str) -> Self {
        Self { subject, ..self }
    }

    /// Release 0.1.0 answers no survey that has the term `options`, so it never answers one wrongly.
    pub async fn ask(self, terms: Value) -> Result<Answer, Reply> {
        let form = if terms["options"].is_null() { "" } else { ".extended" };
        let procedure = format!("survey.{}{form}", self.subject);
        let mut answer = match ask_router(self.handle, self.realm, procedure, json!([]), terms).await {
            Err(Reply::Failed { uri, .. }) if uri == wamp::NO_SUCH_PROCEDURE => {
                let text = "the data plane is older than the console; restart it";
                return Err(Reply::failed(wamp::UNAVAILABLE, text));
            }
            answer => answer?,
        };
        Ok(Answer {
            rows: serde_json::from_value(answer["value"]["rows"].take()).unwrap_or_default(),
            more: answer["more"] == true,
            partial: answer["partial"] == true,
            checked: answer["value"]["checked"].as_u64(),
        })
    }

    /// The rows that lead by a figure which adds up over shards. Each shard names its leaders, and then all
    /// give their share of those.
    pub async fn leaders(self, mut terms: Value) -> Result<Answer, Reply> {
        let mut first = terms.clone();
        first["options"]["leaders"] = true.into();
        let mut answer = self.ask(first).await?;
        let keys: Vec<_> = std::mem::take(&mut answer.rows).into_iter().map(|(key, _)| key).collect();
        terms["limit"] = KEYS_AT_ONCE.into();
        for keys in keys.chunks(KEYS_AT_ONCE) {
            terms["options"]["keys"] = json!(keys);
            let mut figures = self.ask(terms.clone()).await?;
            answer.rows.append(&mut figures.rows);
            answer.partial |= figures.partial;
        }
        Ok(answer)
    }
}

impl Answer {
    /// The rows in the order that was asked for, and the key after which the next page begins.
    pub fn into_page(self, is_descending: bool) -> (Vec<Value>, Option<String>) {
        let mut rows: Vec<_> = self.rows.into_iter().collect();
        if is_descending {
            rows.reverse();
        }
        let next = rows.last().filter(|_| self.more).map(|(key, _)| key.clone());
        (rows.into_iter().map(|(_, row)| row).collect(), next)
    }
}

/// One page of sorted leaders, and the keyword `after` for the next.
pub fn page_of<T>(rows: Vec<T>, page: &RowPage) -> Result<(Vec<T>, Option<String>), Reply> {
    let start = page.after.as_deref().filter(|after| !after.is_empty()).map_or(Ok(0), str::parse::<u16>);
    let start = usize::from(start.map_err(|_| invalid("after must be `next` of the page before"))?);
    let end = start + page.limit.unwrap_or(ROWS_MAX).clamp(1, ROWS_MAX) as usize;
    let next = (end < rows.len()).then(|| end.to_string());
    Ok((rows.into_iter().take(end).skip(start).collect(), next))
}

/// The value of a keyword that has a fixed choice. The first one is the default.
pub fn one_of<'a>(keyword: &str, given: Option<&str>, choices: &[&'a str]) -> Result<&'a str, Reply> {
    let found = choices.iter().copied().find(|choice| given.is_none_or(|given| given == *choice));
    found.ok_or_else(|| invalid(format!("{keyword} must be one of {}", choices.join(", "))))
}

const ROWS_MAX: u64 = 50;
/// So many of the longest keys fit the arguments of a survey.
const KEYS_AT_ONCE: usize = 40;
