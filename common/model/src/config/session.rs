//! Tables that bound what clients hold, and for how long.

use super::key::Key;
use super::kind::{
    DAY, HOUR,
    Kind::{self, Integer, Size, Time},
    YEAR, ms,
};
use super::table::table;
use crate::rules::{Bound, Bounds};
use base::labels;
use base::limits::{MESSAGE_BYTES_MAX, UPGRADE_BYTES_MAX, URI_BYTES_MAX};
use std::time::Duration;

labels! {
    /// The policy for events when a receiver's queue is full.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum SlowPolicy {
        /// The oldest queued events are dropped.
        DropOldest = "drop_oldest",
        /// The session is closed.
        Close = "close",
    }
}

table! {
    /// Limits for each session and for the node.
    ///
    /// A node-wide limit is divided equally among the shards, so that they need not coordinate. The kernel
    /// spreads connections by a hash, so one shard can reach its share slightly before the node reaches the
    /// total.
    ///
    /// A changed per-session limit applies from the session's next message: it keeps what it has, but gets no
    /// more. Changed times apply to later calls and events.
    "[limits]" Limits {
        /// Maximum number of subscriptions of one session.
        ///
        /// A gateway that subscribes for its users fits; a runaway client is stopped.
        subscriptions_max: u32 = 100000, Integer(1, 10_000_000), Now;
        /// Maximum number of registrations of one session.
        ///
        /// Lower than `subscriptions_max`, because each procedure needs code and a topic does not.
        registrations_max: u32 = 10000, Integer(1, 10_000_000), Now;
        /// Maximum number of unanswered calls of one session.
        ///
        /// Eight times the 1,024 calls that a pipelining client has in flight, so only a caller that never
        /// waits reaches it.
        calls_pending_max: u32 = 8192, Integer(1, 1 << 20), Now;
        /// Maximum number of unanswered invocations of one callee. Further calls get an error.
        ///
        /// A callee serves many callers. An immediate error is better than a hidden queue.
        invocations_pending_max: u32 = 65536, Integer(1, 1 << 20), Now;
        /// Maximum length of a topic or procedure URI, in bytes.
        ///
        /// The default is the parser's own limit. A lower one keeps routing tables small where clients choose
        /// the URIs.
        uri_max: u32 = 1024, Integer(1, URI_BYTES_MAX as u64), Now;
        /// Maximum payload size of a message from a session, as serialized by the client.
        ///
        /// `listener.message_max` limits what the node reads; this key limits what it routes. With less than
        /// 16MiB, the router must parse the options of every message.
        payload_max: u32 = "16MiB", Size(1, MESSAGE_BYTES_MAX as u64), Now;
        /// Maximum size of an HTTP request's line and headers. Applies to WebSocket, the HTTP transports, the
        /// gateway and the admin endpoint.
        ///
        /// Enough for 16 KiB of cookies beside a token. A larger request gets 431, as does one with over 64
        /// headers.
        http_head_max: u32 = "32KiB", Size(8 << 10, UPGRADE_BYTES_MAX as u64), Now;
        /// Timeout of calls whose caller sets none; `"0s"`: no timeout.
        ///
        /// A default other than 0s would break long calls. Callers that want a limit set the option
        /// `timeout`.
        call_timeout: Duration = "0s", Time(ms(0), DAY), Now;
        /// Longest timeout that a caller may set; a longer one is shortened to it.
        ///
        /// A call with a timeout holds memory until it is answered or times out.
        call_timeout_max: Duration = "1d", Time(ms(1), Duration::from_secs(30 * 24 * 60 * 60)), Now;
        /// Maximum number of connections to the node that have not joined a realm yet.
        ///
        /// Together with `timeouts.login`, it limits what unauthenticated clients can occupy. The default is
        /// twice a fleet of 10,000, because the limit is divided equally among the shards and connections are
        /// not.
        logins_pending_max: u32 = 20000, Integer(1, 1_000_000), Now;
        /// Maximum number of connections from one IPv4 address or IPv6 /64 network; 0: no limit.
        ///
        /// Off, because all clients of a company, a phone network or a load test may share one address.
        /// Connections opened before the limit was set do not count.
        address_connections_max: u32 = 0, Integer(0, 100_000_000), Now;
        /// Maximum number of connections from one address that have not joined a realm yet; 0: no limit.
        ///
        /// Set it on a public node, so that one client cannot use up all of `logins_pending_max`.
        address_logins_max: u32 = 0, Integer(0, 1_000_000), Now;
        /// Maximum requests per second from all sessions of one address; 0: no limit.
        ///
        /// PUBLISH, CALL, SUBSCRIBE and REGISTER count.
        address_message_rate_max: u32 = 0, Integer(0, 100_000_000), Now;
        /// Maximum number of realms on the node.
        ///
        /// Every routing table contains all realms, so each realm makes it larger.
        realms_max: u32 = 10000, Integer(1, 100_000), Now;
        /// Maximum number of topics with a retained event on the node.
        ///
        /// A topic costs about 300 bytes beside its events, and as much again in the control plane. An event
        /// over the limit is published but not retained (`signalbox_retained_refused_total`). Each shard
        /// accepts a little more than its share, since topics are not spread evenly.
        retained_max: u32 = 1000000, Integer(1, 10_000_000), Now;
        /// Memory for all retained events of the node, at most `memory.max`. If not set, the default is
        /// capped at half of `memory.max`.
        ///
        /// Retained events are not part of `memory.max`, and the control plane holds a second copy.
        retained_memory_max: u64 = "512MiB", Size(1 << 20, 1 << 40), Now;
        /// Largest payload of a retained event. If not set, it grows with the largest `listener.message_max`.
        ///
        /// The same as the default `listener.message_max`. Events above 60 KiB are stored in pieces.
        retained_event_max: u32 = "1MiB", Size(64, 4 << 20), Now;
        /// How long an event is retained if its publisher sets no lifetime; `"0s"`: for ever.
        ///
        /// Publishers that do not set `_retained_ttl` expect their event to stay.
        retained_ttl: Duration = "0s", Time(ms(0), YEAR), Now;
        /// Minimum time between disk writes of retained events whose publishers wait for no acknowledgement.
        /// Applies to a standalone node.
        ///
        /// A power cut loses the events since the last write. A longer interval reduces the wear on an SD
        /// card.
        retained_flush_interval: Duration = "5s", Time(ms(0), ms(3_600_000)), Control;
        /// Replaces `retained_flush_interval` on a node in a cluster.
        ///
        /// Other nodes get an event only when it is written.
        retained_cluster_flush_interval: Duration = "250ms", Time(ms(0), ms(5_000)), Control;
        /// Memory for all event histories of the node, at most `memory.max`. If not set, the default is
        /// capped at a quarter of `memory.max`.
        ///
        /// Histories are not part of `memory.max`. Each history lives on one shard of every node.
        history_memory_max: u64 = "256MiB", Size(1 << 20, 1 << 40), Now;
        /// Longest payload of an event that a history keeps.
        ///
        /// A query returns at most 512 KiB of events. A longer event is published but not kept
        /// (`signalbox_history_refused_total`).
        history_event_max: u32 = "64KiB", Size(64, 128 << 10), Now;
    }
}

