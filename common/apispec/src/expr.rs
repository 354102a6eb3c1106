//! Compiled expressions and their evaluation.

use super::budget::{Budget, weight};
use super::context::{Context, Input, Inputs, Values};
use super::error::EvalError;
use super::function::{Function, member, text};
use super::headers::{self, Headers};
use codec::wamp::OwnedValue;
use std::borrow::Cow;
use std::sync::Arc;

/// A value of a specification, computed as far as possible without a request. Clones share it.
#[derive(Clone, Debug)]
pub struct Expr(Arc<Node>);

#[derive(Debug)]
pub(super) enum Node {
    Constant(OwnedValue),
    Input(Input),
    Member(Expr, String),
    List(Vec<Expr>),
    Dict(Vec<String>, Vec<Expr>),
    Text(Vec<Expr>),
    Apply(Function, Vec<Expr>),
}

impl Expr {
    /// Evaluates an object of headers.
    pub fn headers(&self, context: &dyn Context) -> Result<Headers, EvalError> {
        self.eval_as(context, "headers", headers::EXPECTED, |value| headers::from_value(&value))
    }

    pub(super) fn new(node: Node) -> Self {
        Self(Arc::new(node))
    }

    pub(super) fn constant(value: impl Into<OwnedValue>) -> Self {
        Self::new(Node::Constant(value.into()))
    }

    pub(super) fn empty_dict() -> Self {
        Self::constant(OwnedValue::Dict(Vec::new()))
    }

    pub(super) fn input(input: Input) -> Self {
        Self::new(Node::Input(input))
    }

    pub(super) fn node(&self) -> &Node {
        &self.0
    }

    pub(super) fn value(&self) -> Option<&OwnedValue> {
        if let Node::Constant(value) = self.node() { Some(value) } else { None }
    }

    pub(super) fn is_input(&self, input: Input) -> bool {
        matches!(self.node(), Node::Input(other) if *other == input)
    }

    /// The key, if this is `input.key`.
    pub(super) fn key_of(&self, input: Input) -> Option<&str> {
        match self.node() {
            Node::Member(of, key) if of.is_input(input) => Some(key),
            _ => None,
        }
    }

    /// Makes an expression of a node with operands, computing it now if they are all known.
    pub(super) fn fold(node: Node, budget: &Budget) -> Result<Self, EvalError> {
        let expr = Self::new(node);
        if expr.operands().iter().any(|operand| operand.value().is_none()) {
            return Ok(expr);
        }
        Ok(Self::constant(budget.own(expr.run(&Values::default(), budget)?)?))
    }

    /// Calls `visit` for this expression and all inside it.
    pub(super) fn walk<'a>(&'a self, visit: &mut impl FnMut(&'a Self)) {
        visit(self);
        self.operands().iter().for_each(|operand| operand.walk(visit));
    }

    pub(super) fn inputs<'a>(exprs: impl IntoIterator<Item = &'a Self>) -> Inputs {
        let mut inputs = Inputs::default();
        for expr in exprs {
            expr.walk(&mut |inner| {
                if let Node::Input(input) = inner.node() {
                    inputs.insert(*input);
                }
            });
        }
        inputs
    }

    pub(super) fn eval<'a>(&'a self, context: &'a dyn Context) -> Result<Cow<'a, OwnedValue>, EvalError> {
        self.run(context, &Budget::new())
    }

    /// Evaluates and converts the field `name`.
    pub(super) fn eval_as<'a, T>(
        &'a self,
        context: &'a dyn Context,
        name: &str,
        expected: &str,
        convert: impl FnOnce(Cow<'a, OwnedValue>) -> Option<T>,
    ) -> Result<T, EvalError> {
        convert(self.eval(context)?).ok_or_else(|| self.failure(format!("{name} must be {expected}")))
    }

    fn run<'a>(
        &'a self,
        context: &'a dyn Context,
        budget: &Budget,
    ) -> Result<Cow<'a, OwnedValue>, EvalError> {
        let missing = || self.failure(format!("{} is missing", self.subject()));
        let owned = |expr: &Self| budget.own(expr.run(context, budget)?);
        Ok(match self.node() {
            Node::Constant(value) => Cow::Borrowed(value),
            Node::Input(input) => {
                let value = context.input(*input).ok_or_else(missing)?;
                if let Cow::Owned(made) = &value {
                    budget.spend(weight(made))?;
                }
                value
            }
            Node::Member(of, key) => {
                let value = of.run(context, budget)?;
                budget.spend(search_cost(&value))?;
                member(value, key).ok_or_else(missing)?
            }
            Node::List(items) => {
                Cow::Owned(OwnedValue::List(items.iter().map(owned).collect::<Result<_, _>>()?))
            }
            Node::Dict(keys, values) => {
                let mut entries = Vec::with_capacity(keys.len());
                for (key, value) in keys.iter().zip(values) {
                    budget.spend(key.len())?;
                    entries.push((key.clone(), owned(value)?));
                }
                Cow::Owned(entries.into())
            }
            Node::Text(parts) => {
                let mut joined = String::new();
                for part in parts {
                    let value = part.run(context, budget)?;
                    budget.spend(weight(&value))?;
                    joined.push_str(&text(&value));
                }
                Cow::Owned(joined.into())
            }
            Node::Apply(function, operands) => {
                let operand = |index: usize| -> Result<_, EvalError> {
                    let Some(operand) = operands.get(index) else { return Ok(None) };
                    let value = operand.run(context, budget)?;
                    let is_searched = index == 0 && function.is_shallow();
                    budget.spend(if is_searched { search_cost(&value) } else { weight(&value) })?;
                    Ok(Some(value))
                };
                function.apply(operand(0)?.ok_or_else(missing)?, operand(1)?, operand(2)?).ok_or_else(
                    || {
                        self.failure(format!(
                            "{} of {} needs {}",
                            function.name(),
                            self.subject(),
                            function.needs()
                        ))
                    },
                )?
            }
        })
    }

    fn operands(&self) -> &[Self] {
        match self.node() {
            Node::Constant(_) | Node::Input(_) => &[],
            Node::Member(of, _) => std::slice::from_ref(of),
            Node::List(all) | Node::Dict(_, all) | Node::Text(all) | Node::Apply(_, all) => all,
        }
    }

    /// The name of the value in errors. Constants may be secrets and are not shown.
    fn subject(&self) -> String {
        match (self.node(), self.operands()) {
            (Node::Input(input), _) => input.name().to_owned(),
            (Node::Member(of, key), _) if of.value().is_some() => format!("the key {key}"),
            (Node::Member(of, key), _) => format!("{}.{key}", of.subject()),
            (Node::Apply(..), [value, ..]) => value.subject(),
            _ => "a value".to_owned(),
        }
    }

    fn failure(&self, message: String) -> EvalError {
        let inputs = Self::inputs([self]);
        let is_ours = inputs.contains(Input::Result) || inputs.contains(Input::Error);
        EvalError { status: if is_ours { 500 } else { 400 }, message }
    }
}

fn search_cost(value: &OwnedValue) -> usize {
    value.as_dict().map_or(0, |entries| entries.len() * size_of::<usize>())
}
