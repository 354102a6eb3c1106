//! The commands that speak to a running node over its admin endpoint, and their plain text output.

pub mod apis;
pub mod backup;
pub mod changes;
pub mod cluster;
pub mod consensus;
mod orders;
pub mod partitions;
pub mod rebalance;
pub mod sessions;
mod top;

pub use orders::{Show, Wanted, order};
pub use top::top;

use blake3::Hash;
use http::{Method, header};
use http_client::{BodyError, Connection, SendError, Tls};
use local::admin::{LONG_ORDER_MAX, OPERATOR_FILE};
use local::security_files;
use model::config::{Config, RealmConfig};
use model::process::chain;
use model::roles::Roles;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use procedures::table::{ListRealms, LoadSecurity, PutRealm, ReloadConfig, RemoveRealm, ShowStatus};
use procedures::types::{RealmChange, RealmSettings, Status};
use procedures::{Passed, Procedure, Request};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::error::Error;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use store::db;
use store::lock::{ADMIN_FILE, CONTROL_LOCK, DATA_LOCK, is_held};
use tokio::net::TcpStream;
use tokio::time::timeout;
use uuid::Uuid;

/// The text that a command prints at its end.
pub type Output = Result<String, OperatorError>;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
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
pub fn status(config: &Config) -> Output {
    call(config, ShowStatus {}).map(show_status)
}

/// `signalbox realm add`
pub fn realm_add(config: &Config, realm: crate::grammar::RealmArgs) -> Output {
    let realm = RealmConfig::try_from(realm).map_err(|error| OperatorError::Refused(error.to_string()))?;
    let settings = json!(RealmSettings::from(&realm));
    call(config, PutRealm { realm: realm.name, settings }).map(|change| changed("added", change))
}

/// `signalbox realm load`
pub fn realm_load(config: &Config, files: &[PathBuf]) -> Output {
    let realms = security_files::read(files, config).map_err(refused)?.into_iter().map(|one| one.realm);
    let loaded = call(config, LoadSecurity { realms: realms.collect() })?;
    Ok(format!("realms loaded: {}, objects changed: {}\n", loaded.realms, loaded.changed))
}

/// `signalbox realm list`
pub fn realm_list(config: &Config, json: bool) -> Output {
    let realms = &send(config, ListRealms::default().request())?["realms"];
    let is_set = |key: &str| realms.as_array().is_some_and(|all| all.iter().any(|it| !it[key].is_null()));
    let columns: Vec<_> =
        REALMS.iter().chain(TRAFFIC.iter().filter(|(_, key)| is_set(key))).copied().collect();
    Ok(if json { format!("{realms:#}\n") } else { table(&columns, realms) })
}

/// `signalbox realm remove`
pub fn realm_remove(config: &Config, realm: String) -> Output {
    call(config, RemoveRealm { realm, force: None }).map(|change| changed("removed", change))
}

/// `signalbox store reset`: for a node that is stopped.
pub fn store_reset(config: &Config) -> Output {
    let aside = db::reset::reset(&config.data_dir, SystemTime::now()).map_err(refused)?;
    Ok(format!("the store is now {}; the next start makes a new one\n", aside.display()))
}

pub fn refused(error: impl Error) -> OperatorError {
    OperatorError::Refused(chain(&error))
}

/// Writes to standard output. False: the reader went away, which is no failure of the command.
pub fn write_out(text: &str) -> Result<bool, OperatorError> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(OperatorError::Output(error)),
    }
}

fn changed(done: &str, RealmChange { name, note, warnings, .. }: RealmChange) -> String {
    warnings.iter().flatten().for_each(|text| crate::print_message(&format!("warning: {text}")));
    match note {
        None => format!("realm {name} {done}; in force on all shards\n"),
        Some(note) => format!("realm {name} {done}: {note}\n"),
    }
}

/// A list of objects as a table: titles and keys.
fn table(columns: &[(&str, &str)], rows: &Value) -> String {
    let rows = rows.as_array().map(Vec::as_slice).unwrap_or_default();
    let mut cells: Vec<Vec<String>> = vec![columns.iter().map(|(title, _)| (*title).to_owned()).collect()];
    cells.extend(rows.iter().map(|row| columns.iter().map(|(_, key)| orders::cell(&row[key])).collect()));
    lines(&cells)
}

/// A table whose columns line up.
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

