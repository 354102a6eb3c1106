//! Errors, calls by name, administrators, backups and webhooks.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

json_types! {
    [derive(Serialize)]

    /// `error` is the earlier name of `message`. Only the errors of procedures have a `uri`.
    struct Error: Component { code: String, message: String, error: String, uri?: String }
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)] #[schemars(extend("required" = ["procedure"]))]
    struct Call {
        procedure: String,
        #[serde(default)] args: Vec<Value>,
        #[serde(default)] kwargs: Map<String, Value>,
    }

    /// A viewer may only read.
    enum Role: Component { Administrator, Viewer }
    struct Caller { name: String, role: Role, realm: Option<String> }
    struct Token { #[serde(flatten)] holder: Caller, expires: Option<String>, enabled: bool }
    struct NewToken { #[serde(flatten)] holder: Caller, expires: Option<String>, token: String }
    struct Account { realm: &'static str, username: &'static str }
    struct Backup: Component { file: String, bytes: u64 }
}

json_types! {
    []

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct FirstPassword { token: String, password: String }

    // The bridge writes these.
    struct Webhooks { webhooks: Vec<Webhook> }
    struct Webhook {
        name: String,
        realm: String,
        topic: String,
        target: String,
        state: WebhookState,
        queued: u64,
        delivered: u64,
        failed: u64,
        dropped: u64,
    }
    enum WebhookState { Sending, Standby, Connecting }
    struct FailedPage { failed: Vec<FailedEvent>, more: bool, after: Option<u64> }
    struct FailedEvent {
        id: u64,
        message_id: String,
        time: String,
        topic: String,
        status: Option<u16>,
        error: String,
        attempts: Vec<Attempt>,
    }
    struct Attempt { time: String, status: Option<u16>, answer: String }
    struct Queued { queued: u64 }
}
