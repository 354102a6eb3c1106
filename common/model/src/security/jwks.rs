//! The public keys of an issuer of tokens, from a JSON Web Key Set (RFC 7517) or from PEM.

use super::object::VerifyingKey;
use super::{jose, token};
use base::text;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Map, Value, json};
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
        Ok(set) => set["keys"].as_array().into_iter().flatten().filter_map(from_json).collect(),
        Err(_) => {
            let blocks = SubjectPublicKeyInfoDer::pem_slice_iter(&bytes).map_while(Result::ok);
            blocks.filter_map(|der| from_der(&der)).collect()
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

/// The public part of the key that signs tickets with this seed, as a JSON Web Key.
pub fn public_key(seed: &[u8; 32], id: &str) -> Value {
    let mut jwk = jose::public_key(seed);
    (jwk.common.key_id, jwk.common.public_key_use) = (Some(id.to_owned()), Some(PublicKeyUse::Signature));
    json!(jwk)
}

/// Gives the library only the members that we use, so that no other one makes a key unusable.
fn from_json(key: &Value) -> Option<VerifyingKey> {
    let mut members = Map::new();
    for name in ["kty", "crv", "kid", "use", "x", "y", "n", "e"] {
        let Some(text) = key[name].as_str() else { continue };
        // Some issuers pad the Base64 of the numbers.
        members.insert(name.into(), if name.len() == 1 { text.trim_end_matches('=') } else { text }.into());
    }
    let named = match key["alg"].as_str() {
        Some(name) => Some(token::algorithm(name)?),
        None => None,
    };
    let has_curve = members.contains_key("crv");
    let jwk: Jwk = serde_json::from_value(members.into()).ok()?;
    let is_rsa = matches!(jwk.algorithm, AlgorithmParameters::RSA(_));
    if is_rsa && has_curve
        || jwk.common.public_key_use.as_ref().is_some_and(|it| *it != PublicKeyUse::Signature)
    {
        return None;
    }
    let key = DecodingKey::from_jwk(&jwk).ok()?;
    // Writing a point again shows whether its coordinates have the length of the curve that is named.
    let fits_curve = is_rsa || Jwk::from_decoding_key(&key, None).ok()?.algorithm == jwk.algorithm;
    fits_curve.then(|| usable(key, named, jwk.common.key_id.unwrap_or_default()))?
}

/// Reads a SubjectPublicKeyInfo (RFC 5280, 4.1).
fn from_der(der: &[u8]) -> Option<VerifyingKey> {
    let (_, info) = SubjectPublicKeyInfo::from_der(der).ok().filter(|(rest, _)| rest.is_empty())?;
    let (key, named) = match info.parsed().ok()? {
        PublicKey::RSA(key) => (DecodingKey::from_rsa_raw_components(key.modulus, key.exponent), None),
        PublicKey::EC(point) => {
            let id = info.algorithm.parameters.as_ref()?.as_oid().ok()?;
            let curves = [(OID_EC_P256, Algorithm::ES256), (OID_NIST_EC_P384, Algorithm::ES384)];
            (DecodingKey::from_ec_der(point.data()), Some(curves.into_iter().find(|it| it.0 == id)?.1))
        }
        PublicKey::Unknown(x) if info.algorithm.algorithm == OID_SIG_ED25519 => {
            (DecodingKey::from_ed_der(x), None)
        }
        _ => return None,
    };
    usable(key, named, String::new())
}

/// The stored form of a key, if we accept its kind and size and the `named` algorithm suits it.
fn usable(mut key: DecodingKey, named: Option<Algorithm>, id: String) -> Option<VerifyingKey> {
    if let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() {
        // DER and some issuers put a sign byte before these numbers.
        let [n, e] = [n, e].map(|number| number.strip_prefix(&[0]).unwrap_or(number));
        let has_size = (256..=1_024).contains(&n.len()) && (1..=5).contains(&e.len());
        key = has_size.then(|| DecodingKey::from_rsa_raw_components(n, e))?;
    }
    let mut jwk = Jwk::from_decoding_key(&key, None).ok()?;
    // The curve decides. An RSA key that names no algorithm is for all six, so its JWK names none either.
    let algorithm = match &jwk.algorithm {
        AlgorithmParameters::OctetKeyPair(_) => Some(Algorithm::EdDSA),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => Some(Algorithm::ES256),
        AlgorithmParameters::EllipticCurve(_) => Some(Algorithm::ES384),
        AlgorithmParameters::RSA(_) => named.filter(|named| named.family() == key.family()),
        _ => return None,
    };
    if named.is_some() && named != algorithm || id.len() > ID_BYTES_MAX {
        return None;
    }
    (jwk.common.key_id, jwk.common.key_algorithm) = (Some(id.clone()), algorithm.map(Into::into));
    let algorithm = format!("{:?}", algorithm.unwrap_or(Algorithm::RS256));
    Some(VerifyingKey { id, algorithm, jwk: json!(jwk).to_string(), ..VerifyingKey::default() })
}

/// Keys of one issuer.
const KEYS_MAX: usize = 16;
const ID_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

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

    fn number(bytes: usize) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(vec![7; bytes])
    }

    /// The algorithm and the JWK that are kept of a key.
    fn kept(key: &Value) -> Option<(String, String)> {
        let key = parse(json!({ "keys": [key] }).to_string().as_bytes()).ok()?.remove(0);
        Some((key.algorithm, key.jwk))
    }

    /// These texts are stored, replicated and sent to the data plane.
    #[test]
    fn the_stored_forms_are_frozen() {
        let (x, y, n) = (number(32), number(48), number(256));
        let signed = BASE64_URL_SAFE_NO_PAD.encode([&[0][..], &[7; 256]].concat());
        for (key, algorithm, stored) in [
            (
                json!({ "kty": "OKP", "crv": "Ed25519", "x": x, "alg": "Ed25519", "use": "sig", "kid": "k" }),
                "EdDSA",
                format!(r#"{{"alg":"EdDSA","crv":"Ed25519","kid":"k","kty":"OKP","x":"{x}"}}"#),
            ),
            (
                json!({ "kty": "EC", "crv": "P-384", "x": y, "y": y }),
                "ES384",
                format!(r#"{{"alg":"ES384","crv":"P-384","kid":"","kty":"EC","x":"{y}","y":"{y}"}}"#),
            ),
            (
                json!({ "kty": "RSA", "n": signed, "e": "AQAB" }),
                "RS256",
                format!(r#"{{"e":"AQAB","kid":"","kty":"RSA","n":"{n}"}}"#),
            ),
            (
                json!({ "kty": "RSA", "n": n, "e": "AQAB", "alg": "PS384" }),
                "PS384",
                format!(r#"{{"alg":"PS384","e":"AQAB","kid":"","kty":"RSA","n":"{n}"}}"#),
            ),
        ] {
            assert_eq!(kept(&key), Some((algorithm.to_owned(), stored)));
        }
        // The seed and the key of RFC 8037, A.1.
        let seed = BASE64_URL_SAFE_NO_PAD.decode("nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A").unwrap();
        let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        assert_eq!(
            public_key(&seed.try_into().unwrap(), "k").to_string(),
            format!(r#"{{"alg":"EdDSA","crv":"Ed25519","kid":"k","kty":"OKP","use":"sig","x":"{x}"}}"#)
        );
    }

    #[test]
    fn keys_that_the_library_alone_would_refuse_are_kept() {
        let plain = json!({ "kty": "OKP", "crv": "Ed25519", "x": number(32) });
        for (name, value) in [
            ("x", json!(number(32) + "=")),
            ("kid", json!(7)),
            ("alg", json!(7)),
            ("use", json!(["enc"])),
            ("x5c", json!("one")),
            ("key_ops", json!("verify")),
        ] {
            let mut key = plain.clone();
            key[name] = value;
            assert_eq!(kept(&key).expect(name), kept(&plain).unwrap(), "{name}");
        }
    }

    #[test]
    fn keys_that_the_library_alone_would_take_are_skipped() {
        for key in [
            json!({ "kty": "EC", "crv": "P-256", "x": number(31), "y": number(33) }),
            json!({ "kty": "EC", "crv": "P-256", "x": number(48), "y": number(48) }),
            json!({ "kty": "EC", "crv": "P-521", "x": number(66), "y": number(66) }),
            json!({ "kty": "EC", "crv": "P-256", "x": number(32), "y": number(32), "alg": "ES384" }),
            json!({ "kty": "OKP", "crv": "P-256", "x": number(32) }),
            json!({ "kty": "OKP", "crv": "Ed25519", "x": number(32), "kid": "k".repeat(257) }),
            json!({ "kty": "RSA", "n": number(255), "e": "AQAB" }),
            json!({ "kty": "RSA", "n": number(256), "e": number(6) }),
            json!({ "kty": "RSA", "n": number(256), "e": "AQAB", "crv": "P-256" }),
            json!({ "kty": "RSA", "n": number(256), "e": "AQAB", "alg": "ES256" }),
            json!({ "kty": "RSA", "n": number(256), "e": "AQAB", "alg": "RSA-OAEP" }),
            json!({ "kty": "oct", "k": number(32) }),
        ] {
            assert_eq!(kept(&key), None, "{key}");
        }
    }
}
