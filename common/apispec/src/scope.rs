//! Compiles values with the variables, defaults and status codes of the levels above them.
//!
//! A variable is compiled where it is used, so it sees the overrides of that level.

use super::budget::Budget;
use super::context::Input;
use super::error::SpecError;
use super::expr::{Expr, Node};
use super::field::Field;
use super::function::merge;
use super::source::{Source, hint, similar};
use super::status::{self, STATUSES};
use super::syntax::{self, DEPTH_MAX, Syntax};
use codec::wamp::OwnedValue;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) const LEVEL_KEYS: &[&str] = &["variables", "defaults", "status_codes"];
pub(super) const PATH_SETTINGS: &[&str] =
    &["security", "schemes", "accepts", "provides", "headers", "allow_encoded_slashes"];
pub(super) const BODY_SETTINGS: &[&str] = &["body_max_bytes", "body_read_bytes", "body_read_seconds"];
pub(super) const ACTION_SETTINGS: &[&str] = &["timeout", "connect_timeout", "retries", "retry_timeout"];

#[derive(Clone)]
pub(super) struct Scope<'a> {
    /// Specification, version, path and operation, as far as entered.
    levels: Vec<Source<'a>>,
    pub status_codes: Expr,
    /// The names that host and path bind.
    pub bindings: Vec<String>,
    /// A static action, which is its own result.
    pub result: Option<Source<'a>>,
    pub budget: &'a Budget,
}

impl<'a> Scope<'a> {
    pub fn new(budget: &'a Budget) -> Self {
        let status_codes = Expr::constant(OwnedValue::dict(STATUSES.iter().copied()));
        Self { levels: Vec::new(), status_codes, bindings: Vec::new(), result: None, budget }
    }

    pub fn enter(&self, level: &Source<'a>) -> Result<Self, SpecError> {
        let mut scope = self.clone();
        scope.levels.push(level.clone());
        if let Some(variables) = level.get("variables").filter(|variables| !variables.value.is_object()) {
            return Err(variables.error("must be an object"));
        }
        if let Some(defaults) = level.get("defaults") {
            // Defaults may hold keys of the author's own, so only near misses are mistakes.
            let known = [PATH_SETTINGS, BODY_SETTINGS, ACTION_SETTINGS].concat();
            for (key, value) in defaults.entries()? {
                if similar(key, &known).is_some_and(|name| name != key) {
                    return Err(value.error(format!("unknown key, {}", hint(key, &known))));
                }
            }
        }
        if let Some(codes) = level.get("status_codes") {
            scope.status_codes = scope.merge_status_codes(&codes)?;
        }
        Ok(scope)
    }

    fn merge_status_codes(&self, source: &Source<'a>) -> Result<Expr, SpecError> {
        let mut codes = Vec::new();
        for (uri, code) in self.field(source)?.fixed("an object", OwnedValue::as_dict)? {
            let code = status::from_value(code)
                .ok_or_else(|| source.error(format!("{uri} must have {}", status::EXPECTED)))?;
            codes
                .extend(status::own_name(uri).into_iter().chain([uri.clone()]).map(|uri| (uri, code.into())));
        }
        let merged =
            merge(self.status_codes.value().and_then(OwnedValue::as_dict).unwrap_or_default(), &codes);
        self.spend(source, super::budget::weight(&merged))?;
        Ok(Expr::constant(merged))
    }

    /// The nearest value of a key, written at a level or in its defaults.
    pub fn setting(&self, key: &str) -> Result<Option<Field>, SpecError> {
        let of_level = |level: &Source<'a>| level.get(key).or_else(|| level.get("defaults")?.get(key));
        let source = self.levels.iter().rev().find_map(of_level);
        source.map(|source| self.field(&source)).transpose()
    }

    /// A key of an action, or else the nearest setting.
    pub fn setting_of(&self, action: &Field, key: &str) -> Result<Option<Field>, SpecError> {
        action.get(key).map_or_else(|| self.setting(key), |field| Ok(Some(field)))
    }

