//! One connection to a server, its requests and their bounded answers.

use crate::tls::Tls;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub use hyper::Error as SendError;

pub type Request = http::Request<Bytes>;

/// It closes when it and its last [`Response`] are dropped.
pub struct Connection(SendRequest<Full<Bytes>>);

pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Body,
}

/// The body of a response, still to be read.
pub struct Body(Incoming);

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("length limit exceeded")]
    TooLong,
    #[error(transparent)]
    Broken(SendError),
}

/// Starts a request with the headers that every request has. `host` may include a port.
pub fn request(method: Method, host: &str, path_and_query: &str) -> http::request::Builder {
    let request = http::Request::builder().method(method).uri(path_and_query).header(header::HOST, host);
    request.header(header::USER_AGENT, concat!("signalbox/", env!("CARGO_PKG_VERSION")))
}

impl Connection {
    /// Speaks HTTP on a stream to `host`, a name or an address; with `tls`, after a handshake.
    pub async fn open(stream: TcpStream, host: &str, tls: Option<&Tls>) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        match tls {
            Some(tls) => Self::start(tls.connect(host, stream).await?).await,
            None => Self::start(stream).await,
        }
    }

    async fn start(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> io::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The result is ignored: many servers close without a TLS shutdown, and a body detects truncation
        // itself.
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    /// Sends a request and waits for the head of its answer.
    pub async fn send(&mut self, request: Request) -> Result<Response, SendError> {
        self.0.send_request(request.map(Full::new)).await.map(Response::new)
    }

    /// Sends on an idle connection. `None`: its server has closed it, and the request may be repeated.
    pub(crate) async fn send_again(&mut self, request: Request) -> Result<Option<Response>, SendError> {
        if self.0.ready().await.is_err() {
            return Ok(None);
        }
        let is_idempotent = request.method().is_idempotent();
        match self.0.try_send_request(request.map(Full::new)).await {
            Ok(response) => Ok(Some(Response::new(response))),
            Err(error) if error.message().is_some() || is_idempotent => Ok(None),
            Err(error) => Err(error.into_error()),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl Response {
    fn new(response: http::Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        Self { status: head.status, headers: head.headers, body: Body(body) }
    }
}

impl Body {
    pub async fn read(self, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
        let mut bytes = Vec::new();
        self.read_into(&mut bytes, bytes_max).await.map(|()| bytes)
    }

    /// After an error, or when it is cancelled, `bytes` has the start of the body.
    pub async fn read_into(mut self, bytes: &mut Vec<u8>, bytes_max: usize) -> Result<(), BodyError> {
        while let Some(frame) = self.0.frame().await {
            bytes.extend_from_slice(&frame.map_err(BodyError::Broken)?.into_data().unwrap_or_default());
            if bytes.len() > bytes_max {
                return Err(BodyError::TooLong);
            }
        }
        Ok(())
    }
}
