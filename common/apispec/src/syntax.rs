//! The grammar of a string that holds tags.
//!
//! ```text
//! tag      = "{{" (path | 'text') ("|>" name ["(" argument, … ")"])* "}}"
//! argument = tag | 'text' | word | "[" argument, … "]"
//! ```

use super::function::Function;

#[derive(PartialEq)]
pub(super) enum Syntax<'a> {
    Literal(&'a str),
    Path(&'a str),
    List(Vec<Self>),
    Text(Vec<Self>),
    /// The first operand is the piped value.
    Apply(Function, Vec<Self>),
}

/// Bounds the nesting of values, variables, tags and pipes together.
pub(super) const DEPTH_MAX: usize = 64;

pub(super) fn too_deep() -> String {
    format!("nested deeper than {DEPTH_MAX} levels, or a variable refers to itself")
}

pub(super) fn parse(source: &str) -> Result<Syntax<'_>, String> {
    if !source.contains("{{") {
        return Ok(Syntax::Literal(source));
    }
    let quoted = source.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let mut parser = Parser { rest: quoted.unwrap_or(source.trim()) };
    let mut parts = Vec::new();
    while let Some((before, rest)) = parser.rest.split_once("{{") {
        parser.rest = rest;
        parts.extend([Syntax::Literal(before), parser.tag(0)?]);
    }
    parts.push(Syntax::Literal(parser.rest));
    parts.retain(|part| *part != Syntax::Literal(""));
    Ok(if quoted.is_none() && parts.len() == 1 { parts.remove(0) } else { Syntax::Text(parts) })
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn tag(&mut self, mut depth: usize) -> Result<Syntax<'a>, String> {
        let mut value = if self.eat("'") { self.quoted()? } else { Syntax::Path(self.word()?) };
        while self.eat("|>") {
            depth += 1;
            if depth > DEPTH_MAX {
                return Err(too_deep());
            }
            value = self.call(value, depth)?;
        }
        self.expect("}}")?;
        Ok(value)
    }

    fn call(&mut self, value: Syntax<'a>, depth: usize) -> Result<Syntax<'a>, String> {
        let name = self.word()?;
        let function = Function::from_name(name)
            .ok_or_else(|| format!("unknown function {name:?}, allowed: {}", Function::NAMES.join(", ")))?;
        let mut operands = if self.eat("(") { self.arguments(")", depth)? } else { Vec::new() };
        match operands.iter().position(|operand| *operand == Syntax::Literal("_")) {
            Some(at) if function == Function::Merge => operands[at] = value,
            _ => operands.insert(0, value),
        }
        if !function.arity().contains(&(operands.len() - 1)) {
            return Err(format!("wrong number of arguments for {name}"));
        }
        Ok(Syntax::Apply(function, operands))
    }

    fn arguments(&mut self, end: &str, depth: usize) -> Result<Vec<Syntax<'a>>, String> {
        if depth > DEPTH_MAX {
            return Err(too_deep());
        }
        let mut arguments = Vec::new();
        while !self.eat(end) {
            if !arguments.is_empty() && !self.eat(",") {
                return Err(self.expected(end));
            }
            arguments.push(if self.eat("{{") {
                self.tag(depth + 1)?
            } else if self.eat("[") {
                Syntax::List(self.arguments("]", depth + 1)?)
            } else if self.eat("'") {
                self.quoted()?
            } else {
                Syntax::Literal(self.word()?)
            });
        }
        Ok(arguments)
    }

    fn quoted(&mut self) -> Result<Syntax<'a>, String> {
        let (text, rest) = self.rest.split_once('\'').ok_or("a quote is not closed")?;
        self.rest = rest;
        Ok(Syntax::Literal(text))
    }

    fn word(&mut self) -> Result<&'a str, String> {
        let rest = self.rest.trim_start();
        let end = rest.find(|c: char| c.is_whitespace() || "{}()[]|,'".contains(c)).unwrap_or(rest.len());
        self.rest = &rest[end..];
        if end == 0 { Err(self.expected("a name")) } else { Ok(&rest[..end]) }
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.eat(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    fn expected(&self, token: &str) -> String {
        match self.rest.trim_start() {
            "" => format!("expected {token} at the end"),
            rest => format!("expected {token} before \"{rest:.20}\""),
        }
    }
}
