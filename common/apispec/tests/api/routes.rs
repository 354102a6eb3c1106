//! From a request's head to its route.

use crate::{parse, plain, with_paths};
use apispec::{Action, Method, Security, Table, negotiate, normalize, parse_form};
use codec::wamp::Serializer::{self, Cbor, Json, MsgPack};
use proptest::prelude::*;
use serde_json::{Value, json};

fn found(table: &Table, host: &str, path: &str) -> Value {
    let path = normalize(path).unwrap();
    table.find(host, &path).map(|route| json!([route.pattern, plain(&route.bindings(host, &path))])).into()
}

#[test]
fn paths_have_one_normal_form() {
    for (path, normal) in [
        ("/public/%2e%2E/admin", "/admin"),
        ("//a/./b//", "/a/b/"),
        ("/%61%2f%c3%a9", "/a%2F%C3%A9"),
        ("/%252e%252e/a\\b", "/%252e%252e/a%5Cb"),
        ("/.well-known/a/..", "/.well-known"),
    ] {
        assert_eq!(normalize(path).unwrap(), normal);
    }
    for path in ["", "a", "/..", "/a/../../b", "/%", "/%2g", "/%00", "/%0d%0a", "/%c0%ae"] {
        assert_eq!(normalize(path), None, "{path}");
    }
}

proptest! {
    #[test]
    fn the_normal_form_is_final(path in "/(/|\\.|%2e|%2F|%25|2e|a|é){0,12}") {
        if let Some(normal) = normalize(&path) {
            prop_assert_eq!(normalize(&normal), Some(normal.clone()));
            prop_assert!(!normal.split('/').any(|segment| segment == ".."));
        }
    }
}

#[test]
fn the_most_specific_path_wins() {
    let mut spec = with_paths(json!({
        "/a/new": {}, "/a/:id/[parts/[:part]]": {}, "a/[...]": {},
        "/f/:name": {"allow_encoded_slashes": true},
    }));
    spec["versions"]["1"]["base_path"] = "/[v1.0]".into();
    let table = Table::new(parse(&spec));
    for (path, expected) in [
        ("/v1.0/a/new/", json!(["/v1.0/a/new", {}])),
        ("/a/x%20y", json!(["/a/:id", {"id": "x y"}])),
        ("/a/new/parts/2", json!(["/a/:id/parts/:part", {"id": "new", "part": "2"}])),
        ("/a/b/c%20d", json!(["/a/[...]", {"rest": "b/c%20d"}])),
        ("/f/x%2fy", json!(["/f/:name", {"name": "x/y"}])),
        ("/a/x%2fy", Value::Null),
        ("/v2/a/new", Value::Null),
    ] {
        assert_eq!(found(&table, "h", path), expected, "{path}");
    }
}

#[test]
fn the_most_specific_host_wins() {
    let hosts = ["[www.]shop.test", ":tenant.shop.test", "[...].test", "_"];
    let table = Table::new(hosts.map(|host| {
        let mut spec = with_paths(json!({"/a": {}}));
        (spec["id"], spec["host"]) = (host.into(), host.into());
        parse(&spec).unwrap()
    }));
    for (host, index) in [
        ("Shop.Test.:80", 0),
        ("www.shop.test", 0),
        ("x.shop.test", 1),
        ("x.y.shop.test", 2),
        ("[::1]", 3),
        ("", 3),
    ] {
        assert_eq!(&*table.find(host, "/a").unwrap().spec, hosts[index], "{host}");
    }
    assert_eq!(found(&table, "Acme.shop.test:1", "/a")[1], json!({"tenant": "acme"}));
}

#[test]
fn clashes_are_found_and_settled_alike_everywhere() {
    let spec = |id: &str, realm: &str, path: &str| {
        let mut spec = with_paths(json!({path: {"security": {"type": "oauth2"}}}));
        (spec["id"], spec["realm_uri"]) = (id.into(), realm.into());
        parse(&spec).unwrap()
    };
    let (a, b) = (spec("a", "r", "/x/:id"), spec("b", "r", "/x/:name"));
    assert_eq!(b.clash(&a).unwrap().message, "/x/:id is already served by the specification \"a\"");
    assert_eq!(a.clash(&a), None);
    assert_eq!(spec("c", "r", "/y").clash(&a), None);
    assert!(spec("c", "other", "/y").clash(&a).unwrap().message.contains("/oauth/token"));
    let table = Table::new([b, a]);
    assert_eq!(&*table.find("", "/x/1").unwrap().spec, "a");
    assert_eq!(&*table.find("", "/docs/b/openapi.json").unwrap().spec, "b");
    assert!(parse(&with_paths(json!({"/:a": {}, "/:b": {}}))).is_err());
}

#[test]
fn security_adds_open_endpoints_to_active_versions() {
    let mut spec = with_paths(json!({}));
    spec["variables"] = json!({"login": {"type": "oidc", "provider": "corp"}});
    spec["defaults"] = json!({"security": "{{variables.login}}", "schemes": ["https"]});
    let table = Table::new(parse(&spec));
    for path in ["/oidc/login", "/oidc/corp/callback", "/oidc/logout"] {
        let route = table.find("", path).unwrap();
        assert!(route.security == Security::Open && route.allows_scheme(true) && !route.allows_scheme(false));
        assert!(matches!(route.operation(Method::Get).unwrap().action, Action::Endpoint(_)));
    }
    spec["openapi"] = false.into();
    assert_eq!(parse(&spec).unwrap().routes.len(), 3);
    spec["versions"]["1"]["is_active"] = false.into();
    assert!(parse(&spec).unwrap().routes.is_empty());
}

#[test]
fn a_thousand_full_paths_fit_the_bounds() {
    let operation = json!({
        "action": {"type": "wamp_call", "procedure": "a.b", "args": ["{{request.bindings.id}}"]},
        "response": {"on_error": {"status_code": "{{status_codes |> get({{action.error.error_uri}}, 500)}}"}},
    });
    let path = json!({"get": operation, "put": operation, "delete": operation});
    let spec = with_paths((0..1_000).map(|n| (format!("/p{n}/:id"), path.clone())).collect());
    let table = Table::new([parse(&spec).unwrap()]);
    assert_eq!(table.find("", "/p999/1").unwrap().allow, "GET, HEAD, PUT, DELETE, OPTIONS");
}

#[test]
fn formats_and_languages_follow_the_weights() {
    for (accept, format) in [
        ("text/html, */*;q=0.8", Some(Json)),
        ("*/*, application/cbor", Some(Cbor)),
        ("application/json;q=0, application/*", Some(MsgPack)),
        ("application/json; charset=utf-8; q=0.5, application/x-msgpack", Some(MsgPack)),
        ("text/html", None),
    ] {
        assert_eq!(negotiate(Some(accept), &Serializer::ALL), format, "{accept}");
    }
    let mut spec = with_paths(json!({"/a": {}}));
    spec["versions"]["1"]["languages"] = json!(["en", "pt-BR"]);
    let route = &parse(&spec).unwrap().routes[0];
    assert_eq!([route.language(Some("pt, en;q=0.3")), route.language(Some("fi"))], ["pt-BR", "en"]);
}

#[test]
fn forms_are_decoded() {
    assert_eq!(plain(&parse_form(b"a=1&&b=x+%2B%3D=%&c&a=2")), json!({"a": "2", "b": "x +==%", "c": true}));
}
