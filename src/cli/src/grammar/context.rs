//! `signalbox context`

use super::login::LoginArgs;
use super::{Options, secret};
use crate::commands::contexts;
use crate::contexts::Login;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save --url, --ca and the options below under a name, or replace what it had
    Add(Box<AddArgs>),
    /// Make commands use a context unless they name a node
    Use {
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use none: commands reach the node on this machine
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the contexts
    List,
    /// Show a context without its secrets; by default the one in use
    Show { name: Option<String> },
    /// Delete a context with its secrets
    Remove { name: String },
}

#[derive(Debug, Args)]
pub struct AddArgs {
    /// Letters, digits, ., - and _
    #[arg(value_parser = context_name)]
    name: String,
    /// The listener for pub, sub, call and reply, such as wss://example.com/ws
    #[arg(long, value_name = "URL")]
    client_url: Option<String>,
    /// The realm of commands that name none
    #[arg(short, long)]
    realm: Option<String>,
    /// Read a token for the admin endpoint from the first line of a file
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[command(flatten)]
    login: LoginArgs,
}

impl ContextCommand {
    pub fn run(self, options: &Options) -> Result<String, String> {
        match self {
            Self::Add(args) => {
                let AddArgs { name, client_url, realm, token_file, login } = *args;
                let mut context = options.given()?;
                client_url.iter().try_for_each(|url| context.set_url(url))?;
                let token = token_file.as_deref().map(secret::read_file).transpose();
                context.token = token.map_err(|error| error.to_string())?;
                context.login = login.read(Login::default()).map_err(|error| error.to_string())?;
                context.realm = realm;
                contexts::add(&name, context, options.json)
            }
            Self::Use { name, .. } => contexts::select(name, options.json),
            Self::List => contexts::list(options.json),
            Self::Show { name } => contexts::show(name.or_else(|| options.context.clone()), options.json),
            Self::Remove { name } => contexts::remove(&name, options.json),
        }
    }
}

fn context_name(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|it| it.is_alphanumeric() || matches!(it, '.' | '-' | '_'));
    if is_plain && (1..=NAME_BYTES_MAX).contains(&text.len()) {
        return Ok(text.to_owned());
    }
    Err(format!("allowed: 1 to {NAME_BYTES_MAX} letters, digits, ., - and _"))
}

const NAME_BYTES_MAX: usize = 100;
