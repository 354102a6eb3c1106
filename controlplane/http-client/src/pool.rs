//! Idle connections, kept for the next request to their origin.
//!
//! Invariant: a request that may have reached its server is repeated only if its method is idempotent.
//! Other requests therefore avoid connections that their server may be about to close (RFC 9112, 9.5).

use crate::connection::{Connection, Request, Response, SendError};
use http::{HeaderMap, Method};
use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use url::Origin;

/// The caller bounds the number of origins.
pub struct Pool {
    limits: KeepAlive,
    idle: RefCell<HashMap<Origin, Vec<Idle>>>,
}

pub struct KeepAlive {
    /// Connections for each origin.
    pub idle_max: usize,
    pub idle_timeout: Duration,
    /// The same for requests that are not idempotent, unless the server has named a time.
    pub post_idle_timeout: Duration,
}

struct Idle {
    since: Instant,
    /// The keep-alive time that the server announced, if any.
    promised: Option<Duration>,
    connection: Connection,
}

impl Pool {
    pub fn new(limits: KeepAlive) -> Self {
        Self { limits, idle: RefCell::default() }
    }

    /// Sends a request on an idle connection. `None`: it needs a new connection, and is safe to send there.
    pub async fn send(
        &self,
        origin: &Origin,
        request: Request,
    ) -> Result<Option<(Response, Connection)>, SendError> {
        let Some(mut connection) = self.take(origin, request.method()) else { return Ok(None) };
        Ok(connection.send_again(request).await?.map(|response| (response, connection)))
    }

    /// Keeps a connection whose last answer, with these headers, was read to its end.
    pub fn keep(&self, origin: Origin, connection: Connection, headers: &HeaderMap) {
        let mut idle = self.idle.borrow_mut();
        let idle = idle.entry(origin).or_default();
        if idle.len() < self.limits.idle_max {
            idle.push(Idle { since: Instant::now(), promised: promised_time(headers), connection });
        }
    }

    fn take(&self, origin: &Origin, method: &Method) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        let idle = idle.get_mut(origin)?;
        idle.retain(|it| it.since.elapsed() < self.limits.idle_timeout && !it.connection.is_closed());
        // One that is too old for this request is closed, and the new connection takes its place.
        let Idle { since, promised, connection } = idle.pop()?;
        let is_safe = since.elapsed() < promised.unwrap_or(self.limits.post_idle_timeout);
        (is_safe || method.is_idempotent()).then_some(connection)
    }
}

/// The time of a `Keep-Alive` header, less a margin for rounding and for the way there and back.
fn promised_time(headers: &HeaderMap) -> Option<Duration> {
    let parameters = headers.get("keep-alive")?.to_str().ok()?.to_ascii_lowercase();
    let seconds = parameters.split(',').find_map(|it| it.trim().strip_prefix("timeout=")?.parse().ok())?;
    let time = Duration::from_secs(seconds);
    Some(time - KEEP_ALIVE_MARGIN.min(time / 2))
}

const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(2);
