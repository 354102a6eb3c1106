//! The command line: its grammar, and the commands that speak to a running node.
//!
//! This crate knows neither plane. It hands the commands that need one back to the executable as a [`Task`].

mod commands;
mod grammar;
mod manual;

pub use grammar::{Error, Options};

use clap::Parser;
use commands::{OperatorError, Output, Wanted, backup, changes, cluster, sessions};
use grammar::{
    BackupCommand, Cli, ClusterCommand, Command, ConfigCommand, RealmCommand, RestartCommand, SessionCommand,
    StoreCommand, TlsCommand,
};
use model::config::Config;
use model::process::status;
use procedures::table::SessionKill;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

/// A command that needs the code of a plane or of the bridge.
#[derive(Clone, Copy, Debug)]
pub enum Task {
    Node,
    Control,
    Data,
    Bridge,
    /// `config check`
    Check {
        elsewhere: bool,
    },
}

pub type Perform = fn(Task, &Options) -> Result<ExitCode, Error>;

/// Parses the arguments of this process and runs their command.
pub fn run(perform: Perform) -> ExitCode {
    Cli::parse().call(perform).unwrap_or_else(|error| {
        error.to_string().lines().for_each(print_message);
        ExitCode::from(status::BAD_CONFIG)
    })
}

/// Prints a line for the operator to standard error, and ignores errors.
pub fn print_message(text: &str) {
    let _ = writeln!(io::stderr(), "signalbox: {text}");
}

impl Cli {
    fn call(self, perform: Perform) -> Result<ExitCode, Error> {
        let options = self.options;
        // Only the commands that need the configuration fail if it is wrong.
        let config = || options.load();
        let order = |config: Config, wanted: Wanted| commands::order(&config, &wanted);
        let output = match self.command.unwrap_or(Command::Run) {
            Command::Run => return perform(Task::Node, &options),
            Command::Control => return perform(Task::Control, &options),
            Command::Data => return perform(Task::Data, &options),
            Command::Bridge => return perform(Task::Bridge, &options),
            Command::Config(ConfigCommand::Check { file, elsewhere }) => {
                let options = Options { config: file.or(options.config), ..options };
                return perform(Task::Check { elsewhere }, &options);
            }
            Command::Config(ConfigCommand::Default) => Ok(model::config::default_text()),
            Command::Status => commands::status(&config()?),
            Command::Top { interval, count } => {
                commands::top(&config()?, Duration::from_secs(interval), count)
            }
            Command::Reload => changes::reload(&config()?),
            Command::Tls(TlsCommand::Reload) => changes::tls_reload(&config()?),
            Command::Restart(RestartCommand::Data) => changes::restart_data(&config()?),
            Command::Realm(command) => realm(&config()?, command),
            Command::Api(command) => command.run(&options)?,
            Command::User(command) => {
                let (wanted, config) = (command.order(), config()?);
                wanted.map_err(commands::refused).and_then(|wanted| order(config, wanted))
            }
            Command::Group(command) => order(config()?, command.order()),
            Command::Coordination(command) => order(config()?, command.order()),
            Command::Source(command) => order(config()?, command.order()),
            Command::Grant(command) => order(config()?, command.order()),
            Command::ApiKey(command) => order(config()?, command.order()),
            Command::Ticket(command) => order(config()?, command.order()),
            Command::Token(command) => order(config()?, command.order()),
            Command::Webhook(command) => order(config()?, command.order()),
            Command::Session(command) => session(&config()?, command),
            Command::Backup(BackupCommand::Create { file }) => backup::create(&config()?, file.as_deref()),
            Command::Backup(BackupCommand::Verify { file }) => backup::verify(&file),
            Command::Backup(BackupCommand::Restore { file, consensus, mqtt }) => {
                backup::restore(&config()?, &file, consensus, mqtt)
            }
            Command::Store(StoreCommand::Reset) => commands::store_reset(&config()?),
            Command::Cluster(ClusterCommand::Members) => cluster::members(&config()?),
            Command::Cluster(ClusterCommand::Status) => cluster::status(&config()?),
            Command::Cluster(ClusterCommand::Conflicts) => cluster::conflicts(&config()?),
            Command::Cluster(ClusterCommand::Join { target }) => cluster::join(&config()?, target),
            Command::Cluster(ClusterCommand::Rebalance { rate, dry_run }) => {
                commands::rebalance::rebalance(&config()?, rate, dry_run)
            }
            Command::Cluster(ClusterCommand::Leave) => cluster::leave(&config()?),
            Command::Cluster(ClusterCommand::Forget { node }) => cluster::forget(&config()?, node),
            Command::Consensus(command) => command.run(&config()?),
            Command::Partition(command) => command.run(&config()?),
            Command::Version => Ok(format!("signalbox {}\n", env!("CARGO_PKG_VERSION"))),
            Command::Completions { shell } => {
                manual::print_completions(shell).map(|()| String::new()).map_err(commands::refused)
            }
            Command::Manual { folder } => manual::write_pages(&folder)
                .map(|()| String::new())
                .map_err(|error| OperatorError::Refused(format!("{}: {error}", folder.display()))),
        };
        let Err(error) = output.and_then(|text| commands::write_out(&text)) else {
            return Ok(ExitCode::SUCCESS);
        };
        print_message(&error.to_string());
        Ok(ExitCode::from(status::FAILED))
    }
}

fn realm(config: &Config, command: RealmCommand) -> Output {
    let wanted = match command {
        RealmCommand::Add(realm) => return commands::realm_add(config, realm),
        RealmCommand::List { json } => return commands::realm_list(config, json),
        RealmCommand::Load { files } => return commands::realm_load(config, &files),
        RealmCommand::Remove { name } => return commands::realm_remove(config, name),
        RealmCommand::Show { name, json } => grammar::realm_show(&name, json),
        RealmCommand::Secure { name, methods, off } => grammar::realm_secure(&name, &methods, off),
        RealmCommand::Setting(setting) => setting.order(),
    };
    commands::order(config, &wanted)
}

fn session(config: &Config, command: SessionCommand) -> Output {
    match command {
        SessionCommand::List { filter, stored, json } => {
            let list = if stored { sessions::list_stored } else { sessions::list };
            list(config, filter.realm.clone(), &filter.into(), json)
        }
        SessionCommand::Show(session) => commands::order(config, &session.show()),
        SessionCommand::Remove(session) => commands::order(config, &session.remove()),
        SessionCommand::Kill { id, filter } => {
            let realm = filter.realm.clone();
            sessions::kill(
                config,
                realm,
                &SessionKill { session: id, filter: filter.into(), ..Default::default() },
            )
        }
    }
}
