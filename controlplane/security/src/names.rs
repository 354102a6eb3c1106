//! Names of users and groups.

use crate::refusal::Refusal;
use model::security::folded;

/// Checks the name of a new user, or an alias. Returns it folded.
pub fn user(name: &str) -> Result<String, Refusal> {
    let name = folded(name);
    check(&name)?;
    Ok(name)
}

/// Checks the name of a new group.
pub fn group(name: &str) -> Result<(), Refusal> {
    check(name)
}

fn check(name: &str) -> Result<(), Refusal> {
    let is_hidden = |char: char| {
        char.is_control()
            || matches!(char, '\u{200b}'..='\u{200f}')
            || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
    };
    if name.is_empty() || name.len() > BYTES_MAX {
        return Err(Refusal::property_range_limit(format!("a name has 1 to {BYTES_MAX} bytes")));
    }
    if RESERVED.contains(&folded(name).as_str()) {
        return Err(Refusal::invalid_value(format!("{name:?} is reserved; choose another name")));
    }
    if name.trim() != name || name.contains(is_hidden) {
        let text = "a name has no invisible characters, and no space at either end";
        return Err(Refusal::invalid_value(text));
    }
    Ok(())
}

/// Whoever there is.
pub const ALL: &str = "all";
/// Sessions without credentials, and their group.
pub const ANONYMOUS: &str = "anonymous";
const RESERVED: [&str; 6] = [ALL, ANONYMOUS, "any", "from", "on", "to"];
pub const BYTES_MAX: usize = 254;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_folded_and_bounded() {
        assert_eq!(user("Alice").as_deref(), Ok("alice"));
        assert!(group("Ops").is_ok() && group("a b").is_ok());
        for bad in ["", "All", "anonymous", " ann", "an\nn", "an\u{202e}n", &"a".repeat(255)] {
            assert!(user(bad).is_err(), "{bad:?}");
        }
        assert!(group("from").is_err() && group("").is_err());
    }
}
