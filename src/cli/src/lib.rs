//! The command line: its grammar, and the commands that speak to a running node.
//!
//! This crate knows neither plane. It hands the commands that need one back to the executable as a [`Task`].

mod address;
mod client;
mod commands;
mod contexts;
mod grammar;
mod manual;

pub use grammar::{Error, Options};

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use commands::{Admin, OperatorError, Output, backup, changes, cluster, order, sessions};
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
        // Only the commands that need the configuration fail if it is wrong.
        let admin = || options.admin();
        let command = self.command.unwrap_or(Command::Run);
        refuse_useless_options(&command, &options);
        let output = match command {
            Command::Run => return perform(Task::Node, &options),
            Command::Control => return perform(Task::Control, &options),
            Command::Data => return perform(Task::Data, &options),
            Command::Bridge => return perform(Task::Bridge, &options),
            Command::Config(ConfigCommand::Check { file, elsewhere }) => {
                let options = Options { config: file.or(options.config), ..options };
                return perform(Task::Check { elsewhere }, &options);
            }
            Command::Config(ConfigCommand::Default) => Ok(model::config::default_text()),
            Command::Messaging(command) => return Ok(client::run(command, &admin()?)),
            Command::Context(command) => command.run(&options).map_err(OperatorError::Refused),
            Command::Status => commands::status(&admin()?),
            Command::Top { interval, count } => {
                commands::top(&admin()?, Duration::from_secs(interval), count)
            }
            Command::Reload => changes::reload(&admin()?),
            Command::Tls(TlsCommand::Reload) => changes::tls_reload(&admin()?),
            Command::Restart(RestartCommand::Data) => changes::restart_data(&admin()?),
            Command::Realm(command) => realm(&admin()?, command),
            Command::Api(command) => command.run(&options)?,
            Command::User(command) => {
                let (wanted, admin) = (command.order(), admin()?);
                wanted.map_err(commands::refused).and_then(|wanted| order(&admin, &wanted))
            }
            Command::Group(command) => order(&admin()?, &command.order()),
            Command::Coordination(command) => order(&admin()?, &command.order()),
            Command::Source(command) => order(&admin()?, &command.order()),
            Command::Ban(command) => order(&admin()?, &command.order()),
            Command::Grant(command) => order(&admin()?, &command.order()),
            Command::ApiKey(command) => order(&admin()?, &command.order()),
            Command::Ticket(command) => order(&admin()?, &command.order()),
            Command::Token(command) => order(&admin()?, &command.order()),
            Command::Webhook(command) => order(&admin()?, &command.order()),
            Command::Import(command) => command.run(&admin()?),
            Command::Retained(command) => command.run(&admin()?),
            Command::Session(command) => session(&admin()?, command),
            Command::Backup(BackupCommand::Create { file }) => backup::create(&admin()?, file.as_deref()),
            Command::Backup(BackupCommand::Verify { file }) => backup::verify(&file, options.json),
            Command::Backup(BackupCommand::Restore { file, consensus, mqtt }) => {
                backup::restore(&options.load()?, &file, consensus, mqtt, options.json)
            }
            Command::Store(StoreCommand::Reset) => commands::store_reset(&options.load()?, options.json),
            Command::Cluster(ClusterCommand::Members) => cluster::members(&admin()?),
            Command::Cluster(ClusterCommand::Status) => cluster::status(&admin()?),
            Command::Cluster(ClusterCommand::Conflicts) => cluster::conflicts(&admin()?),
            Command::Cluster(ClusterCommand::Join { target }) => cluster::join(&admin()?, target),
            Command::Cluster(ClusterCommand::Rebalance { rate, dry_run }) => {
                commands::rebalance::rebalance(&admin()?, rate, dry_run)
            }
            Command::Cluster(ClusterCommand::Leave) => cluster::leave(&admin()?),
            Command::Cluster(ClusterCommand::Forget { node }) => cluster::forget(&admin()?, node),
            Command::Consensus(command) => command.run(&admin()?),
            Command::Partition(command) => command.run(&admin()?),
            Command::Version => Ok(commands::version(options.json)),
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

/// Exits if a command would ignore an option. `store reset --url` must not reset the store of this machine.
fn refuse_useless_options(command: &Command, options: &Options) {
    let (is_local, has_result) = match command {
        Command::Run | Command::Control | Command::Data | Command::Bridge => (true, false),
        Command::Config(ConfigCommand::Default) | Command::Completions { .. } | Command::Manual { .. } => {
            (false, false)
        }
        Command::Store(_) | Command::Backup(BackupCommand::Restore { .. }) => (true, true),
        _ => (false, true),
    };
    let text = if is_local && (options.url.is_some() || options.context.is_some()) {
        "this command works on this machine only, and takes neither --url nor --context"
    } else if options.json && !has_result {
        "this command has no result to print as JSON"
    } else {
        return;
    };
    Cli::command().error(ErrorKind::ArgumentConflict, text).exit()
}

fn realm(admin: &Admin, command: RealmCommand) -> Output {
    let wanted = match command {
        RealmCommand::Add(realm) => return commands::realm_add(admin, realm),
        RealmCommand::List => return commands::realm_list(admin),
        RealmCommand::Load { files } => return commands::realm_load(admin, &files),
        RealmCommand::Remove { name } => return commands::realm_remove(admin, name),
        RealmCommand::Show { name } => grammar::realm_show(&name),
        RealmCommand::Secure { name, methods, off } => grammar::realm_secure(&name, &methods, off),
        RealmCommand::Setting(setting) => setting.order(),
    };
    order(admin, &wanted)
}

fn session(admin: &Admin, command: SessionCommand) -> Output {
    match command {
        SessionCommand::List { filter, stored } => {
            let list = if stored { sessions::list_stored } else { sessions::list };
            list(admin, filter.realm.clone(), &filter.into())
        }
        SessionCommand::Show(session) => order(admin, &session.show()),
        SessionCommand::Remove(session) => order(admin, &session.remove()),
        SessionCommand::Kill { id, filter } => {
            let realm = filter.realm.clone();
            sessions::kill(
                admin,
                realm,
                &SessionKill { session: id, filter: filter.into(), ..Default::default() },
            )
        }
    }
}
