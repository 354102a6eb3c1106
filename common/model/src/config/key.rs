//! How a key of the configuration is declared: once, with everything that depends on it.
//!
//! ```text
//! /// What it does, for `signalbox config default` and docs/reference/configuration.md.
//! ///
//! /// Why its default is what it is, for docs/reference/configuration.md alone.
//! name: type = default, what is allowed, when a change applies;
//! ```
//! The parser, the checks of single values, the settings that `signalbox reload` compares, the default file
//! and the page of all keys are made from these rows.

use super::kind::Kind;
use super::value::Value;
use toml::de::DeValue;

/// One key.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    pub name: &'static str,
    /// As the file writes it.
    pub default: &'static str,
    pub kind: Kind,
    pub applies: Applies,
    pub(super) text: &'static [&'static str],
}

/// A table of the file, or the keys above all tables.
#[derive(Debug)]
pub struct Table {
    /// `[name]`, `[[name]]` where there may be several, or nothing.
    pub head: &'static str,
    /// Keys in groups, since some tables share a group.
    pub keys: &'static [&'static [Key]],
    /// A file without this table has none of it: the default file only shows how to write one.
    pub is_example: bool,
    pub(super) text: &'static [&'static str],
}

/// One key with its value in a configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// `table.key`; keys of the second listener and later ones have its number behind them.
    pub key: String,
    pub value: String,
    pub applies: Applies,
}

/// When a changed value applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Applies {
    /// When the configuration is read again.
    Now,
    /// When the data plane starts again.
    Data,
    /// When the control plane starts again.
    Control,
    /// When both have started again.
    Both,
}

impl Applies {
    pub const fn needs_data_plane(self) -> bool {
        matches!(self, Self::Data | Self::Both)
    }

    pub const fn needs_control_plane(self) -> bool {
        matches!(self, Self::Control | Self::Both)
    }
}

impl Key {
    /// The first paragraph of its text.
    pub fn summary(&self) -> String {
        paragraphs(self.text).swap_remove(0)
    }

    /// The reasons and details behind the summary.
    pub fn notes(&self) -> Vec<String> {
        paragraphs(self.text).split_off(1)
    }

    /// The same key in `[[realm]]` and `[[realm.role]]`, where it may only narrow what `[limits]` allows.
    pub(super) const fn narrower(self) -> Self {
        let kind = match self.kind {
            Kind::Integer(_, max) => Kind::Integer(0, max),
            Kind::Size(_, max) => Kind::Size(0, max),
            _ => panic!("only numbers can be narrowed"),
        };
        Self {
            default: "0",
            kind,
            text: &["Lowers the limit of the same name in `[limits]`; 0: use that limit."],
            ..self
        }
    }
}

impl Table {
    /// The table's name without brackets.
    pub fn name(&self) -> &'static str {
        self.head.trim_matches(['[', ']'])
    }

    /// `table.key`, as errors and documents name it.
    pub fn path(&self, key: &str) -> String {
        let name = self.name();
        if name.is_empty() { key.to_owned() } else { format!("{name}.{key}") }
    }

    pub fn keys(&self) -> impl Iterator<Item = &'static Key> {
        self.keys.iter().copied().flatten()
    }

    pub fn summary(&self) -> String {
        paragraphs(self.text).swap_remove(0)
    }

    pub fn notes(&self) -> Vec<String> {
        paragraphs(self.text).split_off(1)
    }

    pub(super) fn key(&self, name: &str) -> &'static Key {
        self.keys().find(|key| key.name == name).expect("keys that are read are declared")
    }

    /// The default of a key.
    pub(super) fn default<T: Value>(&self, name: &str) -> T {
        let key = self.key(name);
        let value = DeValue::parse(key.default).ok();
        value.and_then(|value| T::read(value.get_ref(), &key.kind)).expect("a default is allowed (tested)")
    }

    pub(super) fn setting(&self, name: &str, value: &impl Value) -> Setting {
        let key = self.key(name);
        Setting { key: self.path(name), value: value.show(&key.kind), applies: key.applies }
    }
}

/// The lines of a doc comment as paragraphs, each on one line.
fn paragraphs(text: &[&str]) -> Vec<String> {
    let paragraph = |lines: &[&str]| lines.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ");
    text.split(|line| line.trim().is_empty()).map(paragraph).collect()
}

/// Declares keys that are not fields of a struct of their own.
macro_rules! keys {
    ($($(#[doc = $text:literal])+ $name:ident = $default:tt, $kind:expr, $applies:ident;)+) => {
        &[$($crate::config::key::Key {
            name: stringify!($name),
            default: stringify!($default),
            kind: $kind,
            applies: $crate::config::key::Applies::$applies,
            text: &[$($text),+],
        }),+]
    };
}

pub(super) use keys;
