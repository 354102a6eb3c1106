//! Checks the keywords of an order by name and type, so that a mistake never falls back to a default. Pure.
//!
//! A procedure takes what its route declares as query and body, and what [`FURTHER`] adds.

use crate::route::{Action, Passed};
use crate::shapes::SHAPES;
use crate::{routes, shape};
use model::security::json;
use model::security::order::Order;
use security::procedures::Procedure;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The JSON Schema of each keyword, by procedure.
static KEYWORDS: LazyLock<BTreeMap<&str, Map<String, Value>>> = LazyLock::new(|| {
    let fields = |shape: &str| {
        let schema = shape::schema(shape).unwrap_or_default();
        schema["properties"].as_object().cloned().unwrap_or_default()
    };
    let mut all = BTreeMap::<_, Map<_, _>>::new();
    for (_, route) in routes::all() {
        let Action::Procedure(procedure, passed) = route.action else { continue };
        let known = all.entry(procedure).or_default();
        if passed == Passed::Keywords {
            known.extend(
                route.query.iter().filter_map(|it| Some((it.name.to_owned(), shape::schema(it.shape)?))),
            );
            known.extend(route.body.into_iter().flat_map(fields));
        }
    }
    for (procedure, shape) in FURTHER {
        all.entry(procedure).or_default().extend(fields(shape));
    }
    all
});

/// Keywords that no route declares.
const FURTHER: &[(&str, &str)] = &[
    ("cluster.members", "{}"),
    ("http_gateway.api.add", "{configured: boolean}"),
    ("http_gateway.api.load", "{configured: boolean}"),
    ("ping", "{}"),
    ("realm.delete", "{force: boolean}"),
    ("realm.list", "{limit: integer, after: string, search: string}"),
    ("realm.load", "{configured: boolean}"),
    ("source.delete", "{authmethod: string}"),
    ("user.change_password", "{old: string, initial: boolean}"),
];

pub(super) fn is_procedure(name: &str) -> bool {
    KEYWORDS.contains_key(name) || Procedure::named(name).is_some()
}

/// The error names the key. Unknown procedures pass, for their handlers to refuse.
pub(super) fn check(order: &Order) -> Result<(), String> {
    if !is_procedure(&order.procedure) {
        return Ok(());
    }
    if !order.args.is_empty() {
        json::check(order.args.as_bytes()).map_err(|error| format!("the arguments: {error}"))?;
    }
    if order.kwargs.is_empty() {
        return Ok(());
    }
    let given: Map<_, _> =
        json::parse(order.kwargs.as_bytes()).map_err(|error| format!("the keywords: {error}"))?;
    let known = KEYWORDS.get(order.procedure.as_str());
    for (key, value) in &given {
        let Some(schema) = known.and_then(|known| known.get(key)) else {
            let names: Vec<_> = known.into_iter().flat_map(Map::keys).map(String::as_str).collect();
            return Err(unknown_key(&order.procedure, key, &names));
        };
        // Null leaves a keyword out.
        if let Some(expected) = expected(schema, value).filter(|_| !value.is_null()) {
            return Err(format!("{key} must be {expected}"));
        }
    }
    Ok(())
}

pub(super) fn unknown_key(subject: &str, key: &str, known: &[&str]) -> String {
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    format!("{subject} has no key \"{key:.64}\"; it takes {known}")
}

/// The expected type, if the value has another. Procedures check ranges and choices.
fn expected(schema: &Value, value: &Value) -> Option<&'static str> {
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        let (_, shape) = SHAPES.iter().find(|(known, _)| *known == name)?;
        return expected(&shape::schema(shape)?, value);
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        let wrong: Option<Vec<_>> = choices.iter().map(|choice| expected(choice, value)).collect();
        return wrong?.first().copied();
    }
    let (fits, name) = match schema["type"].as_str()? {
        "string" => (value.is_string(), "a text"),
        "integer" => (value.is_u64() || value.is_i64(), "a whole number"),
        "number" => (value.is_number(), "a number"),
        "boolean" => (value.is_boolean(), "true or false"),
        "array" => (value.is_array(), "a list"),
        "object" => (value.is_object(), "an object"),
        _ => (value.is_null(), "null"),
    };
    (!fits).then_some(name)
}
