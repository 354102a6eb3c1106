//! A file of the configuration: its tables and values, and all mistakes in it with their lines.

use super::error::{ConfigError, ConfigErrors, Remark};
use super::key::Table;
use super::kind::Kind;
use super::lookalike;
use super::value::Value;
use std::cell::RefCell;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The text of a configuration, its parsed form, and the mistakes found so far.
pub(super) struct Source<'a> {
    file: &'a Path,
    text: &'a str,
    document: DeTable<'a>,
    /// The first one has the keys above all tables.
    tables: &'static [&'static Table],
    /// Each with its place in the text.
    errors: RefCell<Vec<(usize, ConfigError)>>,
}

impl<'a> Source<'a> {
    /// Parses the text as far as it is TOML, and finds the names that no table and no key has.
    pub fn parse(text: &'a str, file: &'a Path, tables: &'static [&'static Table]) -> Self {
        // Some editors write a byte order mark, which means nothing.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let (document, errors) = DeTable::parse_recoverable(text);
        let source = Self { file, text, document: document.into_inner(), tables, errors: RefCell::default() };
        for error in errors.into_iter().take(ERRORS_MAX) {
            let at = error.span().map_or(0, |span| span.start);
            let (found, allowed) =
                lookalike::near(text, at).unwrap_or_else(|| (one_line(error.message()), "TOML".to_owned()));
            source.refuse(at, SYNTAX.to_owned(), found, allowed);
        }
        source.root().check_names();
        source
    }

    /// The keys above all tables.
    pub fn root(&self) -> Section<'_> {
        Section { source: self, table: self.tables[0], keys: Some(&self.document), at: 0 }
    }

    /// A table that a file has once; it may be absent.
    pub fn section(&self, table: &'static Table) -> Section<'_> {
        let written = self.root().sections(table).and_then(|sections| sections.first().copied());
        written.unwrap_or(Section { source: self, table, keys: None, at: 0 })
    }

    fn refuse(&self, at: usize, key: String, found: String, allowed: String) {
        let mut errors = self.errors.borrow_mut();
        if errors.len() < ERRORS_MAX {
            let (file, line) = (self.file.display().to_string(), line_of(self.text, at));
            errors.push((at, ConfigError { file, line, key, found, allowed }));
        }
    }

    /// True when there is a mistake at this place.
    fn is_wrong(&self, at: usize) -> bool {
        self.errors.borrow().iter().any(|(wrong, _)| *wrong == at)
    }

    /// All mistakes by ascending line. On a line that is no TOML nothing else is sure.
    pub fn finish(self) -> Result<(), ConfigErrors> {
        let mut errors = self.errors.into_inner();
        errors.sort_by_key(|(at, _)| *at);
        let broken: Vec<usize> =
            errors.iter().filter(|(_, error)| error.key == SYNTAX).map(|(_, error)| error.line).collect();
        let errors = errors.into_iter().map(|(_, error)| error);
        let errors: Vec<_> =
            errors.filter(|error| error.key == SYNTAX || !broken.contains(&error.line)).collect();
        if errors.is_empty() { Ok(()) } else { Err(ConfigErrors(errors)) }
    }

    /// The value as it is written, shortened to one line.
    fn found(&self, value: &Spanned<DeValue<'_>>) -> String {
        match value.get_ref() {
            DeValue::Array(_) | DeValue::Table(_) => value.get_ref().type_str().to_owned(),
            _ => one_line(self.text.get(value.span()).unwrap_or_default()),
        }
    }
}

/// The first item that a list does not allow.
fn wrong_item<'v, 'a>(list: &'v Spanned<DeValue<'a>>, kind: &Kind) -> Option<&'v Spanned<DeValue<'a>>> {
    let (Kind::List { is_valid, .. }, DeValue::Array(items)) = (kind, list.get_ref()) else { return None };
    items.iter().find(|item| !item.get_ref().as_str().is_some_and(is_valid))
}

/// One table of the text, or the absence of it: then every value is its default.
#[derive(Clone, Copy)]
pub(super) struct Section<'a> {
    source: &'a Source<'a>,
    table: &'static Table,
    keys: Option<&'a DeTable<'a>>,
    at: usize,
}

impl<'a> Section<'a> {
    /// The value of a key; `default` when it is not in the text, or wrong.
    pub fn read<T: Value>(&self, name: &str, default: T) -> T {
        let kind = &self.table.key(name).kind;
        let Some(value) = self.keys.and_then(|keys| keys.get(name)) else { return default };
        T::read(value.get_ref(), kind).unwrap_or_else(|| {
            self.refuse(name, self.source.found(wrong_item(value, kind).unwrap_or(value)), kind.to_string());
            default
        })
    }

    /// The tables of one kind within this one; none when the text does not name them.
    pub fn sections(&self, table: &'static Table) -> Option<Vec<Section<'a>>> {
        let (source, name) = (self.source, table.name());
        let value = self.keys?.get(name.rsplit('.').next().unwrap_or(name))?;
        let values = match value.get_ref() {
            DeValue::Array(values) => &values[..],
            _ => std::slice::from_ref(value),
        };
        let section = |value: &'a Spanned<DeValue<'a>>| {
            let keys = Some(value.get_ref().as_table()?);
            Some(Section { source, table, keys, at: value.span().start })
        };
        Some(values.iter().filter_map(section).collect())
    }

    /// The string of a key, unchecked.
    pub fn written(&self, name: &str) -> Option<&'a str> {
        self.keys?.get(name)?.get_ref().as_str()
    }

