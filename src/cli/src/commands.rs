//! The commands that speak to a running node over its admin endpoint, and their plain text output.

pub mod apis;
pub mod backup;
mod changes;
mod cluster;
pub mod consensus;
mod orders;
mod sessions;
mod top;

pub use changes::{reload, restart_data, tls_reload};
pub use cluster::{conflicts, forget, join, leave, members, status as cluster_status};
pub use orders::{Show, Wanted, order};
pub use sessions::{session_kill, session_list, stored_session_list};
pub use top::top;

use blake3::Hash;
use http::{Method, header};
use http_client::{BodyError, Connection, SendError, Tls};
use local::admin::realm::show_wanted;
use local::admin::{LONG_ORDER_MAX, OPERATOR_FILE};
use local::security_files;
use model::config::{Config, RealmConfig};
use model::process::chain;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use procedures::table::{ListRealms, LoadSecurity, PutRealm, ReloadConfig, RemoveRealm, ShowStatus};
use procedures::{Passed, Procedure, Request};
use serde_json::Value;
use std::error::Error;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};
use store::db;
use store::lock::{ADMIN_FILE, CONTROL_LOCK, DATA_LOCK, is_held};
use tokio::net::TcpStream;
use tokio::time::timeout;
use uuid::Uuid;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
enum OperatorError {
    #[error(
        "no node answers on {address} ({source}); is it running, and with this --config? see `signalbox run`"
    )]
    NoNode { address: SocketAddr, source: io::Error },
    #[error("the control plane of {folder} is away; the data plane serves its clients. Start the node again")]
    DataPlaneAlone { folder: String },
    #[error("what answers on {address} is not a Signalbox node: {reason}")]
    NotANode { address: SocketAddr, reason: String },
    #[error("{0}")]
    Refused(String),
    #[error("cannot write standard output: {0}")]
    Output(io::Error),
}

/// `signalbox status`
pub fn status(config: &Config) -> ExitCode {
    report(call(config, ShowStatus {}).map(|status| show_status(&status)))
}

/// `signalbox realm add`
pub fn realm_add(config: &Config, realm: RealmConfig) -> ExitCode {
    let settings = Value::Object(show_wanted(&realm));
    let answer = call(config, PutRealm { realm: realm.name.clone(), settings });
    report(answer.map(|answer| changed("added", &realm.name, &answer)))
}

/// `signalbox realm load`
pub fn realm_load(config: &Config, files: &[PathBuf]) -> ExitCode {
    let declared = security_files::read(files, config).map_err(|error| OperatorError::Refused(chain(&error)));
    report(declared.and_then(|declared| {
        let realms = declared.into_iter().map(|one| one.realm).collect();
        let answer = call(config, LoadSecurity { realms })?;
        Ok(format!("realms loaded: {}, objects changed: {}\n", answer["realms"], answer["changed"]))
    }))
}

/// `signalbox realm list`
pub fn realm_list(config: &Config, json: bool) -> ExitCode {
    let show = |answer: Value| {
        let realms = &answer["realms"];
        if json { format!("{realms:#}\n") } else { show_realms(realms) }
    };
    report(call(config, ListRealms::default()).map(show))
}

/// `signalbox realm remove`
pub fn realm_remove(config: &Config, name: &str) -> ExitCode {
    let answer = call(config, RemoveRealm { realm: name.to_owned(), force: None });
    report(answer.map(|answer| changed("removed", name, &answer)))
}

/// `signalbox store reset`: for a node that is stopped.
pub fn store_reset(config: &Config) -> ExitCode {
    let reset = db::reset::reset(&config.data_dir, SystemTime::now());
    let told =
        |aside: PathBuf| format!("the store is now {}; the next start makes a new one\n", aside.display());
    report(reset.map(told).map_err(|error| OperatorError::Refused(chain(&error))))
}

/// Writes to standard output. False: the reader went away, which is no failure of the command.
fn write_out(text: &str) -> Result<bool, OperatorError> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(OperatorError::Output(error)),
    }
}

/// The whole of a command that only prints a text.
pub fn print(text: impl Into<String>) -> ExitCode {
    report(Ok(text.into()))
}

fn report(result: Result<String, OperatorError>) -> ExitCode {
    match result.and_then(|text| write_out(&text)) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("signalbox: {error}");
            ExitCode::FAILURE
        }
    }
}

fn changed(done: &str, name: &str, answer: &Value) -> String {
    match answer["note"].as_str() {
        None => format!("realm {name} {done}; in force on all shards\n"),
        Some(note) => format!("realm {name} {done}: {note}\n"),
    }
}

