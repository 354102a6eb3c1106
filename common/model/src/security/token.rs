//! JSON Web Tokens (RFC 7519): the tickets of this cluster, and bearer tokens that others sign.
//!
//! The key decides how a token is verified; the token's `alg` must agree. This file has our rules for headers
//! and claims; `jsonwebtoken` writes tokens and checks their signatures.

use super::jose;
use super::object::VerifyingKey;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily};
use serde::Deserialize;
use serde_json::{Value, json};

/// Longest token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The order by which a shard asks for the current keys of the issuer in its argument.
pub const REFRESH_KEYS: &str = "issuer.refresh";
/// How far the issuer's clock may be ahead.
const LEEWAY_MS: u64 = 60_000;
const GROUPS_MAX: usize = 256;

/// The claims of a token. Times are milliseconds since 1970-01-01 UTC.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Claims {
    /// Empty for tickets of this cluster.
    pub issuer: String,
    /// The user.
    pub subject: String,
    /// The realm.
    pub audience: String,
    pub issued_ms: u64,
    pub expires_ms: u64,
    /// `None` if the token has no groups claim.
    pub groups: Option<Vec<String>>,
    /// The OAuth2 client of an access token; else empty.
    pub client: String,
}

/// Why a token was rejected. The texts are for logs of this node only.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("it is no token")]
    Malformed,
    #[error("no key of the realm has signed it")]
    Key,
    #[error("it is not valid yet, or not any more")]
    Time,
    #[error("it is for another realm")]
    Audience,
    #[error("its algorithm is none of EdDSA, ES256, ES384, RS256, RS384, RS512, PS256, PS384 and PS512")]
    Algorithm,
    #[error("its issuer has not verified the address that names the user")]
    Unverified,
}

/// The key that a token names. Nothing proves that this key has signed it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyName {
    pub issuer: String,
    /// Empty in the name of a key that fits any `kid`.
    pub id: String,
}

impl KeyName {
    /// `None` unless the text is a token with `iss` and `kid`.
    pub fn in_token(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Issued {
            iss: String,
        }
        let id = is_token(text).then(|| key_id(text))??;
        Some(Self { issuer: insecure_decode_claims::<Issued>(text).ok()?.iss, id })
    }

    /// The names of the keys of other issuers.
    pub fn all(keys: &[VerifyingKey]) -> Vec<Self> {
        let foreign = keys.iter().filter(|key| !key.issuer.is_empty());
        foreign.map(|key| Self { issuer: key.issuer.clone(), id: key.id.clone() }).collect()
    }

    /// Whether `known` has keys of this issuer, but not this one.
    pub fn is_new_among(&self, known: &[Self]) -> bool {
        let mut of_issuer = known.iter().filter(|key| key.issuer == self.issuer).peekable();
        of_issuer.peek().is_some() && of_issuer.all(|key| !key.id.is_empty() && key.id != self.id)
    }
}

/// A token in its parts, not yet verified.
struct Parsed<'t> {
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Value,
    signed: &'t str,
    signature: &'t str,
}

impl<'t> Parsed<'t> {
    fn of(token: &'t str) -> Result<Self, TokenError> {
        if token.len() > TOKEN_BYTES_MAX || token.split('.').count() != 3 {
            return Err(TokenError::Malformed);
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let header = Header::of(token).filter(|header| header.crit.is_none()).ok_or(TokenError::Malformed)?;
        BASE64_URL_SAFE_NO_PAD.decode(signature).or(Err(TokenError::Malformed))?;
        let algorithm = algorithm(&header.alg).ok_or(TokenError::Algorithm)?;
        let claims = insecure_decode_claims(token).or(Err(TokenError::Malformed))?;
        Ok(Self { algorithm, key_id: header.kid, claims, signed, signature })
    }

    fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        // An RSA key that names no algorithm is for all six.
        let fits = |jwk: &Jwk| {
            algorithm(&key.algorithm) == Some(self.algorithm)
                || key.algorithm == "RS256" && jwk.common.key_algorithm.is_none()
        };
        self.key_id.as_ref().is_none_or(|id| key.id.is_empty() || *id == key.id)
            && (key.issuer.is_empty() || self.claims["iss"] == key.issuer)
            && serde_json::from_str(&key.jwk).is_ok_and(|jwk| {
                fits(&jwk) && jose::verify(&jwk, self.algorithm, self.signed, self.signature)
            })
    }
}

