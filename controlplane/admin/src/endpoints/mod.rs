//! Answers the requests that the API gateway passes on: those of OAuth2 and OpenID Connect. Also
//! those of shards for the keys of an issuer.
//!
//! Strangers can cause them, so they have bounds of their own and take no place from administrators.

mod discovery;
mod oidc;
mod response;

use crate::orders::Orders;
use crate::reply::value;
use discovery::Discovery;
use drivers::io::issuers::Fetcher;
use model::security::jwks;
use model::security::order::{Order, Reply};
use model::security::token::REFRESH_KEYS;
use response::Response;
use security::oauth::{INVALID_GRANT, error};
use security::refusal::Refusal;
use serde_json::json;
use std::time::Duration;
use tokio::sync::Semaphore;

pub struct Endpoints {
    orders: Orders,
    discovery: Discovery,
    keys: Fetcher,
    /// Shards bound the requests of OAuth2 themselves.
    oidc_places: Semaphore,
}

impl Endpoints {
    pub fn new(orders: Orders, keys: Fetcher) -> Self {
        let oidc_places = Semaphore::new(OIDC_REQUESTS_MAX);
        Self { orders, discovery: Discovery::default(), keys, oidc_places }
    }

    /// The result has `status`, `headers` and `body`.
    pub async fn perform(&self, order: Order) -> Reply {
        let response = self.respond(order).await.unwrap_or_else(|refused| refused);
        Reply::Done { result: json!(response).to_string() }
    }

    async fn respond(&self, order: Order) -> Result<Response, Response> {
        // Shards bound these orders themselves.
        if order.procedure == REFRESH_KEYS {
            let [issuer]: [String; 1] =
                serde_json::from_str(&order.args).map_err(|_| Response::unavailable())?;
            self.keys.demand(order.asker.realm, issuer).await;
            return Ok(Response::json(200, &json!({})));
        }
        if order.procedure.starts_with("oidc.") {
            let _place = self.oidc_places.try_acquire().map_err(|_| Response::unavailable())?;
            return oidc::respond(&self.orders, &self.discovery, order).await;
        }
        if order.procedure != "oauth2.jwks" {
            return Ok(self.grant_or_revoke(order).await);
        }
        let keys = self
            .orders
            .handle
            .view(move |view| view.control_plane.security().directory().ticket_keys(&order.asker.realm));
        Ok(Response::json(200, &jwks::show(&keys.await.ok_or_else(Response::unavailable)?)))
    }

    /// Waits a moment for a refresh token that another node may just have issued.
    async fn grant_or_revoke(&self, order: Order) -> Response {
        for pause_ms in PAUSES_MS {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            match value(self.orders.handle.order(order.clone()).await) {
                Ok(body) => return Response::json(if body["error"].is_null() { 200 } else { 400 }, &body),
                Err(Reply::Failed { uri, .. }) if uri == Refusal::not_found("").uri => {}
                Err(_) => return Response::unavailable(),
            }
        }
        match order.procedure.as_str() {
            // RFC 7009, 2.2.
            "oauth2.revoke" => Response::json(200, &json!({})),
            _ => Response::json(400, &json!(error(INVALID_GRANT))),
        }
    }
}

/// Requests of OpenID Connect at a time. Each may hold a connection to a provider.
const OIDC_REQUESTS_MAX: usize = 256;
/// Before each look for a refresh token.
const PAUSES_MS: [u64; 4] = [0, 25, 125, 350];
