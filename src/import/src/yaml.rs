//! One YAML document as JSON, with anchors, merge keys and the booleans of YAML 1.1, as PyYAML reads them.

use crate::plan::quoted;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

#[derive(Debug)]
pub struct YamlError {
    pub line: usize,
    pub text: String,
}

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    line: usize,
    /// Each value with its size.
    anchors: BTreeMap<usize, (Value, usize)>,
    /// Roughly the bytes of all values so far, with those that anchors and aliases have copied.
    size: usize,
}

pub fn parse(text: &str) -> Result<Value, YamlError> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), line: 1, anchors: BTreeMap::new(), size: 0 };
    let mut document = None;
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(document.unwrap_or_default()),
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            _ if document.is_some() => return Err(reader.error("the file has a second document")),
            event => document = Some(reader.value(event, 0)?),
        }
    }
}

impl Reader<'_> {
    fn next(&mut self) -> Result<Event, YamlError> {
        let (event, marker) = self
            .parser
            .next_token()
            .map_err(|error| YamlError { line: error.marker().line(), text: error.info().to_owned() })?;
        self.line = marker.line();
        Ok(event)
    }

    fn error(&self, text: impl Into<String>) -> YamlError {
        YamlError { line: self.line, text: text.into() }
    }

    fn grow(&mut self, bytes: usize) -> Result<(), YamlError> {
        self.size += bytes;
        if self.size > SIZE_MAX {
            return Err(self.error(format!("with its aliases, the file takes more than {SIZE_MAX} bytes")));
        }
        Ok(())
    }

    fn value(&mut self, event: Event, depth: usize) -> Result<Value, YamlError> {
        let start = self.size;
        self.grow(VALUE_BYTES)?;
        let reach = match &event {
            Event::Alias(anchor) => self.anchors.get(anchor).map_or(0, |(value, _)| depth_of(value)),
            _ => 0,
        };
        if depth + reach > DEPTH_MAX {
            return Err(self.error(format!("values are nested more than {DEPTH_MAX} deep")));
        }
        let (value, anchor) = match event {
            Event::Alias(anchor) => {
                let known = self.anchors.get(&anchor).cloned();
                let (value, size) =
                    known.ok_or_else(|| self.error("an alias stands inside its own anchor"))?;
                return self.grow(size).map(|()| value);
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.grow(text.len())?;
                let is_text = style != TScalarStyle::Plain || tag.is_some_and(|tag| tag.suffix == "str");
                (if is_text { text.into() } else { plain(&text) }, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.list(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.map(depth)?, anchor),
            _ => return Err(self.error("expected a value")),
        };
        if anchor > 0 {
            let size = self.size - start;
            self.grow(size)?;
            self.anchors.insert(anchor, (value.clone(), size));
        }
        Ok(value)
    }

    fn list(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut list = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(list.into()),
                event => list.push(self.value(event, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, YamlError> {
        let (mut map, mut merged) = (Map::new(), Vec::new());
        loop {
            let key = match self.next()? {
                Event::MappingEnd => break,
                Event::Scalar(key, ..) => key,
                _ => return Err(self.error("a key must be plain text")),
            };
            if map.contains_key(&key) {
                return Err(self.error(format!("the key {} is there twice", quoted(&key))));
            }
            self.grow(VALUE_BYTES + key.len())?;
            let event = self.next()?;
            match self.value(event, depth + 1)? {
                Value::Array(list) if key == "<<" => merged.extend(list),
                value if key == "<<" => merged.push(value),
                value => _ = map.insert(key, value),
            }
        }
        for other in merged {
            let Value::Object(other) = other else { return Err(self.error("<< takes mappings")) };
            for (key, value) in other {
                map.entry(key).or_insert(value);
            }
        }
        Ok(map.into())
    }
}

fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => true.into(),
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => false.into(),
        _ => text.parse::<i64>().map_or_else(|_| text.into(), Value::from),
    }
}

fn depth_of(value: &Value) -> usize {
    match value {
        Value::Array(list) => 1 + list.iter().map(depth_of).max().unwrap_or(0),
        Value::Object(map) => 1 + map.values().map(depth_of).max().unwrap_or(0),
        _ => 0,
    }
}

const DEPTH_MAX: usize = 64;
const VALUE_BYTES: usize = 128;
const SIZE_MAX: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn anchors_merges_and_old_booleans_are_read() {
        let text =
            "base: &base {call: yes, publish: Off}\nown:\n  <<: *base\n  call: 'no'\n  port: 80\n  none:\n";
        assert_eq!(
            parse(text).unwrap()["own"],
            json!({"call": "no", "publish": false, "port": 80, "none": null})
        );
    }

    #[test]
    fn mistakes_and_endless_documents_are_refused_with_their_line() {
        let big = format!("a0: &a0 {}\n", "x".repeat(1 << 20));
        let doubled = |at: usize| format!("a{}: &a{0} [*a{at}, *a{at}]\n", at + 1);
        for (text, line, cause) in [
            ("a: 1\na: 2".to_owned(), 2, "twice"),
            ("a: 1\n---\nb: 2".to_owned(), 3, "second document"),
            ("a: &a [*a]".to_owned(), 1, "its own anchor"),
            ("- ".repeat(100), 1, "nested"),
            ((0..30).map(doubled).fold(big, |text, line| text + &line), 8, "aliases"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.line == line && error.text.contains(cause), "{error:?}");
        }
    }
}