fn show_status(status: Status) -> String {
    let Status { control_plane: control, snapshot, store, .. } = status;
    let mut out = String::new();
    let mut line = |name: &str, text: String| _ = writeln!(out, "{name:<14} {text}");
    line("version", status.version);
    line("ready", status.not_ready_because.map_or("yes".into(), |reason| format!("no: {reason}")));
    line("uptime", show_seconds(status.uptime_seconds));
    line("data folder", status.data_dir);
    line("roles", show_roles(&status.roles));
    if !status.tags.is_empty() {
        line("tags", status.tags.join(","));
    }
    let memory = show_bytes(control.memory_bytes.unwrap_or(0));
    line("control plane", format!("pid {}, {memory}, CPUs {}", control.pid, json!(control.cpus)));
    if let Some(data) = status.data_plane {
        let (memory, linked) =
            (show_bytes(data.memory_bytes.unwrap_or(0)), show_seconds(data.linked_seconds));
        line("data plane", format!("pid {}, {memory}, linked for {linked}", data.pid));
        line("shards", format!("{} on CPUs {}", data.shards, json!(data.cpus)));
        data.listeners.iter().for_each(|it| line("listener", format!("{} {}", it.transport, it.address)));
        line("connections", data.connections.to_string());
    } else {
        line("data plane", "none".into());
    }
    status.warnings.iter().for_each(|it| line("warning", format!("{}: {}", it.subject, it.text)));
    line("realms", status.realms_total.to_string());
    line("sessions", status.sessions.to_string());
    line("routes", status.routes.to_string());
    let taken = snapshot.taken.map_or("none".into(), |version| version.to_string());
    line("snapshot", format!("{taken} in use, {} refused", snapshot.refused));
    let state = match store.corrupt_records {
        _ if store.poisoned => "takes no writes after a failed commit; restart the control plane".to_owned(),
        0 => "in order".to_owned(),
        corrupt => format!("{corrupt} damaged records"),
    };
    line("store", format!("{state}, {} used", show_bytes(store.used_bytes)));
    changes::needs_restart(&status.needs_restart).for_each(|text| line("not in force", text));
    out
}

fn show_roles(roles: &[String]) -> String {
    match roles {
        [] => "seed".to_owned(),
        _ if *roles == Roles::NAMES => "all".to_owned(),
        _ => roles.join(","),
    }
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

/// One request to a route of the table.
fn call<P: Procedure<Result: DeserializeOwned>>(
    config: &Config,
    endpoint: P,
) -> Result<P::Result, OperatorError> {
    serde_json::from_value(send(config, endpoint.request())?).map_err(|error| not_a_node(config, error))
}

fn not_a_node(config: &Config, reason: impl ToString) -> OperatorError {
    OperatorError::NotANode { address: admin_address(config), reason: reason.to_string() }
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
        Passed::Positional => layout.rest.iter().map(|it| it.name).zip(args).collect(),
        Passed::Keywords => kwargs.into(),
    };
    if layout.has_body {
        return (route.method, path, fields.as_str().map_or_else(|| fields.to_string(), str::to_owned));
    }
    for (at, (key, value)) in fields.as_object().into_iter().flatten().enumerate() {
        let _ = write!(path, "{}{key}={}", if at == 0 { '?' } else { '&' }, escaped(value));
    }
    (route.method, path, String::new())
}

fn send(config: &Config, request: Request) -> Result<Value, OperatorError> {
    let (address, (method, path, body)) = (admin_address(config), http_request(request));
    let trusted = local::tls::trusted(config, runs(config, CONTROL_LOCK));
    let answer = trusted.and_then(|trusted| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(exchange(address, trusted, (method, &path), token(config), &body))
    });
    let (status, body) = answer.map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => not_a_node(config, source),
        _ if runs(config, DATA_LOCK) && !runs(config, CONTROL_LOCK) => {
            OperatorError::DataPlaneAlone { folder: config.data_dir.display().to_string() }
        }
        _ => OperatorError::NoNode { address, source },
    })?;
    let value: Value = serde_json::from_slice(&body).map_err(|error| not_a_node(config, error))?;
    match (status, value["error"].as_str()) {
        (200..=299, _) => Ok(value),
        (401, Some(error)) => Err(OperatorError::Refused(format!(
            "{error}. Run this as the user that runs the node, who can read {}, or put a token into \
             {TOKEN_VARIABLE}",
            config.data_dir.join(OPERATOR_FILE).display()
        ))),
        (_, Some(error)) => Err(OperatorError::Refused(error.to_owned())),
        (status, None) => Err(not_a_node(config, format!("HTTP status {status}"))),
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

const REALMS: &[(&str, &str)] = &[
    ("REALM", "name"),
    ("DEGREE", "degree"),
    ("URI", "uri"),
    ("ANONYMOUS", "anonymous"),
    ("ORIGIN", "origin"),
    ("SESSIONS", "sessions"),
];
/// Shown only if a realm has them.
const TRAFFIC: &[(&str, &str)] = &[("NODE TAG", "node_tag"), ("PREFER LOCAL", "prefer_local")];
/// The realm of the default configuration.
pub const DEFAULT_REALM: &str = "realm1";
/// The environment variable with a token for commands.
const TOKEN_VARIABLE: &str = "SIGNALBOX_TOKEN";
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// Longer than the node takes to end many sessions.
const ANSWER_MAX: Duration = Duration::from_secs(65);
const ANSWER_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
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
            http_request(RemoveRealm { realm: "a.b/é".into(), force: Some(false.into()) }.request());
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
        assert_eq!(table(REALMS, &realms), expected);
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
        let error = status(&config).unwrap_err();
        assert!(error.to_string().contains("no node answers on 127.0.0.1:"), "{error}");
    }
}
