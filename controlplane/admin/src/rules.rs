//! Reads the rules of a realm from JSON, and names the key that is wrong.

use codec::topics::Space;
use model::features::{FEATURES, Feature, FeatureSet};
use model::rules::{BOUNDS, Bounds, RoleRules, Rules, Traffic};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

const FEATURES_OFF: &str = "features_off";
const ROLES: &str = "roles";
const MQTT: &str = "mqtt";
const MQTT_PREFIX: &str = "mqtt_prefix";
const MQTT_PAYLOADS: &str = "mqtt_payloads";
const NODE_TAG: &str = "node_tag";
const PREFER_LOCAL: &str = "prefer_local";

/// The keys that [`take_rules`] takes.
pub fn rule_keys() -> impl Iterator<Item = &'static str> {
    [FEATURES_OFF, ROLES, MQTT, MQTT_PREFIX, MQTT_PAYLOADS, NODE_TAG, PREFER_LOCAL]
        .into_iter()
        .chain(BOUNDS.into_iter().map(|(_, name)| name))
}

/// Takes the keys of rules out of a realm as it is put, and leaves the others. The error says what is wrong.
pub fn take_rules(realm: &mut Map<String, Value>) -> Result<Rules, String> {
    let off = features_off(realm)?.unwrap_or_default();
    let bounds = bounds(realm)?;
    let roles = match realm.remove(ROLES) {
        None => vec![],
        Some(Value::Array(roles)) => roles.into_iter().map(role).collect::<Result<_, _>>()?,
        Some(_) => return Err("roles must be a list".to_owned()),
    };
    let mqtt = mqtt(realm)?;
    let traffic = Traffic {
        node_tag: optional(realm, NODE_TAG)?.unwrap_or_default(),
        prefer_local: optional(realm, PREFER_LOCAL)?.unwrap_or_default(),
    };
    let rules = Rules::new(off, bounds, roles).and_then(|rules| rules.with_mqtt(mqtt)?.with_traffic(traffic));
    rules.map_err(|error| error.to_string())
}

fn mqtt(realm: &mut Map<String, Value>) -> Result<Space, String> {
    let mut space = Space::default();
    space.is_off = optional(realm, MQTT)? == Some(false);
    let prefix: String = optional(realm, MQTT_PREFIX)?.unwrap_or_default();
    space.set_prefix(&prefix).map_err(|error| format!("{MQTT_PREFIX}: {error}"))?;
    for rule in optional::<Vec<String>>(realm, MQTT_PAYLOADS)?.unwrap_or_default() {
        let added = rule.parse().and_then(|rule| space.add_payload(rule));
        added.map_err(|error| format!("{MQTT_PAYLOADS}: {error}"))?;
    }
    Ok(space)
}

fn optional<T: DeserializeOwned>(from: &mut Map<String, Value>, key: &str) -> Result<Option<T>, String> {
    serde_json::from_value(from.remove(key).unwrap_or_default()).map_err(|error| format!("{key}: {error}"))
}

fn role(value: Value) -> Result<RoleRules, String> {
    let Value::Object(mut role) = value else { return Err("a role must be an object".to_owned()) };
    let Some(Value::String(name)) = role.remove("name") else {
        return Err("a role must have a name".to_owned());
    };
    let rules = RoleRules { off: features_off(&mut role)?, bounds: bounds(&mut role)?, name };
    match role.keys().next() {
        Some(key) => Err(format!("role {:?} has an unknown key {key:?}", rules.name)),
        None => Ok(rules),
    }
}

fn features_off(from: &mut Map<String, Value>) -> Result<Option<FeatureSet>, String> {
    let names = match from.remove(FEATURES_OFF) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Array(names)) => names,
        Some(_) => return Err("features_off must be a list of names".to_owned()),
    };
    let mut off = FeatureSet::EMPTY;
    for name in names {
        let Some(feature) = name.as_str().and_then(Feature::named) else {
            let known: Vec<&str> = FEATURES.iter().map(|(_, name)| *name).collect();
            return Err(format!("features_off: {name} is no feature; there are {}", known.join(", ")));
        };
        off = off.with(feature);
    }
    Ok(Some(off))
}

fn bounds(from: &mut Map<String, Value>) -> Result<Bounds, String> {
    BOUNDS.into_iter().try_fold(Bounds::NONE, |bounds, (bound, name)| match from.remove(name) {
        None | Some(Value::Null) => Ok(bounds),
        Some(max) => match max.as_u64().and_then(|max| u32::try_from(max).ok()) {
            Some(0) => Ok(bounds),
            Some(max) => Ok(bounds.with(bound, max)),
            None => Err(format!("{name} must be a number below 2^32; 0 is no bound")),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::realm::RealmConfig;
    use procedures::types::RealmSettings;
    use serde_json::json;

    fn taken(text: &str) -> Result<(Rules, Map<String, Value>), String> {
        let mut realm = serde_json::from_str(text).expect("an object");
        take_rules(&mut realm).map(|rules| (rules, realm))
    }

    #[test]
    fn rules_are_shown_as_they_are_put() {
        let text = r#"{"features_off": ["call_timeout"], "uri_max": 64,
            "node_tag": "eu", "prefer_local": true, "roles":
            [{"name": "a", "features_off": []}, {"name": "b", "payload_max": 1024}]}"#;
        let (rules, rest) = taken(text).unwrap();
        assert!(rest.is_empty());
        let mut shown = json!(RealmSettings::from(&RealmConfig { rules, ..RealmConfig::named("a") }));
        shown.as_object_mut().unwrap().retain(|key, _| rule_keys().any(|known| known == key));
        assert_eq!(shown, serde_json::from_str::<Value>(text).unwrap());
        let (nothing, rest) =
            taken(r#"{"degree": "strict", "uri_max": 0, "roles": [{"name": "a"}]}"#).unwrap();
        assert_eq!((nothing, rest.len()), (Rules::default(), 1));
    }

    #[test]
    fn what_is_no_rule_is_refused_with_a_reason() {
        for (text, reason) in [
            (
                r#"{"features_off": ["call_cancelling"]}"#,
                "\"call_cancelling\" is no feature; there are call_canceling,",
            ),
            (r#"{"features_off": "all"}"#, "features_off must be a list"),
            (r#"{"uri_max": -1}"#, "uri_max must be a number"),
            (r#"{"node_tag": "e u"}"#, "is not a tag"),
            (r#"{"prefer_local": 1}"#, "prefer_local: "),
            (r#"{"roles": {}}"#, "roles must be a list"),
            (r#"{"roles": [1]}"#, "a role must be an object"),
            (r#"{"roles": [{}]}"#, "a role must have a name"),
            (r#"{"roles": [{"name": "a", "degree": "strict"}]}"#, "unknown key \"degree\""),
            (
                r#"{"roles": [{"name": "a", "uri_max": 1}, {"name": "a", "uri_max": 2}]}"#,
                "role \"a\" is there twice",
            ),
        ] {
            let error = taken(text).expect_err(text);
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
