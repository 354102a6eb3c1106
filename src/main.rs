//! `signalbox`: parses the command line, loads the configuration, starts the log and calls a plane.

mod check;
mod cli;
mod log;
mod manual;
mod quota;
mod signals;

use check::Fault;
use clap::Parser;
use cli::{
    BackupCommand, Cli, ClusterCommand, Command, ConfigCommand, Options, RealmCommand, RestartCommand,
    SessionCommand, StoreCommand, TlsCommand,
};
use controlplane::admin::commands;
use controlplane::boot::DataLaunch;
use controlplane::io::object_files::ObjectFiles;
use controlplane::io::security_files::FileError;
use dataplane::cpus;
use log::{Log, print_message};
use model::config::{Config, Cores};
use model::process::{Failure, Process, Starter, chain, status};
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

fn main() -> ExitCode {
    let cli = Cli::parse();
    match cli.call() {
        Ok(code) => code,
        Err(error) => {
            error.to_string().lines().for_each(print_message);
            ExitCode::from(status::BAD_CONFIG)
        }
    }
}

impl Cli {
    fn call(self) -> Result<ExitCode, cli::Error> {
        let options = self.options;
        match self.command.unwrap_or(Command::Run) {
            Command::Run => serve(&options, |config, process| {
                let data = DataLaunch::own(options.of_data_plane())?;
                controlplane::run(config, Some(data), process)
            }),
            Command::Control => serve(&options, |config, process| controlplane::run(config, None, process)),
            Command::Data => serve(&options, |config, process| {
                log_quota(&config);
                dataplane::run(config, process)
            }),
            Command::Bridge => serve(&options, controlplane::bridge::process::run),
            Command::Config { command: ConfigCommand::Check { file, elsewhere } } => {
                check_file(&Options { config: file.or(options.config), ..options }, elsewhere)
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
                        commands::order(&config, &cli::realm_show(&name, json))
                    }
                    RealmCommand::Secure { name, methods, off } => {
                        commands::order(&config, &cli::realm_secure(&name, &methods, off))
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
                        let words = filter.words();
                        let list =
                            if stored { commands::stored_session_list } else { commands::session_list };
                        list(&config, filter.realm, &words, json)
                    }
                    SessionCommand::Show(session) => commands::order(&config, &session.show()),
                    SessionCommand::Remove(session) => commands::order(&config, &session.remove()),
                    SessionCommand::Kill { id, filter } => {
                        let mut words = filter.words();
                        words.extend(id.map(|id| ("session".to_owned(), id.into())));
                        commands::session_kill(&config, filter.realm, &words)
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

fn order(options: &Options, wanted: io::Result<commands::Wanted>) -> Result<ExitCode, cli::Error> {
    let config = options.load()?;
    match wanted {
        Ok(wanted) => Ok(commands::order(&config, &wanted)),
        Err(error) => exit_code(Err(error)),
    }
}

fn exit_code(result: io::Result<()>) -> Result<ExitCode, cli::Error> {
    Ok(match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_message(&error.to_string());
            ExitCode::from(status::FAILED)
        }
    })
}

fn serve(
    options: &Options,
    plane: impl FnOnce(Config, Process) -> Result<(), Failure>,
) -> Result<ExitCode, cli::Error> {
    signals::prepare();
    allocator::start_background_thread();
    let (mut config, remarks) = options.load_with_remarks()?;
    apply_quota(&mut config);
    let log = Log::start(&config);
    remarks.iter().for_each(|remark| tracing::warn!("{remark}"));
    // Read this first: later the process avoids the CPUs of the shards.
    let allowed = cpus::allowed().unwrap_or_default();
    let (options, level) = (options.clone(), log.clone());
    let process = Process {
        read: Arc::new(move || {
            let mut config = options.load().map_err(|error| error.to_string().replace('\n', "; "))?;
            apply_quota(&mut config);
            Ok(config)
        }),
        check: Arc::new(move |config, own, starter| {
            let findings = check::findings(config, &allowed, check::OwnAddresses::Known(own));
            let counts =
                |finding: &check::Finding| starter == Starter::Us || finding.fault != Fault::Temporary;
            findings.into_iter().find(counts).map_or(Ok(()), |first| Err(first.text))
        }),
        log: Arc::new(move |config| level.change(config)),
        serves: Arc::new(|| {
            if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
                tracing::warn!(%error, "cannot tell the service manager that this process serves");
            }
        }),
    };
    Ok(match plane(config, process) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { status, reason }) => {
            log.fail(&reason);
            ExitCode::from(status)
        }
    })
}

/// Applies the cgroup's CPU quota: with `cores = "auto"` there is one shard per whole CPU of the quota.
fn apply_quota(config: &mut Config) {
    if config.cores == Cores::Auto
        && let Some(cpus) = quota::shard_cpus(&config.data_dir)
    {
        config.cores = Cores::Quota(cpus.to_vec());
    }
}

fn log_quota(config: &Config) {
    if let Cores::Quota(cpus) = &config.cores {
        tracing::info!(
            shards = cpus.len(),
            cpus = cpus::list_text(cpus),
            "the CPU quota of the cgroup is worth fewer CPUs than there are: starting one shard per CPU of \
             the quota; set cores to override this"
        );
    }
}

/// Runs `signalbox config check`: would a node with this file start? `elsewhere`: the file is for another
/// machine.
fn check_file(options: &Options, elsewhere: bool) -> Result<ExitCode, cli::Error> {
    let (mut config, remarks) = options.load_with_remarks()?;
    apply_quota(&mut config);
    remarks.iter().for_each(|remark| print_message(&format!("warning: {remark}")));
    check::certificate_warnings(&config).for_each(|text| print_message(&format!("warning: {text}")));
    // The node's environment may have secrets that this one lacks.
    if let Err(reason) = controlplane::bridge::plan::check(&config.outbound) {
        print_message(&format!("warning: the bridge would not start here: {reason}"));
    }
    let mut failed = false;
    for finding in check::findings_beside_node(&config).into_iter().chain(check_object_files(&config)) {
        let fails = match finding.fault {
            Fault::File => true,
            Fault::Machine => !elsewhere,
            Fault::Temporary => false,
        };
        let kind = if fails { "" } else { "warning: a node would not start here: " };
        print_message(&format!("{}: {kind}{}", options.name(), finding.text));
        failed |= fails;
    }
    if failed {
        return Ok(ExitCode::from(status::BAD_CONFIG));
    }
    println!("{}: no mistake found", options.name());
    Ok(ExitCode::SUCCESS)
}

fn check_object_files(config: &Config) -> Option<check::Finding> {
    let error = ObjectFiles::read(config).err()?;
    let fault = match &error {
        FileError::Invalid(_) => Fault::File,
        FileError::Read { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
            Fault::Temporary
        }
        FileError::Read { .. } => Fault::Machine,
    };
    Some(check::Finding { text: chain(&error), fault })
}
