//! Describes the routes as an OpenAPI 3.1 document. Pure.

use procedures::{
    Declaration, Layout, Need, Parameter, Passed, Route, SchemaOf, Section, Service, table, types,
};
use schemars::generate::SchemaSettings;
use schemars::transform::{ReplaceBoolSchemas, Transform, transform_subschemas};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

pub(super) static DOCUMENT: LazyLock<String> = LazyLock::new(|| document().to_string());

fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12().for_serialize().with_transform(for_generators);
    settings.definitions_path = "/components/schemas".into();
    let (schemas, mut paths) = (&mut settings.into_generator(), json!({}));
    for (declaration, route) in table::routes() {
        paths[route.path][route.method.to_lowercase()] = operation(schemas, declaration, route);
    }
    let error = content(JSON, schemas.subschema_for::<types::Error>().into());
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Signalbox administration", "version": env!("CARGO_PKG_VERSION") },
        // A proxy may serve the endpoint below a prefix.
        "servers": [{ "url": "." }],
        "tags": Section::ALL.map(|section| json!({ "name": section.name() })),
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "responses": { "Error": { "description": "Refused or failed", "content": error } },
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "password": { "type": "http", "scheme": "basic" },
            },
        },
    })
}

fn operation(schemas: &mut SchemaGenerator, of: &Declaration, route: &Route) -> Value {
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
    let result = content(of.media_type, schema(schemas, Some(of.result)));
    let mut operation = json!({
        "tags": [route.section.name()],
        "operationId": words.join("_").to_lowercase(),
        "summary": route.summary,
        "description": description,
        "security": security,
        "parameters": parameters(schemas, &layout),
        "responses": {
            "200": { "description": "Done", "content": result },
            "default": { "$ref": "#/components/responses/Error" },
        },
    });
    if layout.has_body {
        operation["requestBody"] =
            json!({ "required": true, "content": content(JSON, body(schemas, &layout)) });
    }
    if route.path == READY {
        let reason = content("text/plain", schema(schemas, None));
        operation["responses"]["503"] = json!({ "description": "Not ready, and why", "content": reason });
    }
    operation
}

fn parameters(schemas: &mut SchemaGenerator, layout: &Layout) -> Vec<Value> {
    let mut all = Vec::new();
    for it in &layout.path {
        all.push(
            json!({ "name": it.name, "in": "path", "required": true, "schema": schema(schemas, it.schema) }),
        );
    }
    let required = layout.passed == Passed::Positional;
    for Parameter { name, about, schema: of, .. } in layout.query() {
        let schema = schema(schemas, *of);
        all.push(json!({
            "name": name, "in": "query", "required": required, "description": about, "schema": schema,
        }));
    }
    all
}

fn body(schemas: &mut SchemaGenerator, Layout { passed, rest, .. }: &Layout) -> Value {
    if *passed == Passed::Body {
        return schema(schemas, rest[0].schema);
    }
    let properties: Map<_, _> =
        rest.iter().map(|it| (it.name.to_owned(), schema(schemas, it.schema))).collect();
    let required: Vec<_> = rest.iter().filter(|it| it.is_required).map(|it| it.name).collect();
    json!({ "type": "object", "properties": properties, "required": required })
}

fn content(media_type: &str, schema: Value) -> Value {
    json!({ media_type: { "schema": schema } })
}

/// None: a text.
fn schema(schemas: &mut SchemaGenerator, of: Option<SchemaOf>) -> Value {
    let mut schema = of.unwrap_or(SchemaGenerator::subschema_for::<String>)(schemas);
    for_generators(&mut schema);
    schema.into()
}

/// Generators of clients know neither unsigned formats, nor `true` as the schema of any value.
fn for_generators(schema: &mut Schema) {
    let mut objects = ReplaceBoolSchemas::default();
    objects.skip_additional_properties = true;
    objects.transform(schema);
    widen_integers(schema);
}

fn widen_integers(schema: &mut Schema) {
    if let Some(format) =
        schema.get_mut("format").filter(|it| it.as_str().is_some_and(|it| it.contains("int")))
    {
        *format = "int64".into();
    }
    transform_subschemas(&mut widen_integers, schema);
}

/// The only route whose refusal is plain text.
pub(super) const READY: &str = "/ready";
pub(super) const JSON: &str = "application/json";

#[cfg(test)]
mod tests {
    use super::*;

    /// Generated clients name their classes after these.
    const COMPONENTS: &str = "ApiSummary Backup Ban Binding Cluster Conflict Consensus Core DataPlane \
        Decision Error Fence Grant GrantInput Group GroupInput History KeyValue Limits Lock LockOwner Match \
        MqttSession NeedsRestart Node Partitions PasswordOptions Realm RealmChange RealmInput Registration \
        Resource Role RoleRules Security SecurityInput Session Setting Source Status Subscription Ticket \
        TicketCheck User UserInput";

    #[test]
    fn components_keep_their_names_and_integers_have_64_bits() {
        let document = document();
        let names: Vec<_> = document["components"]["schemas"].as_object().unwrap().keys().collect();
        assert_eq!(names, COMPONENTS.split(' ').collect::<Vec<_>>());
        let (integers, wide) = (DOCUMENT.matches("\"integer\""), DOCUMENT.matches("\"int64\""));
        assert_eq!(integers.count(), wide.count());
    }
}
