//! The first administrator.
//!
//! A one-time token sets the password of the user `admin`: `POST /first-admin`. The token is spent once an
//! administrator can log in, so nothing else has to be stored, and one that was lost is made anew at the next
//! start. Whoever can read the data folder needs no token: `signalbox user password admin --realm
//! signalbox.admin`.

use crate::access::write_secret;
use crate::orders::Orders;
use crate::reply::{invalid, joining, own_order, value};
use crate::request::Client;
use crate::tokens;
use base::uri::wamp;
use model::config::Config;
use model::security::order::{ADMIN_REALM, Reply};
use procedures::Procedure;
use procedures::table::UserChangePassword;
use procedures::types::{Account, FirstPassword};
use security::administrators::{self, USER};
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tracing::{info, warn};

/// The one-time token of this node.
#[derive(Clone, Debug)]
pub struct FirstAdmin {
    /// Given by the configuration or the environment.
    given: Option<String>,
    file: PathBuf,
    /// The log is for people.
    is_text: bool,
    /// One attempt at a time.
    attempts: Arc<Mutex<()>>,
}

/// Why the token that was given cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum GivenTokenError {
    #[error("admin.first_token_file: cannot read {path}")]
    Read {
        path: String,
        #[source]
        source: std::io::Error,
    },
    #[error("the token for the first administrator must have {TOKEN_MIN} to {TOKEN_MAX} characters")]
    Length,
}

impl FirstAdmin {
    pub fn new(config: &Config) -> Result<Self, GivenTokenError> {
        let path = &config.admin.first_token_file;
        let given = if path.as_os_str().is_empty() {
            std::env::var(VARIABLE).ok()
        } else {
            let read = std::fs::read_to_string(path);
            let error = |source| GivenTokenError::Read { path: path.display().to_string(), source };
            Some(read.map_err(error)?)
        };
        let given = given.map(|token| token.trim().to_owned());
        if given.as_ref().is_some_and(|token| !(TOKEN_MIN..=TOKEN_MAX).contains(&token.len())) {
            return Err(GivenTokenError::Length);
        }
        let (file, is_text) = (config.data_dir.join(FILE), !config.log.json);
        Ok(Self { given, file, is_text, attempts: Arc::default() })
    }

    /// Makes a token if the cluster has no administrator who can log in.
    pub async fn prepare(self, orders: Orders) {
        orders.joined().await;
        let Ok(is_unclaimed) = is_unclaimed(&orders).await else { return };
        if !is_unclaimed {
            let _ = std::fs::remove_file(&self.file);
            return;
        }
        if self.given.is_some() {
            return info!("the administrator has no password yet; the token that was given sets it");
        }
        let has_one = std::fs::read_to_string(&self.file).is_ok_and(|token| token.trim().len() >= TOKEN_MIN);
        if !has_one && let Err(error) = write_secret(&self.file, &tokens::random()) {
            return warn!(%error, file = %self.file.display(), "cannot write the administrator's token");
        }
        let file = self.file.display().to_string();
        info!(file, "the administrator has no password yet; the one-time token in this file sets it");
        if self.is_text {
            self.print();
        }
    }

    /// Says on standard output where the token is, and on a terminal, which nobody keeps, the token too.
    fn print(&self) {
        let mut out = std::io::stdout().lock();
        let mut text = format!("  first     admin has no password yet: see {}\n", self.file.display());
        if out.is_terminal()
            && let Ok(token) = std::fs::read_to_string(&self.file)
        {
            text += &format!("            one-time token {}\n", token.trim());
        }
        // Standard output may be closed.
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }

    fn is_right(&self, token: &str) -> bool {
        let of_file = || std::fs::read_to_string(&self.file).ok().map(|token| token.trim().to_owned());
        let expected = self.given.clone().or_else(of_file).filter(|expected| expected.len() >= TOKEN_MIN);
        expected.is_some_and(|expected| tokens::hash(&expected) == tokens::hash(token))
    }

    pub(crate) async fn set_password(
        &self,
        orders: &Orders,
        client: Client,
        body: &[u8],
    ) -> Result<Account, Reply> {
        let wanted = serde_json::from_slice::<FirstPassword>(body).map_err(|error| {
            invalid(format!("the body must be {{\"token\": TOKEN, \"password\": PASSWORD}}: {error}"))
        })?;
        let refused = || Reply::failed(wamp::NOT_AUTHORIZED, "this token is wrong or spent");
        let _attempt = self.attempts.try_lock().map_err(|_| {
            Reply::failed(wamp::UNAVAILABLE, "another attempt is under way; try again in a moment")
        })?;
        if !self.is_right(&wanted.token) {
            tokio::time::sleep(WRONG_PAUSE).await;
            return Err(refused());
        }
        if !is_unclaimed(orders).await? {
            let _ = std::fs::remove_file(&self.file);
            return Err(refused());
        }
        let (user, new_password) = (USER.to_owned(), wanted.password);
        let change = UserChangePassword { user, new_password, initial: Some(true), ..Default::default() };
        let mut order = own_order(change.in_realm(ADMIN_REALM));
        (order.asker.authid, order.asker.origin) = ("one-time token".to_owned(), client.0.to_string());
        value(orders.perform(order).await)?;
        let _ = std::fs::remove_file(&self.file);
        Ok(Account { realm: ADMIN_REALM, username: USER })
    }
}

async fn is_unclaimed(orders: &Orders) -> Result<bool, Reply> {
    let is_unclaimed = orders.handle.view(|view| {
        let directory = view.control_plane.security().directory();
        view.control_plane.cluster().waiting().is_none().then(|| administrators::is_unclaimed(directory))
    });
    is_unclaimed.await.flatten().ok_or_else(joining)
}

/// In the data folder.
pub const FILE: &str = "first-admin.token";
const VARIABLE: &str = "SIGNALBOX_FIRST_ADMIN_TOKEN";
const TOKEN_MIN: usize = 16;
const TOKEN_MAX: usize = 256;
/// Makes guessing a short token hopeless.
const WRONG_PAUSE: Duration = Duration::from_secs(1);
