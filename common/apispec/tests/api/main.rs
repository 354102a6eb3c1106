//! API specifications, without a node.

mod actions;
mod expressions;
mod mistakes;
mod routes;

use apispec::{Input, Method, Operation, Spec, SpecError, Values};
use codec::wamp::{OwnedValue, Serializer};
use serde_json::{Value, json};
use std::sync::Arc;

/// A specification with one version.
fn with_paths(paths: Value) -> Value {
    json!({"id": "a", "realm_uri": "realm1", "versions": {"1": {"base_path": "/", "paths": paths}}})
}

fn parse(spec: &Value) -> Result<Arc<Spec>, SpecError> {
    Spec::parse(spec.to_string().as_bytes()).map(Arc::new)
}

/// The POST of the first path.
fn post(spec: &Value) -> Arc<Operation> {
    parse(spec).unwrap().routes[0].operation(Method::Post).unwrap().clone()
}

fn owned(value: &Value) -> OwnedValue {
    OwnedValue::decode(Serializer::Json, value.to_string().as_bytes()).unwrap()
}

fn plain(value: &OwnedValue) -> Value {
    serde_json::from_slice(&value.to_bytes(Serializer::Json)).unwrap()
}

fn context(inputs: &[(Input, Value)]) -> Values {
    let mut values = Values::default();
    inputs.iter().for_each(|(input, value)| values.set(*input, owned(value)));
    values
}
