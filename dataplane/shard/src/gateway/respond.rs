//! Writes responses: whole ones, errors, and streams of events.

use crate::gateway::connection::{Exchange, Step};
use crate::gateway::outcome::{Failure, Fallible};
use crate::gateway::subscription::Subscription;
use crate::service::frontends::Frontends;
use apispec::Headers;
use codec::http::answer::{self, Manner};
use codec::http::response::{self, header};
use codec::http::{Date, Problem, Request};
use codec::topics::Format;
use codec::wamp::encode::{self, Field};
use codec::wamp::{OwnedValue, Serializer};
use model::config::Listener;
use model::metrics::Counter;
use router::env::timers::{TICK, ticks};
use std::time::Duration;

const EVENT_STREAM: &str = "text/event-stream";
pub(super) const OCTET_STREAM: &str = "application/octet-stream";
const NO_STORE: &str = "no-store";
/// Headers by which the author of a response lets it be cached without `Cache-Control` (RFC 9111, 3 and 4).
const OF_CACHING: [&str; 3] = ["etag", "expires", "last-modified"];
const ALLOW_ORIGIN: &str = "access-control-allow-origin";

/// Everything that a response takes over from its request and route.
#[derive(Debug)]
pub(super) struct Style {
    pub manner: Manner,
    pub serializer: Serializer,
    /// Further headers. They replace the gateway's own of the same name.
    pub headers: Headers,
    /// The request has been read to its end.
    pub is_read: bool,
    /// A browser sent it for a page of another origin that the listener does not name.
    pub is_foreign: bool,
    /// It may be of a page that is no client of this machine.
    pub is_foreign_page: bool,
    pub is_deprecated: bool,
    /// `WWW-Authenticate` of a 401.
    pub challenge: &'static str,
    /// Results are sent as server-sent events.
    pub streams: bool,
    /// How long to wait for each result.
    pub patience: Duration,
    /// After the first result, the stream stays open however long the next one takes.
    pub is_endless: bool,
    /// The result is sent as the bytes that an MQTT client would get.
    pub raw: Option<Format>,
    pub subscription: Option<Box<Subscription>>,
    is_head: bool,
    /// `Cache-Control`, unless `headers` has one; empty: none.
    caching: &'static str,
    /// Kept from response to response.
    date: Date,
    /// The page that may read the response, or empty. Unlike that of `manner`, it keeps its memory.
    origin: String,
    /// For the log.
    refused_origin: Option<Box<str>>,
}

impl Default for Style {
    fn default() -> Self {
        Self {
            manner: Manner::CLOSING,
            serializer: Serializer::Json,
            headers: Headers::new(),
            is_read: false,
            is_foreign: false,
            is_foreign_page: false,
            is_deprecated: false,
            challenge: "Bearer",
            streams: false,
            patience: Duration::ZERO,
            is_endless: false,
            raw: None,
            subscription: None,
            is_head: false,
            caching: NO_STORE,
            date: Date::default(),
            origin: String::new(),
            refused_origin: None,
        }
    }
}

impl Style {
    pub fn reset(&mut self) {
        self.origin.clear();
        let (origin, date) = (std::mem::take(&mut self.origin), std::mem::take(&mut self.date));
        *self = Self { origin, date, ..Self::default() };
    }

    /// Takes over what a head says. Fails if the listener does not admit the page that sent it.
    pub fn read(&mut self, head: &Request<'_>, listener: &Listener) -> Result<(), Problem> {
        (self.manner.keep_alive, self.manner.is_1_1) = (head.keep_alive, head.is_1_1);
        (self.is_head, self.is_read) = (head.method == "HEAD", head.length.is_none());
        let page = head.foreign_page();
        self.is_foreign = page.is_some_and(|page| !listener.names(page.as_bytes()));
        self.is_foreign_page = listener.is_foreign_page(head.origin.or(page), head.host);
        let Some(origin) = head.origin else { return Ok(()) };
        // The requested host is no exception: any page can have its name resolve to this node.
        if !listener.admits(origin.as_bytes()) {
            self.refused_origin = Some(origin.into());
            return Err(Problem::Origin);
        }
        origin.clone_into(&mut self.origin);
        self.manner.credentials = listener.names(origin.as_bytes());
        Ok(())
    }

