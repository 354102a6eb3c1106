//! Signatures by `jsonwebtoken`, with ring as its cryptography. The library's own providers need aws-lc or
//! `rsa`, which are slow to compile.
//!
//! The provider is process-wide. Each function here installs it first, so callers need no set-up.

use jsonwebtoken::crypto::{self, CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::signature::{self, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey, Header};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, Ed25519KeyPair, KeyPair,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use serde_json::Value;

/// Whether `signature`, in Base64, is this key's signature of `message`.
pub(super) fn verify(jwk: &Jwk, algorithm: Algorithm, message: &str, signature: &str) -> bool {
    install();
    let key = DecodingKey::from_jwk(jwk);
    key.and_then(|key| crypto::verify(signature, message.as_bytes(), &key, algorithm)).unwrap_or(false)
}

/// A token signed by the Ed25519 key with this seed and `kid`.
pub(super) fn sign(seed: &[u8; 32], id: &str, claims: &Value) -> String {
    install();
    let header = Header { kid: Some(id.to_owned()), ..Header::new(Algorithm::EdDSA) };
    jsonwebtoken::encode(&header, claims, &private_key(seed)).expect("any 32 bytes are a seed")
}

/// The public part of the Ed25519 key with this seed.
pub(super) fn public_key(seed: &[u8; 32]) -> Jwk {
    install();
    Jwk::from_encoding_key(&private_key(seed), Algorithm::EdDSA).expect("any 32 bytes are a seed")
}

fn private_key(seed: &[u8; 32]) -> EncodingKey {
    /// The DER of a PKCS #8 key, up to its seed (RFC 8410, 7).
    const HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    EncodingKey::from_ed_der(&[HEAD, seed].concat())
}

fn install() {
    static RING: CryptoProvider = CryptoProvider {
        signer_factory: |_, key| Ok(Box::new(EdSigner::new(key.as_bytes())?)),
        verifier_factory: |algorithm, key| Ok(Box::new(AnyVerifier(*algorithm, key.clone()))),
        key_utils: KeyUtils {
            ed_pub_components_from_private_key: |der, _| {
                Ok(EdSigner::new(der)?.0.public_key().as_ref().into())
            },
            ..KeyUtils::new_unimplemented()
        },
    };
    // Fails only because an earlier call has installed it.
    let _ = RING.install_default();
}

struct EdSigner(Ed25519KeyPair);

impl EdSigner {
    fn new(der: &[u8]) -> Result<Self> {
        Ok(Self(Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).or(Err(ErrorKind::InvalidEddsaKey))?))
    }
}

impl JwtSigner for EdSigner {
    fn algorithm(&self) -> Algorithm {
        Algorithm::EdDSA
    }
}

impl Signer<Vec<u8>> for EdSigner {
    fn try_sign(&self, message: &[u8]) -> signature::Result<Vec<u8>> {
        Ok(self.0.sign(message).as_ref().into())
    }
}

/// Verifies all algorithms with public keys, each only with a key of its family.
struct AnyVerifier(Algorithm, DecodingKey);

impl JwtVerifier for AnyVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for AnyVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> signature::Result<()> {
        let Self(algorithm, key) = self;
        let verified = match key.kind() {
            _ if key.family() != algorithm.family() => return Err(signature::Error::new()),
            DecodingKeyKind::SecretOrDer(point) => {
                let public = match algorithm {
                    Algorithm::EdDSA => UnparsedPublicKey::new(&ED25519, point),
                    Algorithm::ES256 => UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point),
                    Algorithm::ES384 => UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, point),
                    _ => return Err(signature::Error::new()),
                };
                public.verify(message, signature)
            }
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match algorithm {
                    Algorithm::RS256 => &RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &RSA_PSS_2048_8192_SHA512,
                    _ => return Err(signature::Error::new()),
                };
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
            }
        };
        verified.map_err(|_| signature::Error::new())
    }
}
