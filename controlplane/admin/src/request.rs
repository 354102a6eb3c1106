//! The client and the body of a request.

use crate::answer::{Failure, fail};
use axum::body::{Body, to_bytes};
use axum::http::StatusCode;
use bytes::Bytes;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// The address of the client.
#[derive(Clone, Copy, Debug)]
pub struct Client(pub SocketAddr);

/// A request's body, bounded in bytes and time.
pub async fn read_body(body: Body) -> Result<Bytes, Failure> {
    read_bounded(body, BODY_BYTES_MAX).await
}

pub async fn read_bounded(body: Body, bytes_max: usize) -> Result<Bytes, Failure> {
    let Ok(bytes) = timeout(BODY_MAX, to_bytes(body, bytes_max)).await else {
        return Err(fail(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time"));
    };
    let too_long = format!("the body is broken or longer than {bytes_max} bytes");
    bytes.map_err(|_| fail(StatusCode::PAYLOAD_TOO_LARGE, too_long))
}

/// Longest request body.
const BODY_BYTES_MAX: usize = 64 * 1_024;
/// How long a body may take to arrive.
const BODY_MAX: Duration = Duration::from_secs(5);
