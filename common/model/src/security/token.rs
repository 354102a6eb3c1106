//! JSON Web Tokens (RFC 7519): the tickets of this cluster, and bearer tokens that others sign.
//!
//! The key decides how a token is verified; the token's `alg` must agree. All cryptography is ring's. The JWT
//! crates need another backend, or refuse tokens with the algorithm `Ed25519`.

use super::object::VerifyingKey;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, Ed25519KeyPair, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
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
        let mut parts = is_token(text).then(|| text.split('.'))?;
        let id = decoded::<Header>(parts.next()?).ok()?.kid?;
        Some(Self { issuer: decoded::<Issued>(parts.next()?).ok()?.iss, id })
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
    header: Header,
    claims: Value,
    signed: &'t str,
    signature: Vec<u8>,
}

impl<'t> Parsed<'t> {
    fn of(token: &'t str) -> Result<Self, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let header: Header = decoded(header)?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenError::Malformed)?;
        if header.crit.is_some() {
            return Err(TokenError::Malformed);
        }
        if !matches!(&*header.alg, "EdDSA" | "Ed25519" | "ES256" | "ES384") && rsa(&header.alg).is_none() {
            return Err(TokenError::Algorithm);
        }
        Ok(Self { header, claims: decoded(claims)?, signed, signature })
    }

    fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        self.header.kid.as_ref().is_none_or(|id| key.id.is_empty() || *id == key.id)
            && (key.issuer.is_empty() || self.claims["iss"] == key.issuer)
            && is_signed(key, &self.header.alg, self.signed.as_bytes(), &self.signature) == Some(true)
    }
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that must be understood (RFC 7515, 4.1.11); there are none.
    crit: Option<Value>,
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
    let is_early = |claim: &str| time(&claims[claim]).is_some_and(|time| time > unix_ms + LEEWAY_MS);
    if expires_ms <= unix_ms || is_early("nbf") || is_early("iat") {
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

/// Signs a ticket with a key that others find by `id`; see [`VerifyingKey`].
pub fn sign(key: &Ed25519KeyPair, id: &str, claims: &Claims) -> String {
    sign_for(key, id, claims, &[&claims.audience])
}

/// As [`sign`], for these realms instead of the one of `claims`.
pub fn sign_for(key: &Ed25519KeyPair, id: &str, claims: &Claims, realms: &[&str]) -> String {
    let audience = if let [realm] = realms { json!(realm) } else { json!(realms) };
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    let header = json!({ "alg": "EdDSA", "typ": "JWT", "kid": id });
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
    let encoded = |part: &Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    let signed = format!("{}.{}", encoded(&header), encoded(&body));
    let signature = BASE64_URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()));
    format!("{signed}.{signature}")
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

fn decoded<T: for<'a> Deserialize<'a>>(part: &str) -> Result<T, TokenError> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&bytes).map_err(|_| TokenError::Malformed)
}

/// Seconds since 1970, which may have a fraction, as milliseconds.
fn time(value: &Value) -> Option<u64> {
    value.as_f64().filter(|seconds| (0.0..1e12).contains(seconds)).map(|seconds| (seconds * 1_000.0) as u64)
}

/// `None`: the key cannot be used.
fn is_signed(key: &VerifyingKey, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<bool> {
    let jwk: Value = serde_json::from_str(&key.jwk).ok()?;
    let part = |name: &str| BASE64_URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok();
    let verify = |algorithm: &'static dyn VerificationAlgorithm, public: Vec<u8>| {
        UnparsedPublicKey::new(algorithm, public).verify(message, signature).is_ok()
    };
    let point = || Some([vec![4], part("x")?, part("y")?].concat());
    match (key.algorithm.as_str(), algorithm) {
        ("EdDSA", "EdDSA" | "Ed25519") => Some(verify(&ED25519, part("x")?)),
        ("ES256", "ES256") => Some(verify(&ECDSA_P256_SHA256_FIXED, point()?)),
        ("ES384", "ES384") => Some(verify(&ECDSA_P384_SHA384_FIXED, point()?)),
        (own, _) if own == algorithm || own == "RS256" && jwk["alg"].is_null() => {
            let public = RsaPublicKeyComponents { n: part("n")?, e: part("e")? };
            Some(public.verify(rsa(algorithm)?, message, signature).is_ok())
        }
        _ => None,
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &RSA_PSS_2048_8192_SHA256,
        "PS384" => &RSA_PSS_2048_8192_SHA384,
        "PS512" => &RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::signature::KeyPair;

    const NOW_MS: u64 = 1_800_000_000_123;

    fn key(seed: u8, id: &str, issuer: &str) -> (Ed25519KeyPair, VerifyingKey) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let x = BASE64_URL_SAFE_NO_PAD.encode(pair.public_key());
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "x": x }).to_string();
        let (id, issuer) = (id.to_owned(), issuer.to_owned());
        (pair, VerifyingKey { id, issuer, algorithm: "EdDSA".into(), jwk, ..VerifyingKey::default() })
    }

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
        let (pair, public) = key(1, "k1", "");
        let keys = [key(2, "k2", "").1, public];
        let token = sign(&pair, "k1", &claims());
        assert!(is_token(&token) && !is_token("a.b.c") && !is_token("secret"));
        assert_eq!(verify(&token, &keys, "realm1", NOW_MS), Ok(claims()));
        assert_eq!(verify(&token, &keys, "realm2", NOW_MS), Err(TokenError::Audience));
        assert_eq!(verify(&token, &keys, "realm1", NOW_MS + 10_000), Err(TokenError::Time));
        assert_eq!(verify(&token, &keys, "realm1", NOW_MS - 61_000), Err(TokenError::Time));
        assert_eq!(verify(&token, &keys[..1], "realm1", NOW_MS), Err(TokenError::Key));
    }

    #[test]
    fn a_changed_token_does_not_count() {
        let (pair, public) = key(1, "k1", "");
        let keys = [public];
        let token = sign(&pair, "k1", &claims());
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
        let (pair, public) = key(1, "k1", "https://login.example.com");
        let keys = [public];
        let of = |issuer: &str| sign(&pair, "k1", &Claims { issuer: issuer.into(), ..claims() });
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
}
