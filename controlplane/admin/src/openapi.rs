//! Describes the routes as an OpenAPI 3.1 document. Pure.

use crate::shape;
use procedures::table::{self, Endpoint, SHAPES};
use procedures::{Declaration, Layout, Need, Parameter, Passed, Route, Section, Service};
use serde_json::{Map, Value, json};

/// The error names a malformed shape.
pub(super) fn document() -> Result<Value, String> {
    let (mut paths, mut schemas) = (json!({}), Map::new());
    for declaration in Endpoint::all().into_iter().map(|(it, _)| it).chain(table::procedures()) {
        for route in &declaration.routes {
            paths[route.path][route.method.to_lowercase()] = operation(declaration, route)?;
        }
    }
    for (name, shape) in SHAPES {
        schemas.insert((*name).to_owned(), schema(shape)?);
    }
    let error = json!({ "description": "Refused or failed", "content": content(JSON, "Error")? });
    Ok(json!({
        "openapi": "3.1.0",
        "info": { "title": "Signalbox administration", "version": env!("CARGO_PKG_VERSION") },
        // A proxy may serve the endpoint below a prefix.
        "servers": [{ "url": "." }],
        "tags": Section::ALL.map(|section| json!({ "name": section.name() })),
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

fn operation(of: &Declaration, route: &Route) -> Result<Value, String> {
    let layout = of.layout(route);
    let words = route.summary.split(|char: char| !char.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !["", "a", "an", "the", "s"].contains(word)).collect();
    let mut description = of.need.describe().to_owned();
    if of.service != Service::Endpoint {
        description += &format!(" Calls `signalbox.{}`.", of.name);
    }
    let security = match of.need {
        Need::Nothing => json!([]),
        need if need.may_be_open() => json!([{ "token": [] }, { "password": [] }, {}]),
        _ => json!([{ "token": [] }, { "password": [] }]),
    };
    let mut operation = json!({
        "tags": [route.section.name()],
        "operationId": words.join("_").to_lowercase(),
        "summary": route.summary,
        "description": description,
        "security": security,
        "parameters": parameters(&layout)?,
        "responses": {
            "200": { "description": "Done", "content": content(of.answer.0, of.answer.1)? },
            "default": { "$ref": "#/components/responses/Error" },
        },
    });
    if let Some(shape) = &layout.body {
        operation["requestBody"] = json!({ "required": true, "content": content(JSON, shape)? });
    }
    if route.path == READY {
        let reason = content("text/plain", "string")?;
        operation["responses"]["503"] = json!({ "description": "Not ready, and why", "content": reason });
    }
    Ok(operation)
}

fn parameters(layout: &Layout) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for Parameter { name, shape, .. } in &layout.path {
        all.push(json!({ "name": name, "in": "path", "required": true, "schema": schema(shape)? }));
    }
    let required = matches!(layout.passed, Passed::Query(_));
    for Parameter { name, shape, about, .. } in &layout.query {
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
pub(super) const JSON: &str = "application/json";
