//! `[mqtt]`: clients that speak MQTT.

use super::kind::Kind::{Choice, Integer, Size, Text, Time};
use super::kind::{HOUR, YEAR, ms};
use super::listener::REALM;
use super::table::table;
use base::choice;
use std::time::Duration;

/// The fate of a message for a lasting session whose queue is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhenFull {
    DropOldest,
    DropNewest,
    /// Its publisher gets an error.
    Refuse,
}

choice! { WhenFull { DropOldest = "drop_oldest", DropNewest = "drop_newest", Refuse = "refuse" } }

table! {
    /// MQTT clients, on listeners with `transport = "mqtt"` or `mqtt = true`.
    ///
    /// A connection keeps the values that its CONNACK has announced.
    "[mqtt]" Mqtt {
        /// The realm of a client for which neither listener, user name nor TLS names one; `""`: the first
        /// realm of this file.
        realm: String = "", REALM, Now;
        /// Publications of QoS 1 and 2 that a client may have under way.
        ///
        /// Many of them share one write to the disk.
        receive_max: u16 = 1024, Integer(1, 65_535), Data;
        /// Unacknowledged messages of QoS 1 and 2 to a client before MQTT 5; 0: no bound.
        ///
        /// Such clients cannot name their own bound. A mosquitto bridge discards what exceeds 20. A higher
        /// value is faster on a connection with a long round trip.
        inflight_max: u16 = 20, Integer(0, 65_535), Now;
        /// Topic aliases of a connection, in each direction; 0: none.
        ///
        /// Each one in use keeps its topic in memory.
        topic_aliases_max: u16 = 64, Integer(0, 65_535), Data;
        /// Longest keep-alive of MQTT 5 clients, also for those that ask for none; `"0s"`: as they ask.
        ///
        /// Older clients cannot be told, so they always get what they ask for.
        keep_alive_max: Duration = "0s", Time(ms(0), ms(65_535_000)), Now;
        /// Longest time that a session waits for its client; `"0s"`: sessions end with their connections.
        ///
        /// Clients before MQTT 5 name no time and get this one.
        session_expiry_max: Duration = "168h", Time(ms(0), YEAR), Now;
        /// Nodes that have a lasting session and its messages on disk before these are acknowledged.
        ///
        /// With 1 a session waits for its node. With 2 it survives the loss of that node's disk, and each
        /// acknowledgement waits for another node. Give all nodes the same value.
        session_copies: u8 = 1, Integer(1, 2), Now;
        /// Lasting sessions of the whole cluster.
        ///
        /// Every node keeps the client ids and filters of all of them.
        sessions_max: u32 = 1000000, Integer(1, 100_000_000), Now;
        /// Filters of one lasting session.
        session_filters_max: u32 = 10000, Integer(1, 10_000), Now;
        /// Messages in the queue of one lasting session.
        queue_messages_max: u32 = 100000, Integer(1, 100_000_000), Now;
        /// Bytes in the queue of one lasting session.
        queue_bytes_max: u64 = "64MiB", Size(1 << 10, 1 << 30), Now;
        /// Longest time that a message waits in a queue.
        queue_age_max: Duration = "168h", Time(ms(100), YEAR), Now;
        /// When a queue is full: `"drop_oldest"`, `"drop_newest"`, or `"refuse"` further publications.
        ///
        /// With `"refuse"` one absent client stops all who publish to it.
        queue_policy: WhenFull = "drop_oldest", Choice(WhenFull::NAMES), Now;
        /// Bytes of all messages that this node stores for lasting sessions.
        ///
        /// They take room on disk and in the control plane's memory.
        stored_bytes_max: u64 = "1GiB", Size(1 << 10, 1 << 38), Now;
        /// How long a node may be out of reach before the second copies of its sessions replace them.
        stand_in_after: Duration = "4s", Time(ms(100), HOUR), Now;
        /// How long a client is refused while no node with its session answers. Then it gets a new session.
        ///
        /// Keep it above the time that a node takes to restart.
        owner_wait: Duration = "5m", Time(ms(0), YEAR), Now;
        /// How long a shared subscription collects messages of QoS 1 and 2 after its last member has left.
        ///
        /// With `"0s"` only groups with a lasting session do. At most `mqtt.session_expiry_max` applies.
        group_expiry: Duration = "0s", Time(ms(0), YEAR), Now;
        /// Where MQTT 5 clients are sent when this node shuts down, such as `"mqtt2.example:1883"`; `""`:
        /// nowhere.
        ///
        /// Not needed behind a load balancer.
        redirect: String = "", Text(
            "hosts with optional ports, separated by spaces, in at most 255 ASCII characters",
            |text| text.len() <= 255 && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))), Now;
    }
}
