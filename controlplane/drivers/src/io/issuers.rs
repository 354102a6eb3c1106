//! Keeps the keys of token issuers fresh, with one task for each file or URL.
//!
//! Invariants: clients cause at most one fetch of a source in [`DEMAND_PAUSE`]; a failed fetch leaves the
//! last good keys in use, and a copy in the data folder keeps them over a restart.

use crate::io::driver::{Driver, Handle};
use crate::io::fetch::{self, Content, FetchError};
use base::backoff::Backoff;
use local::security_files::read_bounded;
use model::security::{VerifyingKey, jwks};
use security::issuer::{KeySource, Keys, Target};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout, timeout_at};
use tracing::{info, warn};

/// Gives the driver the keys of the last run before it tells a data plane anything, and starts fetching.
pub fn start(driver: &mut Driver, handle: Handle, data_dir: &Path) -> Fetcher {
    let (folder, places) = (data_dir.join(FOLDER), Arc::new(Semaphore::new(FETCHES_MAX)));
    let fetcher = Fetcher { handle, folder, places, demands: Arc::default() };
    for source in sources(driver).into_keys() {
        let keys =
            read_bounded(&fetcher.copy(&source), BYTES_MAX).ok().and_then(|bytes| jwks::parse(&bytes).ok());
        driver.control_plane.security_mut().put_keys(Instant::now(), &source, keys);
    }
    tokio::spawn(fetcher.clone().follow(driver.settings_version.subscribe()));
    fetcher
}

/// Each source with the shortest period that a realm wants.
fn sources(driver: &mut Driver) -> BTreeMap<KeySource, Duration> {
    let mut sources = BTreeMap::new();
    for (_, source, refresh_ms) in driver.control_plane.security().directory().key_sources() {
        let period = sources.entry(source.clone()).or_insert(Duration::MAX);
        *period = Duration::from_millis(refresh_ms.into()).min(*period);
    }
    sources
}

#[derive(Clone)]
pub struct Fetcher {
    handle: Handle,
    folder: PathBuf,
    places: Arc<Semaphore>,
    /// The way to the task of each source.
    demands: Arc<Mutex<BTreeMap<KeySource, mpsc::Sender<Demand>>>>,
}

/// Asks for a fetch, and is dropped once the keys are as fresh as they may be.
type Demand = oneshot::Sender<()>;

impl Fetcher {
    /// Looks for new keys of a realm's issuer. Returns when the data plane has them, or after
    /// [`DEMAND_WAIT`].
    pub async fn demand(&self, realm: String, issuer: String) {
        let _ = timeout(DEMAND_WAIT, self.fetch_for(realm, issuer)).await;
    }

    async fn fetch_for(&self, realm: String, issuer: String) -> Option<()> {
        let issuers = self.handle.view(move |view| view.control_plane.security().directory().issuers(&realm));
        for named in issuers.await?.iter().filter(|named| named.issuer == issuer) {
            let Keys::Fetched { source, .. } = &named.keys else { continue };
            let task = self.demands.lock().await.get(source)?.clone();
            let (demand, dropped) = oneshot::channel();
            task.send(demand).await.ok()?;
            let _ = dropped.await;
        }
        let mark = self.handle.view(|view| view.control_plane.security().mark()).await?;
        while !self.handle.view(move |view| view.control_plane.security().is_confirmed(mark)).await? {
            sleep(CONFIRM_POLL).await;
        }
        Some(())
    }

    async fn follow(self, mut settings: watch::Receiver<u64>) {
        let mut tasks = BTreeMap::<KeySource, (Duration, JoinHandle<()>)>::new();
        while let Some(wanted) = self.handle.run(sources).await {
            for (source, (period, task)) in std::mem::take(&mut tasks) {
                match wanted.get(&source) {
                    Some(same) if *same == period => _ = tasks.insert(source, (period, task)),
                    Some(_) => task.abort(),
                    None => {
                        task.abort();
                        self.demands.lock().await.remove(&source);
                        self.put(source, None).await;
                    }
                }
            }
            for (source, period) in wanted {
                tasks
                    .entry(source.clone())
                    .or_insert_with(|| (period, tokio::spawn(self.clone().refresh(source, period))));
            }
            sleep(FOLLOW_PAUSE).await;
            if settings.changed().await.is_err() {
                return;
            }
        }
    }

