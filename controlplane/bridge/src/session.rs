//! Keeps the WAMP sessions of the bridge open.

pub use local::session::{EMPTY, Received, Session};

use base::uri::wamp;
use codec::wamp::Serializer;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::warn;

/// Serves one session after another, for ever. `duty` names them in the log.
pub async fn keep(
    data_dir: &Path,
    realm: &str,
    duty: &str,
    serve: impl AsyncFn(Session) -> io::Result<Infallible>,
) {
    let mut logged = String::new();
    loop {
        let joining = Session::join(data_dir, realm, Serializer::MsgPack);
        let life = async { serve(timeout(JOIN_MAX, joining).await??).await };
        let Err(error) = life.await;
        // The data plane's absence is reported by the control plane.
        let is_absent = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused);
        if !is_absent && ![logged.as_str(), wamp::SYSTEM_SHUTDOWN].contains(&error.to_string().as_str()) {
            logged = error.to_string();
            warn!(duty, realm, reason = logged, "the bridge has no session and keeps trying");
        }
        sleep(if is_absent { CONNECT_PAUSE } else { JOIN_PAUSE }).await;
    }
}

const JOIN_MAX: Duration = Duration::from_secs(10);
const CONNECT_PAUSE: Duration = Duration::from_millis(50);
const JOIN_PAUSE: Duration = Duration::from_millis(250);
