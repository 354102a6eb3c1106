//! Mistakes found at load, and failures of a request.

/// A mistake in a specification.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{place}: {message}")]
pub struct SpecError {
    /// Line and column, or a JSON pointer (RFC 6901).
    pub place: String,
    pub message: String,
}

impl SpecError {
    pub(super) fn new(place: &str, message: impl AsRef<str>) -> Self {
        let place = if place.is_empty() { "top level" } else { place };
        Self { place: printable(place), message: printable(message.as_ref()) }
    }
}

/// Errors quote the specification, and end up in terminals and logs.
fn printable(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// An expression has no usable value for this request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct EvalError {
    /// 4xx when the request is at fault, else 500.
    pub status: u16,
    /// Holds no value, so clients may see it.
    pub message: String,
}

const ERROR_CHARS_MAX: usize = 600;
