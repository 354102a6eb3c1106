//! The client's side of WAMP's methods of authentication. It does no IO.

use super::failure::{Failure, Result, Status};
use crate::contexts::Login;
use base::hex;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};
use codec::wamp::OwnedValue;
use model::security::credential::{Credential, Kdf, hmac_sha256, prepared_name};
use model::security::opaque;
use ring::signature::{Ed25519KeyPair, KeyPair};
use ring::{digest, pbkdf2};
use std::num::NonZeroU32;

pub struct Authenticator<'a> {
    login: &'a Login,
    methods: Vec<&'a str>,
    key: Option<Ed25519KeyPair>,
    /// For SCRAM, in Base64.
    nonce: String,
    /// The entry of `WELCOME.Details.authextra` with which a router proves that it knows the password.
    verifier: Option<(&'static str, String)>,
}

impl<'a> Authenticator<'a> {
    /// `is_private`: nobody else can read the connection.
    pub fn new(login: &'a Login, is_private: bool, random: [u8; 18]) -> Result<Self> {
        let pair =
            |text: &String| Ed25519KeyPair::from_seed_unchecked(&hex::decode_array::<32>(text.trim())?).ok();
        let wrong = || Failure::local("a key for cryptosign is 64 hexadecimal digits");
        let key = login.key.as_ref().map(|text| pair(text).ok_or_else(wrong)).transpose()?;
        let methods = match &login.method {
            Some(method) => vec![method.as_str()],
            None if key.is_some() => vec!["cryptosign"],
            None if login.ticket.is_some() => vec!["ticket", "jwt"],
            // Only `password` fits every stored hash, but it sends the password itself.
            None if login.password.is_some() && is_private => {
                vec!["password", "wampcra", "wamp-scram", "scram", "ticket"]
            }
            None if login.password.is_some() => vec!["wampcra", "wamp-scram", "scram", "password", "ticket"],
            None if login.cert.is_some() => vec!["tls"],
            None => Vec::new(),
        };
        Ok(Self { login, methods, key, nonce: BASE64_STANDARD.encode(random), verifier: None })
    }

    /// The entries of `HELLO.Details`.
    pub fn hello(&self) -> Vec<(&'static str, OwnedValue)> {
        if self.methods.is_empty() {
            return Vec::new();
        }
        let mut extra =
            Vec::from_iter(self.key.iter().map(|key| ("pubkey", hex::encode(key.public_key().as_ref()))));
        extra.extend(
            self.methods.iter().any(|it| it.ends_with("scram")).then(|| ("nonce", self.nonce.clone())),
        );
        let user = self.login.user.clone().or_else(|| user_of(self.login.ticket.as_ref()?));
        let mut details = vec![
            ("authmethods", OwnedValue::list(self.methods.clone())),
            ("authextra", OwnedValue::dict(extra)),
        ];
        details.extend(user.map(|user| ("authid", user.into())));
        details
    }

    /// The signature for a CHALLENGE, and `AUTHENTICATE.Extra`.
    pub fn answer(&mut self, method: &str, extra: &OwnedValue) -> Result<(String, OwnedValue)> {
        let Login { password, ticket, .. } = self.login;
        let (secret, mut echoed) = (ticket.as_ref().or(password.as_ref()), Vec::new());
        let signature = match (method, secret, &self.key) {
            _ if !self.methods.contains(&method) => None,
            ("password" | "ticket" | "jwt", Some(secret), _) => Some(secret.clone()),
            ("wampcra", Some(password), _) => sign_cra(password, extra),
            ("wamp-scram" | "scram", Some(password), _) => {
                echoed.extend(extra.get("nonce").map(|nonce| ("nonce", nonce.clone())));
                self.prove_scram(method == "scram", password, extra)
            }
            ("cryptosign", _, Some(key)) => text(extra, "challenge")
                .and_then(hex::decode_array::<32>)
                .map(|challenge| hex::encode(&[key.sign(&challenge).as_ref(), &challenge].concat())),
            _ => {
                return Err(
                    Status::Usage.because(format_args!("the method {method} needs a secret; see --help"))
                );
            }
        };
        let unusable =
            || Status::Refused.because(format_args!("the node's challenge for {method} is not valid"));
        Ok((signature.ok_or_else(unusable)?, OwnedValue::dict(echoed)))
    }

    pub fn check_welcome(&self, details: &OwnedValue) -> Result {
        match &self.verifier {
            Some((name, expected))
                if details.get("authextra").and_then(|it| text(it, name)) != Some(expected) =>
            {
                Err(Status::Refused.because("the node has not proved that it knows the password"))
            }
            _ => Ok(()),
        }
    }

