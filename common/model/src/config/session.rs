//! Tables that bound what clients hold, and for how long.

use super::key::Key;
use super::kind::{
    DAY, HOUR,
    Kind::{self, Integer, Size, Time},
    YEAR, ms,
};
use super::table::table;
use crate::rules::{Bound, Bounds};
use base::choice;
use base::limits::{MESSAGE_BYTES_MAX, UPGRADE_BYTES_MAX, URI_BYTES_MAX};
use std::time::Duration;

/// What happens to events for a receiver whose queue is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlowPolicy {
    /// The oldest queued events are dropped.
    DropOldest,
    /// The session is closed.
    Close,
}

choice! { SlowPolicy { DropOldest = "drop_oldest", Close = "close" } }

table! {
    /// Bounds of sessions and of the node.
    ///
    /// A bound of the whole node is divided evenly among the shards, so that no shard asks another. The
    /// kernel spreads connections by a hash, so a shard can reach its part a little before the node reaches
    /// the whole.
    ///
    /// A changed bound of a session applies from its next message on: the session keeps what it holds and
    /// gets no more. Changed times apply to later calls and events.
    "[limits]" Limits {
        /// Subscriptions of one session.
        ///
        /// A gateway that subscribes for its users fits; a runaway client is stopped.
        subscriptions_max: u32 = 100000, Integer(1, 10_000_000), Now;
        /// Registrations of one session.
        ///
        /// Procedures are code, so a session has fewer of them than of topics.
        registrations_max: u32 = 10000, Integer(1, 10_000_000), Now;
        /// Calls of one session that wait for an answer.
        ///
        /// Eight times the 1,024 of a pipelining client, so only a caller that never waits reaches it.
        calls_pending_max: u32 = 8192, Integer(1, 1 << 20), Now;
        /// Invocations of one callee that wait for its answer; beyond it callers get an error.
        ///
        /// A callee serves many callers. An error at once is better than a queue that nobody sees.
        invocations_pending_max: u32 = 65536, Integer(1, 1 << 20), Now;
        /// Bytes of a topic or procedure.
        ///
        /// The default is the parser's own bound. A narrower one keeps routing tables small where clients
        /// choose the URIs.
        uri_max: u32 = 1024, Integer(1, URI_BYTES_MAX as u64), Now;
        /// Bytes of the payload of one message that a session sends, in its serializer.
        ///
        /// `listener.message_max` bounds what is read, this what is passed on. Below 16MiB the router has to
        /// look at the options of each message.
        payload_max: u32 = "16MiB", Size(1, MESSAGE_BYTES_MAX as u64), Now;
        /// Bytes of the head of an HTTP request: for WebSocket, the HTTP transports, the gateway and the
        /// admin endpoint.
        ///
        /// Enough for 16 KiB of cookies beside a token. A longer head gets 431, as do over 64 headers.
        http_head_max: u32 = "32KiB", Size(8 << 10, UPGRADE_BYTES_MAX as u64), Now;
        /// How long a call may take when its caller names no time; `"0s"`: any time.
        ///
        /// A default other than 0s would break long calls. Callers that want a bound say so (`timeout`).
        call_timeout: Duration = "0s", Time(ms(0), DAY), Now;
        /// Longest time a caller may ask for; a longer one is shortened to it.
        ///
        /// A call with a time takes memory until it is answered or its time is over.
        call_timeout_max: Duration = "1d", Time(ms(1), Duration::from_secs(30 * 24 * 60 * 60)), Now;
        /// Connections of the node that have not joined a realm yet.
        ///
        /// Together with `timeouts.login` it bounds what strangers can hold. Twice a fleet of 10,000,
        /// because each shard has an equal part and connections spread unevenly.
        logins_pending_max: u32 = 20000, Integer(1, 1_000_000), Now;
        /// Connections from one address, or from one network of 2^64 IPv6 addresses; 0: any number.
        ///
        /// Off, because all clients of a company, a phone network or a load test may share one address. It
        /// counts the connections that were made while it was set.
        address_connections_max: u32 = 0, Integer(0, 100_000_000), Now;
        /// Those of them that have not joined a realm yet; 0: any number.
        ///
        /// Set it on a public node, so that one stranger cannot take all of `logins_pending_max`.
        address_logins_max: u32 = 0, Integer(0, 1_000_000), Now;
        /// Requests a second of all sessions of one address; 0: any number.
        ///
        /// PUBLISH, CALL, SUBSCRIBE and REGISTER count. Off, because counting makes each of them dearer.
        address_message_rate_max: u32 = 0, Integer(0, 100_000_000), Now;
        /// Realms of the node.
        ///
        /// Every routing table has all realms.
        realms_max: u32 = 10000, Integer(1, 100_000), Now;
        /// Topics of the node that retain an event.
        ///
        /// A topic costs about 300 bytes beside its events, and as much again in the control plane. An event
        /// beyond the bound is published but not retained (`signalbox_retained_refused_total`). Each shard
        /// takes a little more than its share, since topics are not spread evenly.
        retained_max: u32 = 1000000, Integer(1, 10_000_000), Now;
        /// Bytes of all retained events of the node, at most `memory.max`. Where the file does not set it, at
        /// most half of `memory.max`.
        ///
        /// Retained events are not part of `memory.max`, and the control plane holds a second copy.
        retained_memory_max: u64 = "512MiB", Size(1 << 20, 1 << 40), Now;
        /// Longest payload of a retained event. Where the file does not set it, it grows with the largest
        /// `listener.message_max`.
        ///
        /// As long as the default `listener.message_max`. Events above 60 KiB are stored in pieces.
        retained_event_max: u32 = "1MiB", Size(64, 4 << 20), Now;
        /// How long an event is retained when its publisher names no time; `"0s"`: for ever.
        ///
        /// Publishers that do not set `_retained_ttl` expect it to stay.
        retained_ttl: Duration = "0s", Time(ms(0), YEAR), Now;
        /// Least time between two disk writes of retained events for which no publisher waits, on a node
        /// outside a cluster.
        ///
        /// A power cut loses the events of this time. A longer one spares an SD card.
        retained_flush_interval: Duration = "5s", Time(ms(0), ms(3_600_000)), Control;
        /// The same on a node of a cluster.
        ///
        /// Other nodes get an event only when it is written.
        retained_cluster_flush_interval: Duration = "250ms", Time(ms(0), ms(5_000)), Control;
        /// Bytes of all events that histories keep on the node, at most `memory.max`. Where the file does not
        /// set it, at most a quarter of `memory.max`.
        ///
        /// Histories are not part of `memory.max`. Each is on one shard of each node.
        history_memory_max: u64 = "256MiB", Size(1 << 20, 1 << 40), Now;
        /// Longest payload of an event that a history keeps.
        ///
        /// An answer has 512 KiB of events. A longer event is published but not kept
        /// (`signalbox_history_refused_total`).
        history_event_max: u32 = "64KiB", Size(64, 128 << 10), Now;
    }
}

