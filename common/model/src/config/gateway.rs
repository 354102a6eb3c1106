//! `[gateway]`: calls and events by plain HTTP requests.

use super::kind::Kind::{Boolean, Integer, Time};
use super::kind::{HOUR, ms};
use super::listener::REALM;
use super::table::table;
use std::time::Duration;

table! {
    /// The API gateway, on all listeners of websocket, auto and http.
    "[gateway]" Gateway {
        /// Serve `POST /call/PROCEDURE` and `POST /publish/TOPIC`. Specifications are served in any case.
        ///
        /// A request may do no more than a WAMP session of the same client on the same listener.
        direct: bool = true, Boolean, Now;
        /// The realm of such a request without `?realm=`; `""`: the first realm of this file.
        realm: String = "", REALM, Now;
        /// How long such a request waits for its result, or for the next progressive one.
        ///
        /// Common proxies give up after 60 s, and their error says less. A watch or monitor of the router's
        /// own stays open without it.
        timeout: Duration = "30s", Time(ms(100), HOUR), Now;
        /// Idle time before a keep-alive comment in a stream of progressive results.
        ///
        /// Common proxies close what is silent for 60 s.
        ping_interval: Duration = "20s", Time(ms(100), HOUR), Now;
        /// Fields of a form, or of a query that an expression reads. More get 413.
        ///
        /// A shard decodes a form in one step, and serves nobody else meanwhile.
        form_fields_max: u32 = 10000, Integer(1, 1_000_000), Now;
        /// How long a connection may stay without a request, or take to read a response.
        ///
        /// Longer than the 60 s of common proxies, so they never send on a connection that is closing.
        keep_alive: Duration = "75s", Time(ms(100), HOUR), Now;
        /// How long a login counts for further requests with the same credentials on its connection.
        ///
        /// A change of its user or realm ends it at once. Checking a password takes milliseconds.
        recheck: Duration = "10s", Time(ms(100), HOUR), Now;
        /// Connections that have a session for their requests, an equal part for each shard.
        ///
        /// Each possible one reserves a few pointers. Requests beyond it are answered with 503.
        sessions_max: u32 = 10000, Integer(1, 1_000_000), Data;
    }
}
