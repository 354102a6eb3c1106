//! The gateway's `forward` action. The router calls with one dictionary and gets one back.

use crate::callee::{BAD_GATEWAY, Call, CallError, Outcome};
use crate::client::{Client, Request, parse_method, parse_url};
use crate::headers;
use crate::session::EMPTY;
use codec::http::header_text;
use codec::wamp::OwnedValue;
use http_client::reach;
use std::time::Duration;
use url::Url;

pub async fn perform(client: &Client, upstreams: &[Url], call: Call) -> Outcome {
    let given = call.args.as_list().and_then(<[_]>::first).unwrap_or(&OwnedValue::Null);
    let text = |key| given.get(key).and_then(OwnedValue::as_str).unwrap_or_default();
    let number = |key| given.get(key).and_then(OwnedValue::as_u64).unwrap_or_default();
    let time = |key| Duration::from_millis(number(key));
    if text("url").split('?').next().is_some_and(reach::has_dot_segment) {
        return Err(CallError::invalid("the path to forward to has a segment \".\" or \"..\""));
    }
    let url = parse_url("the URL to forward to", text("url")).map_err(CallError::invalid)?;
    if !upstreams.iter().any(|base| reach::is_below(&url, base)) {
        return Err(CallError::new(BAD_GATEWAY, "the target is below no upstream.url of this realm"));
    }
    let request = Request {
        method: parse_method(text("method")).map_err(CallError::invalid)?,
        url,
        headers: headers::given(given.get("headers")).map_err(CallError::invalid)?,
        body: given.get("body").and_then(OwnedValue::as_bin).unwrap_or_default().to_vec().into(),
        timeout: time("timeout_ms"),
        connect_timeout: time("connect_timeout_ms"),
        follows_redirects: false,
        needs_body: true,
    };
    let mut response = client.retrying(&request, (0..number("retries")).map(|_| time("pause_ms"))).await?;
    if !(200..600).contains(&response.status.as_u16()) {
        return Err(CallError::new(BAD_GATEWAY, format!("the server answers {}", response.status)));
    }
    headers::remove_hop_by_hop(&mut response.headers);
    let headers = response.headers.iter();
    let headers = headers.map(|(name, value)| (name.as_str(), header_text(value.as_bytes()).into_owned()));
    let result = OwnedValue::dict([
        ("status_code", response.status.as_u16().into()),
        ("headers", OwnedValue::dict(headers)),
        ("body", OwnedValue::Bin(response.body)),
    ]);
    Ok((vec![result], EMPTY))
}