    async fn refresh(self, source: KeySource, period: Duration) {
        let (KeySource::File(from) | KeySource::Url { url: from, .. }) = &source;
        let (mut last, mut retry) = (Vec::new(), 0);
        let (sender, mut demands) = mpsc::channel(DEMANDS_MAX);
        self.demands.lock().await.insert(source.clone(), sender.clone());
        let (mut served, mut demanded) = (None::<Demand>, None::<Instant>);
        loop {
            let pause = match self.fetch(source.clone()).await {
                Ok(keys) => {
                    if keys != last {
                        info!(from, keys = keys.len(), "fetched the keys of an issuer");
                        self.put(source.clone(), Some(keys.clone())).await;
                    }
                    (last, retry) = (keys, 0);
                    period
                }
                Err(error) => {
                    warn!(from, %error, "cannot fetch the keys of an issuer; earlier ones stay in use");
                    retry += 1;
                    Backoff { first: RETRY_MIN, max: period.min(RETRY_MAX) }.pause(retry - 1)
                }
            };
            drop(served.take());
            let until = tokio::time::Instant::now() + pause;
            while let Ok(Some(demand)) = timeout_at(until, demands.recv()).await {
                if !demand.is_closed() && demanded.is_none_or(|at| at.elapsed() >= DEMAND_PAUSE) {
                    (served, demanded) = (Some(demand), Some(Instant::now()));
                    break;
                }
            }
        }
    }

    async fn fetch(&self, source: KeySource) -> Result<Vec<VerifyingKey>, FetchError> {
        let _place = self.places.acquire().await?;
        let bytes = timeout(FETCH_MAX, async {
            match source {
                KeySource::File(path) => {
                    Ok(spawn_blocking(move || read_bounded(path.as_ref(), BYTES_MAX)).await??)
                }
                KeySource::Url { url, ca_file } => {
                    fetch::request(Target::of(&url)?, ca_file, Content::default(), BYTES_MAX).await
                }
            }
        });
        Ok(jwks::parse(&bytes.await??)?)
    }

    /// Puts keys in use and into the data folder; none removes them from both.
    async fn put(&self, source: KeySource, keys: Option<Vec<VerifyingKey>>) {
        let (folder, copy, set) = (self.folder.clone(), self.copy(&source), keys.as_deref().map(jwks::show));
        let written = spawn_blocking(move || {
            let begun = copy.with_extension("new");
            let written = set.map(|set| {
                fs::create_dir_all(folder)?;
                fs::write(&begun, set.to_string())?;
                fs::rename(&begun, &copy)
            });
            if !written.as_ref().is_some_and(io::Result::is_ok) {
                // An outdated copy may have keys that the issuer has withdrawn.
                let _ = fs::remove_file(copy);
            }
            written
        });
        if let Ok(Some(Err(error))) = written.await {
            warn!(%error, "cannot keep the keys of an issuer for the next start");
        }
        self.handle
            .run(move |driver| driver.control_plane.security_mut().put_keys(Instant::now(), &source, keys))
            .await;
    }

    fn copy(&self, source: &KeySource) -> PathBuf {
        let name = match source {
            KeySource::File(path) => format!("file {path}"),
            KeySource::Url { url, ca_file } => format!("{url} {ca_file}"),
        };
        self.folder.join(format!("{}.json", blake3::hash(name.as_bytes())))
    }
}

/// In the data folder.
const FOLDER: &str = "issuers";
/// Longest key set.
const BYTES_MAX: usize = 256 << 10;
const FETCH_MAX: Duration = Duration::from_secs(10);
/// Fetches at a time.
const FETCHES_MAX: usize = 8;
/// The pause after a failed fetch doubles between these.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Least time between two fetches of a source that tokens with unknown keys cause.
const DEMAND_PAUSE: Duration = Duration::from_secs(5);
/// How long such tokens wait; well below the default of `timeouts.login`.
const DEMAND_WAIT: Duration = Duration::from_secs(3);
/// Demands that are queued for a source; others wait for room.
const DEMANDS_MAX: usize = 64;
const CONFIRM_POLL: Duration = Duration::from_millis(10);
/// Changes of many realms share one search for sources.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);
