//! HTTP state of a connection, which either receives requests or is a transport made of them.

use crate::conn::Conn;
use crate::conn::conns::Conns;
use crate::session::request::Verb;
use codec::http::{Kind, is_transport_path, requested_path};
use codec::mqtt::upgrade::offers_mqtt;
use codec::transport::upgrade::MQTT_PATH;
use identity::ConnId;
use model::config::Listener;

/// The paths that the gateway serves without a specification.
pub(crate) const DIRECT_PATHS: [(&str, Verb); 3] =
    [("/call/", Verb::Call), ("/publish/", Verb::Publish), ("/subscribe/", Verb::Subscribe)];
/// The query parameter which says that such a path ends in the levels of an MQTT topic, and not in a URI.
pub(crate) const LEVELS_PARAMETER: &str = "mqtt";

/// The role of a connection in HTTP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Http {
    /// Receives requests. `feeds`: the current or last request carried messages.
    Requests { feeds: bool },
    /// Has no socket: the session's messages travel in requests on other connections.
    Transport { kind: Kind, violated: bool, close_code: u16 },
    /// Receives requests for the gateway.
    Gateway,
    /// Has no socket: a connection of the gateway speaks for the session.
    Hosted,
}

/// The end of an HTTP connection or transport, for those that wait for it.
#[derive(Clone, Copy, Debug)]
pub struct Ended {
    pub id: ConnId,
    pub close_code: u16,
    /// The driver has all output.
    pub is_with_driver: bool,
    /// The slot is still occupied.
    pub keeps_slot: bool,
}

impl Conn {
    /// Whether its input may fill memory. A request that fetches messages frees memory instead, so it must be
    /// read even when memory is short.
    pub fn feeds(&self) -> bool {
        !matches!(self.http, Some(Http::Requests { feeds: false })) && !self.only_acknowledges()
    }

    /// The kind of HTTP transport, if this is one.
    pub const fn transport_kind(&self) -> Option<Kind> {
        match self.http {
            Some(Http::Transport { kind, .. }) => Some(kind),
            _ => None,
        }
    }

    pub const fn is_hosted(&self) -> bool {
        self.hosted.is_some()
    }

    /// Records a protocol violation, to be reported in the answer to the current request.
    pub const fn note_violation(&mut self) {
        if let Some(Http::Transport { violated, .. }) = &mut self.http {
            *violated = true;
        }
    }

    pub const fn has_violated(&self) -> bool {
        matches!(self.http, Some(Http::Transport { violated: true, .. }))
    }

    /// Records the close code for the other end of a transport or carrier.
    pub fn note_close(&mut self, code: u16) {
        if let Some(Http::Transport { close_code, .. }) = &mut self.http {
            *close_code = code;
        }
        if let Some(away) = &mut self.away {
            away.close_code = code;
        }
    }

    /// The notification to send when the connection ends.
    pub fn http_end(&self, keeps_slot: bool) -> Option<Ended> {
        let close_code = match self.http? {
            Http::Transport { close_code, .. } => close_code,
            Http::Requests { .. } | Http::Gateway | Http::Hosted => 0,
        };
        let is_with_driver = self.sending && self.out.is_empty();
        Some(Ended { id: self.id, close_code, is_with_driver, keeps_slot })
    }
}

/// Whether a path belongs to one of the listener's transports.
pub(crate) fn is_wamp_path(listener: &Listener, path: &str) -> bool {
    path == listener.path || listener.http && is_transport_path(path) || listener.mqtt && path == MQTT_PATH
}

/// Whether the request that begins with `bytes` is known to be one for the gateway.
pub(crate) fn is_for_gateway(clients: &Conns, listener: &Listener, bytes: &[u8]) -> bool {
    requested_path(bytes).filter(|path| !listener.echo && !is_wamp_path(listener, path)).is_some_and(|path| {
        let is_direct = DIRECT_PATHS.iter().any(|(start, _)| path.starts_with(start));
        (is_direct && clients.config.gateway.direct || clients.has_apis)
            && !(listener.mqtt && offers_mqtt(bytes))
    })
}