fn show_realms(realms: &Value) -> String {
    let rows = realms.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut table = vec![["REALM", "DEGREE", "URI", "ANONYMOUS", "ORIGIN", "SESSIONS"].map(str::to_owned)];
    for realm in rows {
        let text = |key: &str| realm[key].as_str().unwrap_or("?").to_owned();
        let sessions = realm["sessions"].to_string();
        table.push([text("name"), text("degree"), text("uri"), text("anonymous"), text("origin"), sessions]);
    }
    columns(&table)
}

/// A list of objects as a table: titles and keys.
fn table(columns: &[(&str, &str)], rows: &Value) -> String {
    let rows = rows.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut cells: Vec<Vec<String>> = vec![columns.iter().map(|(title, _)| (*title).to_owned()).collect()];
    cells.extend(rows.iter().map(|row| columns.iter().map(|(_, key)| orders::cell(&row[key])).collect()));
    lines(&cells)
}

/// A table whose columns line up.
fn columns<const N: usize>(table: &[[String; N]]) -> String {
    lines(&table.iter().map(|row| row.to_vec()).collect::<Vec<_>>())
}

fn lines(table: &[Vec<String>]) -> String {
    let count = table.first().map_or(0, Vec::len);
    let width = |column: usize| table.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..count).map(width).collect();
    let mut out = String::new();
    for row in table {
        let cells: Vec<_> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}", width = *width)).collect();
        let _ = writeln!(out, "{}", cells.join("  ").trim_end());
    }
    out
}

fn show_status(status: &Value) -> String {
    let mut out = String::new();
    let mut line = |name: &str, text: String| _ = writeln!(out, "{name:<14} {text}");
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    line("version", status["version"].as_str().unwrap_or("?").to_owned());
    line(
        "ready",
        match status["not_ready_because"].as_str() {
            None => "yes".into(),
            Some(reason) => format!("no: {reason}"),
        },
    );
    line("uptime", show_seconds(number(&status["uptime_seconds"])));
    line("data folder", status["data_dir"].as_str().unwrap_or("?").to_owned());
    let control = &status["control_plane"];
    let memory = show_bytes(number(&control["memory_bytes"]));
    line("control plane", format!("pid {}, {memory}, CPUs {}", number(&control["pid"]), control["cpus"]));
    let data = &status["data_plane"];
    if data.is_object() {
        let memory = show_bytes(number(&data["memory_bytes"]));
        let (pid, linked) = (number(&data["pid"]), show_seconds(number(&data["linked_seconds"])));
        line("data plane", format!("pid {pid}, {memory}, linked for {linked}"));
        line("shards", format!("{} on CPUs {}", number(&data["shards"]), data["cpus"]));
        for listener in data["listeners"].as_array().map(Vec::as_slice).unwrap_or_default() {
            let text = |key: &str| listener[key].as_str().unwrap_or("?").to_owned();
            line("listener", format!("{} {}", text("transport"), text("address")));
        }
        line("connections", number(&data["connections"]).to_string());
    } else {
        line("data plane", "none".into());
    }
    for warning in status["warnings"].as_array().map(Vec::as_slice).unwrap_or_default() {
        let text = |key: &str| warning[key].as_str().unwrap_or("?");
        line("warning", format!("{}: {}", text("subject"), text("text")));
    }
    line("realms", number(&status["realms_total"]).to_string());
    line("sessions", number(&status["sessions"]).to_string());
    line("routes", number(&status["routes"]).to_string());
    let snapshot = &status["snapshot"];
    let taken = snapshot["taken"].as_u64().map_or("none".into(), |version| version.to_string());
    line("snapshot", format!("{taken} in use, {} refused", number(&snapshot["refused"])));
    let store = &status["store"];
    let state = match (store["poisoned"].as_bool(), number(&store["corrupt_records"])) {
        (Some(true), _) => "takes no writes after a failed commit; restart the control plane".to_owned(),
        (_, 0) => "in order".to_owned(),
        (_, corrupt) => format!("{corrupt} damaged records"),
    };
    line("store", format!("{state}, {} used", show_bytes(number(&store["used_bytes"]))));
    for text in changes::needs_restart(&status["needs_restart"]) {
        line("not in force", text);
    }
    out
}

fn show_seconds(seconds: u64) -> String {
    match (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds}s"),
        (0, 0, minutes, seconds) => format!("{minutes}m {seconds}s"),
        (0, hours, minutes, _) => format!("{hours}h {minutes}m"),
        (days, hours, _, _) => format!("{days}d {hours}h"),
    }
}

