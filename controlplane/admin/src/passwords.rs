//! Administrators who send their password with each request (`curl -u admin`). Programs use tokens, which
//! cost less.
//!
//! A wrong password holds up the next one from its address, so nobody can try many, nor keep administrators
//! out who are elsewhere. Unknown users take as long as others.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use drivers::io::driver::Handle;
use model::security::order::{ADMIN_REALM, Asker};
use model::security::{Credential, folded};
use security::password::PasswordOptions;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

#[derive(Debug)]
pub struct Attempts {
    /// Each address has one, which it may share with others.
    lanes: [Mutex<()>; LANES],
    /// One password is hashed at a time.
    hashing: Mutex<()>,
}

impl Default for Attempts {
    fn default() -> Self {
        Self { lanes: std::array::from_fn(|_| Mutex::default()), hashing: Mutex::default() }
    }
}

impl Attempts {
    fn lane(&self, client: IpAddr) -> &Mutex<()> {
        let sum = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| (sum * 31 + usize::from(*byte)) % LANES);
        let lane = match client.to_canonical() {
            IpAddr::V4(address) => sum(&address.octets()),
            // A client has a whole network.
            IpAddr::V6(address) => sum(&address.octets()[..8]),
        };
        &self.lanes[lane]
    }
}

/// `text`: what follows `Basic`.
pub async fn find(handle: &Handle, attempts: &Attempts, client: IpAddr, text: &str) -> Option<Asker> {
    let text = String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    let (name, password) = (folded(name), password.to_owned());
    let _attempt = timeout(WAIT_MAX, attempts.lane(client).lock()).await.ok()?;
    let wanted = name.clone();
    let user = handle.view(move |view| view.control_plane.security().directory().user(ADMIN_REALM, &wanted));
    let user = user.await?.filter(|user| !user.is_disabled);
    let credential = user.as_ref().and_then(|user| user.password.clone());
    let hashing = attempts.hashing.lock().await;
    let is_right = tokio::task::spawn_blocking(move || match credential {
        Some(credential) => credential.is(&password),
        None => {
            let _ = Credential::new(&password, PasswordOptions::default().kdf, [0; 16], false);
            false
        }
    });
    let is_right = is_right.await.unwrap_or(false);
    drop(hashing);
    let groups = user.map(|user| user.groups).unwrap_or_default();
    let is_in = |name: &str| groups.iter().any(|group| group == name);
    let (is_administrator, is_viewer) = (is_in("administrators"), is_in("viewers"));
    if !is_right || !is_administrator && !is_viewer {
        tokio::time::sleep(WRONG_PAUSE).await;
        return None;
    }
    let (realm, is_viewer) = (ADMIN_REALM.to_owned(), !is_administrator);
    Some(Asker { realm, authid: name, is_operator: true, is_viewer, ..Asker::default() })
}

/// How long a request waits for others.
const WAIT_MAX: Duration = Duration::from_secs(5);
const WRONG_PAUSE: Duration = Duration::from_secs(1);
const LANES: usize = 61;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_tries_passwords_holds_up_no_other_address() {
        let attempts = Attempts::default();
        let lane = |address: &str| attempts.lane(address.parse().unwrap());
        let _guesses = [lane("10.0.0.1").try_lock().unwrap(), lane("2001:db8::1").try_lock().unwrap()];
        for held in ["10.0.0.1", "::ffff:10.0.0.1", "2001:db8::2"] {
            assert!(lane(held).try_lock().is_err(), "{held}");
        }
        for free in ["10.0.0.2", "127.0.0.1", "2001:db8:0:1::1"] {
            assert!(lane(free).try_lock().is_ok(), "{free}");
        }
    }
}
