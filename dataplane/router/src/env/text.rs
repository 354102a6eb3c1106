//! Truncates and escapes text from clients for messages and logs.

/// Maximum number of characters of such text in a log line.
const SHOWN_CHARS_MAX: usize = 300;

/// The beginning of a text, for error messages to clients.
pub fn shorten(text: &str) -> &str {
    let end = (0..=text.len().min(100)).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    &text[..end]
}

/// The beginning of a text for the log. Escapes characters that could forge or reorder lines.
pub fn shown(text: &str) -> String {
    let mut shown = String::new();
    for char in text.chars().take(SHOWN_CHARS_MAX) {
        match char {
            ' '..='~' => shown.push(char),
            _ => shown.extend(char.escape_debug()),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_text_cannot_forge_log_lines() {
        assert_eq!(shown("no realm \"a\\n\" here"), "no realm \"a\\n\" here");
        assert_eq!(shown("a\r\nb\u{1b}[2J\u{202e}\u{e9}"), "a\\r\\nb\\u{1b}[2J\\u{202e}\u{e9}");
        assert_eq!(shown(&"x".repeat(5_000)).len(), SHOWN_CHARS_MAX);
    }
}
