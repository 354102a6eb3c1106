//! Routes of the admin endpoint that call procedures. The table has all of them.

use crate::admin::access::Need;
use crate::admin::orders::{invalid, unknown, value};
use crate::admin::pages::Answer;
use crate::admin::{Admin, read_body};
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Json, Router};
use common::security::order::{Asker, Order, Reply};
use common::uri::{order_name, wamp};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// What a procedure gets besides the parts of the path, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Given {
    Nothing,
    /// The body as its last argument.
    Body,
    /// These fields of the body as its last arguments. Those that are not there are left out.
    Fields(&'static [&'static str]),
    /// These parameters of the query as its first arguments after the realm, before the rest of the path.
    Query(&'static [&'static str]),
    /// The parameters of the query, or the fields of the body, as keywords.
    Keywords,
}

const GET: MethodFilter = MethodFilter::GET;
const POST: MethodFilter = MethodFilter::POST;
const PUT: MethodFilter = MethodFilter::PUT;
const DELETE: MethodFilter = MethodFilter::DELETE;

/// Public keys, for services that verify tickets and have no token.
const JWKS: &str = "/realms/{realm}/jwks";

/// Path, method, procedure, and what it is given.
const ROUTES: &[(&str, MethodFilter, &str, Given)] = &[
    ("/realms/{realm}/security", GET, "realm.get", Given::Nothing),
    ("/realms/{realm}/security", PUT, "realm.update", Given::Body),
    ("/realms/{realm}/security_enabled", GET, "realm.security.is_enabled", Given::Nothing),
    ("/realms/{realm}/security_enabled", PUT, "realm.security.enable", Given::Nothing),
    ("/realms/{realm}/security_enabled", DELETE, "realm.security.disable", Given::Nothing),
    ("/realms/{realm}/decisions", DELETE, "realm.decisions.clear", Given::Nothing),
    (JWKS, GET, "realm.keys.list", Given::Nothing),
    ("/realms/{realm}/users", GET, "user.list", Given::Keywords),
    ("/realms/{realm}/users", POST, "user.add", Given::Body),
    ("/realms/{realm}/users/{user}", GET, "user.get", Given::Nothing),
    ("/realms/{realm}/users/{user}", PUT, "user.update", Given::Body),
    ("/realms/{realm}/users/{user}", DELETE, "user.delete", Given::Nothing),
    (
        "/realms/{realm}/users/{user}/change_password",
        POST,
        "user.change_password",
        Given::Fields(&["new_password", "old_password"]),
    ),
    ("/realms/{realm}/users/{user}/enabled", GET, "user.is_enabled", Given::Nothing),
    ("/realms/{realm}/users/{user}/enabled", PUT, "user.enable", Given::Nothing),
    ("/realms/{realm}/users/{user}/enabled", DELETE, "user.disable", Given::Nothing),
    ("/realms/{realm}/users/{user}/aliases", POST, "user.add_alias", Given::Fields(&["alias"])),
    ("/realms/{realm}/users/{user}/aliases/{alias}", PUT, "user.add_alias", Given::Nothing),
    ("/realms/{realm}/users/{user}/aliases/{alias}", DELETE, "user.remove_alias", Given::Nothing),
    ("/realms/{realm}/users/{user}/groups/{group}", PUT, "user.add_group", Given::Nothing),
    ("/realms/{realm}/users/{user}/groups/{group}", DELETE, "user.remove_group", Given::Nothing),
    ("/realms/{realm}/users/{user}/grants", GET, "user.grants", Given::Nothing),
    ("/realms/{realm}/users/{user}/sources", GET, "source.match", Given::Nothing),
    ("/realms/{realm}/users/{user}/tickets", DELETE, "ticket.revoke_all", Given::Nothing),
    ("/realms/{realm}/groups", GET, "group.list", Given::Keywords),
    ("/realms/{realm}/groups", POST, "group.add", Given::Body),
    ("/realms/{realm}/groups/{group}", GET, "group.get", Given::Nothing),
    ("/realms/{realm}/groups/{group}", PUT, "group.update", Given::Body),
    ("/realms/{realm}/groups/{group}", DELETE, "group.delete", Given::Nothing),
    ("/realms/{realm}/groups/{group}/groups/{parent}", PUT, "group.add_group", Given::Nothing),
    ("/realms/{realm}/groups/{group}/groups/{parent}", DELETE, "group.remove_group", Given::Nothing),
    ("/realms/{realm}/groups/{group}/grants", GET, "group.grants", Given::Nothing),
    ("/realms/{realm}/grants", GET, "realm.grants", Given::Nothing),
    ("/realms/{realm}/grants", POST, "grant.create", Given::Body),
    ("/realms/{realm}/grants", PUT, "grant.revoke", Given::Body),
    ("/realms/{realm}/sources", GET, "source.list", Given::Keywords),
    ("/realms/{realm}/sources", POST, "source.add", Given::Body),
    ("/realms/{realm}/sources", DELETE, "source.delete", Given::Query(&["username", "cidr"])),
    ("/realms/{realm}/sessions", GET, "session.list", Given::Keywords),
    ("/realms/{realm}/sessions", DELETE, "session.kill", Given::Keywords),
    ("/realms/{realm}/registrations", GET, "registration.list", Given::Keywords),
    ("/realms/{realm}/subscriptions", GET, "subscription.list", Given::Keywords),
    ("/tokens", GET, "token.list", Given::Nothing),
    ("/tokens", POST, "token.create", Given::Keywords),
    ("/tokens/{name}", DELETE, "token.revoke", Given::Nothing),
    ("/backups", GET, "backup.list", Given::Nothing),
    ("/backups", POST, "backup.create", Given::Nothing),
];

