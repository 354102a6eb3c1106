//! A client of the admin endpoint that holds every answer against the node's own OpenAPI document.

use crate::{Node, http};
use serde_json::{Value, json};
use std::net::SocketAddr;

#[derive(Clone)]
pub struct Endpoint {
    pub address: SocketAddr,
    pub token: String,
    pub document: Value,
}

impl Endpoint {
    pub fn of(node: &Node) -> Self {
        let address = node.admin().expect("the admin address");
        let answer = http::get(address, "/openapi.json").expect("the document");
        assert_eq!(answer.status, 200, "{}", answer.body);
        Self { address, token: node.operator_token(), document: serde_json::from_str(&answer.body).unwrap() }
    }

    /// The same endpoint with a new token.
    pub fn with_token(&self, wanted: Value) -> Self {
        Self {
            token: self.done("POST /tokens", wanted)["token"].as_str().unwrap().to_owned(),
            ..self.clone()
        }
    }

    /// Every operation with its request, such as `GET /tokens/{name}`.
    pub fn operations(&self) -> impl Iterator<Item = (String, &Value)> {
        self.document["paths"].as_object().unwrap().iter().flat_map(|(path, methods)| {
            let methods = methods.as_object().unwrap().iter();
            methods.map(move |(method, operation)| (format!("{} {path}", method.to_uppercase()), operation))
        })
    }

    /// `request`: method and path. A body that is a text is sent as it is.
    pub fn ask(&self, request: &str, body: Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let text = match &body {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            body => body.to_string(),
        };
        let answer = http::request_as(self.address, &self.token, method, path, &text).expect(request);
        let value = serde_json::from_str(&answer.body).unwrap_or_else(|_| panic!("{request}: {answer:?}"));
        let assert_fits = |described: &Value, value| {
            let schema = &described["content"]["application/json"]["schema"];
            assert_eq!(self.check(schema, value), Ok(()), "{request} differs from /openapi.json");
        };
        if answer.status == 200 {
            let (_, operation) = self.operations().find(|(known, _)| matches(known, request)).expect(request);
            assert_fits(&operation["responses"]["200"], &value);
            if body.is_object() || body.is_array() {
                assert_fits(&operation["requestBody"], &body);
            }
        } else {
            assert_fits(&self.document["components"]["responses"]["Error"], &value);
        }
        (answer.status, value)
    }

    pub fn done(&self, request: &str, body: Value) -> Value {
        let (status, answer) = self.ask(request, body);
        assert_eq!(status, 200, "{request}: {answer}");
        answer
    }

    pub fn get(&self, path: &str) -> Value {
        self.done(&format!("GET {path}"), json!(null))
    }

    /// Stricter than JSON Schema: keys that the schema does not name are mistakes.
    fn check(&self, schema: &Value, value: &Value) -> Result<(), String> {
        let list = |key| schema.get(key).and_then(Value::as_array);
        if let Some(name) = schema["$ref"].as_str() {
            return self.check(self.document.pointer(&name[1..]).expect(name), value);
        }
        if let Some(choices) = list("anyOf") {
            let errors: Option<Vec<_>> = choices.iter().map(|one| self.check(one, value).err()).collect();
            return errors.map_or(Ok(()), |errors| Err(errors.join(", and ")));
        }
        // A type that allows null is a list of two.
        let kind = match list("type") {
            Some(kinds) => kinds.iter().find(|kind| (*kind == "null") == value.is_null()),
            None => schema.get("type"),
        };
        let fits = match (kind.and_then(Value::as_str), value) {
            (Some("array"), Value::Array(items)) => {
                return items.iter().try_for_each(|item| self.check(&schema["items"], item));
            }
            (Some("object"), Value::Object(fields)) => {
                for (key, field) in fields.iter().filter(|_| schema["additionalProperties"] != true) {
                    self.check(&schema["properties"][key], field)
                        .map_err(|error| format!("{key}: {error}"))?;
                }
                list("required").into_iter().flatten().all(|key| fields.contains_key(key.as_str().unwrap()))
            }
            (Some("string"), Value::String(_)) => {
                list("enum").is_none_or(|all| all.contains(value))
                    && schema.get("const").is_none_or(|one| one == value)
            }
            (Some("integer"), Value::Number(number)) => !number.is_f64(),
            (Some("number"), Value::Number(_))
            | (Some("boolean"), Value::Bool(_))
            | (Some("null"), Value::Null) => true,
            _ => schema.as_object().is_some_and(|keys| keys.keys().all(|key| key == "description")),
        };
        if fits { Ok(()) } else { Err(format!("{value} is described as {schema}")) }
    }
}

fn matches(template: &str, request: &str) -> bool {
    let (template, request) = (template.split('/'), request.split('?').next().unwrap().split('/'));
    template.clone().count() == request.clone().count()
        && template.zip(request).all(|(known, given)| known == given || known.starts_with('{'))
}

/// One text of each entry of a list.
pub fn column<'a>(list: &'a Value, key: &str) -> Vec<&'a str> {
    list.as_array().expect("a list").iter().map(|entry| entry[key].as_str().expect(key)).collect()
}

/// Runs a command: its output, or its error message.
pub fn run(node: &Node, arguments: &[&str]) -> Result<String, String> {
    let output = node.command(arguments).output().expect("the binary runs");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// The parameters that an operation requires, and `realm` if it takes that.
pub fn least_query(operation: &Value) -> String {
    let parameters = operation["parameters"].as_array().unwrap().iter();
    let wanted =
        parameters.filter(|one| one["in"] == "query" && (one["required"] == true || one["name"] == "realm"));
    wanted.map(|one| format!("{}=realm1&", one["name"].as_str().unwrap())).collect()
}
