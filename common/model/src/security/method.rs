//! Methods of authentication.

use base::labels;
use serde::{Deserialize, Serialize};

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
    pub enum Method {
        Anonymous = "anonymous",
        /// The address is enough; see [`super::Source`].
        Trust = "trust",
        Password = "password",
        Ticket = "ticket",
        WampCra = "wampcra",
        /// As the specification has it.
        WampScram = "wamp-scram",
        /// As Autobahn and Crossbar.io have it.
        Scram = "scram",
        Cryptosign = "cryptosign",
        /// A client certificate.
        Tls = "tls",
        /// A bearer token.
        Jwt = "jwt",
        /// The cookie of an earlier login, on transports that are HTTP.
        Cookie = "cookie",
    }
}

impl Method {
    pub fn named(name: &str) -> Option<Self> {
        Self::from_name(name)
    }
}
