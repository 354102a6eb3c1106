//! Reloads the configuration of a running node and compares it with the settings of the running data plane.
//!
//! ```text
//! SIGHUP, POST /reload ─▶ file ─▶ realms, limits and log in force; SIGHUP to the data plane
//!                                └▶ list of keys that need a restart
//! a data plane serves  ─▶ its settings file compared with the configuration ─▶ list of differing keys
//! ```
//! Invariant: an invalid configuration changes nothing.

use crate::banner::{self, banner};
use crate::io::child;
use crate::io::driver::{Handle, UplinkState};
use crate::io::placement::{self, control_cpus, shard_cpus};
use crate::node::DataPlane;
use base::ids::BootEpoch;
use local::bridge_socket::{self, Question};
use local::object_files::{Leftovers, ObjectFiles};
use local::tls::{self, AdminTls, Validity};
use model::config::{
    Applies, Change, Config, Outbound, SETTINGS_FILE, Setting, Warning, changes, read_settings,
};
use model::process::{Process, Starter, chain};
use model::realm::RealmConfig;
use model::roles::Roles;
use model::security::order::Reply;
use model::tls::{FileWatch, TlsFileError};
use rustix::process::{Pid, Signal};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use store::catalog::Origin;
use store::db::Store;
use store::value::Kind;
use tokio::signal::unix::Signal as HangUps;
use tokio::sync::{Mutex, watch};
use tokio_rustls::rustls::ServerConfig;
use tracing::{error, info, warn};

/// Facts that are fixed for the life of the process.
#[derive(Clone, Debug)]
pub struct Facts {
    pub pid: u32,
    pub started: Instant,
    /// Where the admin endpoint listens.
    pub address: SocketAddr,
    pub data_dir: PathBuf,
    /// This process started the data plane and forwards reloads to it.
    pub supervise: bool,
    pub roles: Roles,
    /// The CPUs that the node may run on.
    pub allowed: Vec<u32>,
}

/// Configured values that are not in use yet.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Pending {
    /// Until the data plane starts again.
    pub data: Vec<Change>,
    /// Until the control plane does.
    pub control: Vec<Change>,
}

/// The result of a reload.
#[derive(Clone, Debug)]
pub struct Reloaded {
    /// In force, here and, a moment later, in the data plane.
    pub changed: Vec<Change>,
    pub pending: Pending,
    /// Why the data plane or the bridge does not follow.
    pub note: Option<&'static str>,
    pub leftovers: Leftovers,
}

/// Why the data plane was not restarted. It keeps running.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestartError {
    #[error("the data plane goes on, since another one would not start: {0}")]
    Config(String),
    #[error("no data plane is linked")]
    NoDataPlane,
    #[error("this node's roles need no data plane; to change roles, restart the whole node")]
    NotNeeded,
}

/// Loads security files and API specifications, given the realms of the configuration.
pub type LoadFiles = Arc<dyn Fn(ObjectFiles, Vec<RealmConfig>) -> Loading + Send + Sync>;
type Loading = Pin<Box<dyn Future<Output = Result<Leftovers, String>> + Send>>;

/// Checks that a bridge can start with these settings.
pub type CheckBridge = fn(&Outbound) -> Result<(), String>;

/// Cheap to clone; one at a time reads.
#[derive(Clone)]
pub struct Reload {
    state: Arc<Mutex<State>>,
    process: Process,
    handle: Handle,
    store: Store,
    load_files: LoadFiles,
    check_bridge: CheckBridge,
    facts: Arc<Facts>,
    pending: watch::Sender<Pending>,
    drain_max: watch::Sender<Duration>,
    http_head_max: watch::Sender<u32>,
    needs_bridge: watch::Sender<bool>,
    admin_tls: watch::Sender<AdminTls>,
    warnings: watch::Sender<Vec<Warning>>,
    certificates: watch::Sender<Vec<Validity>>,
    /// Set while changed files for TLS cannot be used.
    failed_renewal: watch::Sender<Option<Warning>>,
}

