//! Methods of authentication.

use base::choice;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Method {
    Anonymous,
    /// The address is enough; see [`super::Source`].
    Trust,
    Password,
    Ticket,
    WampCra,
    /// As the specification has it.
    WampScram,
    /// As Autobahn and Crossbar.io have it.
    Scram,
    Cryptosign,
    /// A client certificate.
    Tls,
    /// A bearer token.
    Jwt,
    /// The cookie of an earlier login, on transports that are HTTP.
    Cookie,
}

choice! {
    Method {
        Anonymous = "anonymous",
        Trust = "trust",
        Password = "password",
        Ticket = "ticket",
        WampCra = "wampcra",
        WampScram = "wamp-scram",
        Scram = "scram",
        Cryptosign = "cryptosign",
        Tls = "tls",
        Jwt = "jwt",
        Cookie = "cookie",
    }
}

impl Method {
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }
}
