//! The messages of clients as administrators see them, and the requests of the test client.

use serde::{Deserialize, Serialize};
use serde_json::Value;

json_types! {
    [derive(Serialize)]

    /// Viewers get none of `payload`, `payload_base64`, `args` and `kwargs`. Lists omit long ones.
    #[derive(Default)]
    struct Message {
        /// An MQTT topic if `mqtt` is true, else the URI.
        topic: String,
        mqtt: bool,
        uri: String,
        bytes: usize,
        /// What MQTT subscribers get, if it is UTF-8.
        payload?: String,
        payload_base64?: String,
        /// What WAMP subscribers get, unless it is one binary argument.
        args?: Value,
        kwargs?: Value,
        /// The details of the WAMP event.
        details?: Value,
        qos?: u8,
        retained?: bool,
        /// Only some subscribers get it.
        restricted?: bool,
        expires_ms?: u64,
        /// Its place in a queue, from 1.
        position?: u64,
        /// The client was sent it, and has not acknowledged it.
        sent?: bool,
    }
    #[derive(Deserialize)]
    struct RetainedRemoved {
        removed: u64,
        /// The keyword `after` for the next request, if more topics are to be checked.
        next: Option<String>,
    }
    struct TestPublished { publication_id: u64 }
    struct TestResult {
        args: Value,
        kwargs: Value,
        /// The URI of the error, if the call has failed.
        error: Option<String>,
        took_us: u64,
    }
}

json_types! {
    [derive(Deserialize), serde(deny_unknown_fields)]

    /// Takes `topic` or `uri`, and `payload`, `payload_base64` or arguments.
    struct TestPublication {
        realm: String,
        /// An MQTT topic.
        topic?: String,
        uri?: String,
        payload?: String,
        payload_base64?: String,
        args?: Vec<Value>,
        kwargs?: Value,
        retain?: bool,
        qos?: u8,
    }
    struct TestCall {
        realm: String,
        procedure: String,
        args?: Vec<Value>,
        kwargs?: Value,
        /// 10,000 by default, at most 60,000.
        timeout_ms?: u64,
    }
}
