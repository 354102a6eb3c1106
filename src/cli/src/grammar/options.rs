//! The options of every command, and loading the configuration.

use crate::commands::Admin;
use crate::contexts::Context;
use base::ids::SHARDS_MAX;
use base::text;
use clap::Args;
use model::config::{Config, ConfigErrors, Cores, Remark};
use std::borrow::Cow;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Options for every command.
#[derive(Clone, Default, Debug, Args)]
pub struct Options {
    /// Configuration file; without one, the embedded default (see `config default`)
    #[arg(short, long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub config: Option<PathBuf>,
    /// Instead of the configuration's data_dir
    #[arg(long, value_name = "DIR", global = true, help_heading = HEADING)]
    pub data_dir: Option<PathBuf>,
    /// Instead of the configuration's cores: "auto", or CPUs such as "0-3,6"
    #[arg(long, value_name = "CPUS", global = true, help_heading = HEADING, value_parser = cores)]
    pub cores: Option<Cores>,
    /// The node: its admin endpoint (http, https), or for pub, sub, call and reply a listener (ws, wss, rs,
    /// rss, mqtt, mqtts, unix)
    #[arg(long, global = true, help_heading = HEADING)]
    pub url: Option<String>,
    /// Take addresses and credentials from this context (see `context`)
    #[arg(long, value_name = "NAME", global = true, help_heading = HEADING)]
    pub context: Option<String>,
    /// PEM file with the authorities of the node's certificate [default: those of the system]
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING)]
    pub ca: Option<PathBuf>,
    /// Print JSON
    #[arg(long, global = true, help_heading = HEADING)]
    pub json: bool,
}

/// Why the configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{file}: {source}")]
    Read { file: String, source: io::Error },
    #[error("{file}: longer than {CONFIG_BYTES_MAX} bytes")]
    TooLong { file: String },
    #[error("{file}:{line}: encoding: found {found}, allowed: {allowed}", allowed = text::TEXT_ALLOWED)]
    Encoding { file: String, line: usize, found: String },
    #[error("--cores {cores} needs a memory.max of at least {least} bytes")]
    Memory { cores: Cores, least: u64 },
    #[error(transparent)]
    Invalid(#[from] ConfigErrors),
    #[error("{0}")]
    Context(String),
}

impl Options {
    /// The node that these options, the environment and the context name.
    pub(crate) fn admin(&self) -> Result<Admin, Error> {
        let has_config = self.config.is_some() || self.data_dir.is_some();
        let context = self.given().and_then(|given| given.complete(self.context.as_deref(), has_config));
        Ok(Admin::new(self.load()?, context.map_err(Error::Context)?, self.json, has_config))
    }

    /// What these options would put into a context.
    pub(super) fn given(&self) -> Result<Context, String> {
        let mut context = Context { ca: self.ca.clone(), ..Context::default() };
        self.url
            .iter()
            .try_for_each(|url| context.set_url(url))
            .map_err(|error| format!("--url: {error}"))?;
        Ok(context)
    }

    /// Loads the configuration file or the embedded default, and applies the options of the command line.
    pub fn load(&self) -> Result<Config, Error> {
        self.load_with_remarks().map(|(config, _)| config)
    }

    /// Like [`Options::load`], and also returns remarks about keys that have no effect.
    pub fn load_with_remarks(&self) -> Result<(Config, Vec<Remark>), Error> {
        let (mut config, remarks) = match &self.config {
            Some(file) => Config::read(&read(file)?, file)?,
            None => (Config::embedded(), vec![]),
        };
        if let Some(data_dir) = &self.data_dir {
            config.data_dir.clone_from(data_dir);
        }
        if let Some(cores) = &self.cores {
            config.cores.clone_from(cores);
        }
        let least = config.memory_min();
        if config.memory.max < least {
            return Err(Error::Memory { cores: config.cores, least });
        }
        Ok((config, remarks))
    }

    /// The arguments that start the data plane with the same options.
    pub fn of_data_plane(&self) -> Vec<OsString> {
        let mut arguments: Vec<OsString> = vec!["data".into()];
        if let Some(file) = &self.config {
            arguments.extend(["--config".into(), file.into()]);
        }
        if let Some(data_dir) = &self.data_dir {
            arguments.extend(["--data-dir".into(), data_dir.into()]);
        }
        if let Some(cores) = &self.cores {
            arguments.extend(["--cores".into(), cores.to_string().into()]);
        }
        arguments
    }

    /// The name of the configuration in messages.
    pub fn name(&self) -> String {
        self.config.as_ref().map_or("the embedded default".to_owned(), |file| file.display().to_string())
    }
}

pub(super) fn read(file: &Path) -> Result<String, Error> {
    let name = || file.display().to_string();
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|open| open.take(CONFIG_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|source| Error::Read { file: name(), source })?;
    if bytes.len() as u64 > CONFIG_BYTES_MAX {
        return Err(Error::TooLong { file: name() });
    }
    let encoding =
        |error: text::TextError| Error::Encoding { file: name(), line: error.line, found: error.found };
    text::decode(&bytes).map(Cow::into_owned).map_err(encoding)
}

fn cores(text: &str) -> Result<Cores, String> {
    match text.parse()? {
        Cores::List(cpus) if cpus.len() > SHARDS_MAX => Err(format!("allowed: at most {SHARDS_MAX} CPUs")),
        cores => Ok(cores),
    }
}

const HEADING: &str = "Global options";
/// Maximum size of a configuration file, which is enough for ten thousand realms.
const CONFIG_BYTES_MAX: u64 = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_read_is_named() {
        let options = Options { config: Some("/nonexistent/a.toml".into()), ..Options::default() };
        let error = options.load().unwrap_err().to_string();
        assert!(error.starts_with("/nonexistent/a.toml: "), "{error}");
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let options =
            Options { data_dir: Some("/x".into()), cores: Some(Cores::List(vec![3])), ..Options::default() };
        let config = options.load().unwrap();
        assert_eq!(config.data_dir, PathBuf::from("/x"));
        assert_eq!(config.cores, Cores::List(vec![3]));
    }

    #[test]
    fn cores_on_the_command_line_need_the_memory_of_their_shards() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, b"memory.max = \"16MiB\"").unwrap();
        let options = |cores: &str| Options {
            config: Some(file.path().to_owned()),
            cores: Some(cores.parse().unwrap()),
            ..Options::default()
        };
        assert!(options("0-2").load().is_ok());
        let error = options("0-3").load().unwrap_err().to_string();
        assert_eq!(error, "--cores 0-3 needs a memory.max of at least 20971520 bytes");
    }
}
