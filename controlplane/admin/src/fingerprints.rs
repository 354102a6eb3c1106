//! Remembers which passwords of the security files are stored, since comparing one takes milliseconds.
//!
//! The users of a realm fall into [`BUCKETS`]. A fingerprint covers the passwords of one bucket in the file
//! and the salts of the stored ones, so it changes with either. It is derived like a password, so it is no
//! cheaper to guess from. Losing the fingerprints costs only time.

use crate::access::write_secret;
use blake3::{Hash, Hasher};
use drivers::io::driver::Handle;
use local::security_files::{BYTES_MAX, read_bounded};
use model::security::{Credential, folded};
use security::files::Declared;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tracing::warn;

pub struct Fingerprints {
    file: PathBuf,
    known: BTreeSet<String>,
    noted: BTreeSet<String>,
}

impl Fingerprints {
    pub fn read(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let bytes = read_bounded(&file, BYTES_MAX).unwrap_or_default();
        Self { file, known: serde_json::from_slice(&bytes).unwrap_or_default(), noted: BTreeSet::new() }
    }

    /// The realm without the passwords that are stored already.
    pub async fn without_known(&self, handle: &Handle, declared: &Declared) -> Value {
        let mut realm = declared.realm.clone();
        let buckets = buckets(handle, declared).await.unwrap_or_default();
        let known = buckets.into_iter().filter(|(fingerprint, _)| self.known.contains(fingerprint));
        for at in known.flat_map(|(_, users)| users) {
            if let Some(user) = realm["users"][at].as_object_mut() {
                user.remove("password");
            }
        }
        realm
    }

    /// The realm was loaded.
    pub async fn note(&mut self, handle: &Handle, declared: &Declared) {
        self.noted.extend(buckets(handle, declared).await.unwrap_or_default().into_keys());
    }

    pub async fn write(self) {
        if self.noted == self.known {
            return;
        }
        let write = move || write_secret(&self.file, &json!(self.noted).to_string());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            warn!(%error, file = FILE, "cannot write it; the next start compares all passwords again");
        }
    }
}

/// By fingerprint: the places in the realm's list of the users that have a password in file and store.
async fn buckets(handle: &Handle, declared: &Declared) -> Option<BTreeMap<String, Vec<usize>>> {
    let users = declared.realm["users"].as_array()?.iter().enumerate();
    let users = users.filter_map(|(at, user)| {
        let options = [&user["password_opts"], &user["sso_realm_uri"], &declared.realm["password_opts"]];
        Some((at, folded(user["username"].as_str()?), json!([user["password"].as_str()?, options])))
    });
    let (uri, users) = (declared.uri().to_owned(), users.collect::<Vec<_>>());
    let stored = handle.view(move |view| {
        let directory = view.control_plane.security().directory();
        let stored =
            users.into_iter().filter_map(|user| Some((directory.user(&uri, &user.1)?.password?, user)));
        (stored.collect::<Vec<_>>(), json!(directory.passwords(&uri).show()).to_string())
    });
    let (stored, options) = stored.await?;
    let derive = move || {
        let mut buckets = BTreeMap::new();
        for (credential, (at, name, given)) in stored {
            let bucket = buckets.entry(blake3::hash(name.as_bytes()).as_bytes()[0] % BUCKETS);
            let (hasher, _, users) = bucket.or_insert_with(|| (Hasher::new(), credential.kdf, Vec::new()));
            hasher.update(json!([name, credential.salt, given]).to_string().as_bytes());
            users.push(at);
        }
        let derived = buckets.into_values().filter_map(|(hasher, kdf, users)| {
            let key = Credential::client_key(&hasher.finalize().to_hex(), kdf, &options).ok()?;
            Some((Hash::from(key).to_string(), users))
        });
        derived.collect()
    };
    tokio::task::spawn_blocking(derive).await.ok()
}

/// In the data folder.
const FILE: &str = "passwords.loaded";
const BUCKETS: u8 = 32;
