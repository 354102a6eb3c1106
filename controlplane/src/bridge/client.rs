//! The HTTP client: pooled connections, redirects and retries.
//!
//! Invariant: a request that may have reached its server is repeated only if its method is idempotent.
//! Other requests therefore avoid connections that their server may be about to close (RFC 9112, 9.5).

use crate::bridge::reach::{self, ReachError};
use crate::io::fetch;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, StatusCode};
use hyper_util::rt::TokioIo;
use model::config::Bridge;
use model::process::chain;
use std::cell::RefCell;
use std::collections::HashMap;
use std::fmt::Display;
use std::future::poll_fn;
use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use url::{Origin, Position, Url};

pub struct Client {
    pub config: Bridge,
    redirect_to: Vec<Url>,
    /// A system without certificate authorities can still use plain HTTP.
    tls: Result<TlsConnector, String>,
    /// Only configured origins get here.
    idle: RefCell<HashMap<Origin, Vec<Idle>>>,
}

struct Idle {
    since: Instant,
    /// How long the server surely keeps it open, if it has said so.
    promised: Option<Duration>,
    sender: SendRequest<Body>,
}

#[derive(Clone)]
pub struct Request {
    pub method: Method,
    pub url: Url,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// For one attempt, from connecting to the end of the answer.
    pub timeout: Duration,
    /// Narrows `bridge.connect_timeout`.
    pub connect_timeout: Duration,
    /// Otherwise a redirect is an answer like any other.
    pub follows_redirects: bool,
    /// Otherwise the status counts even if the body breaks off or does not end.
    pub needs_body: bool,
}

pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// Only the start of the body is here: it is longer than `bridge.answer_max`, or was not needed.
    pub is_cut: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The configuration forbids it; another attempt does not help.
    #[error("{0}")]
    Refused(String),
    /// The server has not seen the request.
    #[error("cannot connect: {0}")]
    Unsent(String),
    /// The server may have acted on the request.
    #[error("the connection failed: {0}")]
    Broken(String),
    /// The server may have acted on the request.
    #[error("the server did not answer in time")]
    Timeout,
}

