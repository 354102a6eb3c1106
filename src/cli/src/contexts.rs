//! Addresses and credentials: of the command line, of the environment, and of the file of named contexts.
//!
//! Invariant: the credentials of the current context go to no other address than its own.

use crate::address::{Address, Protocol};
use http_client::Tls;
use local::security_files::read_bounded;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Context {
    /// The admin endpoint.
    pub url: Option<Address>,
    /// A listener.
    pub client_url: Option<Address>,
    pub realm: Option<String>,
    pub ca: Option<PathBuf>,
    /// For the admin endpoint.
    pub token: Option<String>,
    #[serde(flatten)]
    pub login: Login,
}

/// The credentials of a client.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Login {
    pub user: Option<String>,
    pub method: Option<String>,
    pub password: Option<String>,
    /// Or an API key, or the token of another issuer.
    pub ticket: Option<String>,
    /// The private key for cryptosign, in hexadecimal digits.
    pub key: Option<String>,
    pub cert: Option<PathBuf>,
    pub cert_key: Option<PathBuf>,
}

/// The file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contexts {
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Context>,
}

impl Context {
    /// Takes a URL for the admin endpoint or for a listener, as its scheme says.
    pub fn set_url(&mut self, text: &str) -> Result<(), String> {
        let address: Address = text.parse()?;
        let place = if address.protocol == Protocol::Admin { &mut self.url } else { &mut self.client_url };
        *place = Some(address);
        Ok(())
    }

    /// Fills what the command line leaves open. `name` is that of `--context`; `has_config`: the command line
    /// names a node by its files.
    pub fn complete(self, name: Option<&str>, has_config: bool) -> Result<Self, String> {
        let names_node = name.is_some() || has_config || self.has_url();
        let environment = Self::of_environment(!names_node)?;
        let (first, second) = match (name, variable("SIGNALBOX_CONTEXT")) {
            (Some(name), _) => (Contexts::read()?.get(name)?.clone(), environment),
            _ if names_node => (environment, Self::default()),
            (_, Some(name)) => (environment, Contexts::read()?.get(&name)?.clone()),
            _ if environment.has_url() => (environment, Self::default()),
            _ => {
                let all = Contexts::read()?;
                let current = all.current.as_ref().map(|name| all.get(name)).transpose()?;
                (environment, current.cloned().unwrap_or_default())
            }
        };
        Ok(self.or(first).or(second))
    }

    /// Trusts `ca`, or else the authorities of the system.
    pub fn authorities(&self) -> Result<Tls, String> {
        local::tls::authorities(&self.ca.as_deref().map(Path::to_string_lossy).unwrap_or_default())
    }

    const fn has_url(&self) -> bool {
        self.url.is_some() || self.client_url.is_some()
    }

    fn of_environment(with_urls: bool) -> Result<Self, String> {
        let login = Login {
            user: variable("SIGNALBOX_USER"),
            password: variable(PASSWORD_VARIABLE),
            ticket: variable(TICKET_VARIABLE),
            ..Login::default()
        };
        let (realm, ca) = (variable("SIGNALBOX_REALM"), variable("SIGNALBOX_CA").map(PathBuf::from));
        // An empty token says not to use the operator's.
        let token = std::env::var(TOKEN_VARIABLE).ok();
        let mut context = Self { realm, ca, token, login, ..Self::default() };
        for name in ["SIGNALBOX_URL", "SIGNALBOX_CLIENT_URL"].into_iter().filter(|_| with_urls) {
            let set = variable(name).map_or(Ok(()), |url| context.set_url(&url));
            set.map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(context)
    }

    fn or(self, other: Self) -> Self {
        Self {
            client_url: self.client_url.or(other.client_url.filter(|_| self.url.is_none())),
            url: self.url.or(other.url),
            realm: self.realm.or(other.realm),
            ca: self.ca.or(other.ca),
            token: self.token.or(other.token),
            login: self.login.or(other.login),
        }
    }
}

impl Login {
    /// The password of the environment, which is for whichever user the command line names.
    pub fn of_any_user() -> Self {
        Self { password: variable(PASSWORD_VARIABLE), ..Self::default() }
    }

    /// Whether it names a user, and has nothing to prove that with.
    pub fn lacks_password(&self) -> bool {
        let has_secret =
            [&self.password, &self.ticket, &self.key].into_iter().flatten().any(|it| !it.is_empty());
        let needs_none = self.cert.is_some() || matches!(self.method.as_deref(), Some("trust" | "anonymous"));
        self.user.is_some() && !has_secret && !needs_none
    }

    pub const fn has_secret(&self) -> bool {
        self.password.is_some() || self.ticket.is_some() || self.key.is_some()
    }

    /// Never gives one user the credentials of another, and mixes no secrets.
    pub fn or(self, other: Self) -> Self {
        if self.user.is_some() && other.user.is_some() && self.user != other.user {
            return self;
        }
        let secrets = if self.has_secret() { self.clone() } else { other.clone() };
        let (cert, cert_key) =
            if self.cert.is_some() { (self.cert, self.cert_key) } else { (other.cert, other.cert_key) };
        Self {
            user: self.user.or(other.user),
            method: self.method.or(secrets.method),
            cert,
            cert_key,
            ..secrets
        }
    }
}

impl Contexts {
    /// Empty without a file, and with the home folder of another user, as under `sudo`.
    pub fn read() -> Result<Self, String> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let Ok(metadata) = fs::metadata(&path) else { return Ok(Self::default()) };
        if metadata.mode() & 0o077 != 0 {
            return Err(failed(&"other users may read or change its credentials; run `chmod 600` on it"));
        }
        let bytes = read_bounded(&path, FILE_BYTES_MAX).map_err(|error| failed(&error))?;
        serde_json::from_slice(&bytes).map_err(|error| failed(&error))
    }

    /// Changes the file, one process at a time. A reader sees all of the change or none.
    pub fn change(change: impl FnOnce(&mut Self) -> Result<(), String>) -> Result<(), String> {
        let path = path().ok_or("there is no place for contexts; set HOME or XDG_CONFIG_HOME")?;
        let failed = |error: io::Error| format!("{}: {error}", path.display());
        let folder = path.parent().expect("path() names a folder");
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        let lock = File::open(folder).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut all = Self::read()?;
        change(&mut all)?;
        all.write(&path).map_err(failed)
    }

    pub fn get(&self, name: &str) -> Result<&Context, String> {
        self.contexts
            .get(name)
            .ok_or_else(|| format!("there is no context {name:?}; see `signalbox context list`"))
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let (text, next) = (serde_json::to_string_pretty(self)? + "\n", path.with_extension("new"));
        if text.len() > FILE_BYTES_MAX {
            return Err(io::Error::other(format!("it would be longer than {FILE_BYTES_MAX} bytes")));
        }
        // A crash may have left one.
        let _ = fs::remove_file(&next);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&next)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(next, path)
    }
}

fn path() -> Option<PathBuf> {
    let home = || variable("HOME").map(|home| Path::new(&home).join(".config"));
    Some(variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home)?.join("signalbox/contexts.json"))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The environment variables with secrets.
pub const TOKEN_VARIABLE: &str = "SIGNALBOX_TOKEN";
pub const PASSWORD_VARIABLE: &str = "SIGNALBOX_PASSWORD";
pub const TICKET_VARIABLE: &str = "SIGNALBOX_TICKET";
/// Enough for thousands of contexts.
const FILE_BYTES_MAX: usize = 4 << 20;
