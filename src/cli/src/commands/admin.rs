//! The admin endpoint that a command speaks to.
//!
//! Invariant: the operator's token goes only to the node of the data folder that it was read from.

use super::{DEFAULT_REALM, OperatorError, Output, output};
use crate::address::Address;
use crate::contexts::{Context, TOKEN_VARIABLE};
use http::{Method, header};
use http_client::{BodyError, Connection, SendError, Tls};
use local::admin::{LONG_ORDER_MAX, OPERATOR_FILE};
use model::config::Config;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use procedures::table::{ListRealms, LoadSecurity, ReloadConfig};
use procedures::{Passed, Procedure, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::error::Error;
use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use store::lock::{ADMIN_FILE, CONTROL_LOCK, DATA_LOCK, is_held};
use tokio::net::TcpStream;
use tokio::time::timeout;
use uuid::Uuid;

/// The node of a command, and the form of its output.
pub struct Admin {
    /// It describes the node only if that [is local](Self::is_local).
    pub config: Config,
    pub context: Context,
    pub json: bool,
    place: Place,
}

enum Place {
    /// The node of the configuration.
    Local,
    Remote(Address),
    /// Only the address of a listener was given.
    Unknown,
}

/// What a request needs.
struct Server {
    host: String,
    port: u16,
    /// The path below which a proxy serves the endpoint.
    base: String,
    tls: Option<Tls>,
    token: Option<String>,
}

impl Admin {
    /// `has_config`: the command line names a configuration or a data folder.
    pub fn new(config: Config, context: Context, json: bool, has_config: bool) -> Self {
        let place = match &context.url {
            Some(url) if !is_own(&config, url) => Place::Remote(url.clone()),
            None if context.client_url.is_some() && !has_config => Place::Unknown,
            _ => Place::Local,
        };
        Self { config, context, json, place }
    }

    pub const fn is_local(&self) -> bool {
        matches!(self.place, Place::Local)
    }

    /// `given`, or else the realm of the context, the only one, or the default one.
    pub fn realm(&self, given: Option<String>) -> Result<String, OperatorError> {
        if let Some(realm) = given.or_else(|| self.context.realm.clone()) {
            return Ok(realm);
        }
        match send(self, ListRealms::default().request()) {
            Ok(list) => Ok(match list["realms"].as_array().map(Vec::as_slice) {
                Some([only]) => only["name"].as_str().unwrap_or(DEFAULT_REALM).to_owned(),
                _ => DEFAULT_REALM.to_owned(),
            }),
            // The command itself may be allowed, or has a better reason to fail.
            Err(OperatorError::Refused(_)) => Ok(DEFAULT_REALM.to_owned()),
            Err(error) => Err(error),
        }
    }

    /// A result as JSON if that was asked for, or else as text.
    pub fn output(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> String {
        output(self.json, value, text)
    }

    /// One request that may take `patience`.
    pub fn send_within(&self, request: Request, patience: Duration) -> Result<Value, OperatorError> {
        let (server, (method, path, body)) = (self.server()?, http_request(request));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let answer = runtime.and_then(|it| it.block_on(server.exchange((method, &path), &body, patience)));
        let (status, body) = answer.map_err(|source| self.unreached(source))?;
        let value: Value = serde_json::from_slice(&body).map_err(|error| self.not_a_node(error))?;
        match (status, value["error"].as_str()) {
            (200..=299, _) => Ok(value),
            (401, Some(error)) if self.is_local() => Err(OperatorError::Refused(format!(
                "{error}. Run this as the user that runs the node, who can read {}, or put a token into \
                 {TOKEN_VARIABLE}",
                self.config.data_dir.join(OPERATOR_FILE).display()
            ))),
            (401, Some(error)) => Err(OperatorError::Refused(format!(
                "{error}. Put a token of `signalbox token add` into {TOKEN_VARIABLE} or into a context"
            ))),
            (_, Some(error)) => Err(OperatorError::Refused(error.to_owned())),
            (status, None) => Err(self.not_a_node(format!("HTTP status {status}"))),
        }
    }

    fn server(&self) -> Result<Server, OperatorError> {
        let (config, token) = (&self.config, self.context.token.clone());
        match &self.place {
            Place::Local => {
                let trusted = local::tls::trusted(config, runs(config, CONTROL_LOCK));
                let trusted = trusted.map_err(|source| self.unreached(source))?;
                let of_node = || std::fs::read_to_string(config.data_dir.join(OPERATOR_FILE)).ok();
                let address = admin_address(config);
                let tls = (!trusted.is_empty()).then(|| Tls::pinned(trusted));
                let (host, port) = (address.ip().to_string(), address.port());
                Ok(Server { host, port, base: String::new(), tls, token: token.or_else(of_node) })
            }
            Place::Remote(url) => {
                let tls = url.is_tls.then(|| self.context.authorities()).transpose();
                let (host, base) = (url.host.clone(), url.path.trim_end_matches('/').to_owned());
                Ok(Server { host, port: url.port, base, tls: tls.map_err(OperatorError::Refused)?, token })
            }
            Place::Unknown => Err(OperatorError::Refused(
                "this command needs the node's admin endpoint, such as --url http://127.0.0.1:18081, and not \
                 a listener"
                    .into(),
            )),
        }
    }

    fn address(&self) -> String {
        match &self.place {
            Place::Remote(url) => url.to_string(),
            Place::Local | Place::Unknown => admin_address(&self.config).to_string(),
        }
    }

    fn unreached(&self, source: io::Error) -> OperatorError {
        let (config, address) = (&self.config, self.address());
        match source.kind() {
            // TLS has refused the certificate.
            io::ErrorKind::InvalidData if !self.is_local() && source.to_string().contains("certificate") => {
                OperatorError::Refused(format!("{address}: {source}; name its authority with --ca"))
            }
            io::ErrorKind::InvalidData => self.not_a_node(source),
            _ if !self.is_local() => {
                let advice = "check --url, SIGNALBOX_URL or `signalbox context show`";
                OperatorError::NoNode { address, source, advice }
            }
            _ if runs(config, DATA_LOCK) && !runs(config, CONTROL_LOCK) => {
                OperatorError::DataPlaneAlone { folder: config.data_dir.display().to_string() }
            }
            _ => {
                let advice = "is it running, and with this --config? see `signalbox run`";
                OperatorError::NoNode { address, source, advice }
            }
        }
    }

    fn not_a_node(&self, reason: impl ToString) -> OperatorError {
        OperatorError::NotANode { address: self.address(), reason: reason.to_string() }
    }
}

/// One request to a route of the table.
pub(super) fn call<P: Procedure<Result: DeserializeOwned>>(
    admin: &Admin,
    endpoint: P,
) -> Result<P::Result, OperatorError> {
    serde_json::from_value(send(admin, endpoint.request())?).map_err(|error| admin.not_a_node(error))
}

/// As [`call`], for printing: the answer as the node wrote it, or as `text` writes it.
pub(super) fn show<P: Procedure<Result: DeserializeOwned>>(
    admin: &Admin,
    endpoint: P,
    text: impl FnOnce(P::Result) -> String,
) -> Output {
    if admin.json {
        return send(admin, endpoint.request()).map(|answer| format!("{answer:#}\n"));
    }
    call(admin, endpoint).map(text)
}

pub(super) fn send(admin: &Admin, request: Request) -> Result<Value, OperatorError> {
    let is_long = request.is::<LoadSecurity>() || request.is::<ReloadConfig>();
    admin.send_within(request, if is_long { LONG_ORDER_MAX } else { ANSWER_MAX })
}

impl Server {
    /// Status and body of the answer.
    ///
    /// # Errors
    /// `InvalidData` if the other end is no node.
    async fn exchange(
        &self,
        (method, path): (&str, &str),
        body: &str,
        patience: Duration,
    ) -> io::Result<(u16, Vec<u8>)> {
        let Self { host, port, base, tls, token } = self;
        let method = method.parse::<Method>().map_err(io::Error::other)?;
        let authority = crate::address::authority(host, *port);
        let mut request = http_client::request(method, &authority, &format!("{base}{path}"))
            .header(header::CONNECTION, "close")
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONTENT_LENGTH, body.len());
        let token = token.as_deref().unwrap_or_default().trim();
        if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body.to_owned().into()).map_err(io::Error::other)?;
        let stream = timeout(CONNECT_MAX, TcpStream::connect((host.as_str(), *port))).await??;
        let answer = async {
            let mut connection = Connection::open(stream, host, tls.as_ref()).await?;
            let response = connection.send(request).await.map_err(unanswered)?;
            match response.body.read(ANSWER_BYTES_MAX).await {
                Ok(body) => Ok((response.status.as_u16(), body)),
                Err(BodyError::TooLong) => Err(invalid("the answer is too long")),
                Err(BodyError::Broken(_)) => Err(invalid("the answer was cut short")),
            }
        };
        timeout(patience, answer).await?
    }
}