/// The parameters that we act on. The library's header would refuse the algorithm `Ed25519`, and parameters
/// of an unusual type that we ignore.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that must be understood (RFC 7515, 4.1.11); there are none.
    crit: Option<Value>,
}

impl Header {
    fn of(token: &str) -> Option<Self> {
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split('.').next()?).ok()?).ok()
    }
}

/// An algorithm with public keys. `Ed25519` is the newer name of `EdDSA`.
pub(super) fn algorithm(name: &str) -> Option<Algorithm> {
    let algorithm = if name == "Ed25519" { Algorithm::EdDSA } else { name.parse().ok()? };
    (algorithm.family() != AlgorithmFamily::Hmac).then_some(algorithm)
}

/// The `kid` that a token names.
pub fn key_id(token: &str) -> Option<String> {
    Header::of(token)?.kid
}

/// Whether this may be a token, and not a password.
pub fn is_token(text: &str) -> bool {
    text.len() <= TOKEN_BYTES_MAX && text.starts_with("eyJ") && text.split('.').count() == 3
}

/// Verifies a token for a realm whose keys these are.
///
/// # Errors
/// The token is rejected.
pub fn verify(token: &str, keys: &[VerifyingKey], realm: &str, unix_ms: u64) -> Result<Claims, TokenError> {
    verify_whole(token, keys, realm, unix_ms).map(|(claims, _)| claims)
}

/// As [`verify`], and returns all claims as JSON too.
///
/// # Errors
/// The token is rejected.
pub fn verify_whole(
    token: &str,
    keys: &[VerifyingKey],
    realm: &str,
    unix_ms: u64,
) -> Result<(Claims, Value), TokenError> {
    let parsed = Parsed::of(token)?;
    let claims = &parsed.claims;
    let is_for_realm = |key: &&VerifyingKey| {
        let wanted = if key.audience.is_empty() { realm } else { &key.audience };
        texts(&claims["aud"]).any(|audience| audience == wanted)
    };
    // A realm may have a key once for each audience.
    let mut signers = keys.iter().filter(|key| parsed.is_signed_by(key)).peekable();
    signers.peek().ok_or(TokenError::Key)?;
    let expires_ms = time(&claims["exp"]).ok_or(TokenError::Time)?;
    let is_ahead = |ms: f64| ms > (unix_ms + LEEWAY_MS) as f64;
    // RFC 7519, 4.1.5: `nbf` is a number. Some issuers write `iat` in other forms, and it restricts nothing.
    let is_early = !claims["nbf"].is_null() && claims["nbf"].as_f64().is_none_or(|it| is_ahead(it * 1_000.0));
    if expires_ms <= unix_ms || is_early || time(&claims["iat"]).is_some_and(|ms| is_ahead(ms as f64)) {
        return Err(TokenError::Time);
    }
    let key = signers.find(is_for_realm).ok_or(TokenError::Audience)?;
    let groups = match key.roles_claim.as_str() {
        "" => [&claims["groups"], &claims["roles"]].into_iter().find(|claim| claim.is_array()),
        path => Some(claim(claims, path)),
    };
    if is_unverified(claims, &key.authid_claim) {
        return Err(TokenError::Unverified);
    }
    let subject = claim(claims, if key.authid_claim.is_empty() { "sub" } else { &key.authid_claim });
    let known = Claims {
        issuer: key.issuer.clone(),
        subject: subject.as_str().ok_or(TokenError::Malformed)?.to_owned(),
        audience: realm.to_owned(),
        issued_ms: claims["iat_ms"].as_u64().or_else(|| time(&claims["iat"])).unwrap_or_default(),
        expires_ms,
        groups: groups.map(|groups| texts(groups).map(str::to_owned).take(GROUPS_MAX).collect()),
        client: claims["client_id"].as_str().unwrap_or_default().to_owned(),
    };
    Ok((known, parsed.claims))
}

/// The claims of a token that one of these keys has signed, whatever its audience and its time.
///
/// # Errors
/// It is no such token.
pub fn signed_claims(token: &str, keys: &[VerifyingKey]) -> Result<Value, TokenError> {
    let parsed = Parsed::of(token)?;
    if keys.iter().any(|key| parsed.is_signed_by(key)) { Ok(parsed.claims) } else { Err(TokenError::Key) }
}

