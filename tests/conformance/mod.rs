//! Compares features.toml with WELCOME, with the tests it names and with docs/reference/wamp-features.md; and
//! docs/reference/mqtt-features.md with the MQTT probes.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use testkit::{Client, Node, Wire};
use toml::de::{DeTable, DeValue};

struct Feature {
    name: String,
    /// The table of docs/reference/wamp-features.md that has it.
    group: Option<String>,
    usage: Option<String>,
    /// The section of docs/ that explains it.
    more: Option<String>,
    announced: Vec<String>,
    state: String,
    tests: Vec<String>,
    /// Why it is not there.
    reason: Option<String>,
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn text(row: &DeValue<'_>, key: &str) -> Option<String> {
    row.get(key)?.get_ref().as_str().map(str::to_owned)
}

fn texts(row: &DeValue<'_>, key: &str) -> Vec<String> {
    let values = row.get(key).and_then(|values| values.get_ref().as_array()).into_iter().flatten();
    values.filter_map(|value| value.get_ref().as_str().map(str::to_owned)).collect()
}

fn features() -> Vec<Feature> {
    let toml = std::fs::read_to_string(root().join("tests/conformance/features.toml")).expect("the table");
    let document = DeTable::parse(&toml).expect("TOML");
    let rows = document.get_ref()["feature"].get_ref().as_array().expect("rows");
    let feature = |row: &DeValue<'_>| Feature {
        name: text(row, "name").expect("a name"),
        group: text(row, "group"),
        usage: text(row, "usage"),
        more: text(row, "more"),
        announced: texts(row, "announced"),
        state: text(row, "state").expect("a state"),
        tests: texts(row, "tests"),
        reason: text(row, "reason"),
    };
    rows.iter().map(|row| feature(row.get_ref())).collect()
}

#[test]
fn welcome_announces_what_the_table_says_and_nothing_else() {
    let node = Node::start();
    let mut client = Client::connect(&node, Wire::PLAIN);
    let welcome = client.hello("realm1");
    let roles = welcome[2]["roles"].as_object().expect("roles");
    let announced: BTreeSet<String> = roles
        .iter()
        .flat_map(|(role, details)| {
            let features = details["features"].as_object().into_iter().flatten();
            features.filter(|(_, value)| **value == true).map(move |(key, _)| format!("{role}.{key}"))
        })
        .collect();
    let there = |feature: &Feature| feature.state == "yes";
    let table: BTreeSet<String> =
        features().into_iter().filter(there).flat_map(|feature| feature.announced).collect();
    assert_eq!(announced, table);
}

#[test]
fn every_feature_that_is_there_has_a_test_that_exists() {
    for feature in features() {
        assert!(["yes", "no"].contains(&feature.state.as_str()), "{}: {}", feature.name, feature.state);
        assert_eq!(feature.state == "yes", !feature.tests.is_empty(), "{}", feature.name);
        let is_shown = GROUPS.iter().any(|(group, _)| feature.group.as_deref() == Some(group));
        assert_eq!(feature.state == "yes", is_shown, "{}: {:?}", feature.name, feature.group);
        for test in &feature.tests {
            let (file, function) = test.split_once("::").expect("file::function");
            let source =
                std::fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{test}: {error}"));
            let found = ["fn ", "def ", "function "]
                .iter()
                .any(|word| source.contains(&format!("{word}{function}(")));
            assert!(found, "{}: there is no {test}", feature.name);
        }
    }
}

#[test]
fn the_page_of_features_is_up_to_date() {
    let path = root().join("docs/reference/wamp-features.md");
    let wanted = render(&features());
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &wanted).expect("written");
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(found == wanted, "UPDATE=1 cargo test --test nodes conformance:: writes wamp-features.md");
}

#[test]
fn every_statement_of_mqtt_has_its_probe_on_the_page() {
    match Command::new("python3").arg("-B").arg(root().join("tests/conformance/mqtt/table.py")).output() {
        Ok(output) => assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr)),
        // Past the capture of the test harness, so that it is seen.
        Err(error) => writeln!(std::io::stderr(), "skipped MQTT's table: python3: {error}").expect("written"),
    }
}

const INTRODUCTION: &str = "\
# WAMP features

What Signalbox has of [WAMP](https://wamp-proto.org), and how to use it. WELCOME announces features under the
names in the last column. A [realm or a role](realms.md#features) can switch some of them off.

<!-- Made from tests/conformance/features.toml: UPDATE=1 cargo test --test nodes conformance:: -->
";

const GROUPS: [(&str, &str); 4] =
    [("events", "Events"), ("calls", "Calls"), ("sessions", "Sessions"), ("transports", "Transports")];

fn render(features: &[Feature]) -> String {
    let mut out = INTRODUCTION.to_owned();
    for (group, title) in GROUPS {
        let rows = || features.iter().filter(|feature| feature.group.as_deref() == Some(group));
        let is_announced = rows().any(|feature| !feature.announced.is_empty());
        let (head, rule) = if is_announced { (" announced as |", " --- |") } else { ("", "") };
        out += &format!("\n## {title}\n\n| feature | how to use it |{head}\n| --- | --- |{rule}\n");
        for Feature { name, usage, more, announced, .. } in rows() {
            let name = more.as_ref().map_or_else(|| name.clone(), |more| format!("[{name}]({more})"));
            let usage = usage.as_deref().expect("a supported feature says how to use it");
            let keys: Vec<String> = announced.iter().map(|key| format!("`{key}`")).collect();
            let keys = if is_announced { format!(" {} |", keys.join(", ")) } else { String::new() };
            out += &format!("| {name} | {usage} |{keys}\n");
        }
    }
    out += "\n## Not supported\n\n| feature | what that means |\n| --- | --- |\n";
    for feature in features.iter().filter(|feature| feature.state == "no") {
        let reason = feature.reason.as_deref().expect("an unsupported feature has a reason");
        out += &format!("| {} | {reason} |\n", feature.name);
    }
    out
}
