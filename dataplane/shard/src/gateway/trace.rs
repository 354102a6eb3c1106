//! The trace context in the headers of a request.

use apispec::Headers;
use codec::http::Request;
use codec::trace::{Context, PARENT, STATE, WAMP_PARENT, WAMP_STATE};
use codec::wamp::encode::Field;

/// The two headers as they were sent. Several of one name are joined, which makes a `traceparent` invalid.
pub(super) struct TraceHeaders([String; 2]);

impl TraceHeaders {
    pub fn of(head: &Request<'_>) -> Option<Self> {
        head.header(PARENT)?;
        Some(Self([PARENT, STATE].map(|wanted| {
            let named = head.headers().filter(|(name, _)| name.eq_ignore_ascii_case(wanted));
            named.map(|(_, value)| value).collect::<Vec<_>>().join(",")
        })))
    }

    /// The options of a call or publication. They are checked like those of any session.
    pub fn options(&self) -> [(&str, Field<'_>); 2] {
        [(WAMP_PARENT, Field::Str(&self.0[0])), (WAMP_STATE, Field::Str(&self.0[1]))]
    }
}

/// Adds the valid context of a request to the headers that it is forwarded with, unless they have one.
pub(super) fn forward_context(head: &Request<'_>, headers: &mut Headers) {
    if headers.iter().all(|(name, _)| name != PARENT)
        && let Some(TraceHeaders([parent, state])) = TraceHeaders::of(head)
        && let Some(context) = Context::new(&parent, &state)
    {
        headers.retain(|(name, _)| name != STATE);
        headers.extend(context.named([PARENT, STATE]).map(|(name, text)| (name.to_owned(), text.to_owned())));
    }
}
