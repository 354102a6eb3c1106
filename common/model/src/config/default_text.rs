//! The commented default file, made from the declarations.

use super::file::{Config, TABLES};
use super::key::Table;
use super::listener::Listener;
use std::path::Path;

impl Config {
    /// The configuration of a node without a file: the text that `signalbox config default` prints.
    pub fn embedded() -> Self {
        Self::parse(&default_text(), Path::new("")).expect("the default text is valid")
    }
}

/// A configuration file with every key: what `signalbox config default` prints.
pub fn default_text() -> String {
    let mut out = HEAD.to_owned();
    TABLES.iter().for_each(|table| add_table(&mut out, table));
    out
}

fn add_table(out: &mut String, table: &Table) {
    let mark = if table.is_example { "#" } else { "" };
    out.push('\n');
    if !table.head.is_empty() {
        comment(out, &table.summary());
        out.push_str(&format!("{mark}{}\n", table.head));
    }
    for key in table.keys() {
        let allowed = key.kind.range().map(|range| format!(" Allowed: {range}.")).unwrap_or_default();
        comment(out, &(key.summary() + &allowed));
        out.push_str(&format!("{mark}{} = {}\n", key.name, key.default));
    }
    if table.head == Listener::TABLE.head {
        out.push_str(OTHER_LISTENERS);
    }
}

/// Adds a text without its Markdown, in lines that begin with `# `.
fn comment(out: &mut String, text: &str) {
    let mut column = 0;
    for word in text.replace('`', "").split(' ') {
        let length = word.chars().count();
        if column == 0 || column + 1 + length > COLUMNS_MAX {
            out.push_str(if column == 0 { "#" } else { "\n#" });
            column = 1;
        }
        out.push(' ');
        out.push_str(word);
        column += 1 + length;
    }
    out.push('\n');
}

const COLUMNS_MAX: usize = 100;

const HEAD: &str = "\
# The configuration of a Signalbox node. Every key is optional and has its default here.
#
# Times are strings with a unit: us, ms, s, m, h, d, w. Sizes are bytes, or strings with a unit: B, KiB, MiB,
# GiB, TiB. Check a file with `signalbox config check FILE`. docs/reference/configuration.md explains each
# default and when a change applies.
";

const OTHER_LISTENERS: &str = r#"
[[listener]]
transport = "rawsocket"
address = "127.0.0.1:18082"
connections_max = 1000000
message_max = "1MiB"
backlog = 4096

# A file that names no listener has only the two above.
[[listener]]
transport = "mqtt"
address = "127.0.0.1:1883"
optional = true
"#;