table! {
    /// Logins of users. Each node counts failed ones for itself; a successful login costs nothing. A client
    /// that has reached a bound is told to try again later.
    "[logins]" Logins {
        /// Failed logins a minute from one address, or from one network of 2^64 IPv6 addresses.
        ///
        /// Many users share the address of a company or a phone network, and some of them mistype.
        address_failures_max: u32 = 100, Integer(1, 1_000_000), Now;
        /// Failed logins a minute of one user, from all addresses where it has not logged in before. Each
        /// address where it has gets as many.
        ///
        /// Few enough that nobody finds a password by trying.
        user_failures_max: u32 = 20, Integer(1, 1_000_000), Now;
        /// End a session when the password, key, ticket or token of its login is replaced or revoked.
        ///
        /// Turn it off to change the password of a fleet while its devices stay connected.
        recheck_secrets: bool = true, Kind::Boolean, Now;
        /// Take the claim `sub` of other issuers' tokens in lower case, as version 0.1.0 did.
        ///
        /// Safe only if no two users of an issuer have names that differ in case alone.
        fold_subjects: bool = false, Kind::Boolean, Now;
    }
}

impl Bounds {
    /// Those of a node.
    pub fn of(limits: &Limits) -> Self {
        let mut bounds = Self::NONE;
        for (bound, max) in [
            (Bound::Subscriptions, limits.subscriptions_max),
            (Bound::Registrations, limits.registrations_max),
            (Bound::CallsPending, limits.calls_pending_max),
            (Bound::InvocationsPending, limits.invocations_pending_max),
            (Bound::Uri, limits.uri_max),
            (Bound::Payload, limits.payload_max),
        ] {
            bounds = bounds.with(bound, max);
        }
        bounds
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
    /// A change also applies to open connections, once the time that was running is over; `login` applies to
    /// new ones. What the kernel watches keeps the times of the start.
    ///
    /// On a Unix-domain socket there is nothing to probe: the kernel closes it with the client's process. A
    /// RawSocket client that hangs while its machine runs is not noticed by its silence, but when it takes
    /// nothing of what is sent to it.
    "[timeouts]" Timeouts {
        /// From the acceptance of a connection to WELCOME.
        ///
        /// It includes the wait for the check of a password, which takes milliseconds for each client of a
        /// fleet that returns at once. A stranger holds a place no longer than this.
        login: Duration = "1m", Time(ms(10), HOUR), Now;
        /// Silence after which a WebSocket client is pinged, and the machine of a RawSocket client is probed.
        ///
        /// Common proxies and NATs drop connections that are silent for 60 s. RawSocket clients get no pings,
        /// since some libraries end the session over one: the kernel probes them instead (TCP keep-alive, in
        /// whole seconds). Probes end at a proxy, so one in front of RawSocket needs a longer idle time. A
        /// million idle sessions cause 33,000 pings or probes a second: raise the interval there.
        ping_interval: Duration = "30s", Time(ms(10), DAY), Now;
        /// The connection is closed when nothing arrives for this much longer.
        ///
        /// A client whose machine is gone is closed about 50 s after its last sign of life, and one lost
        /// packet with its retransmissions closes nobody. A client that answers no ping but still takes what
        /// was sent before it stays open: its line may be slow.
        ping_timeout: Duration = "20s", Time(ms(10), HOUR), Now;
        /// How long a drain (SIGTERM) waits for clients to close, and for those of strict realms to answer
        /// GOODBYE.
        ///
        /// A live client answers within a round trip. Keep it below the stop time of the service manager.
        drain: Duration = "5s", Time(ms(0), HOUR), Now;
    }
}

table! {
    /// Sessions by long-poll and server-sent events. Times are rounded up to tenths of a second.
    ///
    /// A changed time also applies to open connections, once the time that was running is over.
    ///
    /// The head of a request has at most `limits.http_head_max` and 64 headers and must be whole
    /// within `timeouts.login`. Its body has at most `listener.message_max`, or 64 KiB before a session. One
    /// answer has at most 1 MiB of messages, but at least one message. A connection is closed when more than
    /// 64 KiB arrive on it before a request is answered. The queue of a transport is bounded by
    /// `slow_receiver.queue_max`; incomplete requests and queues count in `memory.max`.
    "[http]" Http {
        /// Open transports of the node.
        ///
        /// A transport costs what a connection costs, and also counts as a connection of its listener.
        transports_max: u32 = 10000, Integer(1, 1_000_000), Data;
        /// How long a request to receive waits for a message before it is answered without one.
        ///
        /// Autobahn for JavaScript gives up a request after 12 s, common proxies after 60 s.
        poll_timeout: Duration = "10s", Time(ms(100), HOUR), Now;
        /// A transport is closed when it has no request for this long.
        ///
        /// A live client asks again at once; one that is gone keeps its session and queue for this long.
        idle_timeout: Duration = "1m", Time(ms(1_000), DAY), Now;
        /// Idle time before a keep-alive comment in a stream of events.
        ///
        /// Common proxies close what is silent for 60 s; the comment has eight bytes.
        ping_interval: Duration = "20s", Time(ms(100), HOUR), Now;
        /// How long a connection may stay without a request.
        ///
        /// Longer than a poll, so one connection can serve a client for long.
        keep_alive: Duration = "1m", Time(ms(100), HOUR), Now;
        /// The status that answers a request to send or close: `"202"` as in the specification, or `"204"` as
        /// Autobahn for JavaScript expects it.
        accepts_without_content as accepted: bool = "202", Kind::Choice(&["202", "204"]), Now;
    }
}

table! {
    /// Clients that read more slowly than others send to them.
    ///
    /// Replies and MQTT messages of QoS 1 and 2 are never dropped. When more of them wait for a client than
    /// `queue_max` and `reply_reserve` together, the router stops reading from their senders, on whatever
    /// shard or node they are. Senders serve other clients too, so they wait for a second only: then the slow
    /// client may have up to an eighth of its shard's memory (`memory.max`). When that is full, senders wait
    /// for `hold_max` at most. A client is closed when it takes nothing at all for `timeouts.ping_timeout`
    /// (5 s at least, and 5 s when memory is short), or when a quarter of the memory would not be enough.
    ///
    /// A change applies to what is queued later. A queue always has room for two of the longest messages of
    /// the running listeners.
    "[slow_receiver]" SlowReceiver {
        /// What happens when `queue_max` is reached: `"drop_oldest"` drops the oldest events that wait,
        /// `"close"` closes the session.
        ///
        /// The newest state is worth most, and the receiver is told how many events it missed. `"close"`
        /// suits clients that read everything again after a reconnect.
        policy: SlowPolicy = "drop_oldest", Kind::Choice(SlowPolicy::NAMES), Now;
        /// Bytes of events queued to one connection, at least twice the largest `listener.message_max`. The
        /// default grows with that.
        ///
        /// A large message can follow another. The default also holds a burst of 30,000 events of 128 bytes.
        queue_max: u32 = "4MiB", Size(1 << 10, 1 << 30), Now;
        /// Bytes beyond `queue_max` for results, errors and other replies, at least the largest
        /// `listener.message_max`. The default grows with that. At this bound the router stops reading from
        /// those who answer the client.
        ///
        /// A queue full of events leaves room for any one reply.
        reply_reserve: u32 = "1MiB", Size(512, 1 << 30), Now;
        /// How long senders wait for a client that has used up its eighth of the memory. Then its open calls
        /// end with `wamp.error.unavailable`; an MQTT client is disconnected.
        ///
        /// The other clients of a sender wait too. Raise it where a slow download or consumer matters more
        /// than they do.
        hold_max: Duration = "1s", Time(ms(100), DAY), Now;
    }
}

table! {
    /// Sessions that outlive their connection, where the client asked for it in HELLO.
    ///
    /// A change applies to connections that break later.
    "[resume]" Resume {
        /// How long a session waits for its client; `"0s"`: it ends with its connection.
        ///
        /// A phone that changes networks or a page that reloads is back within seconds. A minute is longer
        /// than both sides need to notice a failed network.
        window: Duration = "1m", Time(ms(0), DAY), Now;
        /// Sessions of the node that wait, an equal part for each shard. One more ends with its connection.
        ///
        /// A wave of broken connections is kept whole. Each session keeps all that it holds.
        sessions_max: u32 = 10000, Integer(1, 10_000_000), Now;
        /// Bytes kept for one session that waits; beyond it the oldest events are dropped.
        ///
        /// 2,000 events of 128 bytes. All waiting sessions together get a quarter of `memory.max`, so
        /// publishers never wait for them.
        buffer_max: u32 = "256KiB", Size(1 << 10, 1 << 30), Now;
    }
}