struct State {
    /// The configuration as last read.
    config: Config,
    /// The settings in use by this control plane.
    settings: Vec<Setting>,
}

impl Reload {
    /// Also gives how long a drain of the data plane may take, as configured now.
    pub fn new(
        process: Process,
        config: Config,
        (handle, store, load_files): (Handle, Store, LoadFiles),
        check_bridge: CheckBridge,
        admin_tls: AdminTls,
        facts: Arc<Facts>,
    ) -> (Self, watch::Receiver<Duration>) {
        let (drain_max, receiver) =
            watch::channel(config.drain.lead_max() + config.timeouts.drain + DRAIN_MARGIN);

        let reload = Self {
            process,
            handle,
            store,
            load_files,
            check_bridge,
            facts,
            drain_max,
            pending: watch::Sender::default(),
            http_head_max: watch::Sender::new(config.limits.http_head_max),
            needs_bridge: watch::Sender::new(config.runs_bridge()),
            admin_tls: watch::Sender::new(admin_tls),
            warnings: watch::Sender::new(config.warnings()),
            certificates: watch::Sender::new(Validity::read_all(&config)),
            failed_renewal: watch::Sender::new(None),
            state: Arc::new(Mutex::new(State { settings: config.settings(), config })),
        };
        log_warnings(&reload.warnings());
        (reload, receiver)
    }

    pub fn needs_bridge(&self) -> watch::Receiver<bool> {
        self.needs_bridge.subscribe()
    }

    /// How long a node that stops may go on serving clients.
    pub async fn drain_lead_max(&self) -> Duration {
        self.state.lock().await.config.drain.lead_max()
    }

    pub fn http_head_max(&self) -> usize {
        *self.http_head_max.borrow() as usize
    }

    /// As far as it is known.
    pub fn pending(&self) -> Pending {
        self.pending.borrow().clone()
    }

    /// The TLS settings for new connections of the admin endpoint.
    pub fn admin_tls(&self) -> Option<Arc<ServerConfig>> {
        self.admin_tls.borrow().server.clone()
    }

    /// Warnings about the configuration, for operators.
    pub fn warnings(&self) -> Vec<Warning> {
        let mut all = self.warnings.borrow().clone();
        all.extend(self.certificate_warnings());
        all.extend(self.failed_renewal.borrow().clone());
        all
    }

    fn certificate_warnings(&self) -> Vec<Warning> {
        let now = SystemTime::now();
        self.certificates.borrow().iter().filter_map(|validity| validity.warning(now)).collect()
    }

    /// Reloads the configuration at every SIGHUP.
    pub async fn follow_signals(self, mut hang_ups: HangUps) {
        while hang_ups.recv().await.is_some() {
            if let Err(reason) = self.reload(self.facts.supervise).await {
                error!("the configuration was not read again, and nothing was changed: {reason}");
            }
        }
    }

    /// Applies the admin endpoint's files for TLS when they change, and notes the certificates' new dates.
    pub async fn follow_tls_files(self) {
        let mut watch = FileWatch::default();
        loop {
            tokio::time::sleep(FileWatch::INTERVAL).await;
            // Held throughout, so that files of an older configuration never replace those of a reload.
            let state = self.state.lock().await;
            let config = state.config.clone();
            let polled = on_thread(move || {
                let has_changed = watch.poll(&config, &tls::read_file);
                Ok((has_changed.then(|| read_tls(&config)), watch))
            });
            let Ok((renewed, polled)) = polled.await else { return };
            watch = polled;
            match renewed {
                Some(Ok((tls, certificates))) => self.use_tls(tls, certificates),
                Some(Err(error)) => {
                    let reason = chain(&error);
                    let text = format!("files for TLS have changed, but the old ones stay in use: {reason}");
                    error!("{text}");
                    let warning = Warning { code: "tls_renewal_failed", subject: error.key, text };
                    self.failed_renewal.send_replace(Some(warning));
                }
                None => {}
            }
        }
    }