    /// RFC 5802, 3. Autobahn's dialect escapes and binds less, and takes an Argon2id hash as text.
    fn prove_scram(&mut self, is_autobahn: bool, password: &str, extra: &OwnedValue) -> Option<String> {
        let (user, own) = (self.login.user.as_deref()?, &self.nonce);
        let (nonce, salt) = (text(extra, "nonce").filter(|it| it.starts_with(own))?, text(extra, "salt")?);
        let (iterations, salt_bytes) = (number(extra, "iterations")?, BASE64_STANDARD.decode(salt).ok()?);
        let prepared = prepared_name(password).filter(|_| !is_autobahn);
        let password = prepared.as_deref().unwrap_or(password);
        let salted = if text(extra, "kdf")? == "pbkdf2" {
            derive(password, &salt_bytes, iterations, 32)?
        } else {
            let kdf = Kdf::Argon2id { iterations, memory_kib: number(extra, "memory")? };
            let key = Credential::client_key(password, kdf, &salt_bytes).ok()?;
            if is_autobahn { BASE64_STANDARD_NO_PAD.encode(key).into_bytes() } else { key.to_vec() }
        };
        let (name, binding, entry) = match is_autobahn {
            true => (prepared_name(user)?, "", "scram_server_signature"),
            false => (user.replace('=', "=3D").replace(',', "=2C"), "biws", "verifier"),
        };
        let message = format!("n={name},r={own},r={nonce},s={salt},i={iterations},c={binding},r={nonce}");
        let mut proof = hmac_sha256(&salted, b"Client Key");
        let signature = hmac_sha256(digest::digest(&digest::SHA256, &proof).as_ref(), message.as_bytes());
        proof.iter_mut().zip(signature).for_each(|(byte, signed)| *byte ^= signed);
        let verifier = hmac_sha256(&hmac_sha256(&salted, b"Server Key"), message.as_bytes());
        self.verifier = Some((entry, BASE64_STANDARD.encode(verifier)));
        Some(BASE64_STANDARD.encode(proof))
    }
}

fn sign_cra(password: &str, extra: &OwnedValue) -> Option<String> {
    let key = match text(extra, "salt") {
        Some(salt) => {
            let (iterations, key_bytes) = (number(extra, "iterations")?, number(extra, "keylen")?);
            BASE64_STANDARD.encode(derive(password, salt.as_bytes(), iterations, key_bytes)?)
        }
        None => password.to_owned(),
    };
    Some(BASE64_STANDARD.encode(hmac_sha256(key.as_bytes(), text(extra, "challenge")?.as_bytes())))
}

fn derive(password: &str, salt: &[u8], iterations: u32, key_bytes: u32) -> Option<Vec<u8>> {
    let iterations = NonZeroU32::new(iterations).filter(|_| iterations <= ITERATIONS_MAX)?;
    let mut key = (key_bytes <= KEY_BYTES_MAX).then(|| vec![0; key_bytes as usize])?;
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password.as_bytes(), &mut key);
    Some(key)
}

/// HELLO must name the user of an API key or a ticket. Tokens of other issuers need no name.
fn user_of(ticket: &str) -> Option<String> {
    if let Some((user, _)) = opaque::split(opaque::API_KEY, ticket) {
        return Some(user);
    }
    let claims = BASE64_URL_SAFE_NO_PAD.decode(ticket.split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    claims["sub"].as_str().filter(|_| claims["iss"].is_null()).map(str::to_owned)
}

fn text<'v>(dict: &'v OwnedValue, key: &str) -> Option<&'v str> {
    dict.get(key)?.as_str()
}

fn number(dict: &OwnedValue, key: &str) -> Option<u32> {
    dict.get(key)?.as_whole()?.try_into().ok()
}

/// Bounds on the work that a challenge may ask for.
const ITERATIONS_MAX: u32 = 1_000_000;
const KEY_BYTES_MAX: u32 = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn ann(method: &str) -> Login {
        let [user, password, method] = ["ann", "secret", method].map(|text| Some(text.to_owned()));
        Login { user, password, method, ..Login::default() }
    }

    #[test]
    fn a_method_that_was_not_offered_gets_no_password() {
        let login = ann("wamp-scram");
        assert!(
            Authenticator::new(&login, true, [0; 18]).unwrap().answer("password", &OwnedValue::Null).is_err()
        );
    }

    #[test]
    fn scram_takes_no_welcome_without_the_proof_and_no_endless_work() {
        let login = ann("wamp-scram");
        let mut client = Authenticator::new(&login, true, [0; 18]).unwrap();
        let nonce = client.nonce.clone() + "AA==";
        let extra = |iterations: u32| {
            let texts = [("nonce", &*nonce), ("salt", "AA=="), ("kdf", "pbkdf2")];
            let texts = texts.map(|(key, text)| (key, OwnedValue::from(text)));
            OwnedValue::dict(texts.into_iter().chain([("iterations", iterations.into())]))
        };
        assert!(client.answer("wamp-scram", &extra(u32::MAX)).is_err());
        assert!(client.answer("wamp-scram", &extra(1)).is_ok());
        assert!(client.check_welcome(&OwnedValue::Null).is_err());
    }
}
