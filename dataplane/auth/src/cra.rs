//! WAMP-CRA: the client signs a challenge with its password, or with a key derived from it.

use super::PROVIDER;
use super::principal::Salting;
use super::values::Hello;
use base::time::iso_8601;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use codec::wamp::{OwnedValue, Serializer};
use identity::USER;
use model::security::Method;
use model::security::credential::hmac_sha256;
use subtle::ConstantTimeEq;

/// Returns the text to sign and `CHALLENGE.Extra`.
pub(super) fn challenge(
    hello: &Hello,
    salting: Option<Salting<'_>>,
    random: [u8; 32],
    unix_ms: u64,
) -> (String, OwnedValue) {
    let about: [(&str, OwnedValue); 7] = [
        ("authid", hello.authid.as_deref().unwrap_or_default().into()),
        // The user's real role would reveal that the user exists.
        ("authrole", hello.authrole.as_deref().unwrap_or(USER).into()),
        ("authmethod", Method::WampCra.name().into()),
        ("authprovider", PROVIDER.into()),
        ("session", hello.session.into()),
        ("nonce", BASE64_STANDARD.encode(random).as_str().into()),
        ("timestamp", iso_8601(unix_ms).as_str().into()),
    ];
    let text = String::from_utf8_lossy(&OwnedValue::dict(about).to_bytes(Serializer::Json)).into_owned();
    let mut extra: Vec<(&str, OwnedValue)> = vec![("challenge", text.as_str().into())];
    if let Some(Salting { salt, iterations, keylen }) = salting {
        extra.extend([
            ("salt", salt.into()),
            ("keylen", keylen.into()),
            ("iterations", iterations.get().into()),
        ]);
    }
    (text, OwnedValue::dict(extra))
}

/// An empty key verifies nothing.
pub(super) fn verify(key: &str, text: &str, signature: &str) -> bool {
    let signed = hmac_sha256(key.as_bytes(), text.as_bytes());
    !key.is_empty() && bool::from(BASE64_STANDARD.encode(signed).as_bytes().ct_eq(signature.as_bytes()))
}
