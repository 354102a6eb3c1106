//! The public keys of an issuer of tokens, from a JSON Web Key Set (RFC 7517) or from PEM.

use super::object::VerifyingKey;
use base::text;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeysError {
    #[error(
        "found no key for Ed25519, P-256, P-384 or RSA of 2,048 bits or more as JWKS or PUBLIC KEY in PEM"
    )]
    None,
    #[error("found more than {KEYS_MAX} keys")]
    TooMany,
}

/// Keeps only the public parts, and skips keys for encryption and for other algorithms.
///
/// # Errors
/// No key is left, or too many.
pub fn parse(bytes: &[u8]) -> Result<Vec<VerifyingKey>, KeysError> {
    let bytes = text::pem(bytes);
    let keys: Vec<_> = match serde_json::from_slice::<Value>(&bytes) {
        Ok(set) => set["keys"].as_array().into_iter().flatten().filter_map(from_jwk).collect(),
        Err(_) => {
            let blocks = SubjectPublicKeyInfoDer::pem_slice_iter(&bytes).map_while(Result::ok);
            blocks.filter_map(|der| from_jwk(&to_jwk(&der)?)).collect()
        }
    };
    match keys.len() {
        0 => Err(KeysError::None),
        1..=KEYS_MAX => Ok(keys),
        _ => Err(KeysError::TooMany),
    }
}

/// As a JSON Web Key Set.
pub fn show(keys: &[VerifyingKey]) -> Value {
    let keys: Vec<Value> = keys.iter().filter_map(|key| serde_json::from_str(&key.jwk).ok()).collect();
    json!({ "keys": keys })
}

fn from_jwk(jwk: &Value) -> Option<VerifyingKey> {
    let named = jwk["alg"].as_str();
    let (algorithm, parts) = match (jwk["kty"].as_str()?, jwk["crv"].as_str(), named) {
        ("OKP", Some("Ed25519"), None | Some("EdDSA" | "Ed25519")) => ("EdDSA", vec![("x", 32..=32)]),
        ("EC", Some("P-256"), None | Some("ES256")) => ("ES256", vec![("x", 32..=32), ("y", 32..=32)]),
        ("EC", Some("P-384"), None | Some("ES384")) => ("ES384", vec![("x", 48..=48), ("y", 48..=48)]),
        ("RSA", None, None | Some("RS256" | "RS384" | "RS512" | "PS256" | "PS384" | "PS512")) => {
            (named.unwrap_or("RS256"), vec![("n", 256..=1_024), ("e", 1..=5)])
        }
        _ => return None,
    };
    let id = jwk["kid"].as_str().unwrap_or_default();
    if id.len() > ID_BYTES_MAX || jwk["use"].as_str().is_some_and(|purpose| purpose != "sig") {
        return None;
    }
    let mut public = json!({ "kty": jwk["kty"], "kid": id });
    // An RSA key that names no algorithm is for all six; the curve decides for other keys.
    if named.is_some() || jwk["kty"] != "RSA" {
        public["alg"] = algorithm.into();
    }
    if let Some(curve) = jwk["crv"].as_str() {
        public["crv"] = curve.into();
    }
    for (name, lengths) in parts {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(jwk[name].as_str()?.trim_end_matches('=')).ok()?;
        // DER and some issuers put a sign byte before the numbers of RSA.
        let bytes = bytes.strip_prefix(&[0]).filter(|_| jwk["kty"] == "RSA").unwrap_or(&bytes);
        public[name] = lengths.contains(&bytes.len()).then(|| BASE64_URL_SAFE_NO_PAD.encode(bytes))?.into();
    }
    let (id, algorithm, jwk) = (id.to_owned(), algorithm.to_owned(), public.to_string());
    Some(VerifyingKey { id, algorithm, jwk, ..VerifyingKey::default() })
}