table! {
    /// Login throttling and revocation. Each node counts failed logins separately; successful ones do not
    /// count. A client over a limit is told to try again later.
    "[logins]" Logins {
        /// Failed logins allowed per minute from one IPv4 address or IPv6 /64 network.
        ///
        /// Many users share the address of a company or a phone network, and some of them mistype.
        address_failures_max: u32 = 100, Integer(1, 1_000_000), Now;
        /// Failed logins allowed per minute for one user, in total from addresses where it has not logged in
        /// before. Each address where it has logged in gets the same allowance separately.
        ///
        /// Low enough to make password guessing impractical.
        user_failures_max: u32 = 20, Integer(1, 1_000_000), Now;
        /// End a session when the password, key, ticket or token of its login is replaced or revoked.
        ///
        /// Turn it off to change the password of a fleet while its devices stay connected.
        recheck_secrets: bool = true, Kind::Boolean, Now;
        /// Convert the `sub` claim of external issuers' tokens to lower case, as version 0.1.0 did.
        ///
        /// Safe only if no two users of an issuer have names that differ in case alone.
        fold_subjects: bool = false, Kind::Boolean, Now;
    }
}

impl Bounds {
    /// Those of a node.
    pub fn of(limits: &Limits) -> Self {
        Self::NONE
            .with(Bound::Subscriptions, limits.subscriptions_max)
            .with(Bound::Registrations, limits.registrations_max)
            .with(Bound::CallsPending, limits.calls_pending_max)
            .with(Bound::InvocationsPending, limits.invocations_pending_max)
            .with(Bound::Uri, limits.uri_max)
            .with(Bound::Payload, limits.payload_max)
    }
}

