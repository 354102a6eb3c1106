//! Builds the router from the declarations, and gives each handler its state.

use crate::access::{self, Gate};
use crate::answer::{Answer, fail, refusal};
use crate::arguments::{self, Expected};
use crate::console::events::{self, Console};
use crate::console::page;
use crate::first::{self, FirstAdmin};
use crate::node::Node;
use crate::openapi::{self, JSON};
use crate::orders::Orders;
use crate::reply::{invalid, value};
use crate::request::read_body;
use crate::{apis, changes, cluster, consensus, cores, files, livez, pages, realms, tokens};
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::handler::Handler;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter};
use axum::{Extension, Json, Router};
use base::uri::order_name;
use model::security::json;
use model::security::order::{Asker, Order};
use procedures::table::{self, Endpoint};
use procedures::{Declaration, Layout, Need, Rejection, Request};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::sync::{Arc, LazyLock};

pub struct Parts {
    pub node: Node,
    pub orders: Orders,
    pub gate: Gate,
    pub first: FirstAdmin,
    pub console: Arc<Console>,
}

pub fn router(parts: &Parts) -> Router {
    let endpoints = Endpoint::all();
    let all = endpoints.iter().map(|(it, endpoint)| (*it, Some(endpoint)));
    let all = all.chain(table::procedures().map(|it| (it, None)));
    let mut routes: Vec<_> =
        all.flat_map(|(it, endpoint)| it.routes.iter().map(move |route| (route, it, endpoint))).collect();
    // This is the order of the `Allow` header.
    routes.sort_by_key(|(route, ..)| {
        ["GET", "POST", "PUT", "DELETE"].iter().position(|it| *it == route.method)
    });
    let mut router = Router::new();
    for (route, declaration, endpoint) in routes {
        let method = route.method.parse::<Method>().ok().and_then(|method| method.try_into().ok());
        let method = method.expect("routes have standard methods");
        let mut handler = match endpoint {
            Some(endpoint) => handler(endpoint, method, parts),
            None => on(
                method,
                procedure,
                &(parts.orders.clone(), declaration, Arc::new(declaration.layout(route))),
            ),
        };
        if let Some(expected) = Expected::of(declaration, route) {
            handler = handler.route_layer(from_fn_with_state(Arc::new(expected), arguments::check));
        }
        if declaration.need != Need::Nothing {
            let state = (parts.gate.clone(), declaration.need);
            handler = handler.route_layer(from_fn_with_state(state, access::check));
        }
        router = router.route(route.path, handler);
    }
    router.layer(map_response(errors_as_json))
}

fn handler(endpoint: &Endpoint, method: MethodFilter, parts: &Parts) -> MethodRouter {
    let Parts { node, orders, gate, first, console } = parts;
    match endpoint {
        Endpoint::ShowIndex(_) => on(method, pages::index, &()),
        Endpoint::PingNode(_) => on(method, pages::ping, &()),
        Endpoint::CheckReady(_) => on(method, pages::ready, node),
        Endpoint::CheckHealth(_) => on(method, livez::livez, node),
        Endpoint::ShowMetrics(_) => on(method, pages::metrics, node),
        Endpoint::ShowStatus(_) => on(method, pages::status, node),
        Endpoint::ShowCores(_) => on(method, cores::show, &node.handle),
        Endpoint::ReloadConfig(_) => on(method, changes::reload, node),
        Endpoint::RestartData(_) => on(method, changes::restart_data, node),
        Endpoint::ShowOpenApi(_) => on(method, document, &()),
        Endpoint::CallProcedure(_) => on(method, call, orders),
        Endpoint::ShowCluster(_) => on(method, cluster::show, node),
        Endpoint::ListConflicts(_) => on(method, cluster::conflicts, node),
        Endpoint::JoinCluster(_) => on(method, cluster::join, node),
        Endpoint::LeaveCluster(_) => on(method, cluster::leave, node),
        Endpoint::ForgetNode(_) => on(method, cluster::forget, node),
        Endpoint::ShowConsensus(_) => on(method, consensus::show, &node.coordination),
        Endpoint::ListRealms(_) => on(method, realms::list, &node.handle),
        Endpoint::ShowRealm(_) => on(method, realms::get, &node.handle),
        Endpoint::PutRealm(_) => on(method, realms::put, &node.handle),
        Endpoint::RemoveRealm(_) => on(method, realms::remove, &node.handle),
        Endpoint::LoadSecurity(_) => on(method, files::post, &(orders.clone(), Arc::default())),
        Endpoint::UploadApi(_) => on(method, apis::post, orders),
        Endpoint::GetAsset(_) => on(method, page::asset, &()),
        Endpoint::FollowEvents(_) => on(method, events::follow, &(Arc::clone(console), gate.clone())),
        Endpoint::SetFirstPassword(_) => on(method, first::post, &(first.clone(), orders.clone())),
        Endpoint::ShowCaller(_) => on(method, tokens::me, &()),
    }
}

