//! The node's own orders, and common replies.

use base::uri::wamp;
use model::security::order::{ADMIN_REALM, Asker, Order, Reply};
use procedures::Request;
use serde_json::Value;

/// The reason why a handle gives no answer.
#[derive(Debug, thiserror::Error)]
#[error("the control plane is stopping")]
pub struct Stopping;

impl From<Stopping> for Reply {
    fn from(stopping: Stopping) -> Self {
        Self::failed(wamp::UNAVAILABLE, stopping.to_string())
    }
}

/// An order of the node itself.
pub fn own_order(request: Request) -> Order {
    let (realm, authid) = (ADMIN_REALM.to_owned(), "signalbox".to_owned());
    request.order(Asker { realm, authid, is_operator: true, ..Asker::default() })
}

pub fn joining() -> Reply {
    Reply::failed(wamp::UNAVAILABLE, "the node has not joined its cluster yet; try again in a moment")
}

pub fn invalid(text: impl Into<String>) -> Reply {
    Reply::failed(wamp::INVALID_ARGUMENT, text)
}

/// The value of a reply.
pub fn value(reply: Reply) -> Result<Value, Reply> {
    match reply {
        Reply::Done { result } => {
            serde_json::from_str(&result).map_err(|error| Reply::failed(wamp::UNAVAILABLE, error.to_string()))
        }
        failed => Err(failed),
    }
}

/// Epochs and digests are no numbers to calculate with, and too long for those of JSON.
pub fn hex(number: u64) -> String {
    format!("{number:016x}")
}
