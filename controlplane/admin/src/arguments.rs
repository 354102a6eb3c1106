//! Turns the query and the body of a request into the arguments of a procedure.

use crate::access::Need;
use crate::keywords::unknown_key;
use crate::orders::invalid;
use crate::read_body;
use crate::route::{Action, PAGE, Parameter, Passed, Route};
use crate::routes::refusal;
use axum::body::Body;
use axum::extract::{FromRequestParts, Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use model::security::json;
use security::page::Page;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The arguments of a route besides its path.
pub(super) struct Expected {
    /// None: the query becomes keywords, which the procedure checks.
    query: Option<Vec<&'static str>>,
    has_body: bool,
}

impl Expected {
    /// None for what probes, scrapers and browsers ask, which add parameters of their own.
    pub fn of(route: &Route) -> Option<Self> {
        let has_keywords = matches!(route.action, Action::Procedure(_, Passed::Keywords));
        let is_lenient = route.need == Need::Nothing && route.method.is_safe()
            || ["/metrics", "/livez"].contains(&route.path);
        let query = (!has_keywords).then(|| route.query.iter().map(|known| known.name).collect());
        (!is_lenient).then_some(Self { query, has_body: has_keywords || route.body.is_some() })
    }

    fn check_query(&self, query: &str) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for (key, _) in pairs(query) {
            if let Some(known) = self.query.as_ref().filter(|known| !known.contains(&key.as_str())) {
                return Err(unknown_key("the query", &key, known));
            }
            if let Some(key) = seen.replace(key) {
                return Err(format!("the query: the key \"{key:.64}\" appears twice"));
            }
        }
        Ok(())
    }
}

/// Middleware: refuses what the route would ignore.
pub(super) async fn check(
    State(expected): State<Arc<Expected>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Response> {
    let refuse = |text: String| refusal(invalid(text));
    expected.check_query(request.uri().query().unwrap_or_default()).map_err(refuse)?;
    if !expected.has_body {
        let bytes = read_body(std::mem::take(request.body_mut())).await?;
        if !bytes.trim_ascii().is_empty() {
            let fields = json::parse::<Option<Map<String, Value>>>(&bytes);
            let fields =
                fields.map_err(|_| refuse("this request takes no body".to_owned()))?.unwrap_or_default();
            if let Some(key) = fields.keys().next() {
                return Err(refuse(unknown_key("the body", key, &[])));
            }
        }
    }
    Ok(next.run(request).await)
}

impl Passed {
    pub async fn arguments(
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
            return Ok((args, query));
        }
        let body: Value = json::parse(&bytes).map_err(|error| refuse(&format!("the body: {error}")))?;
        match (self, body) {
            (Self::Keywords, Value::Object(fields)) => {
                return Ok((args, query.into_iter().chain(fields).collect()));
            }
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

/// The page of a list that the query asks for.
pub struct Paged(pub Page);

impl<S: Sync> FromRequestParts<S> for Paged {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let query = parse_query(parts.uri.query().unwrap_or_default(), &PAGE);
        Page::or_all(&query).map(Self).map_err(|refused| refusal(refused.into()))
    }
}

/// A number or a flag if the text is one. Any other text stays, for the procedure to refuse.
pub(super) fn typed(text: String) -> Value {
    let number = text.parse::<u64>().map(Value::from);
    number.or_else(|_| text.parse::<bool>().map(Value::from)).unwrap_or_else(|_| text.into())
}

/// Values are [`typed`] unless they are declared as text.
pub(super) fn parse_query(query: &str, declared: &[Parameter]) -> Map<String, Value> {
    let read = |(key, value): (String, String)| {
        let is_text = declared.iter().any(|known| known.name == key && known.shape == "string");
        (key, if is_text { value.into() } else { typed(value) })
    };
    pairs(query).map(read).collect()
}

/// Reads `a=b&c=%20d`. A key without `=` has the empty text.
fn pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_query_is_decoded() {
        let query = parse_query("cidr=10.0.0.0%2F8&username=ann+b&x&=&limit=5%", &PAGE);
        let expected = json!({ "cidr": "10.0.0.0/8", "username": "ann b", "x": "", "": "", "limit": "5%" });
        assert_eq!(Value::Object(query), expected);
    }

    #[tokio::test]
    async fn bodies_become_arguments() {
        let arguments = |given: Passed, query: &str, body: &'static str| {
            let query = parse_query(query, &PAGE);
            async move { given.arguments(vec!["r".into()], query, Body::from(body)).await.map_err(|_| ()) }
        };
        let password = Passed::Fields(&["new", "old"]);
        for (given, query, body, args, kwargs) in [
            (Passed::Nothing, "a=b", "nonsense", json!(["r"]), json!({})),
            (Passed::Body, "", "[1]", json!(["r", [1]]), json!({})),
            (password, "", r#"{"new": 1}"#, json!(["r", 1]), json!({})),
            (password, "", r#"{"old": 2, "new": 1}"#, json!(["r", 1, 2]), json!({})),
            (Passed::Query(&["search", "after"]), "after=1&search=2", "", json!(["r", "2", "1"]), json!({})),
            (Passed::Keywords, "limit=5&user=ann", "", json!(["r"]), json!({ "limit": 5, "user": "ann" })),
            (Passed::Keywords, "", r#"{"user": "5"}"#, json!(["r"]), json!({ "user": "5" })),
        ] {
            let (given_args, given_kwargs) = arguments(given, query, body).await.unwrap();
            assert_eq!((Value::from(given_args), Value::from(given_kwargs)), (args, kwargs), "{given:?}");
        }
        for (given, body) in [(Passed::Body, "x"), (password, "[]"), (password, r#"{"x": 1}"#)] {
            assert!(arguments(given, "", body).await.is_err(), "{given:?}");
        }
        assert!(arguments(Passed::Query(&["cidr"]), "", "").await.is_err());
    }
}
