//! `[mqtt]`: clients that speak MQTT.

use super::kind::Kind::{Choice, Integer, Size, Text, Time};
use super::kind::{HOUR, YEAR, ms};
use super::listener::REALM;
use super::table::table;
use base::labels;
use std::time::Duration;

labels! {
    /// The policy for a new message when a persistent session's queue is full.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum WhenFull {
        DropOldest = "drop_oldest",
        DropNewest = "drop_newest",
        /// Its publisher gets an error.
        Refuse = "refuse",
    }
}

table! {
    /// MQTT clients, on listeners with `transport = "mqtt"` or `mqtt = true`.
    ///
    /// A connection keeps the values that its CONNACK has announced.
    "[mqtt]" Mqtt {
        /// The realm of a client if the listener, the user name and TLS select none; `""`: the first realm of
        /// this file.
        realm: String = "", REALM, Now;
        /// Receive Maximum: how many unacknowledged QoS 1 and 2 messages a client may send.
        ///
        /// A high value lets many messages share one disk write.
        receive_max: u16 = 1024, Integer(1, 65_535), Data;
        /// Maximum number of unacknowledged QoS 1 and 2 messages sent to an MQTT 3 client; 0: no limit.
        ///
        /// These clients cannot announce their own limit. A mosquitto bridge discards what exceeds 20. A
        /// higher value is faster on a connection with a long round trip.
        inflight_max: u16 = 20, Integer(0, 65_535), Now;
        /// Maximum number of topic aliases of a connection, in each direction; 0: none.
        ///
        /// Each one in use keeps its topic in memory.
        topic_aliases_max: u16 = 64, Integer(0, 65_535), Data;
        /// Longest keep-alive of MQTT 5 clients, including those that ask for none; `"0s"`: no limit.
        ///
        /// In MQTT 3 a server cannot override a client's keep-alive, so those clients always get what they
        /// ask for.
        keep_alive_max: Duration = "0s", Time(ms(0), ms(65_535_000)), Now;
        /// Longest time that a persistent session is kept while its client is offline; `"0s"`: sessions end
        /// with their connections.
        ///
        /// MQTT 3 clients cannot set an expiry and get this one.
        session_expiry_max: Duration = "168h", Time(ms(0), YEAR), Now;
        /// Only matters while the cluster has a node of release 0.1.0: the number of nodes that store each
        /// persistent session.
        ///
        /// After that, every session has three replicas, or one on each node of a smaller cluster.
        session_copies: u8 = 1, Integer(1, 2), Now;
        /// Maximum number of persistent sessions in the whole cluster.
        sessions_max: u32 = 1000000, Integer(1, 100_000_000), Now;
        /// Maximum number of topic filters of one persistent session.
        session_filters_max: u32 = 10000, Integer(1, 10_000), Now;
        /// Maximum number of messages queued for one persistent session.
        queue_messages_max: u32 = 100000, Integer(1, 100_000_000), Now;
        /// Maximum size of the queue of one persistent session.
        queue_bytes_max: u64 = "64MiB", Size(1 << 10, 1 << 30), Now;
        /// Longest time that a message waits in a queue.
        queue_age_max: Duration = "168h", Time(ms(100), YEAR), Now;
        /// When a queue is full: `"drop_oldest"`, `"drop_newest"`, or `"refuse"` further publications.
        ///
        /// With `"refuse"` one offline client blocks every publisher that sends to it.
        queue_policy: WhenFull = "drop_oldest", Choice(WhenFull::NAMES), Now;
        /// Maximum size of this node's share of the messages of persistent sessions. A replica with three
        /// voters counts a third, so the limits of all nodes add up.
        ///
        /// A node with three replicas of everything needs up to six times this much disk space.
        stored_bytes_max: u64 = "1GiB", Size(1 << 10, 1 << 38), Now;
        /// How long a silent node may hold up its partitions: others elect new leaders after half of this
        /// time. The wills of its clients are published this long after it was declared down.
        stand_in_after: Duration = "4s", Time(ms(100), HOUR), Now;
        /// How long a node may be away before its replicas are replaced on other nodes.
        ///
        /// Keep it above the time that a node takes to restart.
        owner_wait: Duration = "5m", Time(ms(0), YEAR), Now;
        /// How long a shared subscription collects messages of QoS 1 and 2 after its last member has left.
        ///
        /// With `"0s"`, only groups that include a persistent session collect messages. The time is capped at
        /// `mqtt.session_expiry_max`.
        group_expiry: Duration = "0s", Time(ms(0), YEAR), Now;
        /// Time between the updates of the statistics below `$SYS/broker`; `"0s"`: there are none.
        sys_interval: Duration = "10s", Time(ms(0), HOUR), Now;
        /// The realm whose `$SYS/broker` topics count all clients and messages of the node; `""`: none,
        /// unless there is only one realm.
        ///
        /// Other realms get the version, the uptime and the number of their own clients.
        sys_realm: String = "", REALM, Now;
        /// A client id that connects this often within `flapping_window` is reported as flapping; 0: never.
        flapping_connects: u16 = 15, Integer(0, 65_535), Now;
        /// The time in which the connections of a client id are counted.
        flapping_window: Duration = "1m", Time(ms(1_000), HOUR), Now;
        /// Where MQTT 5 clients are sent when this node shuts down, is rebalanced or lacks their realm's
        /// `node_tag`, such as `"mqtt2.example:1883"`; `""`: nowhere.
        ///
        /// Not needed behind a load balancer.
        redirect: String = "", Text(
            "hosts with optional ports, separated by spaces, in at most 255 ASCII characters",
            |text| text.len() <= 255 && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))), Now;
    }
}
