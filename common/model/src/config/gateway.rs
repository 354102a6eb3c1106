//! `[gateway]`: calls and events by plain HTTP requests.

use super::kind::Kind::{Boolean, Integer, Time};
use super::kind::{HOUR, ms};
use super::listener::REALM;
use super::table::table;
use std::time::Duration;

table! {
    /// The API gateway, on all listeners of websocket, auto and http.
    "[gateway]" Gateway {
        /// Serve `/call`, `/publish` and `/subscribe`. API specifications are served either way.
        ///
        /// A request may do no more than a WAMP session of the same client on the same listener.
        direct: bool = true, Boolean, Now;
        /// The realm of a `/call`, `/publish` or `/subscribe` request without `?realm=`; `""`: the first
        /// realm of this file.
        realm: String = "", REALM, Now;
        /// How long a `/call` or `/publish` request waits for its result, or for the next progressive one.
        ///
        /// Common proxies give up after 60 s, with a less helpful error. The timeout does not apply to the
        /// router's built-in watches and monitors. A subscriber may leave its events unread for this long.
        timeout: Duration = "30s", Time(ms(100), HOUR), Now;
        /// Idle time before a keep-alive comment in a stream of events or progressive results.
        ///
        /// Common proxies close a connection after 60 idle seconds.
        ping_interval: Duration = "20s", Time(ms(100), HOUR), Now;
        /// Maximum number of fields in a form, or in a query that an expression reads. A request with more
        /// gets 413.
        ///
        /// A shard decodes a form in one step, and serves nobody else meanwhile.
        form_fields_max: u32 = 10000, Integer(1, 1_000_000), Now;
        /// How long a connection may stay without a request, or take to read a response.
        ///
        /// Longer than the 60 s of common proxies, so they never send on a connection that is closing.
        keep_alive: Duration = "75s", Time(ms(100), HOUR), Now;
        /// How long a connection's login is cached for further requests with the same credentials.
        ///
        /// The cache saves a password check, which takes milliseconds. A change to the user or realm
        /// invalidates it at once.
        recheck: Duration = "10s", Time(ms(100), HOUR), Now;
        /// Maximum number of HTTP connections that hold a session, divided equally among the shards.
        ///
        /// The node reserves a few pointers for each. Requests over the limit get 503.
        sessions_max: u32 = 10000, Integer(1, 1_000_000), Data;
    }
}
