//! `[[realm]]`, `[[realm.role]]` and `[[history]]`.

use super::error::ConfigErrors;
use super::key::{Table, keys};
use super::kind::{
    Kind::{self, Integer, Size, Text, Time},
    YEAR, ms,
};
use super::reader::{Section, Source, nearest_first, one_line};
use super::session::Limits;
use crate::features::{FEATURES, Feature, FeatureSet};
use crate::history::{HISTORY_BYTES, HISTORY_EVENTS_MAX, History};
use crate::realm::RealmConfig;
use crate::rules::{Anonymous, BOUNDS, Bounds, ROLE_BYTES_MAX, ROLES_MAX, RoleRules, Rules, Traffic};
use base::ids::Match;
use codec::topics::{PayloadRule, Space};
use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

pub(super) const REALM: &Table = &Table {
    head: "[[realm]]",
    keys: &[
        keys! {
            /// Name of the realm: a WAMP URI by the loose rule, not below `wamp`. The only key without a
            /// default.
            ///
            /// Most WAMP examples use `realm1`.
            name = "realm1", Text("a WAMP URI, such as \"com.example.app\", not below \"wamp.\"", |name| {
                RealmConfig::is_valid_name(name)
            }), Now;
            /// `"compatible"` accepts what real clients send; `"strict"` enforces every rule of the
            /// specification.
            ///
            /// `"strict"` is for conformance tests and new clients.
            degree = "compatible", Kind::Choice(RealmConfig::DEGREES), Now;
            /// The rule for topics, procedures and errors: `"loose"`, or `"strict"` (components of 0-9, a-z
            /// and _).
            ///
            /// The specification recommends the loose rule for routers.
            uri = "loose", Kind::Choice(RealmConfig::URI_RULES), Now;
            /// Who may join without credentials: `"nobody"`, `"loopback"` (clients on this machine) or
            /// `"anybody"`.
            ///
            /// With the default, a first run works locally, and a node that is exposed to a network admits no
            /// anonymous client from it.
            anonymous = "loopback", Kind::Choice(Anonymous::NAMES), Now;
            /// Features that no session of the realm may use, such as `["call_canceling"]`. Use the names
            /// that WELCOME announces, or two others: `meta_api_control` for the meta API procedures that
            /// change other sessions (kill, remove, modify), and `session_resumption` for sessions that
            /// outlive their connections.
            ///
            /// [realms.md](realms.md) explains each name.
            features_off = [], Kind::List {
                max: FEATURE_NAMES_MAX,
                allowed: "names of features, such as [\"call_canceling\"]",
                is_valid: |_| true,
            }, Now;
            /// Whether MQTT clients may join.
            mqtt = true, Kind::Boolean, Now;
            /// URI prefix for MQTT topics: with `"iot."`, topic `a/b` is `iot.a.b`.
            ///
            /// Both protocols see the same topics. A change disconnects the realm's MQTT clients.
            mqtt_prefix = "", Text("a URI of at most 100 bytes, not below \"wamp.\" or \"$\"", |prefix| {
                Space::default().set_prefix(prefix).is_ok()
            }), Now;
            /// How WAMP clients see MQTT payloads, by URI prefix: as `bytes`, `json`, `cbor` or `arguments`.
            /// The longest matching prefix wins.
            ///
            /// Without a rule, a payload is one binary argument.
            mqtt_payloads = [], Kind::List {
                max: ROLES_MAX,
                allowed: "formats with URI prefixes, such as [\"json:sensors.\"]",
                is_valid: |rule| rule.parse::<PayloadRule>().is_ok(),
            }, Now;
            /// Only nodes with this tag in their `tags` serve the realm's clients and store its partitions;
            /// `""`: all nodes do.
            ///
            /// Other nodes disconnect its clients. See [traffic rules](../guides/traffic-rules.md).
            node_tag = "", Text("a tag as in tags, or \"\"", Traffic::is_valid_tag), Now;
            /// Whether shared registrations and shared subscriptions prefer receivers on the sender's node,
            /// then those in its `cluster.failure_domain`.
            ///
            /// It saves traffic between nodes, but spreads the load only as evenly as the senders are spread.
            prefer_local = false, Kind::Boolean, Now;
        },
        &Limits::OF_SESSIONS,
    ],
    is_example: false,
    text: &[
        "A realm of this node; more can be added at run time with `signalbox realm add`.",
        "A file with any `[[realm]]` replaces the default one; `realm = []` above all tables defines none.",
        "",
        "The sessions of a realm that is removed are closed.",
    ],
};

