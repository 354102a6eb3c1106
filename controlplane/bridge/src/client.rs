//! The bridge's requests: redirects, retries and compressed answers, within the limits of `[bridge]`.
//!
//! Invariant: a request that may have reached its server is repeated only if its method is idempotent.

use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use http_client::reach::{self, ReachError};
use http_client::{BodyError, Connection, KeepAlive, Pool, SendError, Tls};
use local::tls::authorities;
use model::config::Bridge;
use model::process::chain;
use std::fmt::Display;
use std::io::Read;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use url::{Position, Url};

pub struct Client {
    pub config: Bridge,
    redirect_to: Vec<Url>,
    /// A system without certificate authorities can still use plain HTTP.
    tls: Result<Tls, String>,
    /// Only configured origins get here.
    pool: Pool,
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
    pub is_truncated: bool,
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
        let tls = authorities(&config.ca_file).map_err(|error| format!("bridge.ca_file: {error}"));
        let tls = if config.ca_file.is_empty() { tls } else { Ok(tls?) };
        let redirect_to = config.redirect_to.iter().map(|url| parse_url("bridge.redirect_to", url));
        let redirect_to = redirect_to.collect::<Result<_, _>>()?;
        let pool = Pool::new(KeepAlive {
            idle_max: config.idle_max as usize,
            idle_timeout: config.idle_timeout,
            post_idle_timeout: config.post_idle_timeout,
        });
        Ok(Self { config: config.clone(), redirect_to, tls, pool })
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
                Ok(response) if response.is_truncated => return Err(too_long()),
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
        let origin = request.url.origin();
        let pooled = self.pool.send(&origin, request.message()?).await.map_err(broken)?;
        let (response, connection) = match pooled {
            Some(answered) => answered,
            None => {
                let wait = request.connect_timeout.min(self.config.connect_timeout);
                let mut connection = timeout(wait, self.connect(&request.url)).await.map_err(unsent)??;
                (connection.send(request.message()?).await.map_err(broken)?, connection)
            }
        };
        let mut body = Vec::new();
        let reading = response.body.read_into(&mut body, self.config.answer_max as usize);
        let is_truncated = if request.needs_body {
            match reading.await {
                Err(BodyError::Broken(error)) => return Err(broken(error)),
                read => read.is_err(),
            }
        } else {
            !matches!(timeout(NEEDLESS_BODY_TIME.min(request.timeout / 2), reading).await, Ok(Ok(())))
        };
        if !is_truncated {
            self.pool.keep(origin, connection, &response.headers);
        }
        Ok(Response { status: response.status, headers: response.headers, body, is_truncated })
    }

    async fn connect(&self, url: &Url) -> Result<Connection, HttpError> {
        let stream = reach::connect(&self.config, url).await.map_err(|error| match error {
            ReachError::Internal(_) => HttpError::Refused(error.to_string()),
            ReachError::Io(error) => unsent(error),
        })?;
        let tls =
            (url.scheme() != "http").then(|| self.tls.clone()).transpose().map_err(HttpError::Refused)?;
        Connection::open(stream, url.host_str().unwrap_or_default(), tls.as_ref()).await.map_err(unsent)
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

    fn message(&self) -> Result<http_client::Request, HttpError> {
        let host = &self.url[Position::BeforeHost..Position::AfterPort];
        let path = &self.url[Position::BeforePath..Position::AfterQuery];
        let mut message = http_client::request(self.method.clone(), host, path)
            .body(self.body.clone())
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

fn too_long() -> HttpError {
    HttpError::Refused("the answer is longer than bridge.answer_max".into())
}

fn unsent(error: impl Display) -> HttpError {
    HttpError::Unsent(error.to_string())
}

fn broken(error: SendError) -> HttpError {
    HttpError::Broken(chain(&error))
}

const REDIRECTS_MAX: usize = 5;
/// How long to wait for a body that is not needed, to keep its connection.
const NEEDLESS_BODY_TIME: Duration = Duration::from_secs(1);