    pub fn flag(&self, key: &str, default: bool) -> Result<bool, SpecError> {
        self.setting(key)?.map_or(Ok(default), Field::flag)
    }

    pub fn field(&self, source: &Source<'a>) -> Result<Field, SpecError> {
        Ok(Field { expr: self.compile(source, 0)?, pointer: source.pointer.clone() })
    }

    pub fn spend(&self, at: &Source<'_>, bytes: usize) -> Result<(), SpecError> {
        self.budget.spend(bytes).map_err(|error| at.error(error.message))
    }

    fn compile(&self, at: &Source<'a>, depth: usize) -> Result<Expr, SpecError> {
        self.step(at, depth)?;
        self.spend(at, at.pointer.len() + at.value.as_str().map_or(0, str::len))?;
        match at.value {
            Value::Null => Ok(Expr::constant(OwnedValue::Null)),
            Value::Bool(value) => Ok(Expr::constant(*value)),
            Value::Number(number) => Ok(match (number.as_u64(), number.as_i64()) {
                (Some(number), _) => Expr::constant(number),
                (_, Some(number)) => Expr::constant(number),
                _ => Expr::constant(number.as_f64().unwrap_or_default()),
            }),
            Value::String(text) => {
                self.lower(&syntax::parse(text).map_err(|cause| mistake(at, &cause))?, at, depth)
            }
            Value::Array(items) => {
                let items = items
                    .iter()
                    .enumerate()
                    .map(|(index, item)| self.compile(&at.child(&index.to_string(), item), depth + 1));
                self.fold(Node::List(items.collect::<Result<_, _>>()?), at)
            }
            Value::Object(_) => self.dict(at.entries()?, at, depth),
        }
    }

    fn dict(
        &self,
        entries: impl Iterator<Item = (&'a str, Source<'a>)>,
        at: &Source<'a>,
        depth: usize,
    ) -> Result<Expr, SpecError> {
        let entries = entries.map(|(key, value)| Ok((key.to_owned(), self.compile(&value, depth + 1)?)));
        let (keys, values) = entries.collect::<Result<_, SpecError>>()?;
        self.fold(Node::Dict(keys, values), at)
    }

    fn lower(&self, syntax: &Syntax<'_>, at: &Source<'a>, depth: usize) -> Result<Expr, SpecError> {
        self.step(at, depth)?;
        let all = |items: &[Syntax<'_>]| -> Result<Vec<_>, _> {
            items.iter().map(|item| self.lower(item, at, depth + 1)).collect()
        };
        match syntax {
            Syntax::Literal(text) => Ok(Expr::constant(*text)),
            Syntax::Path(path) => self.resolve(path, at, depth),
            Syntax::List(items) => self.fold(Node::List(all(items)?), at),
            Syntax::Text(parts) => self.fold(Node::Text(all(parts)?), at),
            Syntax::Apply(function, operands) => self.fold(Node::Apply(*function, all(operands)?), at),
        }
    }

