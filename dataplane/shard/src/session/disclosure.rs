//! Disclosure of callers and publishers that have not asked for it, as the realm sets it for their role.

use crate::session::Session;
use crate::session::request::{Request, Verb};
use model::security::Permission;

impl Session {
    /// Whether the session may call or publish to this URI, and its receivers are to learn who it is.
    pub fn is_disclosed(&self, action: Permission, uri: &str) -> bool {
        let disclosure = match action {
            Permission::Call => Permission::DiscloseCaller,
            Permission::Publish => Permission::DisclosePublisher,
            _ => return false,
        };
        self.rules.disclosures.has(disclosure)
            && self.rights.as_ref().is_none_or(|it| it.allows(action, uri) && it.allows(disclosure, uri))
    }

    /// Whether a request needs the option `disclose_me` added.
    pub fn lacks_disclosure(&self, request: &Request<'_>) -> bool {
        let action = match request.verb {
            Verb::Call => Permission::Call,
            Verb::Publish => Permission::Publish,
            _ => return false,
        };
        self.is_disclosed(action, request.uri) && !request.discloses()
    }
}
