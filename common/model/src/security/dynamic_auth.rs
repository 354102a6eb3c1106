//! Procedures of the application that decide over logins and permissions.

use super::method::Method;
use serde::{Deserialize, Serialize};

/// Decides over the logins of users that the realm does not store.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Authenticator {
    #[serde(rename = "decider")]
    pub callback: AuthCallback,
    /// The methods that it is asked about; some of [`Authenticator::METHODS`].
    pub methods: Vec<Method>,
}

impl Authenticator {
    /// The methods that a procedure can decide.
    pub const METHODS: [Method; 8] = [
        Method::Ticket,
        Method::Password,
        Method::WampCra,
        Method::WampScram,
        Method::Scram,
        Method::Cryptosign,
        Method::Tls,
        Method::Anonymous,
    ];
}

/// Decides over the requests that no grant allows and no denial forbids.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Authorizer {
    #[serde(rename = "decider")]
    pub callback: AuthCallback,
    /// It is asked about the sessions that act for one of these groups.
    pub roles: Vec<String>,
}

/// The procedure that the router calls for a decision.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthCallback {
    pub procedure: String,
    /// The realm in which it is registered.
    pub realm: String,
    /// No answer within this time is a refusal.
    pub timeout_ms: u32,
    /// How long an answer with `cache: true` is used again.
    pub cache_ms: u32,
    /// Cached answers are void when this changes.
    pub generation: u64,
}
