//! The table of all routes. Both the router and `/openapi.json` are made from it.

use crate::access::{self, Need};
use crate::arguments::{self, Expected, parse_query, typed};
use crate::orders::{invalid, unknown, value};
use crate::pages::{Answer, fail};
use crate::route::{Action, JSON, Parameter, Passed, Route, SESSION, filter};
use crate::{Admin, openapi, read_body};
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, on};
use axum::{Extension, Json, Router};
use base::uri::{order_name, wamp};
use model::coordination::split_details;
use model::security::json;
use model::security::order::{Asker, Order, Reply};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::{Arc, LazyLock};

/// A heading of the document, and routes below it.
type Section = (&'static str, fn() -> Vec<Route>);

const SECTIONS: &[Section] = &[
    ("Node", crate::pages::routes),
    ("Node", crate::cores::routes),
    ("Node", crate::changes::routes),
    ("Node", routes),
    ("Cluster", crate::cluster::routes),
    ("Cluster", crate::consensus::routes),
    ("Realms", crate::realms::routes),
    ("Realms", crate::security::settings),
    ("Realms", crate::files::routes),
    ("Users", crate::security::users),
    ("Groups", crate::security::groups),
    ("Grants", crate::security::grants),
    ("Sources", crate::security::sources),
    ("API keys", crate::security::api_keys),
    ("Tickets", crate::security::tickets),
    ("Sessions", crate::sessions::routes),
    ("Sessions", crate::inventory::routes),
    ("Sessions", crate::mqtt::routes),
    ("Coordination", crate::coordination::names),
    ("Coordination", crate::coordination::locks),
    ("Coordination", crate::coordination::groups),
    ("Coordination", crate::coordination::stores),
    ("API specifications", crate::apis::routes),
    ("Console", crate::console::routes),
    ("Administrators", crate::first::routes),
    ("Administrators", crate::tokens::routes),
    ("Webhooks", crate::webhooks::routes),
    ("Backups", crate::backup::routes),
];

pub(super) fn all() -> impl Iterator<Item = (&'static str, Route)> {
    SECTIONS.iter().flat_map(|(name, routes)| routes().into_iter().map(|route| (*name, route)))
}

pub(super) fn router(admin: Admin) -> Router {
    let mut router = Router::new();
    for (_, route) in all() {
        let expected = Expected::of(&route);
        let mut handler = match route.action {
            Action::Handler(handler) => *handler,
            Action::Procedure(procedure, passed) => caller(&route.method, procedure, passed, route.query),
        };
        if let Some(expected) = expected {
            handler = handler.route_layer(from_fn_with_state(Arc::new(expected), arguments::check));
        }
        if route.need != Need::Nothing {
            handler = handler.route_layer(from_fn_with_state((admin.clone(), route.need), access::check));
        }
        router = router.route(route.path, handler);
    }
    router.layer(map_response(errors_as_json)).with_state(admin)
}

/// The handler of a route that calls a procedure.
fn caller(
    method: &Method,
    procedure: &'static str,
    passed: Passed,
    declared: Vec<Parameter>,
) -> MethodRouter<Admin> {
    let handler = move |State(admin): State<Admin>,
                        Extension(asker): Extension<Asker>,
                        Path(parts): Path<Vec<(String, String)>>,
                        RawQuery(query): RawQuery,
                        body: Body| async move {
        let query = parse_query(&query.unwrap_or_default(), &declared);
        let parts =
            parts.into_iter().map(|(name, part)| if name == SESSION { typed(part) } else { part.into() });
        let (args, kwargs) = passed.arguments(parts.collect(), query, body).await?;
        perform(&admin, asker, procedure, args, kwargs).await
    };
    on(filter(method), handler)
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

fn routes() -> Vec<Route> {
    vec![
        Route::handled("GET /openapi.json", document, "Show this document")
            .needs(Need::Nothing)
            .answers("object"),
        Route::handled("POST /call", call, "Call a procedure")
            .takes("{procedure: string, args?: [any], kwargs?: object}")
            .answers("any"),
    ]
}

async fn document() -> Response {
    static DOCUMENT: LazyLock<Result<String, String>> =
        LazyLock::new(|| openapi::document(all()).map(|document| document.to_string()));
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

async fn call(State(admin): State<Admin>, Extension(asker): Extension<Asker>, body: Body) -> Answer {
    let call = json::parse::<Call>(&read_body(body).await?);
    let Call { procedure, args, kwargs } =
        call.map_err(|error| refusal(invalid(format!("the body: {error}"))))?;
    let Some(name) = order_name(&procedure) else { return Err(refusal(unknown(&procedure))) };
    perform(&admin, asker, name, args, kwargs).await
}

pub(super) async fn perform(
    admin: &Admin,
    asker: Asker,
    procedure: &str,
    args: Vec<Value>,
    kwargs: Map<String, Value>,
) -> Answer {
    let (args, kwargs) = (Value::from(args).to_string(), Value::from(kwargs).to_string());
    let order = Order { asker, procedure: procedure.to_owned(), args, kwargs };
    value(admin.orders.perform(order).await).map(Json).map_err(refusal)
}

/// Why a procedure refused a request.
pub fn refusal(reply: Reply) -> Response {
    let Reply::Failed { uri, text } = reply else { return StatusCode::INTERNAL_SERVER_ERROR.into_response() };
    let (text, _) = split_details(&text);
    let body = json!({ "code": uri.rsplit('.').next(), "message": text, "error": text, "uri": uri });
    (status_of(&uri), Json(body)).into_response()
}

/// docs/reference/admin.md has this table too.
fn status_of(uri: &str) -> StatusCode {
    match uri.rsplit('.').next().unwrap_or_default() {
        "not_authorized" => StatusCode::FORBIDDEN,
        "no_such_procedure" | "no_such_realm" | "no_such_session" | "not_found" => StatusCode::NOT_FOUND,
        "already_exists" | "active_users" => StatusCode::CONFLICT,
        "payload_size_exceeded" => StatusCode::PAYLOAD_TOO_LARGE,
        "too_many_requests" => StatusCode::TOO_MANY_REQUESTS,
        _ if uri == wamp::UNAVAILABLE => StatusCode::SERVICE_UNAVAILABLE,
        _ if uri.starts_with("signalbox.") && apispec::status_of(uri) != 500 => {
            StatusCode::from_u16(apispec::status_of(uri)).unwrap_or(StatusCode::BAD_REQUEST)
        }
        _ => StatusCode::BAD_REQUEST,
    }
}
