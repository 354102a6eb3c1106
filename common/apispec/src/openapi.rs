//! The OpenAPI 3.1 document of a specification.
//!
//! Parameters and members of bodies are inferred from the expressions that read them. Invariant: no value
//! of an action or of a response body appears, because it may come from a secret variable.

use super::action::Action;
use super::context::Input;
use super::expr::{Expr, Node};
use super::function::Function;
use super::media::Media;
use super::method::Method;
use super::operation::Operation;
use super::pattern::{Pattern, Segment, UNNAMED};
use super::route::Resource;
use super::security::Security;
use super::source::Source;
use super::status;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashMap};

#[derive(Default)]
pub(super) struct OpenApi {
    paths: Map<String, Value>,
    /// The keys of `paths` by their shape. OpenAPI forbids paths that differ only in names of parameters.
    templates: HashMap<String, String>,
    schemes: Map<String, Value>,
    /// The keys of `schemes` by their JSON.
    scheme_names: HashMap<String, String>,
    name_counts: HashMap<String, usize>,
}

impl OpenApi {
    /// Describes one form of a path, and returns the size of the description.
    pub fn add(
        &mut self,
        path: &Pattern,
        is_complete: bool,
        version: &str,
        source: &Source<'_>,
        resource: &Resource,
        token_path: Option<&str>,
    ) -> usize {
        let name = |(index, name): &(usize, String)| {
            if name == UNNAMED { format!("segment{index}") } else { name.clone() }
        };
        let names: Vec<_> = path.bindings.iter().map(name).collect();
        let (shape, template) = (template(path, &[]), template(path, &names));
        if !is_complete && self.templates.contains_key(&shape) {
            return 0;
        }
        if let Some(replaced) = self.templates.insert(shape, template.clone()) {
            self.paths.remove(&replaced);
        }
        let security = self.security(&resource.security, token_path);
        let mut item = json!({});
        for (method, operation) in resource.operations().filter(|(method, _)| *method != Method::Options) {
            let mut described = json!({
                "operationId": self.unique(&format!("{} {template}", method.key())),
                "tags": [version],
                "deprecated": resource.is_deprecated,
                "security": security,
                "parameters": parameters(operation, &names),
                "responses": responses(operation, resource),
            });
            let takes_body = operation.reads(Input::Body) || matches!(operation.action, Action::Forward(_));
            if takes_body && !method.is_safe() {
                described["requestBody"] = request_body(operation, resource);
            }
            for key in ["summary", "description"] {
                if let Some(text) =
                    source.get(method.key()).and_then(|own| own.prose(key)).or(source.prose(key))
                {
                    described[key] = text.into();
                }
            }
            item[method.key()] = described;
        }
        let bytes = item.to_string().len();
        self.paths.insert(template, item);
        bytes
    }

    pub fn finish(self, title: &str, root: &Source<'_>, versions: &[(&str, &Source<'_>)]) -> String {
        let names: Vec<_> = versions.iter().map(|(name, _)| *name).collect();
        let tag = |(name, source): &(&str, &Source<'_>)| {
            let description = source.prose("description").or(source.prose("title")).unwrap_or_default();
            json!({"name": name, "description": description})
        };
        let description = root.prose("description").unwrap_or_default();
        let error = json!({
            "type": "object",
            "properties": {"code": {"type": "string"}, "message": {"type": "string"}},
        });
        let mut document = json!({
            "openapi": "3.1.0",
            "info": {"title": title, "version": names.join(", "), "description": description},
            "servers": [{"url": "/"}],
            "tags": versions.iter().map(tag).collect::<Value>(),
            "components": {"schemas": {"Error": error}, "securitySchemes": self.schemes},
        });
        document["paths"] = self.paths.into();
        document.to_string()
    }

    fn security(&mut self, security: &Security, token_path: Option<&str>) -> Value {
        let (kind, scheme) = match security {
            Security::Open => return json!([]),
            Security::Basic => ("basic", json!({"type": "http", "scheme": "basic"})),
            Security::Bearer => ("bearer", json!({"type": "http", "scheme": "bearer"})),
            Security::ApiKey { header } => {
                ("api_key", json!({"type": "apiKey", "in": "header", "name": header}))
            }
            Security::OAuth2 => {
                let flow = json!({"tokenUrl": token_path, "refreshUrl": token_path, "scopes": {}});
                ("oauth2", json!({"type": "oauth2", "flows": {"password": flow, "clientCredentials": flow}}))
            }
            Security::Oidc { .. } => {
                let scheme = json!({
                    "type": "apiKey",
                    "in": "header",
                    "name": "cookie",
                    "description": "The cookies that the OpenID Connect login sets.",
                    "x-login": token_path,
                });
                ("oidc", scheme)
            }
        };
        let key = scheme.to_string();
        let name = self.scheme_names.get(&key).cloned().unwrap_or_else(|| self.unique(kind));
        self.scheme_names.insert(key, name.clone());
        self.schemes.insert(name.clone(), scheme);
        json!([{name: []}])
    }

    /// An identifier made of the words of `text`. Repeats are numbered after two underscores.
    fn unique(&mut self, text: &str) -> String {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let name = words.collect::<Vec<_>>().join("_");
        match self.name_counts.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1) {
            1 => name,
            count => format!("{name}__{count}"),
        }
    }
}

