//! `signalbox`: starts the log and the plane that the command line asks for.

mod check;
mod log;
mod quota;
mod signals;

use check::Fault;
use cli::{Options, Task, print_message};
use controlplane::boot::DataLaunch;
use dataplane::cpus;
use local::object_files::ObjectFiles;
use local::security_files::FileError;
use log::Log;
use model::config::{Config, Cores};
use model::process::{Failure, Process, Starter, chain, status};
use std::io;
use std::process::ExitCode;
use std::sync::Arc;

fn main() -> ExitCode {
    cli::run(perform)
}

fn perform(task: Task, options: &Options) -> Result<ExitCode, cli::Error> {
    match task {
        Task::Node => serve(options, |config, process| {
            let data = DataLaunch::own(options.of_data_plane())?;
            controlplane::run(config, Some(data), process)
        }),
        Task::Control => serve(options, |config, process| controlplane::run(config, None, process)),
        Task::Data => serve(options, |config, process| {
            require_role(&config, config.roles.has_data_plane(), "data plane")?;
            log_quota(&config);
            dataplane::run(config, process)
        }),
        Task::Bridge => serve(options, |config, process| {
            require_role(&config, config.roles.bridges(), "bridge")?;
            bridge::process::run(config, process)
        }),
        Task::Check { elsewhere } => check_file(options, elsewhere),
    }
}

/// Service managers do not restart a process that ends with this status.
fn require_role(config: &Config, has_role: bool, process: &str) -> Result<(), Failure> {
    if has_role {
        return Ok(());
    }
    let roles = config.roles;
    let reason = format!("roles: this node ({roles}) runs no {process}; do not start one, or change roles");
    Err(Failure { status: status::BAD_CONFIG, reason })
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

/// Applies the cgroup's CPU quota: with `cores = "auto"` there is one shard per whole CPU of the quota. A
/// node that serves no clients has one shard.
fn apply_quota(config: &mut Config) {
    let shards_max = if config.roles.serves_clients() { usize::MAX } else { 1 };
    if config.cores == Cores::Auto
        && let Some(cpus) = quota::shard_cpus(&config.data_dir, shards_max)
    {
        config.cores = Cores::Quota(cpus.to_vec());
    }
}

fn log_quota(config: &Config) {
    if let Cores::Quota(cpus) = &config.cores
        && config.roles.serves_clients()
    {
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
    if config.runs_bridge()
        && let Err(reason) = bridge::plan::check(&config.outbound)
    {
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
    match options.json {
        true => println!("{:#}", serde_json::json!({ "file": options.name(), "valid": true })),
        false => println!("{}: no mistake found", options.name()),
    }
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
