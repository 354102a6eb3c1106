//! Asks a node's admin endpoint for the pids of its planes, and for its metrics.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    #[error("cannot ask http://{admin}/{path}: {source}")]
    Io { admin: String, path: &'static str, source: io::Error },
    #[error("http://{admin}/{path} answered {line}")]
    Refused { admin: String, path: &'static str, line: String },
    #[error("http://{admin}/status does not name the data plane's pid")]
    NoPid { admin: String },
}

/// Reads the pids of the data plane and the control plane from `http://admin/status`.
///
/// # Errors
/// There was no valid answer within two seconds.
pub fn pids(admin: &str) -> Result<(u32, Option<u32>), StatusError> {
    let status: serde_json::Value = serde_json::from_str(&page(admin, "status")?).unwrap_or_default();
    let pid = |plane: &str| u32::try_from(status[plane]["pid"].as_u64()?).ok();
    let data = pid("data_plane").ok_or_else(|| StatusError::NoPid { admin: admin.into() })?;
    Ok((data, pid("control_plane")))
}

/// The number of messages that the node has received from clients, if it reports one.
pub fn messages_received(admin: &str) -> Option<u64> {
    let metrics = page(admin, "metrics").ok()?;
    let series = metrics.lines().filter(|line| line.starts_with("signalbox_messages_received_total{"));
    series.filter_map(|line| line.rsplit_once(' ')?.1.parse().ok()).reduce(u64::saturating_add)
}

/// Whether [`messages_received`] still equals `before` after the shards' next report.
pub fn stayed_idle(admin: &str, before: u64) -> bool {
    let until = Instant::now() + REPORT_TIME;
    while messages_received(admin) == Some(before) {
        if Instant::now() >= until {
            return true;
        }
        std::thread::sleep(POLL);
    }
    false
}

/// The body of `http://admin/path`.
///
/// # Errors
/// There was no valid answer within two seconds.
pub fn page(admin: &str, path: &'static str) -> Result<String, StatusError> {
    let answer = get(admin, path).map_err(|source| StatusError::Io { admin: admin.into(), path, source })?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let line = head.lines().next().unwrap_or_default();
    if !line.contains(" 200") {
        return Err(StatusError::Refused { admin: admin.into(), path, line: line.into() });
    }
    Ok(body.into())
}

fn get(admin: &str, path: &str) -> io::Result<String> {
    let address = admin.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let mut stream = TcpStream::connect_timeout(&address, TIME_OUT)?;
    stream.set_read_timeout(Some(TIME_OUT))?;
    stream.set_write_timeout(Some(TIME_OUT))?;
    // With HTTP/1.0, the answer is not chunked and the connection closes after it.
    stream.write_all(format!("GET /{path} HTTP/1.0\r\nHost: {admin}\r\n\r\n").as_bytes())?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Shards report once a second.
const REPORT_TIME: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);
const TIME_OUT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: u64 = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Serves one answer on a free port.
    fn serve(answer: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let admin = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let mut request = Vec::new();
            // Read the whole request: closing a connection with unread bytes resets it, which may lose the
            // answer.
            while !request.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            assert!(request.starts_with(b"GET /status "));
            stream.write_all(answer.as_bytes()).unwrap();
        });
        admin
    }

    #[test]
    fn the_pid_is_found_in_the_status() {
        let admin = serve("HTTP/1.0 200 OK\r\n\r\n{\"data_plane\": {\"pid\": 4711}}");
        assert_eq!(pids(&admin).unwrap(), (4_711, None));
        let admin =
            serve("HTTP/1.0 200 OK\r\n\r\n{\"data_plane\":{\"pid\":2},\"control_plane\":{\"pid\":1}}");
        assert_eq!(pids(&admin).unwrap(), (2, Some(1)));
    }

    #[test]
    fn other_answers_are_errors() {
        let admin = serve("HTTP/1.0 404 Not Found\r\n\r\n");
        assert!(pids(&admin).unwrap_err().to_string().ends_with("answered HTTP/1.0 404 Not Found"));
        let admin = serve("HTTP/1.0 200 OK\r\n\r\n{\"data_plane\": null}");
        assert!(matches!(pids(&admin), Err(StatusError::NoPid { .. })));
    }
}