    fn use_tls(&self, tls: AdminTls, certificates: Vec<Validity>) {
        tls.note(&self.facts.data_dir);
        self.admin_tls.send_replace(tls);
        self.failed_renewal.send_replace(None);
        if certificates != self.certificates.send_replace(certificates.clone()) {
            log_warnings(&self.certificate_warnings());
        }
    }

    /// Prints the banner whenever a data plane begins to serve, and logs how its settings differ from the
    /// configuration.
    pub async fn follow_data_planes(self, mut link: watch::Receiver<UplinkState>) {
        if !self.facts.roles.has_data_plane() {
            return self.announce_when_ready().await;
        }
        let mut served = 0;
        loop {
            let is_first = served == 0;
            served = match link.wait_for(|state| state.served != served).await {
                Ok(state) => state.served,
                Err(_) => return,
            };
            // A data plane that was started since has read the file as it is now.
            let config = match self.read().await {
                Ok(config) => config,
                Err(_) => self.state.lock().await.config.clone(),
            };
            let differences = self.differences(&config).await;
            self.announce(&config, differences.iter().all(|change| change.key != "cores")).await;
            if self.facts.supervise {
                (self.process.serves)();
            }
            // One that we found running may be from before the last change of the file.
            let is_stale = differences.iter().any(|change| change.applies == Applies::Now);
            if is_first
                && is_stale
                && self.facts.supervise
                && let Err(reason) = self.hang_up().await
            {
                warn!("the data plane goes on with older settings: {reason}");
            }
            let data: Vec<_> =
                differences.into_iter().filter(|change| change.applies.needs_data_plane()).collect();
            if !data.is_empty() {
                warn!(
                    keys = list(&data),
                    "the data plane that runs was started with other settings; `signalbox restart data` puts \
                     them in force"
                );
            }
            self.pending.send_modify(|pending| pending.data = data);
        }
    }

    /// For a node without a data plane.
    async fn announce_when_ready(&self) {
        loop {
            match self.handle.view(|view| view.control_plane.ready().is_ok()).await {
                Some(true) => break,
                Some(false) => tokio::time::sleep(LINKED_POLL).await,
                None => return,
            }
        }
        let config = self.state.lock().await.config.clone();
        self.announce(&config, false).await;
        if self.facts.supervise {
            (self.process.serves)();
        }
    }

