//! The options with which a client logs in. No secret is an argument.

use super::secret::{ask, first_line, read_file};
use crate::contexts::Login;
use clap::Args;
use std::io::{self, IsTerminal};
use std::path::PathBuf;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Login")]
pub struct LoginArgs {
    /// Log in as this user; without a secret, the password is asked for [env: SIGNALBOX_USER]
    #[arg(short, long, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from the first line of a file [env: SIGNALBOX_PASSWORD]
    #[arg(long, value_name = "FILE", group = "secret")]
    password_file: Option<PathBuf>,
    /// Read the password from the first line of standard input
    #[arg(long, group = "secret")]
    password_stdin: bool,
    /// Read a ticket, an API key or the token of another issuer from a file [env: SIGNALBOX_TICKET]
    #[arg(long, value_name = "FILE", group = "secret")]
    ticket_file: Option<PathBuf>,
    /// Read a private Ed25519 key for cryptosign from a file, as 64 hexadecimal digits
    #[arg(long, value_name = "FILE", group = "secret")]
    key_file: Option<PathBuf>,
    /// PEM file with a client certificate
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// PEM file with the key of the certificate [default: the file of --cert]
    #[arg(long, value_name = "FILE", requires = "cert")]
    cert_key: Option<PathBuf>,
    /// Offer only this method of WAMP [default: all that fit the credentials]
    #[arg(long, value_parser = METHODS)]
    method: Option<String>,
}

impl LoginArgs {
    /// Whether it names another user than `others` do.
    pub fn differs_from(&self, others: &Login) -> bool {
        self.user.is_some() && others.user.is_some() && self.user != others.user
    }

    /// Reads the secrets. `others` has those of the environment and the context.
    pub fn read(self, others: Login) -> io::Result<Login> {
        let read = |file: Option<PathBuf>| file.as_deref().map(read_file).transpose();
        let password = match self.password_stdin {
            true => Some(first_line(io::stdin().lock())?),
            false => read(self.password_file)?,
        };
        let (ticket, key) = (read(self.ticket_file)?, read(self.key_file)?);
        let Self { user, method, cert, cert_key, .. } = self;
        let mut login = Login { user, method, password, ticket, key, cert, cert_key }.or(others);
        if login.lacks_password() && io::stdin().is_terminal() {
            login.password = Some(ask("password: ")?);
        }
        Ok(login)
    }
}

const METHODS: [&str; 10] = [
    "anonymous",
    "trust",
    "password",
    "ticket",
    "jwt",
    "wampcra",
    "wamp-scram",
    "scram",
    "cryptosign",
    "tls",
];