    /// Chooses the format of the response.
    pub fn negotiate(&mut self, head: &Request<'_>, provides: &[Serializer], may_stream: bool) -> Fallible {
        let accept = head.header("accept");
        self.streams = may_stream && !self.is_head && accept.is_some_and(|it| it.contains(EVENT_STREAM));
        if !self.streams {
            let refusal = || Failure::new(406, "not_acceptable", "this path has no format that Accept names");
            self.serializer = apispec::negotiate(accept, provides).ok_or_else(refusal)?;
        }
        Ok(())
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Adds a header unless there is one of its name.
    pub fn suggest(&mut self, name: &str, value: &str) {
        if !self.has(name) {
            self.headers.push((name.to_owned(), value.to_owned()));
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(had, _)| had == name).map(|(_, value)| value.as_str())
    }

    /// Drops the headers that describe a body, because the gateway sends one of its own.
    fn forget_content(&mut self) {
        const OF_CONTENT: [&str; 3] = ["content-type", "content-encoding", "cache-control"];
        self.headers.retain(|(name, _)| !OF_CONTENT.iter().chain(&OF_CACHING).any(|it| it == name));
    }

    /// Writes a head without its length and its empty line.
    fn write_head(&self, status: u16, media: &str, out: &mut Vec<u8>) {
        response::status(status, out);
        out.extend_from_slice(b"vary: origin, accept\r\n");
        if !(self.manner.keep_alive && self.manner.is_1_1) {
            header("connection", if self.manner.keep_alive { "keep-alive" } else { "close" }, out);
        }
        let mut own = |is_due: bool, name: &str, value: &str| {
            if is_due && !self.has(name) {
                header(name, value, out);
            }
        };
        own(!media.is_empty(), "content-type", media);
        own(true, "date", self.date.as_str());
        own(!self.caching.is_empty(), "cache-control", self.caching);
        own(true, "x-content-type-options", "nosniff");
        own(self.is_deprecated, "deprecation", "true");
        own(matches!(status, 429 | 503), "retry-after", "1");
        own(status == 401, "www-authenticate", self.challenge);
        if !self.origin.is_empty() && !self.has(ALLOW_ORIGIN) {
            own(true, ALLOW_ORIGIN, &self.origin);
            own(true, "access-control-expose-headers", "etag, location, retry-after, *");
            own(self.manner.credentials, "access-control-allow-credentials", "true");
        }
        for (name, value) in self.headers.iter().filter(|(name, value)| response::is_safe(name, value)) {
            header(name, value, out);
        }
    }
}

impl<F: Frontends> Exchange<'_, F> {
    pub fn queue(&mut self, write: impl FnOnce(&Style, &mut Vec<u8>)) {
        let cx = &mut self.sessions.router.cx;
        cx.clients.push_unframed(&mut cx.env, self.slot, |out| write(&self.state.style, out));
    }

    /// Sends a whole response.
    pub fn respond(&mut self, status: u16, media: &str, body: &[u8]) {
        let status = self.begin_response(status);
        let has_content = !matches!(status, 204 | 304);
        self.queue(|style, out| {
            style.write_head(status, if has_content && !body.is_empty() { media } else { "" }, out);
            if has_content {
                response::content_length(body.len(), out);
            }
            out.extend_from_slice(b"\r\n");
            if has_content && !style.is_head {
                out.extend_from_slice(body);
            }
        });
        self.end_response();
    }

    /// Sends a response that the client may have already.
    pub fn respond_with_tag(&mut self, head: &Request<'_>, mut status: u16, media: &str, body: &[u8]) {
        if status == 200 && matches!(head.method, "GET" | "HEAD") {
            let style = &mut self.state.style;
            style.suggest("etag", &response::entity_tag(body));
            style.suggest("cache-control", "private, no-cache");
            let tags = head.header("if-none-match").zip(style.get("etag"));
            if tags.is_some_and(|(known, tag)| response::lists_tag(known, tag)) {
                status = 304;
            }
        }
        self.respond(status, media, body);
    }

    /// Sends a result. `more`: it is progressive.
    pub fn respond_or_stream(&mut self, status: u16, media: &str, body: &[u8], more: bool) {
        match (self.state.style.streams, more) {
            (true, _) => self.stream(if more { "progress" } else { "result" }, body, more),
            (false, false) => self.respond(status, media, body),
            (false, true) => {}
        }
    }

    /// Sends an error, as the last event if a stream has begun.
    pub fn respond_with_error(&mut self, status: u16, media: &str, body: &[u8]) {
        match self.state.step {
            Step::Streaming => self.stream("error", body, false),
            _ => self.respond(status, media, body),
        }
    }