fn on<T: 'static, S>(method: MethodFilter, handler: impl Handler<T, S>, state: &S) -> MethodRouter
where
    S: Clone + Send + Sync + 'static,
{
    axum::routing::on(method, handler).with_state(state.clone())
}

/// The handler of every route that calls a procedure.
async fn procedure(
    State((orders, declaration, layout)): State<(Orders, &'static Declaration, Arc<Layout>)>,
    Extension(asker): Extension<Asker>,
    Path(parts): Path<Vec<(String, String)>>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Answer {
    let parts = parts.into_iter().map(|(_, part)| part);
    let (args, kwargs) = arguments::read(&layout, parts, &query.unwrap_or_default(), body).await?;
    value(orders.perform(Request { declaration, args, kwargs }.order(asker)).await).map(Json).map_err(refusal)
}

/// Gives the errors of the router and its extractors the form of all others.
async fn errors_as_json(uri: Uri, response: Response) -> Response {
    let status = response.status();
    let is_json = response.headers().get(CONTENT_TYPE).is_some_and(|media_type| media_type == JSON);
    match status {
        _ if status < StatusCode::BAD_REQUEST || is_json => response,
        StatusCode::SERVICE_UNAVAILABLE if uri.path() == openapi::READY => response,
        StatusCode::NOT_FOUND => fail(status, "there is no such page; see /openapi.json"),
        StatusCode::METHOD_NOT_ALLOWED => fail(status, "this page takes other methods; see the Allow header"),
        _ => {
            fail(status, String::from_utf8_lossy(&read_body(response.into_body()).await.unwrap_or_default()))
        }
    }
}

async fn document() -> Response {
    static DOCUMENT: LazyLock<Result<String, String>> =
        LazyLock::new(|| openapi::document().map(|document| document.to_string()));
    match &*DOCUMENT {
        Ok(text) => ([(CONTENT_TYPE, JSON)], text.as_str()).into_response(),
        Err(error) => fail(StatusCode::INTERNAL_SERVER_ERROR, error),
    }
}

/// Any procedure.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    procedure: String,
    #[serde(default)]
    args: Vec<Value>,
    #[serde(default)]
    kwargs: Map<String, Value>,
}

async fn call(State(orders): State<Orders>, Extension(asker): Extension<Asker>, body: Body) -> Answer {
    let call = json::parse::<Call>(&read_body(body).await?);
    let Call { procedure, args, kwargs } =
        call.map_err(|error| refusal(invalid(format!("the body: {error}"))))?;
    let name = order_name(&procedure).ok_or_else(|| refusal(Rejection::unknown_procedure(&procedure)))?;
    let (args, kwargs) = (Value::from(args).to_string(), Value::from(kwargs).to_string());
    let order = Order { asker, procedure: name.to_owned(), args, kwargs };
    value(orders.perform(order).await).map(Json).map_err(refusal)
}