/// Whether the issuer says that it has not verified a claim such as `email` (OpenID Connect Core, 5.1).
/// Some issuers write the flag as text or as a number, and Entra ID calls it `xms_edov`.
pub fn is_unverified(claims: &Value, path: &str) -> bool {
    let denies = |name: &str| match claim(claims, name) {
        Value::Null | Value::Bool(true) => false,
        Value::String(text) => !text.eq_ignore_ascii_case("true") && text != "1",
        other => *other != 1,
    };
    !path.is_empty() && denies(&format!("{path}_verified")) || path == "email" && denies("xms_edov")
}

/// Signs a ticket with the Ed25519 key of this seed, which others find by `id`; see [`VerifyingKey`].
pub fn sign(seed: &[u8; 32], id: &str, claims: &Claims) -> String {
    sign_for(seed, id, claims, &[&claims.audience])
}

/// As [`sign`], for these realms instead of the one of `claims`.
pub fn sign_for(seed: &[u8; 32], id: &str, claims: &Claims, realms: &[&str]) -> String {
    let audience = if let [realm] = realms { json!(realm) } else { json!(realms) };
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let mut body = json!({
        "sub": claims.subject,
        "aud": audience,
        "iat": seconds(claims.issued_ms),
        "exp": seconds(claims.expires_ms),
    });
    if !claims.issuer.is_empty() {
        body["iss"] = json!(claims.issuer);
    }
    if !claims.client.is_empty() {
        body["client_id"] = json!(claims.client);
        // Others verify access tokens, and some take a fraction of the current second for the future.
        body["iat"] = json!(claims.issued_ms / 1_000);
        body["exp"] = json!(claims.expires_ms / 1_000);
        body["iat_ms"] = json!(claims.issued_ms);
    }
    if let Some(groups) = &claims.groups {
        body["groups"] = json!(groups);
    }
    jose::sign(seed, id, &body)
}

/// The claim at a path such as `realm_access.roles`, or null. Names may have dots; the longest one counts.
pub fn claim<'a>(mut claims: &'a Value, mut path: &str) -> &'a Value {
    loop {
        if let Some(found) = claims.get(path) {
            return found;
        }
        let step =
            path.rmatch_indices('.').find_map(|(at, _)| Some((claims.get(&path[..at])?, &path[at + 1..])));
        let Some(step) = step else { return &Value::Null };
        (claims, path) = step;
    }
}

/// A text, or the texts of a list.
pub fn texts(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().filter_map(Value::as_str)
}