    /// Sends an error in the gateway's own shape, with the payload of the WAMP error that caused it.
    pub fn fail(&mut self, failure: &Failure, cause: Option<&OwnedValue>) {
        let mut fields = vec![("code", Field::Str(&failure.code)), ("message", Field::Str(&failure.message))];
        let part = |key| Some((key, Field::Value(cause?.get(key)?)));
        fields.extend(["args", "kwargs"].into_iter().filter_map(part));
        let mut body = Vec::new();
        encode::dict(Serializer::Json, &mut body, &fields);
        self.state.style.forget_content();
        self.respond_with_error(failure.status, "application/json", &body);
    }

    /// Logs and answers a request that does not get to its action.
    #[cold]
    pub fn refuse(&mut self, failure: &Failure) {
        let client = self.conn().origin;
        let cx = &mut self.sessions.router.cx;
        match self.state.style.refused_origin.take() {
            Some(origin) => cx.clients.refused_origin(&cx.env, self.slot, &origin),
            None => cx.clients.log_refusal(&cx.env, client, &failure.message),
        }
        self.fail(failure, None);
    }

    fn stream(&mut self, name: &str, data: &[u8], more: bool) {
        let mut event = self.env().pool.buffer();
        answer::event(name, data, &mut event);
        self.send_events(&event);
        self.env().pool.put_back(event);
        if !more {
            self.end_stream();
        }
    }

    /// Sends a part of a stream, which it begins if need be, and waits for the next.
    pub fn send_events(&mut self, events: &[u8]) {
        if self.state.step != Step::Streaming {
            let style = &mut self.state.style;
            // Before HTTP/1.1 a stream ends with its connection.
            style.manner.keep_alive &= style.manner.is_1_1;
            style.forget_content();
            let status = self.begin_response(200);
            self.queue(|style, out| {
                style.write_head(status, EVENT_STREAM, out);
                header("x-accel-buffering", "no", out);
                if style.manner.is_1_1 {
                    header("transfer-encoding", "chunked", out);
                }
                out.extend_from_slice(b"\r\n");
            });
        }
        self.queue(|style, out| answer::stream(&style.manner, events, out));
        self.state.result_due = self.env().tick + ticks(self.state.style.patience);
        self.wait_in_stream(self.state.style.patience);
    }

    pub fn end_stream(&mut self) {
        self.queue(|style, out| answer::end_stream(&style.manner, out));
        self.end_response();
    }

    /// Handles the timer of a stream: sends a keep-alive and returns true, unless the stream has to end.
    pub fn keep_stream_alive(&mut self) -> bool {
        let left = self.state.result_due.saturating_sub(self.env().tick);
        let is_flushed = self.conn().held_bytes() == 0;
        let is_endless = self.state.style.is_endless && !self.is_backed_up();
        if self.env().draining || left == 0 && !is_endless {
            return false;
        }
        if is_flushed {
            self.queue(|style, out| answer::stream(&style.manner, answer::COMMENT, out));
        }
        self.wait_in_stream(if left == 0 { Duration::MAX } else { TICK * left });
        true
    }

    /// Waits so long for the next result, but only until a keep-alive is due.
    fn wait_in_stream(&mut self, time: Duration) {
        let interval = self.clients().config.gateway.ping_interval;
        self.wait(Step::Streaming, time.min(interval));
    }

    /// Counts a response and decides whether it is the last. Returns a status that can end a request.
    fn begin_response(&mut self, status: u16) -> u16 {
        let (status, counter) = match status {
            200..300 => (status, Counter::Gateway2xx),
            300..400 => (status, Counter::Gateway3xx),
            400..500 => (status, Counter::Gateway4xx),
            500..600 => (status, Counter::Gateway5xx),
            _ => (502, Counter::Gateway5xx),
        };
        self.env().metrics.count(counter);
        self.state.style.date.set(self.sessions.router.cx.env.unix_ms());
        if status == 304 || OF_CACHING.iter().any(|name| self.state.style.has(name)) {
            // An upstream does not see the login, so it cannot know that the response is for one user.
            self.state.style.caching = if self.member(false).is_ok() { "private" } else { "" };
        }
        self.state.style.manner.keep_alive &= self.state.style.is_read && !self.env().draining;
        status
    }

    fn end_response(&mut self) {
        self.state.operation = None;
        let stays = self.state.style.manner.keep_alive && !self.env().draining;
        let time = self.clients().config.gateway.keep_alive;
        self.wait(if stays { Step::Head } else { Step::Closing }, time);
    }
}
