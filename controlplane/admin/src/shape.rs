//! A short notation for JSON Schemas, so that a route's description fits its row. Pure.
//!
//! ```text
//! string integer number boolean null object any    types
//! 'exact'                                          this text
//! [A]    A|B    {key: A, optional?: B}             a list, a choice, an object
//! User                                             a named shape, see `procedures::table::SHAPES`
//! ```

use serde_json::{Map, Value, json};

/// The JSON Schema of a shape; none: the shape is malformed.
pub fn schema(shape: &str) -> Option<Value> {
    let mut reader = Reader(shape);
    reader.choice().filter(|_| reader.0.trim().is_empty())
}

struct Reader<'a>(&'a str);

impl<'a> Reader<'a> {
    fn choice(&mut self) -> Option<Value> {
        let mut all = vec![self.one()?];
        while self.skip('|') {
            all.push(self.one()?);
        }
        let texts: Option<Vec<_>> = all.iter().map(|one| one.get("const")).collect();
        match texts {
            Some(texts) => Some(json!({ "type": "string", "enum": texts })),
            None if all.len() == 1 => all.pop(),
            None => Some(json!({ "anyOf": all })),
        }
    }

    fn one(&mut self) -> Option<Value> {
        if self.skip('{') {
            return self.object();
        }
        if self.skip('[') {
            let items = self.choice()?;
            return self.skip(']').then(|| json!({ "type": "array", "items": items }));
        }
        if self.skip('\'') {
            let (text, rest) = self.0.split_once('\'')?;
            self.0 = rest;
            return Some(json!({ "type": "string", "const": text }));
        }
        match self.word()? {
            "any" => Some(json!({})),
            "integer" => Some(json!({ "type": "integer", "format": "int64" })),
            "object" => Some(json!({ "type": "object", "additionalProperties": true })),
            name @ ("string" | "number" | "boolean" | "null") => Some(json!({ "type": name })),
            name if name.starts_with(char::is_uppercase) => {
                Some(json!({ "$ref": format!("#/components/schemas/{name}") }))
            }
            _ => None,
        }
    }

    fn object(&mut self) -> Option<Value> {
        let (mut properties, mut required) = (Map::new(), Vec::new());
        while !self.skip('}') {
            let key = self.word()?;
            if !self.skip('?') {
                required.push(key);
            }
            self.skip(':').then_some(())?;
            properties.insert(key.to_owned(), self.choice()?);
            self.skip(',');
        }
        Some(json!({ "type": "object", "properties": properties, "required": required }))
    }

    fn word(&mut self) -> Option<&'a str> {
        let text = self.0.trim_start();
        self.0 = text.trim_start_matches(|char: char| char.is_ascii_alphanumeric() || char == '_');
        Some(&text[..text.len() - self.0.len()]).filter(|word| !word.is_empty())
    }

    fn skip(&mut self, sign: char) -> bool {
        self.0.trim_start().strip_prefix(sign).map(|rest| self.0 = rest).is_some()
    }
}
