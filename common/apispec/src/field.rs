//! A compiled value with its place, read as the type that its key asks for.

use super::context::Input;
use super::error::SpecError;
use super::expr::{Expr, Node};
use super::headers;
use super::source::{allow_key, below};
use codec::wamp::OwnedValue;
use std::time::Duration;

pub(super) struct Field {
    pub expr: Expr,
    pub pointer: String,
}

impl Field {
    pub fn error(&self, message: impl AsRef<str>) -> SpecError {
        SpecError::new(&self.pointer, message)
    }

    pub fn keys(&self) -> Result<Vec<&str>, SpecError> {
        match self.expr.node() {
            Node::Dict(keys, _) => Ok(keys.iter().map(String::as_str).collect()),
            Node::Constant(OwnedValue::Dict(entries)) => Ok(entries.iter().map(|(key, _)| &**key).collect()),
            _ => Err(self.error("must be an object")),
        }
    }

    pub fn allow_keys(&self, known: &[&[&str]]) -> Result<(), SpecError> {
        self.keys()?.into_iter().try_for_each(|key| allow_key(&self.pointer, key, known))
    }

    pub fn get(&self, key: &str) -> Option<Self> {
        let expr = match self.expr.node() {
            Node::Dict(keys, values) => values[keys.iter().position(|other| other == key)?].clone(),
            _ => Expr::constant(self.expr.value()?.get(key)?.clone()),
        };
        Some(Self { expr, pointer: below(&self.pointer, key) })
    }

    pub fn require(&self, key: &str) -> Result<Self, SpecError> {
        self.get(key).ok_or_else(|| self.error(format!("{key:?} is missing")))
    }

    /// Converts a value that must be known at load.
    pub fn fixed<'a, T>(
        &'a self,
        expected: &str,
        convert: impl FnOnce(&'a OwnedValue) -> Option<T>,
    ) -> Result<T, SpecError> {
        let value = self.expr.value().ok_or_else(|| self.error("must not depend on the request"))?;
        convert(value).ok_or_else(|| self.error(format!("must be {expected}")))
    }

    /// The expression, checked as far as its value is known at load.
    pub fn checked(
        self,
        expected: &str,
        is_valid: impl FnOnce(&OwnedValue) -> bool,
    ) -> Result<Expr, SpecError> {
        let is_valid = match self.expr.node() {
            Node::Constant(value) => is_valid(value),
            Node::List(_) => is_valid(&OwnedValue::List(Vec::new())),
            Node::Dict(keys, _) => is_valid(&OwnedValue::dict(keys.iter().map(|key| (key, "")))),
            _ => true,
        };
        if is_valid { Ok(self.expr) } else { Err(self.error(format!("must be {expected}"))) }
    }

    pub fn forbid(&self, inputs: &[Input]) -> Result<(), SpecError> {
        let read = Expr::inputs([&self.expr]);
        match inputs.iter().find(|input| read.contains(**input)) {
            Some(input) => Err(self.error(format!("{} does not exist here", input.name()))),
            None => Ok(()),
        }
    }

    pub fn headers(self) -> Result<Expr, SpecError> {
        self.checked(headers::EXPECTED, |value| headers::from_value(value).is_some())
    }

    pub fn text(self) -> Result<String, SpecError> {
        self.fixed("text", |value| value.as_str().map(str::to_owned))
    }

    pub fn flag(self) -> Result<bool, SpecError> {
        self.fixed("true or false", OwnedValue::as_bool)
    }

    pub fn number(self) -> Result<u32, SpecError> {
        self.fixed("a whole number from 0 to 4294967295", |value| value.as_whole()?.try_into().ok())
    }

    pub fn millis(self) -> Result<Duration, SpecError> {
        Ok(Duration::from_millis(self.number()?.into()))
    }

    /// A list of one or more names.
    pub fn names<T>(self, expected: &str, convert: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, SpecError> {
        self.fixed(&format!("a list of 1 to {NAMES_MAX} of: {expected}"), |value| {
            let names = value.as_list().filter(|names| (1..=NAMES_MAX).contains(&names.len()))?;
            names.iter().map(|name| convert(name.as_str()?)).collect()
        })
    }
}

const NAMES_MAX: usize = 64;
