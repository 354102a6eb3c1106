//! The socket on which the control plane asks the bridge: one JSON question and one reply per connection.

use model::security::order::Reply;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

/// `realm`: the asker may see only the webhooks of this realm.
#[derive(Serialize, Deserialize)]
pub enum Question {
    Reload,
    Webhooks { realm: Option<String> },
    Failed { realm: Option<String>, webhook: String, filter: Filter, limit: usize },
    Resend { realm: Option<String>, webhook: String, filter: Filter },
}

/// Selects deliveries by a range of ids, both ends included, and by their last status.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Filter {
    pub first: u64,
    pub last: u64,
    pub status: Option<u64>,
}

/// Asks the bridge of a data folder.
///
/// # Errors
/// `NotFound`: no bridge was started, or it was stopped in order. Others: it has died or hangs.
pub async fn ask(data_dir: &Path, question: &Question) -> io::Result<Reply> {
    let exchange = async {
        let mut stream = UnixStream::connect(&SocketPath::new(data_dir, SOCKET)?).await?;
        stream.write_all(&serde_json::to_vec(question)?).await?;
        stream.shutdown().await?;
        Ok(serde_json::from_slice(&read(&mut stream).await?)?)
    };
    timeout(EXCHANGE_MAX, exchange).await?
}

/// Replaces the socket of an earlier bridge; the caller holds the lock.
pub fn listen(data_dir: &Path) -> io::Result<UnixListener> {
    remove(data_dir);
    let path = SocketPath::new(data_dir, SOCKET)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

pub fn remove(data_dir: &Path) {
    let _ = fs::remove_file(data_dir.join(SOCKET));
}

pub async fn answer(mut stream: UnixStream, reply: impl AsyncFnOnce(Question) -> Reply) -> io::Result<()> {
    let question = serde_json::from_slice(&timeout(EXCHANGE_MAX, read(&mut stream)).await??)?;
    let reply = serde_json::to_vec(&reply(question).await)?;
    timeout(EXCHANGE_MAX, stream.write_all(&reply)).await?
}

async fn read(stream: &mut UnixStream) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

/// A path through the open folder, which fits into a socket address however long the folder's own is.
pub struct SocketPath {
    path: PathBuf,
    _folder: File,
}

impl SocketPath {
    pub fn new(folder: &Path, name: &str) -> io::Result<Self> {
        let folder = File::open(folder)?;
        Ok(Self { path: format!("/proc/self/fd/{}/{name}", folder.as_raw_fd()).into(), _folder: folder })
    }
}

impl AsRef<Path> for SocketPath {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

const SOCKET: &str = "bridge-control.sock";
const EXCHANGE_MAX: Duration = Duration::from_secs(5);
const MESSAGE_BYTES_MAX: u64 = 64 << 20;
