//! `[mqtt]`: clients that speak MQTT.

use super::kind::Kind::{Integer, Text, Time};
use super::kind::{YEAR, ms};
use super::listener::REALM;
use super::table::table;
use std::time::Duration;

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
        /// Where MQTT 5 clients are sent when this node shuts down, such as `"mqtt2.example:1883"`; `""`:
        /// nowhere.
        ///
        /// Not needed behind a load balancer.
        redirect: String = "", Text(
            "hosts with optional ports, separated by spaces, in at most 255 ASCII characters",
            |text| text.len() <= 255 && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))), Now;
    }
}
