//! Bans.

use serde::Serialize;

json_types! {
    [derive(Serialize)]

    struct Ban: Component {
        /// Kind and value; lists are sorted by it.
        id: String,
        /// `user`, `client_id` or `address`.
        kind: &'static str,
        value: String,
        reason: String,
        /// The administrator who added the ban.
        by: String,
        created: String,
        until: String,
        seconds_left: u64,
    }
}