    /// Reloads the configuration and applies what can change at run time. `forward`: the data plane reloads
    /// too.
    ///
    /// # Errors
    /// The configuration is not valid; nothing was changed.
    pub async fn reload(&self, forward: bool) -> Result<Reloaded, String> {
        let mut state = self.state.lock().await;
        let config = self.read().await?;
        let files = config.clone();
        let tls = on_thread(move || read_tls(&files).map_err(|error| chain(&error)));
        let (tls, certificates) = tls.await?;
        // A bridge that others start has its own environment.
        if self.facts.supervise && self.facts.roles.bridges() {
            let (check, outbound) = (self.check_bridge, config.outbound.clone());
            on_thread(move || check(&outbound)).await?;
        }
        // Rules go first, so that a new realm of the configuration is never without them.
        let files = config.clone();
        let declared = on_thread(move || ObjectFiles::read(&files).map_err(|error| chain(&error))).await?;
        let leftovers = (self.load_files)(declared, config.realms.clone()).await?;
        let stored = self.hidden(&config).await;
        let stopping = || "the control plane is stopping".to_owned();
        let configured = self.handle.configure(config.clone(), stored).await.ok_or_else(stopping)?;
        configured.map_err(|error| error.to_string())?;
        (self.process.log)(&config.log);
        self.use_tls(tls, certificates);
        let warnings = config.warnings();
        if warnings != self.warnings.send_replace(warnings.clone()) {
            log_warnings(&warnings);
        }
        self.http_head_max.send_replace(config.limits.http_head_max);
        self.drain_max.send_replace(config.drain.lead_max() + config.timeouts.drain + DRAIN_MARGIN);

        let all = changes(&state.settings, &config.settings());
        let (changed, rest): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|change| change.applies == Applies::Now);
        for change in &changed {
            let setting = state.settings.iter_mut().find(|setting| setting.key == change.key);
            setting.expect("a change is of a known key").value.clone_from(&change.new);
        }
        let realms = config.realms != state.config.realms;
        let control: Vec<_> =
            rest.into_iter().filter(|change| change.applies.needs_control_plane()).collect();
        let differences = self.differences(&config).await;
        let data = differences.into_iter().filter(|change| change.applies.needs_data_plane()).collect();
        info!(changed = list(&changed), realms, "the control plane has read its configuration again");
        if !control.is_empty() {
            warn!(keys = list(&control), "not in force before the control plane starts again");
        }
        self.needs_bridge.send_replace(self.facts.roles.bridges() && config.outbound.needs_bridge());
        state.config = config;
        drop(state);
        let forward = forward && self.facts.roles.has_data_plane();
        let mut note = if forward { self.hang_up().await.err() } else { None };
        if let Some(reason) = note {
            warn!("only the control plane has read its configuration again: {reason}");
        }
        let pending = Pending { data, control };
        self.pending.send_replace(pending.clone());
        if let Ok(Reply::Failed { text, .. }) =
            bridge_socket::ask(&self.facts.data_dir, &Question::Reload).await
        {
            note = note.or(Some("the bridge keeps its settings; the log says why"));
            warn!("the bridge keeps its settings: {text}");
        }
        Ok(Reloaded { changed, pending, note, leftovers })
    }

    /// Makes the data plane drain and exit. Its parent, this process or a service manager, starts a new one.
    ///
    /// # Errors
    /// There is none, or another one would not start; nothing was changed.
    pub async fn restart_data(&self) -> Result<BootEpoch, RestartError> {
        let config = self.read().await.map_err(RestartError::Config)?;
        if !self.facts.roles.has_data_plane() {
            return Err(RestartError::NotNeeded);
        }
        if !config.roles.has_data_plane() {
            let reason = "the configured roles need no data plane; restart the whole node";
            return Err(RestartError::Config(reason.to_owned()));
        }
        let in_use = self.data_plane().await.ok_or(RestartError::NoDataPlane)?;
        let mut own: Vec<SocketAddr> =
            in_use.listeners.iter().filter_map(|(_, address)| address.parse().ok()).collect();
        own.extend([self.facts.address, config.admin.address, config.cluster.address]);
        let check = Arc::clone(&self.process.check);
        let starter = if self.facts.supervise { Starter::Us } else { Starter::Others };
        on_thread(move || check(&config, &own, starter)).await.map_err(RestartError::Config)?;
        info!(pid = in_use.pid, "the data plane is to be replaced");
        self.handle.replace_data_plane().await.ok_or(RestartError::NoDataPlane)
    }

    /// Sends SIGHUP to the data plane. Waits for one that is just starting: it may have read the old file.
    async fn hang_up(&self) -> Result<(), &'static str> {
        let until = Instant::now() + LINKED_MAX;
        loop {
            match self.data_plane().await.and_then(|data| Pid::from_raw(data.pid.cast_signed())) {
                Some(pid) => {
                    child::signal(pid, Signal::HUP);
                    return Ok(());
                }
                None if Instant::now() >= until => return Err("no data plane is linked"),
                None => tokio::time::sleep(LINKED_POLL).await,
            }
        }
    }

    /// Loads the files that were read at start. Reloads wait for it.
    pub async fn load_at_start(&self, declared: ObjectFiles) -> Result<(), String> {
        let state = self.state.lock().await;
        (self.load_files)(declared, state.config.realms.clone()).await.map(drop)
    }

    async fn read(&self) -> Result<Config, String> {
        let read = Arc::clone(&self.process.read);
        on_thread(move || read()).await
    }

    async fn data_plane(&self) -> Option<DataPlane> {
        self.handle.view(|view| view.node.data_plane().cloned()).await?
    }

    /// Stored realms that may come back, because the configuration names one less.
    async fn hidden(&self, config: &Config) -> Vec<store::record::Object> {
        let names: Vec<_> = config.realms.iter().map(|realm| realm.name.clone()).collect();
        let gone = self.handle.view(move |view| {
            let own = view.node.catalog().iter().filter(|entry| entry.origin == Origin::Config);
            let own = own.map(|entry| entry.config.name.clone());
            own.filter(|name| !names.contains(name)).collect::<Vec<_>>()
        });
        let gone = gone.await.unwrap_or_default();
        if gone.is_empty() {
            return Vec::new();
        }
        let mut objects = self.store.objects().await.unwrap_or_default();
        objects.retain(|object| object.kind == Kind::Realm && gone.contains(&object.key));
        objects
    }

    /// Settings in which the linked data plane differs from the configuration.
    async fn differences(&self, config: &Config) -> Vec<Change> {
        let Some(data) = self.data_plane().await else {
            return Vec::new();
        };
        let noted = std::fs::read_to_string(config.data_dir.join(SETTINGS_FILE)).ok();
        let in_use = noted.and_then(|text| read_settings(&text, data.epoch));
        in_use.map_or_else(Vec::new, |in_use| changes(&in_use, &config.settings()))
    }

    /// Prints or logs that the node serves. `placed`: the shards run on the configured CPUs.
    async fn announce(&self, config: &Config, placed: bool) {
        let shards = shard_cpus(&config.cores, &self.facts.allowed);
        let reserved = placement::reserved(self.facts.roles, &shards);
        let own = control_cpus(&config.control.cpus, reserved, &self.facts.allowed);
        // They may have been on other CPUs before.
        if placed
            && placement::allowed().ok().as_ref() != Some(&own)
            && let Err(error) = placement::bind_all(&own)
        {
            warn!(%error, cpus = placement::show(&own), "the control plane stays on its CPUs");
        }
        let (admin, pid, config) = (self.facts.address, self.facts.pid, config.clone());
        let environment = banner::Environment { shard_cpus: shards, control_cpus: own, admin, pid, config };
        let text = self.handle.view(move |view| {
            let data = view.node.data_plane();
            if data.is_none() && view.node.roles().has_data_plane() {
                return None;
            }
            if environment.config.log.json {
                let (pid, listeners) = data.map_or((pid, &[][..]), |data| (data.pid, &data.listeners[..]));
                info!(pid, ?listeners, %admin, "the node serves");
                return None;
            }
            Some(banner(view.node, &environment))
        });
        if let Some(text) = text.await.flatten() {
            let mut out = io::stdout().lock();
            // Standard output may be closed.
            let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
        }
    }
}

/// Files may be slow, and the control plane has one thread.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

/// Checks the listeners' files for TLS, and reads the admin endpoint's and the dates of all certificates.
fn read_tls(config: &Config) -> Result<(AdminTls, Vec<Validity>), TlsFileError> {
    tls::check_listeners(config)?;
    Ok((AdminTls::read(config)?, Validity::read_all(config)))
}

fn log_warnings(warnings: &[Warning]) {
    for Warning { code, subject, text } in warnings {
        warn!(code, subject, "{text}");
    }
}

fn list(changes: &[Change]) -> String {
    let shown: Vec<_> = changes.iter().map(ToString::to_string).collect();
    if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") }
}

/// How much longer than `timeouts.drain` the data plane may take to end.
const DRAIN_MARGIN: Duration = Duration::from_secs(3);
/// How long a data plane may take to link before it is not waited for.
const LINKED_MAX: Duration = Duration::from_secs(5);
const LINKED_POLL: Duration = Duration::from_millis(50);