    pub fn has(&self, name: &str) -> bool {
        self.keys.is_some_and(|keys| keys.contains_key(name))
    }

    /// Records a mistake at the key, or at the table's head when the key is not in the text.
    pub fn refuse(&self, name: &str, found: impl Into<String>, allowed: impl Into<String>) {
        self.source.refuse(self.place(name), self.table.path(name), found.into(), allowed.into());
    }

    /// As [`Section::refuse`], for a value that does not fit others, unless one of them is wrong itself.
    pub fn refuse_beside(
        &self,
        name: &str,
        others: &[(Section<'_>, &str)],
        found: impl Into<String>,
        allowed: impl Into<String>,
    ) {
        if !self.is_wrong(name) && !others.iter().any(|(section, name)| section.is_wrong(name)) {
            self.refuse(name, found, allowed);
        }
    }

    pub fn is_wrong(&self, name: &str) -> bool {
        self.has(name) && self.source.is_wrong(self.place(name))
    }

    pub fn remark(&self, name: &str, text: impl Into<String>) -> Remark {
        let (file, line) =
            (self.source.file.display().to_string(), line_of(self.source.text, self.place(name)));
        Remark { file, line, key: self.table.path(name), text: text.into() }
    }

    /// Where a key begins, or its table when it is not in the text.
    fn place(&self, name: &str) -> usize {
        let written = self.keys.and_then(|keys| keys.get_key_value(name));
        written.map_or(self.at, |(key, _)| key.span().start)
    }

    /// Refuses names that are not declared, and tables that are written otherwise than declared.
    fn check_names(&self) {
        let is_within = |table: &&&Table| match table.name().rsplit_once('.') {
            Some((outer, _)) => outer == self.table.name(),
            None => self.table.name().is_empty() && !table.name().is_empty(),
        };
        let tables: Vec<_> = self.source.tables.iter().filter(is_within).collect();
        let short = |table: &Table| table.name().rsplit('.').next().unwrap_or_default();
        let names: Vec<&str> =
            self.table.keys().map(|key| key.name).chain(tables.iter().map(|table| short(table))).collect();
        for (written, value) in self.keys.into_iter().flatten() {
            if self.source.errors.borrow().len() >= ERRORS_MAX {
                return;
            }
            let written = written.get_ref();
            if !names.contains(&&**written) {
                self.source.refuse(
                    self.place(written),
                    self.table.path(&one_line(written)),
                    "an unknown key".to_owned(),
                    nearest_first(written, &names),
                );
                continue;
            }
            let Some(table) = tables.iter().find(|table| short(table) == written) else { continue };
            let is_list = table.head.starts_with("[[");
            let is_as_declared = match value.get_ref() {
                DeValue::Table(_) => !is_list,
                DeValue::Array(values) => is_list && values.iter().all(|value| value.get_ref().is_table()),
                _ => false,
            };
            if is_as_declared {
                self.sections(table).into_iter().flatten().for_each(|section| section.check_names());
            } else {
                let kind = if is_list { "tables" } else { "a table" };
                self.refuse(written, self.source.found(value), format!("{kind}, {}", table.head));
            }
        }
    }
}

/// The line, from 1, of a place in the text.
fn line_of(text: &str, at: usize) -> usize {
    1 + text.as_bytes()[..at.min(text.len())].iter().filter(|byte| **byte == b'\n').count()
}

/// `text` without line breaks and control characters, truncated to a length fit for an error text.
pub(super) fn one_line(text: &str) -> String {
    let shown = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut short: String = shown.take(FOUND_CHARS_MAX).collect();
    if text.chars().nth(FOUND_CHARS_MAX).is_some() {
        short.push_str("...");
    }
    short
}

/// The names that are allowed, the one that was probably meant first.
pub(super) fn nearest_first(written: &str, names: &[&str]) -> String {
    let nearest = nearest(written, names);
    let hint = nearest.map(|name| format!("{name} (the nearest), ")).unwrap_or_default();
    let rest: Vec<&str> = names.iter().copied().filter(|name| Some(*name) != nearest).collect();
    hint + &rest.join(", ")
}

/// The name that a typing error may have turned into `written`.
fn nearest<'a>(written: &str, names: &[&'a str]) -> Option<&'a str> {
    if written.len() > NAME_BYTES_MAX {
        return None;
    }
    let distances = names.iter().map(|name| (strsim::osa_distance(written, name), *name));
    let near = distances.filter(|(distance, _)| *distance <= 3);
    near.min_by_key(|(distance, _)| *distance).map(|(_, name)| name)
}

/// The key of errors in the syntax.
const SYNTAX: &str = "syntax";
/// Most mistakes that are listed.
const ERRORS_MAX: usize = 100;
/// Longest piece of the text that an error repeats.
const FOUND_CHARS_MAX: usize = 80;
/// Longer names are compared with none.
const NAME_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_found() {
        let names = ["subscriptions_max", "registrations_max", "realms_max"];
        assert_eq!(nearest("subscription_max", &names), Some("subscriptions_max"));
        assert_eq!(nearest("realm_max", &names), Some("realms_max"));
        assert_eq!(nearest("colour", &names), None);
        assert_eq!(nearest(&"x".repeat(1_000), &names), None);
    }

    #[test]
    fn long_and_broken_text_is_shown_on_one_short_line() {
        assert_eq!(one_line("a\nb"), "a b");
        assert_eq!(one_line(&"é".repeat(200)).chars().count(), FOUND_CHARS_MAX + 3);
    }
}
