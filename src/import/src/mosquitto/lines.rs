//! The syntax of mosquitto's `password_file` and `acl_file`.

use crate::plan::{Error, File};

/// A line of the password file.
pub struct Password<'a> {
    pub line: usize,
    /// `None`: the line has no colon.
    pub entry: Option<(&'a str, &'a str)>,
}

#[derive(Default)]
pub struct Acl<'a> {
    /// The `topic` lines before the first `user`.
    pub anonymous: Vec<Rule<'a>>,
    pub users: Vec<Section<'a>>,
    pub patterns: Vec<Rule<'a>>,
}

/// A `user` line with the `topic` lines after it.
pub struct Section<'a> {
    pub line: usize,
    pub name: &'a str,
    pub rules: Vec<Rule<'a>>,
}

#[derive(Clone, Copy)]
pub struct Rule<'a> {
    pub line: usize,
    pub access: Access,
    pub filter: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    ReadWrite,
    Deny,
}

pub fn passwords(text: &str) -> impl Iterator<Item = Password<'_>> {
    lines(text).map(|(line, text)| {
        let entry = text.split_once(':').map(|(name, hash)| (name.trim_ascii(), hash.trim_ascii()));
        Password { line, entry }
    })
}

/// # Errors
/// A line that mosquitto refuses too. To skip it could give the next lines to the wrong user.
pub fn acl<'a>(file: File<'_>, text: &'a str) -> Result<Acl<'a>, Error> {
    let mut acl = Acl::default();
    for (line, text) in lines(text) {
        let error = |text: &str| Error::new(file.line(line), text);
        let (keyword, rest) = first_word(text);
        // Copies from web pages have no-break spaces, with which `deny x` would be a topic that is granted.
        let is_hidden = |char: char| char.is_whitespace() || char.is_control();
        let access = first_word(rest).0.split_once(is_hidden).map(|(word, _)| word);
        if keyword.contains(is_hidden) || matches!(access, Some("read" | "write" | "readwrite" | "deny")) {
            return Err(error("found a no-break space or another invisible character; use plain spaces"));
        }
        if !["user", "topic", "pattern"].contains(&keyword) {
            return Err(error("a line of an ACL file begins with user, topic, pattern or #"));
        }
        if rest.is_empty() {
            return Err(error(&format!("nothing follows {keyword}")));
        }
        if keyword == "user" {
            acl.users.push(Section { line, name: rest, rules: Vec::new() });
            continue;
        }
        let (access, filter) = match first_word(rest) {
            (filter, "") => (Access::ReadWrite, filter),
            ("read", filter) => (Access::Read, filter),
            ("write", filter) => (Access::Write, filter),
            ("readwrite", filter) => (Access::ReadWrite, filter),
            ("deny", filter) => (Access::Deny, filter),
            _ => return Err(error("expected read, write, readwrite or deny, and then the topic")),
        };
        let levels = filter.strip_suffix("/#").unwrap_or(filter);
        if filter != "#" && levels.split('/').any(|level| level != "+" && level.contains(['+', '#'])) {
            return Err(error("+ and # must be whole levels, # the last; a comment needs a line of its own"));
        }
        let rules = match (keyword, acl.users.last_mut()) {
            ("pattern", _) => &mut acl.patterns,
            (_, Some(section)) => &mut section.rules,
            (_, None) => &mut acl.anonymous,
        };
        rules.push(Rule { line, access, filter });
    }
    Ok(acl)
}

/// The lines with their numbers, without empty ones and comments. They end with LF, CRLF or CR.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'));
    // Files that were joined have a byte order mark for each.
    let lines = lines.map(|line| line.trim_start_matches('\u{feff}').trim_ascii());
    (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once([' ', '\t']).map_or((text, ""), |(word, rest)| (word, rest.trim_ascii()))
}