fn show_bytes(bytes: u64) -> String {
    match bytes {
        0..1_024 => format!("{bytes} B"),
        1_024..1_048_576 => format!("{:.1} KiB", bytes as f64 / 1_024.0),
        _ => format!("{:.1} MiB", bytes as f64 / 1_048_576.0),
    }
}

/// A value as a part of a path or query. Node ids stay as they are, for the audit log.
fn escaped(value: &Value) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'~');
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let is_id = Uuid::try_parse(&text).is_ok() && text.bytes().all(|c| c == b'-' || c.is_ascii_hexdigit());
    if is_id { text } else { utf8_percent_encode(&text, ESCAPED).to_string() }
}

/// One request to a route of the table; the answer's JSON.
fn call(config: &Config, endpoint: impl Procedure) -> Result<Value, OperatorError> {
    let (method, path, body) = http_request(endpoint.request());
    send(config, method, &path, &body)
}

/// Method, path and body.
fn http_request(Request { declaration, args, kwargs }: Request) -> (&'static str, String, String) {
    let (route, mut args) = (&declaration.routes[0], args.into_iter());
    let (layout, mut path) = (declaration.layout(route), route.path.to_owned());
    for (part, value) in layout.path.iter().zip(&mut args) {
        path = path.replace(&format!("{{{}}}", part.name), &escaped(&value));
    }
    let fields: Value = match layout.passed {
        Passed::Nothing => return (route.method, path, String::new()),
        Passed::Body => args.next().unwrap_or_default(),
        Passed::Fields(names) | Passed::Query(names) => names.into_iter().zip(args).collect(),
        Passed::Keywords => kwargs.into(),
    };
    if layout.body.is_some() {
        return (route.method, path, fields.as_str().map_or_else(|| fields.to_string(), str::to_owned));
    }
    for (at, (key, value)) in fields.as_object().into_iter().flatten().enumerate() {
        let _ = write!(path, "{}{key}={}", if at == 0 { '?' } else { '&' }, escaped(value));
    }
    (route.method, path, String::new())
}

fn send(config: &Config, method: &str, path: &str, body: &str) -> Result<Value, OperatorError> {
    let address = admin_address(config);
    let trusted = local::tls::trusted(config, runs(config, CONTROL_LOCK));
    let answer = trusted.and_then(|trusted| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(exchange(address, trusted, (method, path), token(config), body))
    });
    let (status, body) = answer.map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => OperatorError::NotANode { address, reason: source.to_string() },
        _ if runs(config, DATA_LOCK) && !runs(config, CONTROL_LOCK) => {
            OperatorError::DataPlaneAlone { folder: config.data_dir.display().to_string() }
        }
        _ => OperatorError::NoNode { address, source },
    })?;
    let not_a_node = |reason: String| OperatorError::NotANode { address, reason };
    let value: Value = serde_json::from_slice(&body).map_err(|error| not_a_node(error.to_string()))?;
    match (status, value["error"].as_str()) {
        (200..=299, _) => Ok(value),
        (401, Some(error)) => Err(OperatorError::Refused(format!(
            "{error}. Run this as the user that runs the node, who can read {}, or put a token into \
             {TOKEN_VARIABLE}",
            config.data_dir.join(OPERATOR_FILE).display()
        ))),
        (_, Some(error)) => Err(OperatorError::Refused(error.to_owned())),
        (status, None) => Err(not_a_node(format!("HTTP status {status}"))),
    }
}

/// Whether a plane of the node on this data folder runs, as far as this user may know.
fn runs(config: &Config, lock: &str) -> bool {
    is_held(&config.data_dir.join(lock)).unwrap_or(false)
}