/// All routes of the table and `/call`. `guard` adds the check of tokens.
pub fn routes(guard: impl Fn(MethodRouter<Admin>, Need) -> MethodRouter<Admin>) -> Router<Admin> {
    let mut paths: BTreeMap<&str, MethodRouter<Admin>> = BTreeMap::new();
    for (path, method, procedure, given) in ROUTES.iter().copied() {
        let handler = move |State(admin): State<Admin>,
                            Extension(asker): Extension<Asker>,
                            Path(parts): Path<Vec<(String, String)>>,
                            RawQuery(query): RawQuery,
                            body: Body| async move {
            let query = parse_query(&query.unwrap_or_default());
            let parts = parts.into_iter().map(|(_, part)| part.into()).collect();
            let (args, kwargs) = given.arguments(parts, query, body).await?;
            perform(&admin, asker, procedure, args, kwargs).await
        };
        let known = paths.remove(path).unwrap_or_default();
        paths.insert(path, known.on(method, handler));
    }
    paths.insert("/call", on(POST, call));
    let need = |path| if path == JWKS { Need::Read } else { Need::Token };
    paths
        .into_iter()
        .fold(Router::new(), |router, (path, methods)| router.route(path, guard(methods, need(path))))
}

impl Given {
    async fn arguments(
        self,
        mut args: Vec<Value>,
        query: Map<String, Value>,
        body: Body,
    ) -> Result<(Vec<Value>, Map<String, Value>), Response> {
        let refuse = |text: &str| refusal(invalid(text));
        if self == Self::Nothing {
            return Ok((args, Map::new()));
        }
        if let Self::Query(names) = self {
            for name in names {
                args.push(
                    query.get(*name).cloned().ok_or_else(|| refuse(&format!("the query needs {name}")))?,
                );
            }
            return Ok((args, Map::new()));
        }
        let bytes = read_body(body).await?;
        if self == Self::Keywords && bytes.is_empty() {
            // Numbers are text in a query.
            let read = |value: Value| match value.as_str().map(str::parse::<u64>) {
                Some(Ok(number)) => number.into(),
                _ => value,
            };
            return Ok((args, query.into_iter().map(|(key, value)| (key, read(value))).collect()));
        }
        let body: Value =
            serde_json::from_slice(&bytes).map_err(|error| refuse(&format!("the body: {error}")))?;
        match (self, body) {
            (Self::Keywords, Value::Object(fields)) => return Ok((args, fields)),
            (Self::Fields(names), Value::Object(mut fields)) => {
                args.extend(names.iter().filter_map(|name| fields.remove(*name)));
                if let Some(other) = fields.keys().next() {
                    let other: String = other.chars().take(64).collect();
                    return Err(refuse(&format!("{other:?} is no key here; there are {}", names.join(", "))));
                }
            }
            (Self::Keywords | Self::Fields(_), _) => return Err(refuse("the body must be an object")),
            (_, body) => args.push(body),
        }
        Ok((args, Map::new()))
    }
}

