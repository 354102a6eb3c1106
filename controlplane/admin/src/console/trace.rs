//! Starts and reads the trace of a session. Both are surveys that only the session's shard has rows for: the
//! first is the state of the trace, the others are messages.

use crate::console::lists::survey;
use base::uri::wamp;
use drivers::io::driver::Handle;
use model::security::order::Reply;
use procedures::types::{Raw, Rows, Trace, TracePage};
use procedures::{Call, Request};

pub async fn start(handle: &Handle, call: &Call, request: Request) -> Result<Raw<Trace>, Reply> {
    let page = ask(handle, call, request, "trace_start").await?;
    let unavailable = |text: &str| Err(Reply::failed(wamp::UNAVAILABLE, text));
    match page.rows.into_iter().next() {
        Some(state) => Ok(state.0.into()),
        None if page.checked != Some(0) => unavailable("the session's core runs too many traces"),
        None if page.partial => unavailable("a node does not answer or is too old to trace"),
        None => Err(Reply::failed(wamp::NO_SUCH_SESSION, "there is no such session")),
    }
}

pub async fn read(handle: &Handle, call: &Call, request: Request) -> Result<TracePage, Reply> {
    let Rows { mut rows, next, partial, .. } = ask(handle, call, request, "trace").await?;
    let trace = (!rows.is_empty()).then(|| rows.remove(0));
    Ok(TracePage { partial: partial && trace.is_none(), trace, rows, next })
}

async fn ask(handle: &Handle, call: &Call, mut request: Request, subject: &str) -> Result<Rows, Reply> {
    if call.asker.is_viewer {
        return Err(Reply::failed(wamp::NOT_AUTHORIZED, "traces are for administrators"));
    }
    let session = request.args.pop().filter(|session| !session.is_null());
    request.kwargs.extend(session.map(|session| ("session".to_owned(), session)));
    survey(handle, call, subject, request).await
}
