//! A session in the protocol of its listener.

use super::failure::{Result, Status};
use super::link::Link;
use super::mqtt::Mqtt;
use super::route::Route;
use super::wamp::Wamp;
use crate::address::Protocol;
use tokio::time::timeout;

pub enum Session {
    Wamp(Wamp),
    Mqtt(Mqtt),
}

impl Session {
    /// Connects and logs in.
    pub async fn open(route: &Route) -> Result<Self> {
        let address = &route.address;
        let opening = async {
            let link = Link::open(address, route.tls.as_ref()).await.map_err(|error| {
                let advice = match error.kind() {
                    std::io::ErrorKind::ConnectionRefused => "; is the node running?",
                    _ if error.to_string().contains("UnknownIssuer") => "; name its authority with --ca",
                    _ => "",
                };
                Status::NoConnection.because(format_args!("cannot connect to {address}: {error}{advice}"))
            })?;
            match address.protocol {
                Protocol::Mqtt => Mqtt::join(link, route).await.map(Self::Mqtt),
                _ => Wamp::join(link, route).await.map(Self::Wamp),
            }
        };
        let silent = |_| Err(Status::NoConnection.because(format_args!("{address} does not answer in time")));
        timeout(route.patience, opening).await.unwrap_or_else(silent)
    }

    pub fn wamp(&mut self) -> Result<&mut Wamp> {
        match self {
            Self::Wamp(session) => Ok(session),
            Self::Mqtt(_) => Err(Status::Usage.because("procedures need WAMP; use a ws:// or rs:// URL")),
        }
    }

    pub fn link(&self) -> &Link {
        match self {
            Self::Wamp(session) => &session.link,
            Self::Mqtt(session) => &session.link,
        }
    }

    pub async fn leave(&mut self) {
        match self {
            Self::Wamp(session) => session.leave().await,
            Self::Mqtt(session) => session.leave().await,
        }
    }
}
