//! The functions and the bounds of expressions.

use crate::{context, parse, plain, post, with_paths};
use apispec::{EvalError, Input};
use serde_json::{Value, json};

fn answering(body: impl Into<Value>, variables: Value) -> Value {
    let action = json!({"type": "static", "body": [body.into()]});
    with_paths(json!({"/a": {"variables": variables, "post": {"action": action}}}))
}

fn eval(spec: &Value, body: Value) -> Result<Value, EvalError> {
    Ok(plain(&post(spec).on_result(&context(&[(Input::Body, body)]))?.body.unwrap())[0].take())
}

/// Value, pipe and result. `!` is an error.
const FUNCTIONS: &str = r#"
    "-12"                  ; integer                   ; -12
    13.99                  ; integer                   ; 13
    "18446744073709551615" ; integer                   ; 18446744073709551615
    1e30                   ; integer                   ; !
    "x"                    ; integer                   ; !
    3                      ; float                     ; 3.0
    "2.5"                  ; float                     ; 2.5
    "NaN"                  ; float                     ; !
    "true"                 ; boolean                   ; true
    0                      ; boolean                   ; false
    "maybe"                ; boolean                   ; !
    7                      ; string                    ; "7"
    [1, null]              ; string                    ; "[1,null]"
    "é"                    ; base64:encode             ; "w6k="
    "w6k="                 ; base64:decode             ; "é"
    "/w=="                 ; base64:decode |> base64:encode ; "/w=="
    "*"                    ; base64:decode             ; !
    "a b/é"                ; url:encode                ; "a%20b%2F%C3%A9"
    -9223372036854775808   ; abs                       ; 9223372036854775808
    -1.5                   ; abs                       ; 1.5
    [2, -1, 0.5]           ; min                       ; -1
    [2, -1, 2.5]           ; max                       ; 2.5
    ["b", "a"]             ; min                       ; "a"
    [1, "a"]               ; max                       ; !
    []                     ; min                       ; !
    [1, 2, 3]              ; head                      ; 1
    []                     ; head |> with([a])         ; ""
    [1, 2, 3]              ; tail                      ; [2, 3]
    []                     ; tail                      ; []
    [1, 2, 3]              ; tail|>last                ; 3
    []                     ; last                      ; ""
    [4, 5]                 ; nth(2)                    ; 5
    [4, 5]                 ; nth(0)                    ; !
    [4, 5]                 ; nth(3)                    ; !
    [4, 5]                 ; length                    ; 2
    {"a": 1}               ; length                    ; !
    {"a": 1}               ; size                      ; 1
    {"a.b": 1}             ; get(a.b)                  ; 1
    {"a": 1}               ; get(b)                    ; !
    {"a": 1}               ; get(b, 2)                 ; "2"
    {"a": 1}               ; get('b', 'x, |> }}' )     ; "x, |> }}"
    null                   ; get(b, c)                 ; "c"
    {"a": 1}               ; put(a, {{variables.m |> size}}) ; {"a": 2}
    {"a": 1}               ; merge({{variables.m}})    ; {"a": 8, "b": 9}
    {"a": 1}               ; merge(_, {{variables.m}}) ; {"a": 8, "b": 9}
    {"a": 1}               ; merge({{variables.m}}, _) ; {"a": 1, "b": 9}
    [1]                    ; merge({{variables.m}})    ; !
    {"a": 1, "_b": 2}      ; with([_b,c])              ; {"_b": 2}
    {"a": 1, "8": 2}       ; without([{{variables.m.a}}, c]) ; {"a": 1}
"#;

#[test]
fn each_function_gives_the_same_at_load_and_for_a_request() {
    for row in FUNCTIONS.trim().lines() {
        let cells: Vec<_> = row.split(';').map(str::trim).collect();
        let value: Value = cells[0].parse().unwrap();
        let variables = json!({"x": value, "m": {"a": 8, "b": 9}});
        let [early, late] = ["variables.x", "request.body"]
            .map(|name| answering(format!("{{{{{name} |> {}}}}}", cells[1]), variables.clone()));
        if cells[2] == "!" {
            assert!(parse(&early).is_err(), "{row}");
            assert_eq!(eval(&late, value).unwrap_err().status, 400, "{row}");
        } else {
            let expected = Ok(cells[2].parse().unwrap());
            assert_eq!(eval(&early, Value::Null), expected, "{row}");
            assert_eq!(eval(&late, value), expected, "{row}");
        }
    }
}

#[test]
fn a_lone_tag_keeps_its_type_and_other_strings_are_text() {
    for (source, expected) in [
        ("{{ request.body.n }}", json!(3)),
        ("\"{{request.body.n}}\"", json!("3")),
        ("\"{{request.body.n}} of {{variables.a.c}}\"", json!("3 of 4")),
        ("No. {{request.body.n}}", json!("No. 3")),
        ("{{'{{'}}x}}", json!("{{x}}")),
        ("{{status_codes.wamp.error.timeout}}", json!(504)),
    ] {
        let spec = answering(source, json!({"a": {"b": 4, "c": "{{variables.a.b}}"}}));
        assert_eq!(eval(&spec, json!({"n": 3})), Ok(expected), "{source}");
    }
}

#[test]
fn a_request_cannot_read_variables() {
    let spec = |source: &str| answering(source, json!({"key": "hunter2"}));
    assert_eq!(eval(&spec("{{request.body}}"), json!("{{variables.key}}")), Ok(json!("{{variables.key}}")));
    let error = eval(&spec("{{request.body |> get({{variables.key}})}}"), json!({})).unwrap_err();
    assert_eq!(error.message, "get of request.body needs an object that has this key");
    assert!(!parse(&spec("{{variables.key}}")).unwrap().openapi().contains("hunter2"));
}

#[test]
fn variables_cannot_blow_up() {
    for leaf in ["x".repeat(1_000), "{{request.body}}".to_owned() + &" ".repeat(1_000)] {
        let level = |n: usize| (format!("v{n}"), json!(vec![format!("{{{{variables.v{}}}}}", n + 1); 10]));
        let variables = (0..12).map(level).chain([("v12".to_owned(), leaf.into())]).collect();
        let error = parse(&answering("{{variables.v0}}", variables)).unwrap_err();
        assert!(error.message.contains("more than 64 MiB"), "{error}");
    }
}

#[test]
fn nesting_is_bounded() {
    for source in [
        "{{variables.circle}}".to_owned(),
        "{{variables}}".to_owned(),
        ["{{request.body", &"|>tail".repeat(50_000), "}}"].concat(),
        ["{{request.body", &".a".repeat(50_000), "}}"].concat(),
        ["{{request.body |> with(", &"[".repeat(50_000)].concat(),
        "{{request.body |> get(".repeat(20_000),
    ] {
        let error = parse(&answering(source, json!({"circle": ["{{variables.circle}}"]}))).unwrap_err();
        assert!(error.message.contains("nested deeper"), "{error}");
    }
}

#[test]
fn a_request_cannot_be_multiplied_without_bound() {
    let spec = answering(vec!["{{request.body}}"; 1_000], json!({}));
    assert_eq!(eval(&spec, "x".repeat(1 << 20).into()).unwrap_err().status, 413);
}