impl Limits {
    /// The bounds of a session, which a realm and a role may narrow.
    pub(super) const OF_SESSIONS: [Key; 6] = {
        let [a, b, c, d, e, f, ..] = Self::TABLE.keys[0] else { panic!("the first six keys") };
        [a.narrower(), b.narrower(), c.narrower(), d.narrower(), e.narrower(), f.narrower()]
    };
}

table! {
    /// How long clients may be silent. Times are rounded up to tenths of a second.
    ///
    /// A change applies to an open connection when its current timer expires; `login` applies only to new
    /// connections. The kernel's TCP keep-alive keeps the values from startup.
    ///
    /// On a Unix-domain socket there is nothing to probe: the kernel closes it with the client's process. A
    /// RawSocket client that hangs while its machine runs is noticed only when it stops reading what the node
    /// sends.
    "[timeouts]" Timeouts {
        /// Time allowed from accepting a connection until WELCOME.
        ///
        /// It includes the wait for the password check. Each check takes milliseconds, which adds up when a
        /// whole fleet reconnects. It also limits how long an unauthenticated client can hold a connection.
        login: Duration = "1m", Time(ms(10), HOUR), Now;
        /// Idle time after which a WebSocket client gets a ping, and a RawSocket client a TCP keep-alive
        /// probe.
        ///
        /// Common proxies and NATs drop connections that are silent for 60 s. RawSocket clients get no pings,
        /// since some libraries end the session over one: the kernel probes them instead (TCP keep-alive, in
        /// whole seconds). Probes reach only as far as a proxy, so give a proxy in front of RawSocket a
        /// longer idle timeout. A million idle sessions cause 33,000 pings or probes a second: raise the
        /// interval at that scale.
        ping_interval: Duration = "30s", Time(ms(10), DAY), Now;
        /// Close the connection if nothing arrives for this long after the ping or probe.
        ///
        /// A client whose machine is gone is closed about 50 s after its last sign of life. The default
        /// leaves enough time to retransmit a lost packet. A client that misses a ping but still reads
        /// earlier data stays connected, because its link may just be slow.
        ping_timeout: Duration = "20s", Time(ms(10), HOUR), Now;
        /// How long a drain (SIGTERM) waits for clients to close, and for clients in strict realms to answer
        /// GOODBYE.
        ///
        /// A live client answers within a round trip. Keep it below the service manager's stop timeout.
        drain: Duration = "5s", Time(ms(0), HOUR), Now;
    }
}

table! {
    /// WAMP sessions over HTTP long-poll and server-sent events. Times are rounded up to tenths of a second.
    ///
    /// A changed time applies to an open connection when its current timer expires.
    ///
    /// A request's line and headers may have `limits.http_head_max` bytes and 64 headers, and must arrive
    /// within `timeouts.login`. Its body may have `listener.message_max` bytes, or 64 KiB before login. A
    /// response carries at most 1 MiB of messages, or a single larger one. A connection is closed when more
    /// than 64 KiB arrive on it before a request is answered. The queue of a transport is bounded by
    /// `slow_receiver.queue_max`; incomplete requests and queues count in `memory.max`.
    "[http]" Http {
        /// Maximum number of open HTTP transports on the node. A transport is one client's virtual
        /// connection, which spans many requests.
        ///
        /// A transport costs what a connection costs, and also counts as a connection of its listener.
        transports_max: u32 = 10000, Integer(1, 1_000_000), Data;
        /// How long a poll waits for a message before it gets an empty response.
        ///
        /// Autobahn for JavaScript gives up a request after 12 s, common proxies after 60 s.
        poll_timeout: Duration = "10s", Time(ms(100), HOUR), Now;
        /// A transport is closed when it has no request for this long.
        ///
        /// A live client polls again at once; one that is gone keeps its session and queue for this long.
        idle_timeout: Duration = "1m", Time(ms(1_000), DAY), Now;
        /// Idle time before a keep-alive comment in a stream of events.
        ///
        /// Common proxies close a connection after 60 idle seconds. The comment has eight bytes.
        ping_interval: Duration = "20s", Time(ms(100), HOUR), Now;
        /// How long a connection may stay without a request.
        ///
        /// Longer than a poll, so one connection can serve many polls.
        keep_alive: Duration = "1m", Time(ms(100), HOUR), Now;
        /// HTTP status of a successful send or close request: `"202"` as in the specification, or `"204"` as
        /// Autobahn for JavaScript expects it.
        accepts_without_content as accepted: bool = "202", Kind::Choice(&["202", "204"]), Now;
    }
}