pub(super) const ROLE: &Table = &Table {
    head: "[[realm.role]]",
    keys: &[
        keys! {
            /// Name of the role. The only key without a default.
            name = "anonymous", Text("a name of 1 to 128 bytes", |name| {
                (1..=ROLE_BYTES_MAX).contains(&name.len())
            }), Now;
            /// As in `[[realm]]`. `"auto"` is none, except for the role `anonymous` where `realm.anonymous`
            /// is `"anybody"`: there it is `["meta_api_control"]`.
            ///
            /// The default keeps anonymous clients from ending each other's sessions.
            features_off = "auto", Kind::List {
                max: FEATURE_NAMES_MAX,
                allowed: "names of features, such as [\"call_canceling\"], or \"auto\"",
                is_valid: |_| true,
            }, Now;
        },
        &Limits::OF_SESSIONS,
    ],
    is_example: false,
    text: &[
        "Further rules for the sessions of one authrole of the realm above; at most 32 roles.",
        "Sessions without credentials have the role `anonymous`.",
        "A role never allows what its realm does not.",
    ],
};

pub(super) const HISTORY: &Table = &Table {
    head: "[[history]]",
    keys: &[keys! {
        /// The realm of the topic. It must be defined in this file.
        ///
        /// Realms that are added at run time list their histories in `PUT /realms/NAME`.
        realm = "realm1", Text("a realm of this file", |_| true), Now;
        /// A topic, or a pattern; not below `wamp`.
        uri = "com.example.log", Text("a topic or pattern", |_| true), Now;
        /// How `uri` is matched, as in SUBSCRIBE.
        match = "exact", Kind::Choice(Match::NAMES), Now;
        /// Each node keeps this many of the latest events.
        ///
        /// A query scans 2,048 events per turn, so a full scan of the largest possible history takes 49
        /// turns.
        events_max = 1000, Integer(1, HISTORY_EVENTS_MAX as u64), Now;
        /// Each node keeps the latest events up to this size, as part of `limits.history_memory_max`.
        bytes_max = "16MiB", Size(HISTORY_BYTES.0, HISTORY_BYTES.1), Now;
        /// Events older than this are dropped; `"0s"`: none.
        ///
        /// Off by default, because `events_max` and `bytes_max` already limit memory.
        age_max = "0s", Time(ms(0), YEAR), Now;
    }],
    is_example: true,
    text: &[
        "Topics whose events are kept for `wamp.subscription.get_events`. Each `[[history]]` is one",
        "subscription that needs no subscriber.",
    ],
};

/// The realms of the file with their histories; without any, the default ones.
pub(super) fn read(source: &Source<'_>) -> Vec<RealmConfig> {
    let sections = source.root().sections(REALM);
    let mut realms = sections.as_ref().map_or_else(defaults, |sections| sections.iter().map(realm).collect());
    let is_named = sections.iter().flatten().all(|section| !section.is_wrong("name"));
    let indexes: HashMap<_, _> = realms.iter().map(|realm| realm.name.clone()).zip(0..).collect();
    for section in source.root().sections(HISTORY).unwrap_or_default() {
        let name = section.read("realm", String::new());
        match indexes.get(&name) {
            Some(&index) => history(&section, &mut realms[index].histories),
            None if is_named => section.refuse("realm", format!("{name:?}"), "a realm of this file"),
            None => {}
        }
    }
    realms
}

/// The realms of a file that names none.
fn defaults() -> Vec<RealmConfig> {
    vec![RealmConfig::named("realm1")]
}

fn realm(section: &Section<'_>) -> RealmConfig {
    let default = RealmConfig::named(&name(section));
    RealmConfig {
        strict: section.read("degree", default.strict),
        uri_strict: section.read("uri", default.uri_strict),
        anonymous: section.read("anonymous", default.anonymous),
        rules: rules(section),
        ..default
    }
}

fn name(section: &Section<'_>) -> String {
    if !section.has("name") {
        section.refuse("name", "no name", "a name in every realm and role");
    }
    section.read("name", String::new())
}