/// Whether a URL names the running node of this configuration, as that would be reached without it.
fn is_own(config: &Config, url: &Address) -> bool {
    let host = if url.host == "localhost" { Ok(Ipv4Addr::LOCALHOST.into()) } else { url.host.parse() };
    runs(config, CONTROL_LOCK)
        && url.path == "/"
        && host.is_ok_and(|ip: IpAddr| SocketAddr::new(ip, url.port) == admin_address(config))
        && local::tls::trusted(config, true).is_ok_and(|trusted| trusted.is_empty() != url.is_tls)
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

/// A value as a part of a path or query. Node ids stay as they are, for the audit log.
fn escaped(value: &Value) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'~');
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let is_id = Uuid::try_parse(&text).is_ok() && text.bytes().all(|c| c == b'-' || c.is_ascii_hexdigit());
    if is_id { text } else { utf8_percent_encode(&text, ESCAPED).to_string() }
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

const CONNECT_MAX: Duration = Duration::from_secs(3);
/// Longer than the node takes to end many sessions.
const ANSWER_MAX: Duration = Duration::from_secs(65);
const ANSWER_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use procedures::table::RemoveRealm;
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
        let (host, port) = (address.ip().to_string(), address.port());
        let server = Server { host, port, base: String::new(), tls: None, token: None };
        server.exchange(("GET", "/status"), "", ANSWER_MAX).await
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
}
