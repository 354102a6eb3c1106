//! The key file of a cluster. No error or log line shows any part of a key.

use base::text::{self, TEXT_ALLOWED};
use std::fmt;

/// The secret keys of a cluster in the order of the file: the first one seals, any opens, so keys can be
/// changed node by node.
#[derive(Clone)]
pub struct ClusterKeys(Vec<ClusterKey>);

/// One secret key.
#[derive(Clone)]
pub struct ClusterKey([u8; 32]);

/// Identifies a key without revealing it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyId(pub [u8; 8]);

/// Why a key file is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyError {
    #[error("line {line}: found no key, allowed: {KEY_DIGITS} hexadecimal digits (openssl rand -hex 32)")]
    Line { line: usize },
    #[error("found no key; one line a key, {KEY_DIGITS} hexadecimal digits each (openssl rand -hex 32)")]
    Empty,
    #[error("found more than {KEYS_MAX} keys")]
    Many,
    /// The error does not quote the file's contents.
    #[error("line {line}: found what is no text, allowed: {TEXT_ALLOWED}")]
    Encoding { line: usize },
}

impl ClusterKeys {
    /// Reads a key file as an editor may have saved it.
    ///
    /// # Errors
    /// As [`ClusterKeys::parse`], or it is no text.
    pub fn read(bytes: &[u8]) -> Result<Self, KeyError> {
        let text = text::decode(bytes).map_err(|error| KeyError::Encoding { line: error.line })?;
        Self::parse(&text)
    }

    /// Reads a key file: one key a line; empty lines and those that start with `#` do not count.
    ///
    /// # Errors
    /// No key, too many, or a line that is not one.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let mut keys = vec![];
        for (index, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let key = base::hex::decode_array(line).ok_or(KeyError::Line { line: index + 1 })?;
            if keys.len() == KEYS_MAX {
                return Err(KeyError::Many);
            }
            keys.push(ClusterKey(key));
        }
        if keys.is_empty() { Err(KeyError::Empty) } else { Ok(Self(keys)) }
    }

    /// The key that seals.
    pub fn first(&self) -> &ClusterKey {
        self.0.first().expect("a key file has a key")
    }

    pub fn iter(&self) -> impl Iterator<Item = &ClusterKey> {
        self.0.iter()
    }

    pub fn by_id(&self, id: KeyId) -> Option<&ClusterKey> {
        self.iter().find(|key| key.id() == id)
    }
}

impl ClusterKey {
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Derives a secret for another purpose; it reveals nothing about the key.
    pub fn derive(&self, purpose: &'static str) -> [u8; 32] {
        blake3::derive_key(purpose, &self.0)
    }

    pub fn id(&self) -> KeyId {
        let hash = blake3::derive_key("signalbox cluster key id", &self.0);
        KeyId(std::array::from_fn(|index| hash[index]))
    }
}

impl fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.0.len())
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {:?}", self.id())
    }
}

const KEY_DIGITS: usize = 64;
/// More than one rotation needs at a time.
const KEYS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_has_comments_and_its_errors_name_the_line_only() {
        let key = "0f".repeat(32);
        assert_eq!(ClusterKeys::parse(&format!("# old\n\n {key} \n{key}")).unwrap().0.len(), 2);
        assert_eq!(ClusterKeys::parse(" \n# none").err(), Some(KeyError::Empty));
        for bad in ["secret", &"0g".repeat(32), &key[1..], &format!("{key}0")] {
            let error = ClusterKeys::parse(&format!("{key}\n{bad}")).err().unwrap();
            assert_eq!(error, KeyError::Line { line: 2 });
            assert!(!error.to_string().contains(bad));
        }
        assert_eq!(ClusterKeys::parse(&format!("{key}\n").repeat(9)).err(), Some(KeyError::Many));
    }

    #[test]
    fn a_key_file_is_read_as_editors_save_it() {
        let key = "0f".repeat(32);
        let typed = format!("\u{feff}{key} \t\r\n\r\n{key}\u{a0}\r\n");
        let utf16: Vec<u8> = typed.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [typed.as_bytes(), &utf16] {
            assert_eq!(ClusterKeys::read(bytes).unwrap().0.len(), 2);
        }
        assert_eq!(ClusterKeys::read(b"#\n\xe9").err(), Some(KeyError::Encoding { line: 2 }));
    }

    #[test]
    fn keys_are_found_by_an_id_and_not_shown() {
        let keys = ClusterKeys::parse(&format!("{}\n{}", "0f".repeat(32), "0e".repeat(32))).unwrap();
        for key in keys.iter() {
            assert_eq!(keys.by_id(key.id()).unwrap().bytes(), key.bytes());
        }
        assert!(keys.by_id(KeyId([0; 8])).is_none());
        assert_eq!(format!("{keys:?}"), "2 keys");
        assert!(!format!("{:?}", keys.first()).contains("15, 15"));
    }
}
