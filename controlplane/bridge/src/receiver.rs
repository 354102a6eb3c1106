//! The receiver of a webhook: signs a delivery (Standard Webhooks 1.0) and makes one attempt.

use crate::client::{Client, Request, Response, parse_url};
use crate::failed::{Attempt, Delivery};
use crate::{headers, secrets};
use base::time::iso_8601;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::Method;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use local::clock::wall_us;
use model::config::Webhook;
use ring::hmac;
use std::rc::Rc;
use std::time::Duration;

pub struct Receiver {
    pub config: Webhook,
    client: Rc<Client>,
    request: Request,
    keys: Vec<hmac::Key>,
}

impl Receiver {
    pub fn new(config: &Webhook, client: Rc<Client>) -> Result<Self, String> {
        let mut headers = headers::configured(&config.headers)?;
        headers.entry(CONTENT_TYPE).or_insert(headers::JSON);
        let request = Request::new(Method::POST, parse_url("url", &config.url)?, headers, config.timeout);
        let keys = config.secrets.iter().map(|reference| key(reference)).collect::<Result<_, _>>()?;
        Ok(Self { config: config.clone(), client, request, keys })
    }

    /// The URL without path and query, which are often a secret.
    pub fn origin(&self) -> String {
        self.request.url.origin().ascii_serialization()
    }

    /// Records a failure in the delivery. The error is the pause that the receiver asks for, or zero.
    pub async fn attempt(&self, delivery: &mut Delivery) -> Result<(), Duration> {
        let now_ms = wall_us() / 1_000;
        let (status, answer, pause) = match self.post(delivery, now_ms / 1_000).await {
            Ok(response) if response.status.is_success() => return Ok(()),
            Ok(Response { status, headers, mut body, .. }) => {
                delivery.error = format!("the receiver answers {status}");
                body.truncate(ANSWER_BYTES_MAX);
                let pause = headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
                (Some(status.as_u16()), String::from_utf8_lossy(&body).into_owned(), pause)
            }
            Err(reason) => {
                delivery.error.clone_from(&reason);
                (None, reason, None)
            }
        };
        delivery.status = status;
        if delivery.attempts.len() >= ATTEMPTS_MAX {
            delivery.attempts.remove(0);
        }
        delivery.attempts.push(Attempt { time: iso_8601(now_ms), status, answer });
        Err(Duration::from_secs(pause.unwrap_or(0)))
    }

    async fn post(&self, delivery: &Delivery, seconds: u64) -> Result<Response, String> {
        let Delivery { message_id, body, context, .. } = delivery;
        let mut request = Request { body: body.clone().into(), needs_body: false, ..self.request.clone() };
        request.headers.extend([headers::checked("webhook-id", message_id)?]);
        headers::add_context(&mut request.headers, context);
        request.headers.insert("webhook-timestamp", seconds.into());
        if !self.keys.is_empty() {
            let signed = format!("{message_id}.{seconds}.{body}");
            let sign = |key| format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(key, signed.as_bytes())));
            let signatures: Vec<_> = self.keys.iter().map(sign).collect();
            request.headers.extend([headers::checked("webhook-signature", &signatures.join(" "))?]);
        }
        self.client.send(request).await.map_err(|error| error.to_string())
    }
}

fn key(reference: &str) -> Result<hmac::Key, String> {
    let secret = secrets::expand(reference)?;
    match BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(&secret)) {
        Ok(bytes) if bytes.len() >= KEY_BYTES_MIN => Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes)),
        _ => Err(format!("{reference} must hold at least {KEY_BYTES_MIN} bytes in Base64")),
    }
}

const KEY_BYTES_MIN: usize = 24;
const ANSWER_BYTES_MAX: usize = 256;
const ATTEMPTS_MAX: usize = 32;