impl Rules {
    /// Reads a file that has what a `[[realm]]` table may have of rules: `features_off`, the bounds,
    /// `[[role]]`. `file` is only named in errors.
    pub fn parse(text: &str, file: &Path) -> Result<Self, ConfigErrors> {
        let source = Source::parse(text, file, &[REALM, ROLE]);
        let section = source.root();
        for other in ["name", "degree", "uri", "anonymous"].into_iter().filter(|name| section.has(name)) {
            section.refuse(other, "a key that is no rule", "features_off, bounds and [[role]]");
        }
        let rules = rules(&section);
        source.finish().map(|()| rules)
    }
}

fn rules(section: &Section<'_>) -> Rules {
    let off = features(section, section.read("features_off", vec![]));
    let roles = section.sections(ROLE).unwrap_or_default();
    let is_named = roles.iter().all(|role| role.has("name") && !role.is_wrong("name"));
    let role = |section: &Section<'_>| {
        let off: Option<Vec<String>> = section.read("features_off", None);
        RoleRules {
            name: name(section),
            off: off.map(|names| features(section, names)),
            bounds: bounds(section),
        }
    };
    let rules = Rules::new(off, bounds(section), roles.iter().map(role).collect());
    let rules = rules.unwrap_or_else(|error| {
        if is_named {
            section.refuse("role", error.to_string(), format!("at most {ROLES_MAX} roles, each once"));
        }
        Rules::default()
    });
    let rules = with_mqtt(section, rules).unwrap_or_else(|error| {
        let allowed = format!("each prefix once, and at most {ROLES_MAX} settings and roles");
        section.refuse("mqtt_payloads", error.to_string(), allowed);
        Rules::default()
    });
    let node_tag = section.read("node_tag", String::new());
    let key = if node_tag.is_empty() { "prefer_local" } else { "node_tag" };
    let traffic = Traffic { node_tag, prefer_local: section.read("prefer_local", false) };
    rules.with_traffic(traffic).unwrap_or_else(|error| {
        section.refuse(key, error.to_string(), format!("at most {ROLES_MAX} settings and roles"));
        Rules::default()
    })
}

fn with_mqtt(section: &Section<'_>, rules: Rules) -> Result<Rules, Box<dyn std::error::Error>> {
    let mut space = Space::default();
    space.is_off = !section.read("mqtt", true);
    space.set_prefix(&section.read("mqtt_prefix", String::new()))?;
    for rule in section.read("mqtt_payloads", Vec::<String>::new()) {
        space.add_payload(rule.parse()?)?;
    }
    Ok(rules.with_mqtt(space)?)
}

/// 0 is no bound, here.
fn bounds(section: &Section<'_>) -> Bounds {
    BOUNDS.into_iter().fold(Bounds::NONE, |bounds, (bound, name)| match section.read(name, 0) {
        0 => bounds,
        max => bounds.with(bound, max),
    })
}

fn features(section: &Section<'_>, names: Vec<String>) -> FeatureSet {
    names.iter().fold(FeatureSet::EMPTY, |set, name| {
        let Some(feature) = Feature::named(name) else {
            let known: Vec<&str> = FEATURES.iter().map(|(_, name)| *name).collect();
            section.refuse("features_off", one_line(name), nearest_first(name, &known));
            return set;
        };
        set.with(feature)
    })
}

fn history(section: &Section<'_>, histories: &mut Vec<History>) {
    if !section.has("uri") {
        return section.refuse("uri", "no uri", "a topic, or a pattern by match, in every history");
    }
    let default = History::of(section.read("match", Match::Exact), &section.read("uri", String::new()));
    let age_max = section.read("age_max", Duration::from_millis(default.age_max_ms));
    let mut with = histories.clone();
    with.push(History {
        events_max: section.read("events_max", default.events_max),
        bytes_max: section.read("bytes_max", default.bytes_max),
        age_max_ms: age_max.as_millis() as u64,
        ..default
    });
    match History::check_all(&mut with) {
        Ok(()) => *histories = with,
        Err(error) => {
            let allowed = "topics and patterns as SUBSCRIBE takes them, each once, not below \"wamp.\"";
            section.refuse("uri", error.to_string(), allowed);
        }
    }
}