/// Seconds since 1970, which may have a fraction, as milliseconds.
fn time(value: &Value) -> Option<u64> {
    value.as_f64().filter(|seconds| (0.0..1e12).contains(seconds)).map(|seconds| (seconds * 1_000.0) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::jwks;
    use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

    const NOW_MS: u64 = 1_800_000_000_123;

    fn key(seed: u8, id: &str, issuer: &str) -> ([u8; 32], VerifyingKey) {
        let jwk = jwks::public_key(&[seed; 32], id).to_string();
        let (id, issuer) = (id.to_owned(), issuer.to_owned());
        ([seed; 32], VerifyingKey { id, issuer, algorithm: "EdDSA".into(), jwk, ..VerifyingKey::default() })
    }

    /// Signs any texts with the first key, without the library, as release 0.1.0 does.
    fn sign_by_hand(header: &str, claims: &str) -> String {
        let signed = [header, claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
        let signature = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap().sign(signed.as_bytes());
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }

    const CLAIMS: &str =
        r#"{"aud":"realm1","exp":1800000010.123,"groups":["staff"],"iat":1800000000.123,"sub":"joe"}"#;

    fn claims() -> Claims {
        Claims {
            subject: "joe".into(),
            audience: "realm1".into(),
            issued_ms: NOW_MS,
            expires_ms: NOW_MS + 10_000,
            groups: Some(vec!["staff".into()]),
            ..Claims::default()
        }
    }

    #[test]
    fn a_token_counts_in_its_realm_and_time_only() {
        let (seed, public) = key(1, "k1", "");
        let keys = [key(2, "k2", "").1, public];
        let token = sign(&seed, "k1", &claims());
        assert!(is_token(&token) && !is_token("a.b.c") && !is_token("secret"));
        assert_eq!(verify(&token, &keys, "realm1", NOW_MS), Ok(claims()));
        assert_eq!(verify(&token, &keys, "realm2", NOW_MS), Err(TokenError::Audience));
        assert_eq!(verify(&token, &keys, "realm1", NOW_MS + 10_000), Err(TokenError::Time));
        assert_eq!(verify(&token, &keys, "realm1", NOW_MS - 61_000), Err(TokenError::Time));
        assert_eq!(verify(&token, &keys[..1], "realm1", NOW_MS), Err(TokenError::Key));
    }

    #[test]
    fn a_changed_token_does_not_count() {
        let (seed, public) = key(1, "k1", "");
        let keys = [public];
        let token = sign(&seed, "k1", &claims());
        for at in 0..token.len() {
            let mut bytes = token.clone().into_bytes();
            bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
            let changed = String::from_utf8(bytes).unwrap();
            assert!(verify(&changed, &keys, "realm1", NOW_MS).is_err(), "{at}");
        }
        let (_, claims, signature) = {
            let mut parts = token.split('.');
            (parts.next().unwrap(), parts.next().unwrap(), parts.next().unwrap())
        };
        for header in [r#"{"alg":"none"}"#, r#"{"alg":"HS256"}"#, r#"{"alg":"EdDSA","crit":["b64"]}"#] {
            let header = BASE64_URL_SAFE_NO_PAD.encode(header);
            for signature in [signature, ""] {
                assert!(verify(&format!("{header}.{claims}.{signature}"), &keys, "realm1", NOW_MS).is_err());
            }
        }
        for bad in ["", ".", "..", "a.b.c", &"a".repeat(TOKEN_BYTES_MAX + 1)] {
            assert_eq!(verify(bad, &keys, "realm1", NOW_MS), Err(TokenError::Malformed));
        }
    }

    #[test]
    fn an_issuer_signs_for_itself_only() {
        let (seed, public) = key(1, "k1", "https://login.example.com");
        let keys = [public];
        let of = |issuer: &str| sign(&seed, "k1", &Claims { issuer: issuer.into(), ..claims() });
        let right = verify(&of("https://login.example.com"), &keys, "realm1", NOW_MS).unwrap();
        assert_eq!(right.issuer, "https://login.example.com");
        for other in ["", "https://other.example.com"] {
            assert_eq!(verify(&of(other), &keys, "realm1", NOW_MS), Err(TokenError::Key));
        }
    }

    #[test]
    fn claims_are_found_by_their_path() {
        let claims = json!({ "a": { "my.app": { "roles": 1 } }, "https://example.com/roles": 2 });
        assert_eq!([claim(&claims, "a.my.app.roles"), claim(&claims, "https://example.com/roles")], [1, 2]);
        assert!(["", ".", "a.", "a.my", "b.roles"].iter().all(|path| claim(&claims, path).is_null()));
    }

    #[test]
    fn an_address_is_verified_unless_the_issuer_says_anything_else() {
        for flag in [json!(null), json!(true), json!("true"), json!("True"), json!(1), json!("1")] {
            assert!(!is_unverified(&json!({ "email_verified": flag }), "email"), "{flag}");
        }
        for flag in [json!(false), json!("false"), json!("FALSE"), json!(0), json!(""), json!([])] {
            assert!(is_unverified(&json!({ "email_verified": flag }), "email"), "{flag}");
            assert!(is_unverified(&json!({ "xms_edov": flag }), "email"), "{flag}");
            assert!(is_unverified(&json!({ "phone_number_verified": flag }), "phone_number"), "{flag}");
            assert!(!is_unverified(&json!({ "email_verified": flag }), "sub"), "{flag}");
        }
    }

    /// The example of RFC 7515, A.3, whose signature is right and whose claims are too old.
    #[test]
    fn es256_tokens_are_verified() {
        let jwk = json!({
            "kty": "EC",
            "crv": "P-256",
            "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
            "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
        });
        let key = VerifyingKey { algorithm: "ES256".into(), jwk: jwk.to_string(), ..VerifyingKey::default() };
        let token = "eyJhbGciOiJFUzI1NiJ9.\
                     eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9p\
                     c19yb290Ijp0cnVlfQ.\
                     DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
        assert_eq!(verify(token, &[key], "realm1", NOW_MS), Err(TokenError::Time));
    }

    #[test]
    fn tickets_are_exchanged_with_release_0_1_0() {
        let (seed, public) = key(1, "k1", "");
        let released = sign_by_hand(r#"{"alg":"EdDSA","kid":"k1","typ":"JWT"}"#, CLAIMS);
        assert_eq!(verify(&released, &[public], "realm1", NOW_MS), Ok(claims()));
        let ours = sign(&seed, "k1", &claims());
        assert_eq!(ours, sign_by_hand(r#"{"typ":"JWT","alg":"EdDSA","kid":"k1"}"#, CLAIMS));
        assert!(is_token(&ours) && ours.len() == released.len());
        let (signed, signature) = ours.rsplit_once('.').unwrap();
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).unwrap();
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
        UnparsedPublicKey::new(&ED25519, pair.public_key()).verify(signed.as_bytes(), &signature).unwrap();
    }

    /// The library's own reading of headers would decide these the other way, or give another cause.
    #[test]
    fn only_alg_kid_and_crit_of_a_header_count() {
        let keys = [key(1, "k1", "").1];
        for (header, expected) in [
            (r#"{"alg":"Ed25519"}"#, Ok(())),
            (r#"{"alg":"EdDSA","typ":1,"x5c":"one","nonce":7,"jwk":[],"cty":"a","cty":"b"}"#, Ok(())),
            (r#"{"alg":"EdDSA","b64":false}"#, Ok(())),
            (r#"{"alg":"EdDSA","b64":true,"crit":["b64"]}"#, Err(TokenError::Malformed)),
            (r#"{"alg":"ES512"}"#, Err(TokenError::Algorithm)),
            (r#"{"alg":"HS256"}"#, Err(TokenError::Algorithm)),
            (r#"{"alg":"ES256"}"#, Err(TokenError::Key)),
        ] {
            let verified = verify(&sign_by_hand(header, CLAIMS), &keys, "realm1", NOW_MS);
            assert_eq!(verified.map(drop), expected, "{header}");
        }
    }

    /// The library would round times to seconds, allow a minute after `exp`, and refuse the other claims.
    #[test]
    fn claims_follow_our_rules_and_not_the_library_s() {
        let keys = [key(1, "k1", "").1];
        let claims = r#"{"aud":[1,"realm1"],"exp":1800000000.25,"nbf":-1,"sub":"ann","sub":"joe"}"#;
        let token = sign_by_hand(r#"{"alg":"EdDSA"}"#, claims);
        assert_eq!(verify(&token, &keys, "realm1", 1_800_000_000_249).unwrap().subject, "joe");
        assert_eq!(verify(&token, &keys, "realm1", 1_800_000_000_250), Err(TokenError::Time));
        for malformed in [format!("{token}=="), format!("{token}.{token}")] {
            assert_eq!(verify(&malformed, &keys, "realm1", NOW_MS), Err(TokenError::Malformed));
        }
    }

    #[test]
    fn a_start_that_cannot_be_read_has_not_come() {
        for start in [r#""soon""#, r#""1""#, "true", "[1]", "1e13"] {
            let claims = format!(r#"{{"aud":"realm1","exp":1900000000,"nbf":{start},"sub":"ann"}}"#);
            let token = sign_by_hand(r#"{"alg":"EdDSA"}"#, &claims);
            assert_eq!(verify(&token, &[key(1, "k1", "").1], "realm1", NOW_MS), Err(TokenError::Time));
        }
    }

    #[test]
    fn a_key_verifies_no_algorithm_of_another_family() {
        let mislabelled = VerifyingKey { algorithm: "ES256".into(), ..key(1, "k1", "").1 };
        for header in [r#"{"alg":"ES256"}"#, r#"{"alg":"EdDSA"}"#] {
            let token = sign_by_hand(header, CLAIMS);
            assert_eq!(signed_claims(&token, std::slice::from_ref(&mislabelled)), Err(TokenError::Key));
        }
    }

    #[test]
    fn a_token_names_its_key() {
        let token = sign_by_hand(r#"{"alg":"Ed25519","kid":"k1"}"#, r#"{"iss":"a"}"#);
        assert_eq!(KeyName::in_token(&token), Some(KeyName { issuer: "a".into(), id: "k1".into() }));
        assert_eq!(KeyName::in_token(&sign_by_hand(r#"{"alg":"EdDSA"}"#, r#"{"iss":"a"}"#)), None);
    }
}