/// Converts a SubjectPublicKeyInfo (RFC 5280, 4.1).
fn to_jwk(der: &[u8]) -> Option<Value> {
    let encoded = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
    let (_, info) = SubjectPublicKeyInfo::from_der(der).ok().filter(|(rest, _)| rest.is_empty())?;
    match info.parsed().ok()? {
        PublicKey::RSA(key) => {
            Some(json!({ "kty": "RSA", "n": encoded(key.modulus), "e": encoded(key.exponent) }))
        }
        PublicKey::EC(point) => {
            let id = info.algorithm.parameters.as_ref()?.as_oid().ok()?;
            let curves = [(OID_EC_P256, "P-256"), (OID_NIST_EC_P384, "P-384")];
            let (_, curve) = curves.into_iter().find(|(known, _)| *known == id)?;
            // Only the uncompressed form has both coordinates.
            let point = point.data().strip_prefix(&[4])?;
            let (x, y) = point.split_at(point.len() / 2);
            Some(json!({ "kty": "EC", "crv": curve, "x": encoded(x), "y": encoded(y) }))
        }
        PublicKey::Unknown(x) if info.algorithm.algorithm == OID_SIG_ED25519 => {
            Some(json!({ "kty": "OKP", "crv": "Ed25519", "x": encoded(x) }))
        }
        _ => None,
    }
}

/// Keys of one issuer.
const KEYS_MAX: usize = 16;
const ID_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::token;

    #[test]
    fn keys_in_pem_are_read_and_shown() {
        let all = [
            (&rcgen::PKCS_ED25519, "EdDSA"),
            (&rcgen::PKCS_ECDSA_P256_SHA256, "ES256"),
            (&rcgen::PKCS_ECDSA_P384_SHA384, "ES384"),
        ];
        for (algorithm, name) in all {
            let keys =
                parse(rcgen::KeyPair::generate_for(algorithm).unwrap().public_key_pem().as_bytes()).unwrap();
            assert_eq!(keys[0].algorithm, name);
            assert_eq!(parse(show(&keys).to_string().as_bytes()), Ok(keys));
        }
    }

    /// OpenSSL made the key, and signed the token in the last line.
    #[test]
    fn an_rsa_key_verifies_its_token() {
        let file = include_str!("testdata/rs256.txt");
        let claims =
            token::verify(file.lines().last().unwrap(), &parse(file.as_bytes()).unwrap(), "realm1", 0);
        assert_eq!(claims.unwrap().subject, "ann");
    }

    /// OpenSSL made the key, and signed a token with each algorithm.
    #[test]
    fn an_rsa_key_is_for_the_algorithm_that_it_names_or_else_for_all() {
        let file = include_str!("testdata/rsa.txt");
        let tokens: Vec<_> = file.lines().filter_map(|line| line.split_once(": ")).collect();
        assert_eq!(tokens.len(), 6);
        let mut set = show(&parse(file.as_bytes()).unwrap());
        for named in [None, Some("RS256"), Some("PS256"), Some("PS512")] {
            set["keys"][0]["alg"] = json!(named);
            let keys = parse(set.to_string().as_bytes()).unwrap();
            for (algorithm, text) in &tokens {
                let is_accepted = token::verify(text, &keys, "realm1", 0).is_ok();
                assert_eq!(is_accepted, named.is_none_or(|named| named == *algorithm), "{algorithm}");
            }
        }
    }

    #[test]
    fn only_public_keys_for_signatures_are_kept() {
        let x = "A".repeat(43);
        let key =
            |purpose: &str| json!({ "kty": "OKP", "crv": "Ed25519", "x": x, "d": "secret", "use": purpose });
        let set = |keys: Vec<Value>| parse(json!({ "keys": keys }).to_string().as_bytes());
        assert!(!set(vec![key("sig")]).unwrap()[0].jwk.contains("secret"));
        let short = json!({ "kty": "RSA", "n": "AQAB", "e": "AQAB" });
        assert_eq!(
            set(vec![key("enc"), short, json!({ "kty": "oct", "k": "AA" }), json!(1)]),
            Err(KeysError::None)
        );
        assert_eq!(set(vec![key("sig"); KEYS_MAX + 1]), Err(KeysError::TooMany));
    }
}