/// Longest list of features.
const FEATURE_NAMES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::features::Feature;
    use crate::rules::Bound;

    fn realms(text: &str) -> Result<Vec<RealmConfig>, String> {
        let config = Config::parse(text, Path::new("test.toml"));
        config.map(|config| config.realms).map_err(|error| error.to_string())
    }

    const RULES: &str =
        "features_off = [\"event_retention\"]\nsubscriptions_max = 5\npayload_max = \"1KiB\"\n";
    const ROLE: &str = "name = \"guest\"\nfeatures_off = []\nuri_max = 64\n";

    fn rules_read() -> Rules {
        let bounds = Bounds::NONE.with(Bound::Subscriptions, 5).with(Bound::Payload, 1 << 10);
        let role = RoleRules {
            name: "guest".into(),
            off: Some(FeatureSet::EMPTY),
            bounds: Bounds::NONE.with(Bound::Uri, 64),
        };
        Rules::new(FeatureSet::of(Feature::EventRetention), bounds, vec![role]).expect("one role")
    }

    #[test]
    fn rules_of_a_realm_and_of_its_roles_are_read() {
        let text = format!("[[realm]]\nname = \"a\"\n{RULES}[[realm.role]]\n{ROLE}[[realm]]\nname = \"b\"");
        let expected =
            [RealmConfig { rules: rules_read(), ..RealmConfig::named("a") }, RealmConfig::named("b")];
        assert_eq!(realms(&text), Ok(expected.to_vec()));
        let file = format!("{RULES}[[role]]\n{ROLE}");
        assert_eq!(Rules::parse(&file, Path::new("rules.toml")), Ok(rules_read()));
    }

    #[test]
    fn traffic_rules_are_read() {
        let read = realms("[[realm]]\nname = \"a\"\nnode_tag = \"eu\"\nprefer_local = true").unwrap();
        assert_eq!(*read[0].rules.traffic(), Traffic { node_tag: "eu".into(), prefer_local: true });
        let error = realms("[[realm]]\nname = \"a\"\nnode_tag = \"e u\"").unwrap_err();
        assert!(error.starts_with("test.toml:3: realm.node_tag: found "), "{error}");
    }

    #[test]
    fn a_role_that_says_nothing_is_no_rule() {
        let text = "realm = [{name = \"a\", role = [{name = \"r\", features_off = \"auto\", uri_max = 0}]}]";
        assert_eq!(realms(text), Ok(vec![RealmConfig::named("a")]));
    }

    #[test]
    fn wrong_rules_are_refused_with_what_is_wrong() {
        let starts = |text: &str, start: &str| {
            let error = realms(text).expect_err(text);
            assert!(error.starts_with(&format!("test.toml:{start}")), "{error}");
        };
        starts(
            "[[realm]]\nname = \"a\"\nfeatures_off = [\"call_cancelling\"]",
            "3: realm.features_off: found call_cancelling, allowed: call_canceling (the nearest), call_re",
        );
        starts("[[realm]]\nname = \"a\"\nfeatures_off = [1]", "3: realm.features_off: found 1, allowed: ");
        starts("[[realm]]\nname = \"a\"\nuri_max = 1025", "3: realm.uri_max: found 1025, ");
        starts("[[realm]]\nname = \"a\"\n[[realm.role]]\nuri_max = 1", "3: realm.role.name: found no name, ");
        let roles = "[[realm.role]]\nname = \"r\"\npayload_max = 1\n".repeat(2);
        starts(
            &format!("[[realm]]\nname = \"a\"\n{roles}"),
            "3: realm.role: found role \"r\" is there twice, ",
        );
        let unknown = "[[realm]]\nname = \"a\"\n[[realm.role]]\nname = \"r\"\nuri = \"strict\"";
        starts(unknown, "5: realm.role.uri: found an unknown key, allowed: name, features_off, ");
        starts(
            "[[realm]]\nname = \"a\"\nrole = 3",
            "3: realm.role: found 3, allowed: tables, [[realm.role]]",
        );
        let error = Rules::parse("name = \"a\"", Path::new("r.toml")).expect_err("no rule").to_string();
        assert!(error.starts_with("r.toml:1: realm.name: found a key that is no rule"), "{error}");
    }
}