impl Client {
    pub fn new(config: &Bridge) -> Result<Self, String> {
        let tls =
            fetch::authorities(config.ca_file.clone()).map_err(|error| format!("bridge.ca_file: {error}"));
        let tls = tls.map(|roots| {
            Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth()).into()
        });
        let tls = if config.ca_file.is_empty() { tls } else { Ok(tls?) };
        let redirect_to = config.redirect_to.iter().map(|url| parse_url("bridge.redirect_to", url));
        let redirect_to = redirect_to.collect::<Result<_, _>>()?;
        Ok(Self { config: config.clone(), redirect_to, tls, idle: RefCell::default() })
    }

    /// Sends a request, and again after each pause while that is safe and may help. The answer is whole.
    pub async fn retrying(
        &self,
        request: &Request,
        mut pauses: impl Iterator<Item = Duration>,
    ) -> Result<Response, HttpError> {
        loop {
            let outcome = self.send(request.clone()).await;
            let may_repeat = match &outcome {
                Ok(response) if response.is_cut => return Err(too_long()),
                Ok(response) => {
                    request.method.is_idempotent() && matches!(response.status.as_u16(), 502..=504)
                }
                Err(HttpError::Refused(_)) => false,
                Err(HttpError::Unsent(_)) => true,
                Err(HttpError::Broken(_) | HttpError::Timeout) => request.method.is_idempotent(),
            };
            let Some(pause) = pauses.next().filter(|_| may_repeat) else { return outcome };
            sleep(pause).await;
        }
    }

    /// Makes one attempt.
    pub async fn send(&self, request: Request) -> Result<Response, HttpError> {
        timeout(request.timeout, self.follow(request)).await.unwrap_or(Err(HttpError::Timeout))
    }

    /// Undoes gzip and deflate, within `bridge.answer_max`.
    pub fn decompress(&self, response: Response) -> Result<Response, HttpError> {
        let coding = response.headers.get(header::CONTENT_ENCODING).filter(|_| !response.body.is_empty());
        let (mut body, bytes_max) = (Vec::new(), u64::from(self.config.answer_max));
        let read = match coding.map(|name| name.as_bytes().to_ascii_lowercase()).as_deref() {
            Some(b"gzip" | b"x-gzip") => {
                MultiGzDecoder::new(&*response.body).take(bytes_max + 1).read_to_end(&mut body)
            }
            Some(b"deflate") => ZlibDecoder::new(&*response.body).take(bytes_max + 1).read_to_end(&mut body),
            _ => return Ok(response),
        };
        match read {
            Ok(length) if length as u64 > bytes_max => Err(too_long()),
            Ok(_) => Ok(Response { body, ..response }),
            Err(error) => {
                Err(HttpError::Broken(format!("the answer does not fit its Content-Encoding: {error}")))
            }
        }
    }

    async fn follow(&self, mut request: Request) -> Result<Response, HttpError> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.exchange(&request).await?;
            let status = response.status.as_u16();
            if !request.follows_redirects || !matches!(status, 301..=303 | 307 | 308) {
                return Ok(response);
            }
            let location = response.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
            let target = location.and_then(|location| request.url.join(location).ok());
            let is_named = |url: &Url| self.redirect_to.iter().any(|base| reach::is_below(url, base));
            let Some(target) = target.filter(is_named) else {
                let text = format!("the server redirects ({status}) to a URL outside bridge.redirect_to");
                return Err(HttpError::Refused(text));
            };
            if status < 307 && !request.method.is_safe() {
                return Ok(response);
            }
            if target.origin() != request.url.origin() {
                // Any other header may carry a credential for the first server.
                let kept = request.headers.iter().filter(|(name, _)| {
                    matches!(name.as_str(), "accept" | "content-type")
                        || name.as_str().starts_with("webhook-")
                });
                request.headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
            }
            request.url = target;
        }
        Err(HttpError::Refused(format!("the server redirects more than {REDIRECTS_MAX} times")))
    }

    async fn exchange(&self, request: &Request) -> Result<Response, HttpError> {
        if let Some(mut sender) = self.take_idle(&request.url.origin(), &request.method)
            && sender.ready().await.is_ok()
        {
            match sender.try_send_request(request.message()?).await {
                Ok(response) => return self.read(request, response, sender).await,
                // The server has closed the idle connection just now.
                Err(error) if error.message().is_some() || request.method.is_idempotent() => {}
                Err(error) => return Err(broken(error.into_error())),
            }
        }
        let wait = request.connect_timeout.min(self.config.connect_timeout);
        let mut sender = timeout(wait, self.connect(&request.url)).await.map_err(unsent)??;
        let response = sender.send_request(request.message()?).await.map_err(broken)?;
        self.read(request, response, sender).await
    }

    fn take_idle(&self, origin: &Origin, method: &Method) -> Option<SendRequest<Body>> {
        let mut idle = self.idle.borrow_mut();
        let idle = idle.get_mut(origin)?;
        idle.retain(|it| it.since.elapsed() < self.config.idle_timeout && !it.sender.is_closed());
        // One that is too old for this request is closed, and the new connection takes its place.
        let Idle { since, promised, sender } = idle.pop()?;
        let is_safe = since.elapsed() < promised.unwrap_or(self.config.post_idle_timeout);
        (is_safe || method.is_idempotent()).then_some(sender)
    }

    async fn connect(&self, url: &Url) -> Result<SendRequest<Body>, HttpError> {
        let stream = reach::connect(&self.config, url).await.map_err(|error| match error {
            ReachError::Internal(_) => HttpError::Refused(error.to_string()),
            ReachError::Io(error) => unsent(error),
        })?;
        stream.set_nodelay(true).map_err(unsent)?;
        if url.scheme() == "http" {
            return handshake(stream).await;
        }
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let tls = self.tls.clone().map_err(HttpError::Refused)?;
        handshake(tls.connect(ServerName::try_from(host).map_err(unsent)?, stream).await.map_err(unsent)?)
            .await
    }

    /// Reads the body, and keeps the connection for another request.
    async fn read(
        &self,
        request: &Request,
        response: hyper::Response<Incoming>,
        sender: SendRequest<Body>,
    ) -> Result<Response, HttpError> {
        let (head, mut incoming) = response.into_parts();
        let mut body = Vec::new();
        let reading = async {
            while let Some(frame) = poll_fn(|cx| Pin::new(&mut incoming).poll_frame(cx)).await {
                body.extend_from_slice(&frame.map_err(broken)?.into_data().unwrap_or_default());
                if body.len() > self.config.answer_max as usize {
                    return Ok(true);
                }
            }
            Ok::<_, HttpError>(false)
        };
        let is_cut = match request.needs_body {
            true => reading.await?,
            false => {
                !matches!(timeout(NEEDLESS_BODY_TIME.min(request.timeout / 2), reading).await, Ok(Ok(false)))
            }
        };
        let mut idle = self.idle.borrow_mut();
        let idle = idle.entry(request.url.origin()).or_default();
        if !is_cut && idle.len() < self.config.idle_max as usize {
            idle.push(Idle { since: Instant::now(), promised: promised_time(&head.headers), sender });
        }
        Ok(Response { status: head.status, headers: head.headers, body, is_cut })
    }
}

