//! Whether the login of a live session would still succeed. Shards ask when its user or its realm changes.

use super::sources;
use identity::{Evidence, Revocation, fingerprint};
use model::security::{Method, RealmSecurity};
use std::net::IpAddr;

/// A login as far as the rules of a realm look at it.
pub struct Login<'a> {
    pub method: Method,
    pub user: (&'a str, &'a [String]),
    pub ip: Option<IpAddr>,
    pub evidence: &'a Evidence,
}

impl Login<'_> {
    /// Checks it against the new rules of its realm.
    pub fn check_realm(&self, security: &RealmSecurity) -> Result<(), Revocation> {
        if !security.allows_connections {
            return Err(Revocation::Closed);
        }
        let Self { method, user, ip, evidence } = *self;
        let allows = |method| sources::allows(security, method, user, ip);
        let is_allowed = match evidence {
            Evidence::Token { .. } => {
                allows(Method::Jwt) && (method != Method::Cookie || security.methods.contains(&method))
            }
            Evidence::Ticket { is_access_token: true, .. } if method == Method::Ticket => {
                allows(method) || allows(Method::Jwt)
            }
            Evidence::Authenticator => {
                allows(method)
                    && security.authenticator.as_ref().is_some_and(|it| it.methods.contains(&method))
            }
            Evidence::Certificate(_) => {
                allows(method)
                    && security
                        .certificates
                        .as_ref()
                        .is_some_and(|it| Evidence::of_certificate(it) == *evidence)
            }
            _ => allows(method),
        };
        if !is_allowed {
            return Err(Revocation::Method);
        }
        let (issuer, key_id) = match *evidence {
            Evidence::Ticket { key_id, .. } => (fingerprint(""), key_id),
            Evidence::Token { issuer, key_id } => (issuer, key_id),
            _ => return Ok(()),
        };
        let mut keys = security.keys.iter().filter(|key| fingerprint(&key.issuer) == issuer);
        let has_key = keys.any(|key| key.id.is_empty() || key_id.is_none_or(|id| fingerprint(&key.id) == id));
        if has_key { Ok(()) } else { Err(Revocation::Secret) }
    }
}

/// The part of a realm's security that shards check logins against.
pub(super) fn login_rules(security: &RealmSecurity) -> RealmSecurity {
    RealmSecurity {
        allows_connections: security.allows_connections,
        methods: security.methods.clone(),
        groups: if security.sources.is_empty() { Vec::new() } else { security.groups.clone() },
        sources: security.sources.clone(),
        keys: security.keys.clone(),
        authenticator: security.authenticator.clone(),
        certificates: security.certificates.clone(),
        ..RealmSecurity::default()
    }
}
