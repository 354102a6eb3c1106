//! Starts and reads the trace of a session. Both are surveys that only the session's shard has rows for: the
//! first is the state of the trace, the others are messages.

use crate::console::lists::survey;
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::{Call, Request};
use serde_json::{Value, json};

pub async fn start(handle: &Handle, call: &Call, request: Request) -> Result<Value, Reply> {
    let mut page = ask(handle, call, request, "trace_start").await?;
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

pub async fn read(handle: &Handle, call: &Call, request: Request) -> Result<Value, Reply> {
    let page = ask(handle, call, request, "trace").await?;
    let partial = page["partial"] == true && page["trace"].is_null();
    Ok(json!({ "trace": page["trace"], "rows": page["rows"], "next": page["next"], "partial": partial }))
}

async fn ask(handle: &Handle, call: &Call, mut request: Request, subject: &str) -> Result<Value, Reply> {
    if call.asker.is_viewer {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "traces are for administrators"));
    }
    let session = request.args.pop().filter(|session| !session.is_null());
    request.kwargs.extend(session.map(|session| ("session".to_owned(), session)));
    let mut page = survey(handle, call, subject, request).await?;
    let state = page["rows"].as_array_mut().filter(|rows| !rows.is_empty()).map(|rows| rows.remove(0));
    page["trace"] = state.unwrap_or_default();
    Ok(page)
}
