//! The command line: its grammar, and the commands that speak to a running node.
//!
//! This crate knows neither plane. It hands the commands that need one back to the executable as a [`Task`].

mod commands;
mod grammar;
mod manual;

pub use grammar::{Error, Options};

use clap::Parser;
use grammar::{
    BackupCommand, Cli, ClusterCommand, Command, ConfigCommand, RealmCommand, RestartCommand, SessionCommand,
    StoreCommand, TlsCommand,
};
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
        match self.command.unwrap_or(Command::Run) {
            Command::Run => perform(Task::Node, &options),
            Command::Control => perform(Task::Control, &options),
            Command::Data => perform(Task::Data, &options),
            Command::Bridge => perform(Task::Bridge, &options),
            Command::Config { command: ConfigCommand::Check { file, elsewhere } } => {
                perform(Task::Check { elsewhere }, &Options { config: file.or(options.config), ..options })
            }
            Command::Config { command: ConfigCommand::Default } => {
                Ok(commands::print(model::config::default_text()))
            }
            Command::Status => Ok(commands::status(&options.load()?)),
            Command::Top { interval, count } => {
                Ok(commands::top(&options.load()?, Duration::from_secs(interval), count))
            }
            Command::Reload => Ok(commands::reload(&options.load()?)),
            Command::Tls { command: TlsCommand::Reload } => Ok(commands::tls_reload(&options.load()?)),
            Command::Restart { command: RestartCommand::Data } => {
                Ok(commands::restart_data(&options.load()?))
            }
            Command::Realm { command } => {
                let config = options.load()?;
                Ok(match command {
                    RealmCommand::Add(realm) => commands::realm_add(&config, realm.into()),
                    RealmCommand::List { json } => commands::realm_list(&config, json),
                    RealmCommand::Show { name, json } => {
                        commands::order(&config, &grammar::realm_show(&name, json))
                    }
                    RealmCommand::Secure { name, methods, off } => {
                        commands::order(&config, &grammar::realm_secure(&name, &methods, off))
                    }
                    RealmCommand::Setting(setting) => commands::order(&config, &setting.order()),
                    RealmCommand::Load { files } => commands::realm_load(&config, &files),
                    RealmCommand::Remove { name } => commands::realm_remove(&config, &name),
                })
            }
            Command::Api { command } => command.run(&options),
            Command::User { command } => order(&options, command.order()),
            Command::Group { command } => order(&options, command.order()),
            Command::Coordination(command) => order(&options, Ok(command.order())),
            Command::Source { command } => order(&options, command.order()),
            Command::Grant { command } => order(&options, command.order()),
            Command::ApiKey { command } => order(&options, command.order()),
            Command::Ticket { command } => order(&options, command.order()),
            Command::Token { command } => order(&options, command.order()),
            Command::Webhook { command } => order(&options, Ok(command.order())),
            Command::Session { command } => {
                let config = options.load()?;
                Ok(match command {
                    SessionCommand::List { filter, stored, json } => {
                        let list =
                            if stored { commands::stored_session_list } else { commands::session_list };
                        list(&config, filter.realm.clone(), &filter.into(), json)
                    }
                    SessionCommand::Show(session) => commands::order(&config, &session.show()),
                    SessionCommand::Remove(session) => commands::order(&config, &session.remove()),
                    SessionCommand::Kill { id, filter } => {
                        let realm = filter.realm.clone();
                        let kill = SessionKill { session: id, filter: filter.into(), ..Default::default() };
                        commands::session_kill(&config, realm, &kill)
                    }
                })
            }
            Command::Backup { command } => Ok(match command {
                BackupCommand::Create { file } => commands::backup::create(&options.load()?, file.as_deref()),
                BackupCommand::Verify { file } => commands::backup::verify(&file),
                BackupCommand::Restore { file, consensus, mqtt } => {
                    commands::backup::restore(&options.load()?, &file, consensus, mqtt)
                }
            }),
            Command::Store { command: StoreCommand::Reset } => Ok(commands::store_reset(&options.load()?)),
            Command::Cluster { command } => {
                let config = options.load()?;
                Ok(match command {
                    ClusterCommand::Members => commands::members(&config),
                    ClusterCommand::Status => commands::cluster_status(&config),
                    ClusterCommand::Conflicts => commands::conflicts(&config),
                    ClusterCommand::Join { target } => commands::join(&config, &target),
                    ClusterCommand::Leave => commands::leave(&config),
                    ClusterCommand::Forget { node } => commands::forget(&config, node),
                })
            }
            Command::Consensus { command } => Ok(command.run(&options.load()?)),
            Command::Version => Ok(commands::print(format!("signalbox {}\n", env!("CARGO_PKG_VERSION")))),
            Command::Completions { shell } => exit_code(manual::print_completions(shell)),
            Command::Manual { folder } => exit_code(
                manual::write_pages(&folder)
                    .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", folder.display()))),
            ),
        }
    }
}

fn order(options: &Options, wanted: io::Result<commands::Wanted>) -> Result<ExitCode, Error> {
    let config = options.load()?;
    match wanted {
        Ok(wanted) => Ok(commands::order(&config, &wanted)),
        Err(error) => exit_code(Err(error)),
    }
}

fn exit_code(result: io::Result<()>) -> Result<ExitCode, Error> {
    Ok(match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_message(&error.to_string());
            ExitCode::from(status::FAILED)
        }
    })
}
