//! Starts and reads the trace of a session. Both are surveys that only the session's shard has rows for: the
//! first is the state of the trace, the others are messages.

use crate::console::lists::survey;
use crate::orders::{Given, invalid};
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use serde_json::{Value, json};

/// Keyword: `seconds`.
pub async fn start(handle: &Handle, mut given: Given) -> Result<Value, Reply> {
    // The audit log names the realm of the arguments, so no keyword may replace it.
    given.kwargs.remove("realm");
    let mut page = ask(handle, given, "trace_start").await?;
    let unavailable = |text: &str| Err(Reply::failed(wamp::UNAVAILABLE, text));
    match page["trace"].take() {
        Value::Null if page["checked"] != 0 => unavailable("the session's core runs too many traces"),
        Value::Null if page["partial"] == true => {
            unavailable("a node does not answer or is too old to trace")
        }
        Value::Null => Err(Reply::failed(wamp::NO_SUCH_SESSION, "there is no such session")),
        state => Ok(state),
    }
}

pub async fn read(handle: &Handle, given: Given) -> Result<Value, Reply> {
    let page = ask(handle, given, "trace").await?;
    let partial = page["partial"] == true && page["trace"].is_null();
    Ok(json!({ "trace": page["trace"], "rows": page["rows"], "next": page["next"], "partial": partial }))
}

async fn ask(handle: &Handle, mut given: Given, subject: &str) -> Result<Value, Reply> {
    if given.asker.is_viewer {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "traces are for administrators"));
    }
    let session = given.args.pop().ok_or_else(|| invalid("name a session"))?;
    given.kwargs.insert("session".to_owned(), session);
    let mut page = survey(handle, &given, subject).await?;
    let state = page["rows"].as_array_mut().filter(|rows| !rows.is_empty()).map(|rows| rows.remove(0));
    page["trace"] = state.unwrap_or_default();
    Ok(page)
}
