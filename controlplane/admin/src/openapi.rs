//! Describes the routes as an OpenAPI 3.1 document. Pure.

use crate::access::Need;
use crate::route::{Action, JSON, Parameter, Passed, Route, SESSION};
use crate::shape;
use crate::shapes::SHAPES;
use serde_json::{Map, Value, json};

/// `routes`: each with the name of its section. The error names a malformed shape.
pub(super) fn document(routes: impl Iterator<Item = (&'static str, Route)>) -> Result<Value, String> {
    let (mut paths, mut tags, mut schemas) = (json!({}), Vec::new(), Map::new());
    for (section, route) in routes {
        paths[route.path][route.method.as_str().to_lowercase()] = operation(section, &route)?;
        tags.push(json!({ "name": section }));
    }
    tags.dedup();
    for (name, shape) in SHAPES {
        schemas.insert((*name).to_owned(), schema(shape)?);
    }
    let error = json!({ "description": "Refused or failed", "content": content(JSON, "Error")? });
    Ok(json!({
        "openapi": "3.1.0",
        "info": { "title": "Signalbox administration", "version": env!("CARGO_PKG_VERSION") },
        // A proxy may serve the endpoint below a prefix.
        "servers": [{ "url": "." }],
        "tags": tags,
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": { "Error": error },
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "password": { "type": "http", "scheme": "basic" },
            },
        },
    }))
}

fn operation(section: &str, route: &Route) -> Result<Value, String> {
    let words = route.summary.split(|char: char| !char.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !["", "a", "an", "the", "s"].contains(word)).collect();
    let mut description = route.need.describe().to_owned();
    if let Action::Procedure(procedure, _) = route.action {
        description += &format!(" Calls `signalbox.{procedure}`.");
    }
    let security = match route.need {
        Need::Nothing => json!([]),
        need if need.may_be_open() => json!([{ "token": [] }, { "password": [] }, {}]),
        _ => json!([{ "token": [] }, { "password": [] }]),
    };
    let mut operation = json!({
        "tags": [section],
        "operationId": words.join("_").to_lowercase(),
        "summary": route.summary,
        "description": description,
        "security": security,
        "parameters": parameters(route)?,
        "responses": {
            "200": { "description": "Done", "content": content(route.answer.0, route.answer.1)? },
            "default": { "$ref": "#/components/responses/Error" },
        },
    });
    if let Some(shape) = route.body {
        operation["requestBody"] = json!({ "required": true, "content": content(JSON, shape)? });
    }
    if route.path == READY {
        let reason = content("text/plain", "string")?;
        operation["responses"]["503"] = json!({ "description": "Not ready, and why", "content": reason });
    }
    Ok(operation)
}

fn parameters(route: &Route) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for name in route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')) {
        let schema = schema(if name == SESSION { "integer" } else { "string" })?;
        all.push(json!({ "name": name, "in": "path", "required": true, "schema": schema }));
    }
    let required = matches!(route.action, Action::Procedure(_, Passed::Query(_)));
    for Parameter { name, shape, about } in &route.query {
        all.push(json!({
            "name": name, "in": "query", "required": required, "description": about, "schema": schema(shape)?,
        }));
    }
    Ok(all)
}

fn content(media_type: &str, shape: &str) -> Result<Value, String> {
    Ok(json!({ media_type: { "schema": schema(shape)? } }))
}

fn schema(shape: &str) -> Result<Value, String> {
    shape::schema(shape).ok_or_else(|| format!("malformed shape: {shape}"))
}

/// The only route whose refusal is plain text.
pub(super) const READY: &str = "/ready";
