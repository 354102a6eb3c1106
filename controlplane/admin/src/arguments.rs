//! Turns the query and the body of a request into the arguments of a procedure.

use crate::answer::Failure;
use crate::request::read_body;
use axum::body::Body;
use model::security::json;
use procedures::{Layout, Parameter, Passed, Rejection, Scalar};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Refuses repeated keys, and those that are not `known`. None: the procedure checks them as its keywords.
pub(super) fn check_query(query: &str, known: Option<&[Parameter]>) -> Result<(), Rejection> {
    let known: Option<Vec<_>> = known.map(|known| known.iter().map(|it| it.name).collect());
    let mut seen = BTreeSet::new();
    for (key, _) in pairs(query) {
        if let Some(known) = known.as_ref().filter(|known| !known.contains(&key.as_str())) {
            return Err(Rejection::unknown_key("the query", &key, known));
        }
        if let Some(key) = seen.replace(key) {
            return Err(Rejection::invalid(format!("the query: the key \"{key:.64}\" appears twice")));
        }
    }
    Ok(())
}

/// Refuses a body that the route would ignore. `null` and `{}` count as none.
pub(super) async fn check_empty(body: Body) -> Result<(), Failure> {
    let bytes = read_body(body).await?;
    if bytes.trim_ascii().is_empty() {
        return Ok(());
    }
    let fields = json::parse::<Option<Map<String, Value>>>(&bytes);
    let fields = fields.map_err(|_| refuse("this request takes no body"))?.unwrap_or_default();
    fields.keys().next().map_or(Ok(()), |key| Err(Rejection::unknown_key("the body", key, &[]).into()))
}

/// The arguments and keywords of a procedure. `args`: those of the path.
pub(super) async fn read(
    layout: &Layout,
    mut args: Vec<Value>,
    query: &str,
    body: Body,
) -> Result<(Vec<Value>, Map<String, Value>), Failure> {
    let (query, names) = (parse_query(query, layout.query()), || layout.rest.iter().map(|it| it.name));
    if layout.passed == Passed::Nothing || layout.passed == Passed::Positional && !layout.has_body {
        for name in names() {
            args.push(query.get(name).cloned().ok_or_else(|| refuse(&format!("the query needs {name}")))?);
        }
        return Ok((args, Map::new()));
    }
    let bytes = read_body(body).await?;
    if layout.passed == Passed::Keywords && bytes.is_empty() {
        return Ok((args, query));
    }
    match (layout.passed, json::parse(&bytes).map_err(|error| refuse(&format!("the body: {error}")))?) {
        (Passed::Body, body) => args.push(body),
        (Passed::Keywords, Value::Object(fields)) => {
            return Ok((args, query.into_iter().chain(fields).collect()));
        }
        (_, Value::Object(mut fields)) => {
            let missing = layout.rest.iter().find(|it| it.is_required && !fields.contains_key(it.name));
            args.extend(names().filter_map(|name| fields.remove(name)));
            if let Some(other) = fields.keys().next() {
                let (other, names): (String, Vec<_>) = (other.chars().take(64).collect(), names().collect());
                return Err(refuse(&format!("{other:?} is no key here; there are {}", names.join(", "))));
            }
            // Else the other arguments would move into its place.
            if let Some(missing) = missing {
                return Err(refuse(&format!("the body needs {}", missing.name)));
            }
        }
        _ => return Err(refuse("the body must be an object")),
    }
    Ok((args, Map::new()))
}

/// A number or a flag if the text is one and is not declared as text. The procedure refuses other texts.
pub(super) fn typed(text: String, declared: Option<&Parameter>) -> Value {
    if declared.is_some_and(|it| it.scalar == Some(Scalar::Text)) {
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

fn refuse(text: &str) -> Failure {
    Rejection::invalid(text).into()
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
            async move { read(&layout, vec!["r".into()], query, body.into()).await.map_err(drop) }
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
