//! Arbitrary bytes as a specification, and as the lines pattern, expression, path and body of a request.
#![no_main]

use apispec::{Input, Media, Method, Spec, Table, Values, normalize, parse_form};
use codec::wamp::{OwnedValue, Serializer};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(spec) = Spec::parse(bytes) {
        assert!(Media::Json.decode(spec.openapi().as_bytes()).is_ok());
    }
    let text = String::from_utf8_lossy(bytes);
    let mut lines = text.splitn(4, '\n');
    request(std::array::from_fn(|_| lines.next().unwrap_or_default()));
});

fn request([pattern, expression, path, body]: [&str; 4]) -> Option<()> {
    let path = normalize(path)?;
    assert_eq!(normalize(&path).as_ref(), Some(&path));
    let quoted = |text: &str| String::from_utf8(OwnedValue::from(text).to_bytes(Serializer::Json)).unwrap();
    let spec = SPEC.replace("PATTERN", &quoted(pattern)).replace("EXPRESSION", &quoted(expression));
    let table = Table::new(Spec::parse(spec.as_bytes()).map(Into::into));
    let route = table.find("", &path)?;
    let mut values = Values::default();
    values.set(Input::Bindings, route.bindings("", &path));
    values.set(
        Input::Body,
        Media::Json.decode(body.as_bytes()).unwrap_or_else(|_| parse_form(body.as_bytes())),
    );
    let reply = route.operation(Method::Get)?.on_result(&values).ok()?;
    assert!(reply.headers.iter().all(|(_, value)| !value.contains(['\r', '\n', '\0'])));
    Some(())
}

const SPEC: &str = r#"{"id": "a", "realm_uri": "a", "variables": {"v": EXPRESSION}, "versions": {"1": {
    "base_path": "/", "paths": {PATTERN: {"headers": {"a": "{{variables.v}}"}, "get": {}}}}}}"#;
