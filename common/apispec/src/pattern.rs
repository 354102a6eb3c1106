//! Patterns of paths and hosts: `:name` binds a segment, `[…]` is optional, `[...]` matches the rest.

use super::url;
use std::borrow::Cow;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Segment {
    Literal(String),
    Any,
    Rest,
}

/// One form of a pattern, without optional parts. Hosts begin with their last label.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    /// Equal for patterns that match the same requests.
    pub segments: Arc<[Segment]>,
    /// The names of the segments that are not literal, with their index.
    pub bindings: Arc<[(usize, String)]>,
}

/// The binding of `[...]`.
pub(super) const REST: &str = "rest";
/// The binding that is dropped.
pub(super) const UNNAMED: &str = "_";

impl Pattern {
    pub fn path(form: &str) -> Result<Self, String> {
        Self::new(segments(form), REST, |text| {
            let decoded = url::decode_text(text.as_bytes());
            let is_valid = !matches!(&*decoded, "." | "..") && !text.contains(['?', '#', '{', '}']);
            is_valid.then(|| url::encode(&decoded, url::in_segment))
        })
    }

    pub fn hosts(pattern: &str) -> Result<Vec<Self>, String> {
        let pattern = if pattern == "_" { ELLIPSIS } else { pattern };
        let host = |form: &String| {
            let (form, rest) =
                form.strip_prefix(ELLIPSIS).map_or((&**form, None), |form| (form, Some(ELLIPSIS)));
            Self::new(labels(form).chain(rest), UNNAMED, |label| {
                label.bytes().all(url::is_unreserved).then(|| label.to_ascii_lowercase())
            })
        };
        forms(pattern)?.iter().map(host).collect()
    }

    fn new<'a>(
        parts: impl Iterator<Item = &'a str>,
        rest: &str,
        literal: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let (mut segments, mut bindings) = (Vec::new(), Vec::<(usize, String)>::new());
        for (index, part) in parts.enumerate() {
            let invalid = || format!("{part:?} is neither a plain segment nor a binding such as :id");
            if segments.last() == Some(&Segment::Rest) || (part != ELLIPSIS && part.contains(ELLIPSIS)) {
                return Err("[...] must be the last segment of a path or the first of a host".to_owned());
            }
            if index == SEGMENTS_MAX {
                return Err(format!("more than {SEGMENTS_MAX} segments"));
            }
            let Some(name) = part.strip_prefix(':').or((part == ELLIPSIS).then_some(rest)) else {
                segments.push(Segment::Literal(literal(part).ok_or_else(invalid)?));
                continue;
            };
            if name.is_empty() || name.contains('.') || !name.bytes().all(url::is_unreserved) {
                return Err(invalid());
            }
            if name != UNNAMED && bindings.iter().any(|(_, other)| other == name) {
                return Err(format!(":{name} is bound twice"));
            }
            bindings.push((index, name.to_owned()));
            segments.push(if part == ELLIPSIS { Segment::Rest } else { Segment::Any });
        }
        Ok(Self { segments: segments.into(), bindings: bindings.into() })
    }

    /// The bound values of a match. The rest stays encoded, because it is still a path.
    pub fn bind<'a>(
        &self,
        parts: impl Iterator<Item = &'a str> + Clone,
    ) -> impl Iterator<Item = (&str, String)> {
        self.bindings.iter().filter(|(_, name)| name != UNNAMED).map(move |(index, name)| {
            let mut parts = parts.clone().skip(*index);
            let value = match self.segments[*index] {
                Segment::Rest => parts.collect::<Vec<_>>().join("/"),
                _ => url::decode_text(parts.next().unwrap_or_default().as_bytes()),
            };
            (name.as_str(), value)
        })
    }
}

/// The pattern with and without each optional part, the complete form first.
pub(super) fn forms(pattern: &str) -> Result<Vec<String>, String> {
    if pattern.len() > PATTERN_BYTES_MAX || pattern.matches('[').count() > OPTIONAL_MAX {
        return Err(format!(
            "longer than {PATTERN_BYTES_MAX} bytes, or more than {OPTIONAL_MAX} optional parts"
        ));
    }
    let (mut forms, mut open) = (vec![String::new()], Vec::new());
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        let token;
        (token, rest) =
            rest.split_at(if rest.starts_with(ELLIPSIS) { ELLIPSIS.len() } else { first.len_utf8() });
        match token {
            "[" => open.push(forms.clone()),
            "]" => forms.extend(open.pop().ok_or("a ] has no [")?),
            _ => forms.iter_mut().for_each(|form| form.push_str(token)),
        }
    }
    if open.is_empty() { Ok(forms) } else { Err("a [ is not closed".to_owned()) }
}

pub(super) fn segments(path: &str) -> impl Iterator<Item = &str> + Clone {
    path.split('/').filter(|segment| !segment.is_empty())
}

pub(super) fn labels(host: &str) -> impl Iterator<Item = &str> + Clone {
    host.rsplit('.').filter(|label| !label.is_empty())
}

/// A `Host` header without its port, in lower case.
pub(super) fn host_name(header: &str) -> Cow<'_, str> {
    let name = header.rsplit_once(':').filter(|_| !header.ends_with(']')).map_or(header, |(name, _)| name);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

const ELLIPSIS: &str = "[...]";
const PATTERN_BYTES_MAX: usize = 1024;
const OPTIONAL_MAX: usize = 5;
const SEGMENTS_MAX: usize = 32;
