//! Sends the spans of a shard to the OpenTelemetry collector, by OTLP over HTTP.
//!
//! The router calls with one dictionary, and gets back how many spans the collector has rejected. Nothing is
//! queued here: `bridge.requests_max` and `tracing.timeout` bound what a slow collector can hold.

use crate::callee::{BAD_GATEWAY, Call, CallError, Outcome};
use crate::client::{Client, HttpError, Request, parse_url};
use crate::headers;
use crate::session::EMPTY;
use base::backoff::Backoff;
use codec::otlp::{self, Value::Text};
use codec::wamp::OwnedValue;
use http::Method;
use http::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use model::config::Tracing;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub struct Collector {
    pub config: Tracing,
    request: Request,
}

impl Collector {
    pub fn new(config: &Tracing) -> Result<Self, String> {
        let mut url = parse_url("endpoint", &config.endpoint)?;
        if url.path() == "/" {
            url.set_path("/v1/traces");
        }
        let mut headers = headers::configured(&config.headers)?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(otlp::MEDIA_TYPE));
        Ok(Self { config: config.clone(), request: Request::new(Method::POST, url, headers, config.timeout) })
    }

    pub async fn perform(&self, client: &Client, call: Call) -> Outcome {
        let request = Request { body: self.body(call).into(), needs_body: false, ..self.request.clone() };
        let (until, mut retry) = (Instant::now() + self.config.timeout, 0);
        loop {
            let timeout = until.saturating_duration_since(Instant::now());
            let (error, asked) = match client.send(Request { timeout, ..request.clone() }).await {
                Ok(response) if response.status.is_success() => {
                    return Ok((vec![otlp::rejected_spans(&response.body).into()], EMPTY));
                }
                Ok(response) => {
                    let error =
                        CallError::new(BAD_GATEWAY, format!("the collector answers {}", response.status));
                    // OTLP allows retries after these only.
                    if !matches!(response.status.as_u16(), 429 | 502..=504) {
                        return Err(error);
                    }
                    (error, response.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok()))
                }
                Err(error @ (HttpError::Unsent(_) | HttpError::Broken(_))) => (error.into(), None),
                Err(error) => return Err(error.into()),
            };
            let pause = RETRY.pause(retry).max(Duration::from_secs(asked.unwrap_or(0)));
            if pause >= until.saturating_duration_since(Instant::now()) {
                return Err(error);
            }
            sleep(pause).await;
            retry += 1;
        }
    }

    fn body(&self, Call { args, .. }: Call) -> Vec<u8> {
        let given = args.as_list().and_then(<[_]>::first).unwrap_or(&OwnedValue::Null);
        let text = |key| Text(given.get(key).and_then(OwnedValue::as_str).unwrap_or_default());
        let resource = [
            ("service.name", Text(&self.config.service_name)),
            ("service.version", Text(VERSION)),
            ("service.instance.id", text("instance")),
            ("host.name", text("host")),
        ];
        let spans = given.get("spans").and_then(OwnedValue::as_bin).unwrap_or_default();
        otlp::request(&resource, ["signalbox", VERSION], spans)
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
const RETRY: Backoff = Backoff { first: Duration::from_millis(500), max: Duration::from_secs(4) };