table! {
    /// Clients that read more slowly than others send to them.
    ///
    /// Replies and MQTT messages of QoS 1 and 2 are never dropped. When a client's queue exceeds `queue_max`
    /// plus `reply_reserve`, the router stops reading from the senders, on any shard or node. Senders serve
    /// other clients too, so this pause lasts at most a second. The queue may then grow to an eighth of the
    /// shard's share of `memory.max`: 32 MiB with 1 GiB and 4 shards. When that is full, senders pause again,
    /// for at most `hold_max`. The client is disconnected if its queue would exceed a quarter of the shard's
    /// share, or if it reads nothing for `timeouts.ping_timeout` (at least 5 s, and only 5 s when memory is
    /// short).
    ///
    /// A change applies to what is queued later. A queue always has room for two of the longest messages of
    /// the running listeners.
    "[slow_receiver]" SlowReceiver {
        /// What happens when `queue_max` is reached: `"drop_oldest"` drops the oldest events that wait,
        /// `"close"` closes the session.
        ///
        /// Dropping is the default because the newest events matter most, and the receiver is told how many
        /// events it missed. `"close"` suits clients that reload their state after a reconnect.
        policy: SlowPolicy = "drop_oldest", Kind::Choice(SlowPolicy::NAMES), Now;
        /// Maximum bytes of events queued for one connection. It must be at least twice the largest
        /// `listener.message_max`, and the default grows to match.
        ///
        /// The minimum lets one large message follow another. The default also holds a burst of 30,000 events
        /// of 128 bytes.
        queue_max: u32 = "4MiB", Size(1 << 10, 1 << 30), Now;
        /// Extra queue space beyond `queue_max` for results, errors and other replies. When it is full, the
        /// router stops reading from their senders. It must be at least the largest `listener.message_max`,
        /// and the default grows to match.
        ///
        /// A queue full of events leaves room for any one reply.
        reply_reserve: u32 = "1MiB", Size(512, 1 << 30), Now;
        /// How long senders stay paused for a client whose queue has grown to an eighth of its shard's
        /// memory. After that its open calls end with `wamp.error.unavailable`; an MQTT client is
        /// disconnected.
        ///
        /// A paused sender's other receivers wait too. Raise it where a slow download or consumer matters
        /// more than they do.
        hold_max: Duration = "1s", Time(ms(100), DAY), Now;
    }
}

table! {
    /// WAMP session resumption: a session outlives its connection if the client asks for that in HELLO.
    ///
    /// A change applies to connections that break later.
    "[resume]" Resume {
        /// How long a session waits for its client; `"0s"`: it ends with its connection.
        ///
        /// A phone that changes networks or a page that reloads is back within seconds. A minute is longer
        /// than both sides need to notice a failed network.
        window: Duration = "1m", Time(ms(0), DAY), Now;
        /// Maximum number of sessions that wait to be resumed, divided equally among the shards. Further
        /// sessions end with their connections.
        ///
        /// The default covers many connections that break at once. Each waiting session keeps its
        /// subscriptions, registrations and calls.
        sessions_max: u32 = 10000, Integer(1, 10_000_000), Now;
        /// Bytes buffered for one waiting session; beyond that the oldest events are dropped.
        ///
        /// The default holds 2,000 events of 128 bytes. All waiting sessions together get a quarter of
        /// `memory.max`, so publishers never wait for them.
        buffer_max: u32 = "256KiB", Size(1 << 10, 1 << 30), Now;
    }
}