impl Request {
    pub fn new(method: Method, url: Url, headers: HeaderMap, timeout: Duration) -> Self {
        let body = Bytes::new();
        Self {
            method,
            url,
            headers,
            body,
            timeout,
            connect_timeout: timeout,
            follows_redirects: true,
            needs_body: true,
        }
    }

    fn message(&self) -> Result<hyper::Request<Body>, HttpError> {
        let mut message = hyper::Request::builder()
            .method(&self.method)
            .uri(&self.url[Position::BeforePath..Position::AfterQuery])
            .header(header::HOST, &self.url[Position::BeforeHost..Position::AfterPort])
            .header(header::USER_AGENT, concat!("signalbox/", env!("CARGO_PKG_VERSION")))
            .body(Body::from(self.body.clone()))
            .map_err(|error| HttpError::Refused(error.to_string()))?;
        message.headers_mut().extend(self.headers.clone());
        if !self.method.is_safe() {
            message.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(self.body.len()));
        }
        Ok(message)
    }
}

pub fn parse_url(key: &str, text: &str) -> Result<Url, String> {
    Url::parse(text).map_err(|error| format!("{key}: {error}"))
}

pub fn parse_method(name: &str) -> Result<Method, String> {
    name.to_ascii_uppercase().parse().map_err(|_| "the method is invalid".to_owned())
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<SendRequest<Body>, HttpError> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(unsent)?;
    tokio::spawn(connection);
    Ok(sender)
}

/// The time of a `Keep-Alive` header, less a margin for rounding and for the way there and back.
fn promised_time(headers: &HeaderMap) -> Option<Duration> {
    let parameters = headers.get("keep-alive")?.to_str().ok()?.to_ascii_lowercase();
    let seconds = parameters.split(',').find_map(|it| it.trim().strip_prefix("timeout=")?.parse().ok())?;
    let time = Duration::from_secs(seconds);
    Some(time - KEEP_ALIVE_MARGIN.min(time / 2))
}

fn too_long() -> HttpError {
    HttpError::Refused("the answer is longer than bridge.answer_max".into())
}

fn unsent(error: impl Display) -> HttpError {
    HttpError::Unsent(error.to_string())
}

fn broken(error: hyper::Error) -> HttpError {
    HttpError::Broken(chain(&error))
}

const REDIRECTS_MAX: usize = 5;
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(2);
/// How long to wait for a body that is not needed, to keep its connection.
const NEEDLESS_BODY_TIME: Duration = Duration::from_secs(1);
