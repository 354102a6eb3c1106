//! Characters that word processors, web pages and chats write instead of those that TOML needs.

/// Finds such a character at a syntax error, or else on its line outside of strings: what was found, and what
/// is allowed instead.
pub(super) fn near(text: &str, at: usize) -> Option<(String, String)> {
    let at = (0..=at.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or_default();
    let start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
    let line = text[start..].split('\n').next().unwrap_or_default();
    // Not allowed anywhere, not even in a comment.
    if line.trim_end_matches('\r').contains('\r') {
        return describe('\r', None);
    }
    let here = text[at..].chars().next().filter(|_| at < start + line.len());
    here.and_then(|character| describe(character, text[at..].chars().nth(1)))
        .or_else(|| outside_of_strings(line.trim_end_matches('\r')))
}

fn outside_of_strings(line: &str) -> Option<(String, String)> {
    let mut quote = None;
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match quote {
            Some(end) if character == end => quote = None,
            Some(_) => {}
            None if character == '#' => return None,
            None if matches!(character, '"' | '\'') => quote = Some(character),
            None => {
                if let Some(found) = describe(character, characters.peek().copied()) {
                    return Some(found);
                }
            }
        }
    }
    None
}

fn describe(character: char, next: Option<char>) -> Option<(String, String)> {
    let code = character as u32;
    let (found, allowed) = match character {
        '\u{a0}' => (format!("a non-breaking space (U+{code:04X})"), "a plain space"),
        '\r' if next != Some('\n') => ("a line that ends in CR alone".to_owned(), "LF, or CR and LF"),
        '\r' | '\n' | '\t' => return None,
        '\u{ad}'
        | '\u{200b}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2060}'..='\u{2064}'
        | '\u{feff}' => (format!("an invisible character (U+{code:04X})"), "nothing in its place"),
        _ if character != ' ' && character.is_whitespace() => {
            (format!("an unusual space (U+{code:04X})"), "a plain space")
        }
        _ if character.is_control() => {
            (format!("a control character (U+{code:04X})"), "nothing in its place")
        }
        '\u{2018}'..='\u{201f}'
        | '\u{ab}'
        | '\u{bb}'
        | '\u{b4}'
        | '`'
        | '\u{2032}'
        | '\u{2033}'
        | '\u{ff02}' => (format!("the quotation mark {character}"), "a straight one, \""),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => (format!("the dash {character}"), "a plain one, -"),
        '\u{ff1d}' => (format!("the sign {character}"), "a plain one, ="),
        _ => return None,
    };
    Some((found, allowed.to_owned()))
}