fn template(path: &Pattern, names: &[String]) -> String {
    let mut names = names.iter();
    let parts = path.segments.iter().map(|segment| match segment {
        Segment::Literal(text) => text.clone(),
        Segment::Any | Segment::Rest => format!("{{{}}}", names.next().map_or("", String::as_str)),
    });
    format!("/{}", parts.collect::<Vec<_>>().join("/"))
}

/// How expressions use a member of an input.
#[derive(Default)]
struct Usage {
    is_required: bool,
    /// The type that it is converted to.
    kind: Option<&'static str>,
}

fn usages(operation: &Operation, input: Input) -> BTreeMap<&str, Usage> {
    let mut usages = BTreeMap::<&str, Usage>::new();
    for expr in operation.result.exprs().chain(operation.action.exprs()) {
        expr.walk(&mut |expr| {
            let (read, kind) = match expr.node() {
                Node::Apply(Function::Integer, operands) => (&operands[0], Some("integer")),
                Node::Apply(Function::Float, operands) => (&operands[0], Some("number")),
                Node::Apply(Function::Boolean, operands) => (&operands[0], Some("boolean")),
                _ => (expr, None),
            };
            let (keys, is_required) = keys_read(read, input).unwrap_or_default();
            for key in keys {
                let usage = usages.entry(key).or_default();
                usage.is_required |= is_required;
                usage.kind = usage.kind.or(kind);
            }
        });
    }
    usages
}

/// The keys that an expression takes from an input, and whether it fails without them.
fn keys_read(expr: &Expr, input: Input) -> Option<(Vec<&str>, bool)> {
    let Node::Apply(function, operands) = expr.node() else { return Some((vec![expr.key_of(input)?], true)) };
    let keys = operands.get(1).filter(|_| operands[0].is_input(input))?.value()?;
    match function {
        Function::Get => Some((vec![keys.as_str()?], operands.len() == 2)),
        Function::With => Some((keys.as_list()?.iter().filter_map(|key| key.as_str()).collect(), false)),
        _ => None,
    }
}

fn parameters(operation: &Operation, path_names: &[String]) -> Vec<Value> {
    let parameter = |place: &str, name: &str, required: bool, kind: Option<&str>| {
        let schema = json!({"type": kind.unwrap_or("string")});
        json!({"name": name, "in": place, "required": required, "schema": schema})
    };
    let bound = usages(operation, Input::Bindings);
    let in_path =
        |name: &String| parameter("path", name, true, bound.get(&**name).and_then(|usage| usage.kind));
    let mut parameters: Vec<_> = path_names.iter().map(in_path).collect();
    for (place, input) in [("query", Input::QueryParams), ("header", Input::Headers)] {
        for (name, usage) in usages(operation, input) {
            parameters.push(parameter(place, name, usage.is_required, usage.kind));
        }
    }
    parameters
}

fn request_body(operation: &Operation, resource: &Resource) -> Value {
    let members = usages(operation, Input::Body);
    let required: Vec<_> =
        members.iter().filter(|(_, usage)| usage.is_required).map(|(name, _)| name).collect();
    let mut schema =
        if members.is_empty() { json!({}) } else { json!({"type": "object", "required": required}) };
    for (name, usage) in &members {
        schema["properties"][*name] = usage.kind.map_or(json!({}), |kind| json!({"type": kind}));
    }
    // openapi-python-client writes broken code for a required body that is either JSON or a form.
    let has_json = resource.accepts.contains(&Media::Json);
    let accepts = resource.accepts.iter().copied().filter(|media| *media != Media::Form || !has_json);
    json!({"required": !required.is_empty(), "content": content(accepts, &schema)})
}

fn responses(operation: &Operation, resource: &Resource) -> Value {
    let provides =
        |media: &Media| media.serializer().is_some_and(|format| resource.provides.contains(&format));
    let error =
        if operation.has_error_body() { json!({}) } else { json!({"$ref": "#/components/schemas/Error"}) };
    let mut responses =
        json!({"default": {"description": "An error", "content": content([Media::Json], &error)}});
    let body = operation
        .result
        .body
        .as_ref()
        .filter(|body| body.value().is_none_or(|body| body.as_str() != Some("")));
    let written = operation.result.status.as_ref().and_then(|status| status::from_value(status.value()?));
    let status = written.unwrap_or(if body.is_some() { operation.success.0 } else { operation.success.1 });
    let success = &mut responses[status.to_string()];
    success["description"] = "The result".into();
    if body.is_some() && status != 204 {
        success["content"] = content(Media::ALL.into_iter().filter(provides), &json!({}));
    }
    responses
}

fn content(formats: impl IntoIterator<Item = Media>, schema: &Value) -> Value {
    formats.into_iter().map(|media| (media.name(), json!({"schema": schema}))).collect()
}
