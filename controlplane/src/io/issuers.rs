//! Keeps the keys of token issuers fresh, with one task for each file or URL.
//!
//! Invariants: only timers cause fetches, never clients; a failed fetch leaves the last good keys in use,
//! and a copy in the data folder keeps them over a restart.

use crate::io::driver::{Driver, Handle};
use crate::io::fetch::{self, FetchError};
use crate::io::security_files::read_bounded;
use crate::security::issuer::{KeySource, Target};
use common::security::{VerifyingKey, jwks};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

/// Gives the driver the keys of the last run before it tells a data plane anything, and starts fetching.
pub fn start(driver: &mut Driver, handle: Handle, data_dir: &Path) {
    let fetcher =
        Fetcher { handle, folder: data_dir.join(FOLDER), places: Arc::new(Semaphore::new(FETCHES_MAX)) };
    for source in sources(driver).into_keys() {
        let keys =
            read_bounded(&fetcher.copy(&source), BYTES_MAX).ok().and_then(|bytes| jwks::parse(&bytes).ok());
        driver.control_plane.security_mut().put_keys(Instant::now(), &source, keys);
    }
    tokio::spawn(fetcher.follow(driver.settings_version.subscribe()));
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
struct Fetcher {
    handle: Handle,
    folder: PathBuf,
    places: Arc<Semaphore>,
}

impl Fetcher {
    async fn follow(self, mut settings: watch::Receiver<u64>) {
        let mut tasks = BTreeMap::<KeySource, (Duration, JoinHandle<()>)>::new();
        while let Some(wanted) = self.handle.run(sources).await {
            for (source, (period, task)) in std::mem::take(&mut tasks) {
                match wanted.get(&source) {
                    Some(same) if *same == period => _ = tasks.insert(source, (period, task)),
                    Some(_) => task.abort(),
                    None => {
                        task.abort();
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
        let (mut last, mut retry) = (Vec::new(), RETRY_MIN);
        loop {
            match self.fetch(source.clone()).await {
                Ok(keys) => {
                    if keys != last {
                        info!(from, keys = keys.len(), "fetched the keys of an issuer");
                        self.put(source.clone(), Some(keys.clone())).await;
                    }
                    (last, retry) = (keys, RETRY_MIN);
                    sleep(period).await;
                }
                Err(error) => {
                    warn!(from, %error, "cannot fetch the keys of an issuer; earlier ones stay in use");
                    sleep(retry).await;
                    retry = (retry * 2).min(period).min(RETRY_MAX);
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
                    fetch::request(Target::of(&url)?, ca_file, None, BYTES_MAX).await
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
/// Changes of many realms share one search for sources.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);
