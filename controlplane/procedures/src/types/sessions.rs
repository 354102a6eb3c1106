//! Sessions, their routes, and the lists of the console.

use crate::json::{Object, Raw};
use crate::types::realms::MatchName;
use base::ids::Match;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

json_types! {
    [derive(Serialize)]

    struct Sessions { sessions: Vec<Raw<Session>>, #[serde(flatten)] cursor: Cursor }
    struct Registrations { registrations: Vec<Registration>, #[serde(flatten)] cursor: Cursor }
    struct Subscriptions { subscriptions: Vec<Subscription>, #[serde(flatten)] cursor: Cursor }
    struct Cursor {
        more: bool,
        /// Some shards or nodes did not answer.
        partial: bool,
        /// The keyword `after` for the next page.
        after: u64,
    }
    struct Registration: Component { #[serde(flatten)] route: RouteDetails, callees: Vec<u64> }
    struct Subscription: Component { #[serde(flatten)] route: RouteDetails, subscribers: Vec<u64> }
    #[derive(Deserialize)]
    struct RouteDetails { id: u64, uri: String, #[serde(with = "MatchName")] r#match: Match }
    struct Ended { ended: u64 }

    /// The values of the queue are null while its node does not answer.
    struct MqttSession: Component {
        id: String,
        client_id: String,
        user: Option<String>,
        node: String,
        copy: Option<String>,
        state: MqttState,
        subscriptions: usize,
        queued: Option<usize>,
        queued_bytes: Option<u64>,
        unacknowledged: Option<usize>,
        dropped: Option<u64>,
        expires_ms: Option<u64>,
        filters?: Vec<String>,
        filter_qos?: Vec<u8>,
    }
    enum MqttState { Online, Offline, Unreachable }

    struct RealmRow {
        name: String,
        origin: &'static str,
        anonymous: &'static str,
        users: usize,
        sessions: Option<u64>,
    }
    struct TracePage { trace: Option<Object>, rows: Vec<Object>, next: Option<String>, partial: bool }
}

/// One page of a list of the console.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub struct Rows<T = Object> {
    pub rows: Vec<T>,
    /// The keyword `after` for the next page, if there is one.
    pub next: Option<String>,
    /// A node has not answered.
    pub partial: bool,
    /// The number of items that were searched.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(required)]
    pub checked: Option<u64>,
}

// The data plane writes these.
json_types! {
    []

    struct Session: Component {
        session: u64,
        authid: String,
        authrole: String,
        authmethod: String,
        authprovider: String,
        authextra?: Value,
        transport: Transport,
    }
    struct Transport {
        r#type: String,
        serializer: String,
        peer: String,
        version?: String,
        client_id?: String,
        keep_alive?: u64,
    }
    struct Trace { left_ms: u64, total: u64 }
}
