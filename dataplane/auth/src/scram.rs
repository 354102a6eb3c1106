//! SCRAM (RFC 5802) in WAMP's two dialects: `wamp-scram` of the specification and `scram` of Autobahn and
//! Crossbar.io. MQTT clients send the messages of the RFC itself ([`super::sasl`]).

use super::sasl::{self, ClientFirst};
use super::values::{Hello, Proof};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use codec::wamp::OwnedValue;
use model::security::Method;
use model::security::credential::{Credential, Kdf, ScramKeys, hmac_sha256, prepared_name};
use ring::digest;
use subtle::ConstantTimeEq;

/// The only channel binding that is safe with each version of TLS on which there is one.
pub(super) const TLS_EXPORTER: &str = "tls-exporter";
const NONCE_BYTES_MAX: usize = 256;
/// Random bytes that the server adds to the client's nonce.
const OWN_NONCE_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dialect {
    Specification,
    Autobahn,
}

impl Dialect {
    pub fn of(method: Method) -> Self {
        if method == Method::Scram { Self::Autobahn } else { Self::Specification }
    }
}

/// The exchanged values that both client and server sign.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    dialect: Dialect,
    nonce: String,
    message: String,
    channel_binding: Option<String>,
    cbind_data: Option<String>,
    /// The binding that a client of [`sasl`] must repeat. `message` then lacks its final message.
    sasl_binding: Option<String>,
}

impl Exchange {
    /// Returns the exchange and `CHALLENGE.Extra`, or `None` if HELLO lacks the required fields.
    pub fn begin(
        dialect: Dialect,
        hello: &Hello,
        (kdf, salt): (Kdf, &[u8]),
        random: [u8; 32],
    ) -> Option<(Self, OwnedValue)> {
        let own = &random[..OWN_NONCE_BYTES];
        if let Some(first) = &hello.sasl {
            return Self::begin_sasl(first, (kdf, salt), own);
        }
        let client_nonce = hello.nonce.as_ref().filter(|nonce| nonce.len() <= NONCE_BYTES_MAX)?;
        let client_bytes = BASE64_STANDARD.decode(client_nonce).ok()?;
        let nonce = match dialect {
            Dialect::Specification => format!("{client_nonce}{}", BASE64_STANDARD.encode(own)),
            Dialect::Autobahn => BASE64_STANDARD.encode([&client_bytes, own].concat()),
        };
        let (kdf, iterations, memory) = match kdf {
            Kdf::Pbkdf2 { iterations } => ("pbkdf2", iterations, None),
            Kdf::Argon2id { iterations, memory_kib } if dialect == Dialect::Specification => {
                ("argon2id13", iterations, Some(memory_kib))
            }
            Kdf::Argon2id { iterations, memory_kib } => ("argon2id-13", iterations, Some(memory_kib)),
        };
        let (binding, cbind_data) = match (hello.channel_binding.as_deref(), dialect) {
            (None, Dialect::Specification) => (BASE64_STANDARD.encode("n,,"), None),
            (Some(TLS_EXPORTER), Dialect::Specification) => {
                let exporter = hello.client.exporter?;
                let input = [format!("p={TLS_EXPORTER},,").as_bytes(), &exporter].concat();
                (BASE64_STANDARD.encode(input), Some(BASE64_STANDARD.encode(exporter)))
            }
            (Some(_), Dialect::Specification) => return None,
            (_, Dialect::Autobahn) => (String::new(), None),
        };
        let authid = hello.authid.as_deref().unwrap_or_default();
        let name = match dialect {
            Dialect::Specification => authid.replace('=', "=3D").replace(',', "=2C"),
            Dialect::Autobahn => prepared_name(authid)?,
        };
        let salt = BASE64_STANDARD.encode(salt);
        let message =
            format!("n={name},r={client_nonce},r={nonce},s={salt},i={iterations},c={binding},r={nonce}");
        let mut extra: Vec<(&str, OwnedValue)> = vec![
            ("nonce", nonce.as_str().into()),
            ("salt", salt.as_str().into()),
            ("kdf", kdf.into()),
            ("iterations", u64::from(iterations).into()),
        ];
        // Clients of the other dialect read the memory as a number wherever it is named.
        match (memory, dialect) {
            (Some(memory), _) => extra.push(("memory", u64::from(memory).into())),
            (None, Dialect::Specification) => extra.push(("memory", OwnedValue::Null)),
            (None, Dialect::Autobahn) => {}
        }
        let channel_binding = cbind_data.is_some().then(|| TLS_EXPORTER.to_owned());
        Some((
            Self { dialect, nonce, message, channel_binding, cbind_data, sasl_binding: None },
            OwnedValue::dict(extra),
        ))
    }

