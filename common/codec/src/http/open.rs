//! The request that opens a transport, and its answer.

use super::id::TransportId;
use super::problem::Problem;
use super::target::Kind;
use crate::transport::Subprotocol;
use crate::wamp::{OwnedValue, Serializer};

/// The protocol of a new transport, and its name for the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Opening {
    pub subprotocol: Subprotocol,
    pub name: &'static str,
}

/// The name that other routers give to messages as server-sent events.
const EVENTS_NAME: &str = "wamp.2.json.sse";

/// Longest body of a request that opens a transport.
pub const OPEN_BYTES_MAX: usize = 4_096;

/// Reads the body of a request that opens a transport and chooses the first known protocol of its list.
pub fn parse_open(kind: Kind, body: &[u8]) -> Result<Opening, Problem> {
    let Ok(OwnedValue::Dict(entries)) = OwnedValue::decode(Serializer::Json, body) else {
        return Err(Problem::Json);
    };
    let protocols = entries.iter().rev().find(|(key, _)| key == "protocols").map(|(_, value)| value);
    let Some(OwnedValue::List(names)) = protocols else { return Err(Problem::NoProtocol) };
    let spoken = |name: &OwnedValue| match (kind, name) {
        (_, OwnedValue::Str(name)) => {
            if kind == Kind::Events && name == EVENTS_NAME {
                return Some(Opening { subprotocol: Serializer::Json.into(), name: EVENTS_NAME });
            }
            let subprotocol = Subprotocol::from_name(name)?;
            let fits = kind == Kind::LongPoll || subprotocol == Serializer::Json.into();
            fits.then(|| Opening { subprotocol, name: subprotocol.name() })
        }
        _ => None,
    };
    names.iter().find_map(spoken).ok_or(Problem::NoProtocol)
}

/// The body of the answer.
pub fn opened(opening: Opening, id: TransportId) -> String {
    format!("{{\"protocol\":\"{}\",\"transport\":\"{id}\"}}", opening.name)
}
