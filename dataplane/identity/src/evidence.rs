//! The credential behind a login, kept so that a session can end when the credential is revoked.

use model::security::token::{self, Claims};
use model::security::{Certificates, Credential, Method, User};
use ring::digest;

/// The credential with which a session logged in. Numbers are [fingerprints](fingerprint).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Evidence {
    /// The certificate of a stored user, or an address that is trusted.
    #[default]
    Name,
    Password(u64),
    PublicKey(u64),
    ApiKey(u64),
    /// A ticket or an access token of this cluster.
    Ticket {
        issued_ms: u64,
        is_access_token: bool,
        key_id: Option<u64>,
    },
    Token {
        issuer: u64,
        key_id: Option<u64>,
    },
    Authenticator,
    /// A certificate without a stored user, and the realm's settings that admitted it.
    Certificate(u64),
}

/// Why a session ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Revocation {
    #[error("the user was disabled or deleted")]
    User,
    #[error("the realm no longer admits this client without a login")]
    Anonymous,
    #[error("the client's certificate is no longer accepted")]
    Certificate,
    #[error("the realm admits nobody")]
    Closed,
    #[error("the realm no longer allows this login")]
    Method,
    #[error("the password, key or token of this login was replaced or revoked")]
    Secret,
}

impl Revocation {
    /// Whether the client's stored MQTT session ends too. Otherwise its user may come back for it.
    pub const fn ends_stored_session(self) -> bool {
        matches!(self, Self::User | Self::Anonymous | Self::Certificate)
    }
}

impl Evidence {
    /// The evidence of a stored user who has passed this method without a token or API key.
    pub fn of_user(pubkey: Option<[u8; 32]>, method: Method, user: &User) -> Self {
        match (method, pubkey, &user.password) {
            (Method::Cryptosign, Some(key), _) => Self::PublicKey(fingerprint(key)),
            (Method::Tls | Method::Trust, ..) | (.., None) => Self::Name,
            (.., Some(password)) => Self::Password(of_password(password)),
        }
    }

    pub fn of_api_key(digest: &str) -> Self {
        Self::ApiKey(fingerprint(digest))
    }

    pub fn of_certificate(Certificates { groups, name_from, issuer, .. }: &Certificates) -> Self {
        Self::Certificate(fingerprint(format!("{groups:?} {} {issuer}", name_from.name())))
    }

    /// That of a verified ticket or token.
    pub fn of_token(text: &str, claims: &Claims) -> Self {
        let key_id = token::key_id(text).map(fingerprint);
        match claims.issuer.as_str() {
            "" => Self::Ticket {
                issued_ms: claims.issued_ms,
                is_access_token: !claims.client.is_empty(),
                key_id,
            },
            issuer => Self::Token { issuer: fingerprint(issuer), key_id },
        }
    }

    /// Checks it against the new record of the stored user with the session's name.
    pub fn check_user(&self, user: &User) -> Result<(), Revocation> {
        let is_valid = match *self {
            _ if user.is_disabled => return Err(Revocation::User),
            // An authenticator cannot give a session the name of a stored user.
            Self::Authenticator => return Err(Revocation::Method),
            // From now on the certificate stands for the stored user.
            Self::Certificate(_) => return Err(Revocation::Method),
            Self::Name | Self::Token { .. } => true,
            Self::Password(own) => user.password.as_ref().is_some_and(|it| of_password(it) == own),
            Self::PublicKey(own) => user.authorized_keys.iter().any(|key| fingerprint(key) == own),
            Self::ApiKey(own) => user.api_keys.iter().any(|key| fingerprint(&key.digest) == own),
            Self::Ticket { issued_ms, .. } => {
                issued_ms >= user.tickets_since_ms && !user.revoked_tickets.contains(&issued_ms)
            }
        };
        if is_valid { Ok(()) } else { Err(Revocation::Secret) }
    }
}

fn of_password(credential: &Credential) -> u64 {
    fingerprint(credential.scram_keys().stored)
}

/// Identifies a secret, key or issuer without revealing it.
pub fn fingerprint(bytes: impl AsRef<[u8]>) -> u64 {
    let digest = digest::digest(&digest::SHA256, bytes.as_ref());
    u64::from_le_bytes(*digest.as_ref().first_chunk().expect("SHA-256 gives 32 bytes"))
}