    fn begin_sasl(first: &ClientFirst, (kdf, salt): (Kdf, &[u8]), own: &[u8]) -> Option<(Self, OwnedValue)> {
        let Kdf::Pbkdf2 { iterations } = kdf else { return None };
        let nonce = format!("{}{}", first.nonce, BASE64_STANDARD.encode(own));
        let answer = format!("r={nonce},s={},i={iterations}", BASE64_STANDARD.encode(salt));
        let exchange = Self {
            dialect: Dialect::Specification,
            nonce,
            message: format!("{},{answer}", first.bare),
            channel_binding: None,
            cbind_data: None,
            sasl_binding: Some(BASE64_STANDARD.encode(&first.header)),
        };
        Some((exchange, OwnedValue::dict([(sasl::DATA, answer)])))
    }

    #[cfg(test)]
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The server's signature, as an entry of `WELCOME.Details.authextra`, if the proof is right.
    pub fn verify(&self, credential: &Credential, proof: &Proof) -> Option<(String, OwnedValue)> {
        if let Some(binding) = &self.sasl_binding {
            let (signed, proof) = sasl::read_final(&proof.signature, binding, &self.nonce)?;
            let signature = verify(&credential.scram_keys(), &format!("{},{signed}", self.message), proof)?;
            return Some((sasl::DATA.to_owned(), format!("v={}", BASE64_STANDARD.encode(signature)).into()));
        }
        let (keys, name) = match self.dialect {
            Dialect::Specification => (credential.scram_keys(), "verifier"),
            Dialect::Autobahn => (credential.autobahn_scram_keys(), "scram_server_signature"),
        };
        let is_same = self.dialect == Dialect::Autobahn
            || proof.nonce.as_ref().is_none_or(|nonce| *nonce == self.nonce)
                && proof.channel_binding == self.channel_binding
                && proof.cbind_data == self.cbind_data;
        let signature = verify(&keys, &self.message, &proof.signature).filter(|_| is_same)?;
        Some((name.to_owned(), BASE64_STANDARD.encode(signature).into()))
    }
}

/// Checks the client's proof and returns the server's signature.
fn verify(keys: &ScramKeys, message: &str, proof: &str) -> Option<[u8; 32]> {
    let sign = |key: &[u8]| hmac_sha256(key, message.as_bytes());
    let proof: [u8; 32] = BASE64_STANDARD.decode(proof).ok()?.try_into().ok()?;
    let mut client_key = proof;
    client_key.iter_mut().zip(sign(&keys.stored)).for_each(|(byte, signed)| *byte ^= signed);
    let stored = digest::digest(&digest::SHA256, &client_key);
    let is_right = bool::from(stored.as_ref().ct_eq(&keys.stored));
    is_right.then(|| sign(&keys.server))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use ring::hmac;

    /// Computes a client's proof from the salted password, and the server signature that the client expects.
    pub fn prove(salted: &[u8], message: &str) -> (String, String) {
        let sign = |key: &[u8], text: &[u8]| {
            let signed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text);
            <[u8; 32]>::try_from(signed.as_ref()).unwrap()
        };
        let mut proof = sign(salted, b"Client Key");
        let stored = digest::digest(&digest::SHA256, &proof);
        let signature = sign(stored.as_ref(), message.as_bytes());
        proof.iter_mut().zip(signature).for_each(|(byte, signed)| *byte ^= signed);
        let server = sign(&sign(salted, b"Server Key"), message.as_bytes());
        (BASE64_STANDARD.encode(proof), BASE64_STANDARD.encode(server))
    }

    /// RFC 7677, 3: user "user", password "pencil".
    #[test]
    fn the_example_of_rfc_7677_is_right() {
        let text = |text: &str| <[u8; 32]>::try_from(BASE64_STANDARD.decode(text).unwrap()).unwrap();
        let keys = ScramKeys {
            stored: text("WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY="),
            server: text("wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="),
        };
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let message = format!(
            "n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r={nonce}"
        );
        let signature = verify(&keys, &message, "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=").unwrap();
        assert_eq!(BASE64_STANDARD.encode(signature), "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for wrong in ["", "dHzb", "eHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=", "\u{f6}"] {
            assert_eq!(verify(&keys, &message, wrong), None);
        }
        assert_eq!(verify(&keys, "n=user", "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="), None);
    }
}
