//! Parses the request line.

use super::id::TransportId;
use crate::transport::request::{SCHEMES, authority_at, path_of};
use base::labels;

/// The methods that matter here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Method {
    Get,
    Post,
    Options,
    Other,
}

labels! {
    /// Which of the transports a path belongs to, with its name in session details.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Kind {
        LongPoll = "longpoll",
        /// Server-sent events downstream, requests upstream.
        Events = "sse",
    }
}

impl Kind {
    const fn base(self) -> &'static str {
        match self {
            Self::LongPoll => "/wamp/longpoll/",
            Self::Events => "/wamp/sse/",
        }
    }
}

/// The operation that a path selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Open,
    Send,
    Receive,
    Close,
}

/// The path of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Target {
    pub kind: Kind,
    pub action: Action,
    /// `None`: the id is malformed, or the action opens a transport.
    pub id: Option<TransportId>,
}

impl Target {
    /// Reads a request target without its query, in which clients put numbers to avoid caches.
    pub fn parse(target: &str) -> Option<Self> {
        let path = path_of(target)?;
        let (kind, rest) =
            Kind::ALL.iter().find_map(|kind| Some((*kind, path.strip_prefix(kind.base())?)))?;
        if rest == "open" {
            return Some(Self { kind, action: Action::Open, id: None });
        }
        let (id, action) = rest.split_once('/')?;
        let action = match action {
            "send" => Action::Send,
            "receive" => Action::Receive,
            "close" => Action::Close,
            _ => return None,
        };
        Some(Self { kind, action, id: TransportId::parse(id) })
    }

    /// The method that the path wants.
    pub const fn method(&self) -> Method {
        match (self.kind, self.action) {
            (Kind::Events, Action::Receive) => Method::Get,
            _ => Method::Post,
        }
    }
}

/// Whether a path is below those of the transports.
pub fn is_transport_path(path: &str) -> bool {
    Kind::ALL.iter().any(|kind| path.starts_with(kind.base()))
}

/// Longest request method, and longest host of a target in absolute form, that [`is_request`] looks past.
const METHOD_BYTES_MAX: usize = 16;
const HOST_BYTES_MAX: usize = 512;

/// Whether the first bytes of a connection are a request to one of the paths here. `None`: too few to tell.
pub fn is_request(bytes: &[u8]) -> Option<bool> {
    let start = bytes.iter().position(|octet| !matches!(octet, b'\r' | b'\n'))?;
    let line = &bytes[start..];
    let method = &line[..line.len().min(METHOD_BYTES_MAX)];
    let Some(space) = method.iter().position(|octet| *octet == b' ') else {
        return (line.len() >= METHOD_BYTES_MAX).then_some(false);
    };
    let mut path = &line[space + 1..];
    if let Some(at) = authority_at(path) {
        let rest = &path[at..];
        match rest.iter().position(|octet| matches!(octet, b'/' | b'?' | b' ')) {
            Some(end) => path = &rest[end..],
            None => return (rest.len() > HOST_BYTES_MAX).then_some(false),
        }
    } else if !path.is_empty() && SCHEMES.iter().any(|scheme| begins(scheme, path)) {
        return None;
    }
    let bases = Kind::ALL.map(|kind| kind.base().as_bytes());
    if bases.iter().any(|base| path.starts_with(base)) {
        return Some(true);
    }
    if bases.iter().any(|base| base.starts_with(path)) { None } else { Some(false) }
}

/// True when `bytes` are the beginning of `whole`, in any case.
fn begins(whole: &[u8], bytes: &[u8]) -> bool {
    whole.get(..bytes.len()).is_some_and(|begins| begins.eq_ignore_ascii_case(bytes))
}