/// `a=b&c=%20d`
fn parse_query(query: &str) -> Map<String, Value> {
    let decode = |text: &str| {
        let (mut out, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
        while let [first, left @ ..] = rest {
            let digits =
                left.get(..2).filter(|_| *first == b'%').and_then(|two| std::str::from_utf8(two).ok());
            match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
                Some(byte) => (out.push(byte), rest = &left[2..]),
                None => (out.push(if *first == b'+' { b' ' } else { *first }), rest = left),
            };
        }
        String::from_utf8_lossy(&out).into_owned()
    };
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (decode(key), decode(value).into())).collect()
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
    let call = serde_json::from_slice::<Call>(&read_body(body).await?);
    let Call { procedure, args, kwargs } =
        call.map_err(|error| refusal(invalid(format!("the body: {error}"))))?;
    let Some(name) = order_name(&procedure) else { return Err(refusal(unknown(&procedure))) };
    perform(&admin, asker, name, args, kwargs).await
}

async fn perform(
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
    (status_of(&uri), Json(json!({ "error": text, "uri": uri }))).into_response()
}

/// docs/admin.md has this table too.
fn status_of(uri: &str) -> StatusCode {
    match uri.rsplit('.').next().unwrap_or_default() {
        "not_authorized" => StatusCode::FORBIDDEN,
        "no_such_procedure" | "no_such_realm" | "no_such_session" | "not_found" => StatusCode::NOT_FOUND,
        "already_exists" | "active_users" => StatusCode::CONFLICT,
        "payload_size_exceeded" => StatusCode::PAYLOAD_TOO_LARGE,
        "too_many_requests" => StatusCode::TOO_MANY_REQUESTS,
        _ if uri == wamp::UNAVAILABLE => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_decoded() {
        let query = parse_query("cidr=10.0.0.0%2F8&username=ann+b&x&=&limit=5%");
        let expected = json!({ "cidr": "10.0.0.0/8", "username": "ann b", "": "", "limit": "5%" });
        assert_eq!(Value::Object(query), expected);
    }

    #[tokio::test]
    async fn bodies_become_arguments() {
        let arguments = |given: Given, query: &str, body: &'static str| {
            let query = parse_query(query);
            async move { given.arguments(vec!["r".into()], query, Body::from(body)).await.map_err(|_| ()) }
        };
        let password = Given::Fields(&["new", "old"]);
        for (given, query, body, args, kwargs) in [
            (Given::Nothing, "a=b", "nonsense", json!(["r"]), json!({})),
            (Given::Body, "", "[1]", json!(["r", [1]]), json!({})),
            (password, "", r#"{"new": 1}"#, json!(["r", 1]), json!({})),
            (password, "", r#"{"old": 2, "new": 1}"#, json!(["r", 1, 2]), json!({})),
            (Given::Query(&["b", "a"]), "a=1&b=2", "", json!(["r", "2", "1"]), json!({})),
            (Given::Keywords, "limit=5&user=ann", "", json!(["r"]), json!({ "limit": 5, "user": "ann" })),
            (Given::Keywords, "", r#"{"user": "5"}"#, json!(["r"]), json!({ "user": "5" })),
        ] {
            let (given_args, given_kwargs) = arguments(given, query, body).await.unwrap();
            assert_eq!((Value::from(given_args), Value::from(given_kwargs)), (args, kwargs), "{given:?}");
        }
        for (given, body) in [(Given::Body, "x"), (password, "[]"), (password, r#"{"x": 1}"#)] {
            assert!(arguments(given, "", body).await.is_err(), "{given:?}");
        }
        assert!(arguments(Given::Query(&["cidr"]), "", "").await.is_err());
    }
}
