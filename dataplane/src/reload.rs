//! Reloads the configuration on SIGHUP. Running shards receive the settings that they can apply; the log
//! names those that need a restart.
//!
//! ```text
//! SIGHUP ─ uplink thread ─▶ request ─▶ this thread: reads the files ─▶ Renewal ─ uplink thread ─▶ shards
//! ```
//! Files are read on a separate thread, so a hanging file system blocks nothing else. An invalid
//! configuration changes nothing. The thread also polls the files for TLS, and applies renewed ones by
//! itself.

use crate::io::Waker;
use base::ids::BootEpoch;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use model::config::{Applies, Change, Config, SETTINGS_FILE, Setting, changes, show_settings};
use model::process::{Process, chain};
use model::tls::FileWatch;
use shard::Renewal;
use shard::secrets::{ListenerTls, SecretError, Secrets, read_file, read_tls};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// The uplink thread's ends of the channels.
pub struct Reload {
    /// Never blocks. Requests that arrive during a reload cause one more.
    pub request: Box<dyn Fn() + Send>,
    pub renewals: Receiver<Arc<Renewal>>,
}

/// The settings in use. The control plane reads them from a file and compares them with the configuration.
pub struct InUse {
    file: PathBuf,
    epoch: BootEpoch,
    settings: Vec<Setting>,
}

/// The configuration and secrets that the shards got last, and the watch on their files.
pub struct Files {
    pub last: Arc<Renewal>,
    pub watch: FileWatch,
    /// Addresses of the optional listeners that this data plane does not have.
    pub skipped: Vec<SocketAddr>,
    /// For the TLS tickets of a node outside a cluster.
    pub node_secret: [u8; 32],
}

struct Reader {
    process: Process,
    in_use: InUse,
    files: Files,
    renewals: Sender<Arc<Renewal>>,
    uplink_waker: Waker,
}

/// Starts the reload thread.
///
/// # Errors
/// The thread could not be started.
pub fn start(process: Process, in_use: InUse, files: Files, uplink_waker: Waker) -> io::Result<Reload> {
    let (request, requests) = bounded(1);
    let (renewals, taken) = bounded(1);
    let mut reader = Reader { process, in_use, files, renewals, uplink_waker };
    std::thread::Builder::new().name("reload".to_owned()).spawn(move || {
        loop {
            let (result, outcome) = match requests.recv_timeout(FileWatch::INTERVAL) {
                Ok(()) => (reader.reload(), "the configuration was not read again, and nothing was changed"),
                Err(RecvTimeoutError::Timeout) => {
                    let renewed = reader.renew_tls().map_err(|error| chain(&error));
                    (renewed, "files for TLS have changed, but the old ones stay in use")
                }
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if let Err(reason) = result {
                tracing::error!("{outcome}: {reason}");
            }
        }
    })?;
    let request = Box::new(move || _ = request.try_send(()));
    Ok(Reload { request, renewals: taken })
}

impl Reader {
    fn reload(&mut self) -> Result<(), String> {
        let mut config = (self.process.read)()?;
        let settings = config.settings();
        config.skip_listeners(&self.files.skipped);
        let watch = FileWatch::new(&config, &read_file);
        let secrets = Secrets::read(&config).map_err(|error| chain(&error))?;
        let tls = ListenerTls::read(&config).map_err(|error| chain(&error))?;
        let tls = tls.with_tickets(&config, secrets.as_ref(), self.files.node_secret);
        (self.process.log)(&config.log);
        let changes = self.in_use.apply(&settings);
        let (later, now): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| change.applies.needs_data_plane());
        tracing::info!(changed = list(&now), "the data plane has read its configuration again");
        if !later.is_empty() {
            let keys = list(&later);
            tracing::warn!(keys, "not in force until the data plane restarts (signalbox restart data)");
        }
        self.files.watch = watch;
        self.send(Renewal { config, secrets, tls });
        Ok(())
    }

    /// Applies files for TLS that have changed. The configuration and the cluster's keys stay as they are.
    fn renew_tls(&mut self) -> Result<(), SecretError> {
        let Renewal { config, secrets, .. } = &*self.files.last;
        if !self.files.watch.poll(config, &read_file) {
            return Ok(());
        }
        let mut secrets = secrets.clone();
        if let Some(secrets) = &mut secrets {
            secrets.tls = read_tls(config)?;
        }
        let tls = ListenerTls::read(config)?.with_tickets(config, secrets.as_ref(), self.files.node_secret);
        let renewal = Renewal { config: config.clone(), secrets, tls };
        tracing::info!("the data plane has read the changed files for TLS");
        self.send(renewal);
        Ok(())
    }

    fn send(&mut self, renewal: Renewal) {
        self.files.last = Arc::new(renewal);
        // This only fails when the process is ending.
        let _ = self.renewals.send(Arc::clone(&self.files.last));
        self.uplink_waker.wake();
    }
}

impl InUse {
    /// The settings at start.
    pub fn new(config: &Config, epoch: BootEpoch) -> Self {
        let mut settings = config.settings();
        settings.retain(|setting| setting.applies != Applies::Control);
        let in_use = Self { file: config.data_dir.join(SETTINGS_FILE), epoch, settings };
        in_use.save();
        in_use
    }

    /// Returns the settings that changed and applies those that need no restart.
    fn apply(&mut self, new: &[Setting]) -> Vec<Change> {
        let changes = changes(&self.settings, new);
        for change in changes.iter().filter(|change| change.applies == Applies::Now) {
            let setting = self.settings.iter_mut().find(|setting| setting.key == change.key);
            setting.expect("changes only have known keys").value.clone_from(&change.new);
        }
        self.save();
        changes
    }

    fn save(&self) {
        let new = self.file.with_extension("new");
        let written = std::fs::write(&new, show_settings(self.epoch, &self.settings));
        if let Err(error) = written.and_then(|()| std::fs::rename(&new, &self.file)) {
            let file = self.file.display();
            tracing::warn!(%error, %file, "could not save the settings for `signalbox status`");
        }
    }
}

fn list(changes: &[&Change]) -> String {
    let shown: Vec<_> = changes.iter().map(ToString::to_string).collect();
    if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") }
}
