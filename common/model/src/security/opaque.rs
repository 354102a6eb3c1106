//! Random secrets that name their user: `PREFIX USER_IN_BASE64 . REST`. Only their digests are stored.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::digest::SHA256;

/// The prefixes tell the kinds apart, also for scanners of leaked secrets.
pub const API_KEY: &str = "sbk_";
pub const REFRESH_TOKEN: &str = "sbr_";

pub fn join(prefix: &str, user: &str, rest: &str) -> String {
    format!("{prefix}{}.{rest}", BASE64_URL_SAFE_NO_PAD.encode(user))
}

/// The user and the rest.
pub fn split<'a>(prefix: &str, text: &'a str) -> Option<(String, &'a str)> {
    let (user, rest) = text.strip_prefix(prefix)?.split_once('.')?;
    Some((String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(user).ok()?).ok()?, rest))
}

/// SHA-256 in Base64. A random secret needs no costly hash, and digests may be compared in variable time.
pub fn digest(secret: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(ring::digest::digest(&SHA256, secret.as_ref()))
}