    fn resolve(&self, path: &str, at: &Source<'a>, depth: usize) -> Result<Expr, SpecError> {
        let keys: Vec<&str> = path.split('.').collect();
        let depth = depth + keys.len();
        self.step(at, depth)?;
        let (root, rest) = match (&keys[..], &self.result) {
            (["status_codes"], _) => return Ok(self.status_codes.clone()),
            (["status_codes", uri @ ..], _) => {
                return self.member(self.status_codes.clone(), &uri.join("."), at);
            }
            ([table @ ("variables" | "defaults")], _) => {
                let mut merged = BTreeMap::new();
                for level in self.levels.iter().filter_map(|level| level.get(table)) {
                    merged.extend(level.entries()?);
                }
                return self.dict(merged.into_iter(), at, depth);
            }
            ([table @ ("variables" | "defaults"), name, rest @ ..], _) => {
                let source = self.levels.iter().rev().find_map(|level| level.get(table)?.get(name));
                let mut source =
                    source.ok_or_else(|| mistake(at, &format!("{table}.{name} is not defined")))?;
                // Compiles only the member that is named, so that it may refer to its siblings.
                let mut rest = rest;
                while let Some(inner) = rest.first().and_then(|key| source.get(key)) {
                    (source, rest) = (inner, &rest[1..]);
                }
                (self.compile(&source, depth)?, rest)
            }
            (["action", "result"], Some(action)) if action.value.is_object() => {
                return self.dict(action.entries()?.filter(|(key, _)| *key != "type"), at, depth);
            }
            (["action", "result", rest @ ..], Some(action)) => (self.compile(action, depth)?, rest),
            (["action", "error", "status_code"], _) => {
                return self.lower(&syntax::parse(ERROR_STATUS).map_err(|cause| at.error(cause))?, at, depth);
            }
            (["request"], _) => {
                let entry = |input: Input| {
                    Some((input.name().strip_prefix("request.")?.to_owned(), Expr::input(input)))
                };
                let (keys, values) = Input::ALL.into_iter().filter_map(entry).unzip();
                self.spend(at, Input::ALL.len() * size_of::<Node>())?;
                return Ok(Expr::new(Node::Dict(keys, values)));
            }
            (["security", rest @ ..], _) => (Expr::input(Input::Security), rest),
            _ => {
                let (name, rest) = keys.split_at(keys.len().min(2));
                let name = name.join(".");
                let input = Input::from_name(&name).ok_or_else(|| {
                    let hint = hint(&name, &[Input::NAMES, LEVEL_KEYS].concat());
                    mistake(at, &format!("unknown name {name}, {hint}"))
                })?;
                (Expr::input(input), rest)
            }
        };
        rest.iter().try_fold(root, |of, key| self.member(of, key, at))
    }

    fn member(&self, of: Expr, key: &str, at: &Source<'a>) -> Result<Expr, SpecError> {
        self.spend(at, size_of::<Node>())?;
        let key = match (of.node(), key) {
            (_, "") => return Err(mistake(at, "a key is empty")),
            (Node::Dict(keys, values), _) => {
                let value = keys.iter().position(|other| other == key).map(|index| values[index].clone());
                return value.ok_or_else(|| mistake(at, &format!("the key {key} is missing")));
            }
            (Node::Input(Input::Bindings), _) if !self.bindings.iter().any(|name| name == key) => {
                return Err(mistake(at, &format!("neither host nor path binds :{key}")));
            }
            (Node::Input(Input::Headers), _) => key.to_ascii_lowercase(),
            // The names in Bondy before 1.0.
            (Node::Input(Input::Result | Input::Error), "arguments") => "args".to_owned(),
            (Node::Input(Input::Result | Input::Error), "arguments_kw") => "kwargs".to_owned(),
            _ => key.to_owned(),
        };
        self.fold(Node::Member(of, key), at)
    }

    fn fold(&self, node: Node, at: &Source<'a>) -> Result<Expr, SpecError> {
        Expr::fold(node, self.budget).map_err(|error| mistake(at, &error.message))
    }

    fn step(&self, at: &Source<'a>, depth: usize) -> Result<(), SpecError> {
        if depth > DEPTH_MAX {
            return Err(mistake(at, &syntax::too_deep()));
        }
        self.spend(at, size_of::<Node>())
    }
}

/// An error that quotes the expression.
fn mistake(at: &Source<'_>, cause: &str) -> SpecError {
    match at.value.as_str().filter(|text| text.contains("{{")) {
        Some(expression) => at.error(format!("in {expression:.160}: {cause}")),
        None => at.error(cause),
    }
}

/// The value of `action.error.status_code`: the upstream's, or else that of the error's URI.
const ERROR_STATUS: &str = "{{action.error |> get(status_code, \
    {{status_codes |> get({{action.error |> get(error_uri, '')}}, 500) |> integer}})}}";