/// The admin address noted in the data folder: the configured one may have changed since the start, or have
/// port 0.
fn admin_address(config: &Config) -> SocketAddr {
    let mut address = config.admin.address;
    if runs(config, CONTROL_LOCK)
        && let Ok(text) = std::fs::read_to_string(config.data_dir.join(ADMIN_FILE))
        && let Ok(noted) = text.trim().parse()
    {
        address = noted;
    }
    if address.ip().is_unspecified() {
        let loopback =
            if address.is_ipv4() { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { IpAddr::V6(Ipv6Addr::LOCALHOST) };
        address.set_ip(loopback);
    }
    address
}

/// A bearer token: the one that the environment gives, or the operator's, if this user may read it.
fn token(config: &Config) -> Option<String> {
    let of_node = || std::fs::read_to_string(config.data_dir.join(OPERATOR_FILE)).ok();
    let token = std::env::var(TOKEN_VARIABLE).ok().or_else(of_node).unwrap_or_default();
    let token = token.trim();
    let is_plain = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain.then(|| format!("Bearer {token}"))
}

/// Status and body of the answer. `trusted`: the fingerprints of the endpoint; none: it does not encrypt.
///
/// # Errors
/// `InvalidData` if the other end is no node.
async fn exchange(
    address: SocketAddr,
    trusted: Vec<Hash>,
    (method, path): (&str, &str),
    token: Option<String>,
    body: &str,
) -> io::Result<(u16, Vec<u8>)> {
    let method = method.parse::<Method>().map_err(io::Error::other)?;
    let mut request = http_client::request(method, &address.to_string(), path)
        .header(header::CONNECTION, "close")
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::CONTENT_LENGTH, body.len());
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, token);
    }
    let request = request.body(body.to_owned().into()).map_err(io::Error::other)?;
    let stream = timeout(CONNECT_MAX, TcpStream::connect(address)).await??;
    let tls = (!trusted.is_empty()).then(|| Tls::pinned(trusted));
    let answer = async {
        let mut connection = Connection::open(stream, &address.ip().to_string(), tls.as_ref()).await?;
        let response = connection.send(request).await.map_err(unanswered)?;
        match response.body.read(ANSWER_BYTES_MAX).await {
            Ok(body) => Ok((response.status.as_u16(), body)),
            Err(BodyError::TooLong) => Err(invalid("the answer is too long")),
            Err(BodyError::Broken(_)) => Err(invalid("the answer was cut short")),
        }
    };
    let is_long =
        [LoadSecurity::declaration(), ReloadConfig::declaration()].iter().any(|it| it.routes[0].path == path);
    timeout(if is_long { LONG_ORDER_MAX } else { ANSWER_MAX }, answer).await?
}

fn unanswered(error: SendError) -> io::Error {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        Some(source) => io::Error::new(source.kind(), source.to_string()),
        None if error.is_parse() => invalid("the answer is not HTTP/1"),
        None => invalid("the answer has no head"),
    }
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// The environment variable with a token for commands.
const TOKEN_VARIABLE: &str = "SIGNALBOX_TOKEN";
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// Longer than the node takes to end many sessions.
const ANSWER_MAX: Duration = Duration::from_secs(65);
const ANSWER_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Asks a server that sends these bytes and closes.
    async fn parse(answer: &'static [u8]) -> io::Result<(u16, Vec<u8>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(async move {
            let (mut stream, mut head) = (listener.accept().await?.0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await?);
            }
            stream.write_all(answer).await
        });
        exchange(address, vec![], ("GET", "/status"), None, "").await
    }

    #[tokio::test]
    async fn an_answer_is_taken_apart() {
        let answer = b"HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\n{}";
        assert_eq!(parse(answer).await.unwrap(), (404, b"{}".to_vec()));
        for bad in [
            &b""[..],
            b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{}",
            b"SSH-2.0\r\n\r\n",
            b"HTTP/1.1 x\r\n\r\n",
            b"HTTP/1.1 200 OK\r\nnonsense\r\n\r\n",
        ] {
            let kind = parse(bad).await.unwrap_err().kind();
            assert_eq!(kind, io::ErrorKind::InvalidData, "{}", String::from_utf8_lossy(bad));
        }
    }

    #[test]
    fn any_name_fits_a_path() {
        let (method, path, _) =
            http_request(RemoveRealm { realm: "a.b/é".into(), force: Some(false) }.request());
        assert_eq!((method, path.as_str()), ("DELETE", "/realms/a%2Eb%2F%C3%A9?force=false"));
    }

    #[test]
    fn a_table_lines_up() {
        let realms = json!([{
            "name": "realm1", "degree": "compatible", "uri": "loose",
            "anonymous": "loopback", "origin": "config",
            "sessions": 3,
        }]);
        let expected = "REALM   DEGREE      URI    ANONYMOUS  ORIGIN  SESSIONS\n\
            realm1  compatible  loose  loopback   config  3\n";
        assert_eq!(show_realms(&realms), expected);
    }

    #[test]
    fn times_and_sizes_read_well() {
        assert_eq!(show_seconds(59), "59s");
        assert_eq!(show_seconds(3_700), "1h 1m");
        assert_eq!(show_seconds(90_000), "1d 1h");
        assert_eq!(show_bytes(2_048), "2.0 KiB");
    }

    #[test]
    fn a_node_that_is_down_gives_a_clear_error() {
        // A port that was free a moment ago.
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut config = Config::default();
        config.admin.address = port;
        let error = call(&config, ShowStatus {}).unwrap_err();
        assert!(error.to_string().contains("no node answers on 127.0.0.1:"), "{error}");
    }
}
