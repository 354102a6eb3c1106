//! Turns the query and the body of a request into the arguments of a procedure.

use crate::answer::refusal;
use crate::reply::invalid;
use crate::request::read_body;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use model::security::json;
use procedures::{Declaration, Layout, Need, Parameter, Passed, Procedure, Rejection, Route, Service};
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
    /// None for the routes of probes, scrapers and browsers, which add parameters of their own.
    pub fn of(declaration: &Declaration, route: &Route) -> Option<Self> {
        let layout = declaration.layout(route);
        let has_keywords = layout.passed == Passed::Keywords && declaration.service != Service::Endpoint;
        let is_lenient =
            declaration.need == Need::Nothing && route.method == "GET" || route.path == "/metrics";
        let query = (!has_keywords).then(|| layout.query.iter().map(|known| known.name).collect());
        (!is_lenient).then_some(Self { query, has_body: has_keywords || layout.body.is_some() })
    }

    fn check_query(&self, query: &str) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for (key, _) in pairs(query) {
            if let Some(known) = self.query.as_ref().filter(|known| !known.contains(&key.as_str())) {
                return Err(Rejection::unknown_key("the query", &key, known).text);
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
                return Err(refusal(Rejection::unknown_key("the body", key, &[])));
            }
        }
    }
    Ok(next.run(request).await)
}

/// The arguments and keywords of a procedure. `parts`: those of the path.
pub(super) async fn read(
    layout: &Layout,
    parts: impl Iterator<Item = String>,
    query: &str,
    body: Body,
) -> Result<(Vec<Value>, Map<String, Value>), Response> {
    let refuse = |text: &str| refusal(invalid(text));
    let mut args: Vec<_> = parts.zip(&layout.path).map(|(part, it)| typed(part, Some(it))).collect();
    let (query, passed) = (parse_query(query, &layout.query), &layout.passed);
    if *passed == Passed::Nothing {
        return Ok((args, Map::new()));
    }
    if let Passed::Query(names) = passed {
        for name in names {
            args.push(query.get(*name).cloned().ok_or_else(|| refuse(&format!("the query needs {name}")))?);
        }
        return Ok((args, Map::new()));
    }
    let bytes = read_body(body).await?;
    if *passed == Passed::Keywords && bytes.is_empty() {
        return Ok((args, query));
    }
    let body: Value = json::parse(&bytes).map_err(|error| refuse(&format!("the body: {error}")))?;
    match (passed, body) {
        (Passed::Keywords, Value::Object(fields)) => {
            return Ok((args, query.into_iter().chain(fields).collect()));
        }
        (Passed::Fields(names), Value::Object(mut fields)) => {
            let missing = layout.required.iter().find(|name| !fields.contains_key(**name));
            args.extend(names.iter().filter_map(|name| fields.remove(*name)));
            if let Some(other) = fields.keys().next() {
                let other: String = other.chars().take(64).collect();
                return Err(refuse(&format!("{other:?} is no key here; there are {}", names.join(", "))));
            }
            // Else the other arguments would move into its place.
            if let Some(name) = missing {
                return Err(refuse(&format!("the body needs {name}")));
            }
        }
        (Passed::Keywords | Passed::Fields(_), _) => return Err(refuse("the body must be an object")),
        (_, body) => args.push(body),
    }
    Ok((args, Map::new()))
}

/// The arguments of a route that has only a query.
pub(super) fn of_query<P: Procedure>(query: Option<String>) -> Result<P, Rejection> {
    let layout = P::declaration().layout(&P::declaration().routes[0]);
    P::parse(&[], &parse_query(&query.unwrap_or_default(), &layout.query))
}

/// A number or a flag if the text is one and is not declared as text. The procedure refuses other texts.
fn typed(text: String, declared: Option<&Parameter>) -> Value {
    if declared.is_some_and(|it| it.shape == "string") {
        return text.into();
    }
    let number = text.parse::<u64>().map(Value::from);
    number.or_else(|_| text.parse::<bool>().map(Value::from)).unwrap_or_else(|_| text.into())
}

pub(super) fn parse_query(query: &str, declared: &[Parameter]) -> Map<String, Value> {
    let read = |(key, value): (String, String)| {
        let value = typed(value, declared.iter().find(|known| known.name == key));
        (key, value)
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
        let query = parse_query("cidr=10.0.0.0%2F8&username=ann+b&x&=&limit=5%", &[]);
        let expected = json!({ "cidr": "10.0.0.0/8", "username": "ann b", "x": "", "": "", "limit": "5%" });
        assert_eq!(Value::Object(query), expected);
    }

    #[tokio::test]
    async fn bodies_become_arguments() {
        let arguments = |name: &str, query: &'static str, body: &'static str| {
            let declaration = procedures::table::named(name).unwrap();
            let layout = declaration.layout(&declaration.routes[0]);
            async move { read(&layout, ["r".to_owned()].into_iter(), query, body.into()).await.map_err(drop) }
        };
        let password = "user.change_password";
        for (name, query, body, args, kwargs) in [
            ("realm.get", "a=b", "nonsense", json!(["r"]), json!({})),
            ("user.add", "", "[1]", json!(["r", [1]]), json!({})),
            (password, "", r#"{"new_password": 1}"#, json!(["r", 1]), json!({})),
            (password, "", r#"{"old_password": 2, "new_password": 1}"#, json!(["r", 1, 2]), json!({})),
            ("source.delete", "cidr=1&username=2", "", json!(["r", "2", "1"]), json!({})),
            ("user.list", "limit=5&user=ann", "", json!(["r"]), json!({ "limit": 5, "user": "ann" })),
            ("user.list", "", r#"{"user": "5"}"#, json!(["r"]), json!({ "user": "5" })),
        ] {
            let (given_args, given_kwargs) = arguments(name, query, body).await.unwrap();
            assert_eq!((Value::from(given_args), Value::from(given_kwargs)), (args, kwargs), "{name}");
        }
        for (name, body) in [("user.add", "x"), (password, "[]"), (password, r#"{"x": 1}"#)] {
            assert!(arguments(name, "", body).await.is_err(), "{name}");
        }
        assert!(arguments("source.delete", "", "").await.is_err());
    }
}
