//! Realms and their rules: the keys of `[[realm]]` and `[[realm.role]]` in the configuration, sizes in bytes.

use base::ids::Match;
use model::realm::RealmConfig;
use model::rules::{self, Bound};
use model::snapshot::Anonymous;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

json_types! {
    [derive(Serialize)]

    struct Realms { realms: Vec<Realm> }
    struct Realm: Component {
        name: String,
        origin: &'static str,
        sessions: u64,
        #[serde(flatten)] settings: RealmSettings,
    }
    /// Omitted keys get their defaults.
    struct RealmInput: Component { #[serde(flatten)] settings: Option<RealmSettings> }
    struct RealmSettings {
        #[serde(flatten)] options: RealmOptions,
        features_off: Vec<&'static str>,
        roles: Vec<RoleRules>,
        mqtt?: bool,
        mqtt_prefix?: String,
        mqtt_payloads?: Vec<String>,
        node_tag?: String,
        prefer_local?: bool,
        #[serde(flatten)] bounds: Bounds,
    }
    #[derive(Deserialize)]
    struct RealmOptions {
        #[serde(default)] degree: Degree,
        #[serde(default)] uri: UriRule,
        #[serde(with = "AnonymousName", default = "loopback")] anonymous: Anonymous,
        #[serde(default)] history: Vec<History>,
    }
    enum Degree { Compatible, Strict }
    enum UriRule { Loose, Strict }
    /// A topic whose events are kept. Omitted keys get their defaults.
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)] #[schemars(extend("required" = ["uri"]))]
    struct History: Component {
        uri: String,
        #[serde(with = "MatchName", default)] r#match: Match,
        events_max?: u32,
        bytes_max?: u64,
        age_max_ms?: u64,
    }
    struct RoleRules: Component {
        name: String,
        features_off?: Vec<&'static str>,
        #[serde(flatten)] bounds: Bounds,
    }
    struct Bounds {
        subscriptions_max?: u32,
        registrations_max?: u32,
        calls_pending_max?: u32,
        invocations_pending_max?: u32,
        uri_max?: u32,
        payload_max?: u32,
    }
    #[derive(Deserialize)]
    struct RealmChange: Component {
        name: String,
        stored: bool,
        in_force: bool,
        note: Option<String>,
        /// Settings that a put has reset, and a `node_tag` that nodes lack.
        warnings?: Vec<String>,
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Match", rename_all = "lowercase")]
pub enum MatchName {
    Exact,
    Prefix,
    Wildcard,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Anonymous", rename_all = "lowercase")]
#[schemars(inline)]
enum AnonymousName {
    Nobody,
    Loopback,
    Anybody,
}

const fn loopback() -> Anonymous {
    Anonymous::Loopback
}

impl From<&RealmConfig> for RealmSettings {
    fn from(realm: &RealmConfig) -> Self {
        let history = realm.histories.iter().map(|it| History {
            uri: it.uri.clone(),
            r#match: it.policy,
            events_max: Some(it.events_max),
            bytes_max: Some(it.bytes_max),
            age_max_ms: Some(it.age_max_ms),
        });
        let roles = realm.rules.roles().iter().map(|role| RoleRules {
            name: role.name.clone(),
            features_off: role.off.map(|off| off.names().collect()),
            bounds: role.bounds.into(),
        });
        let degree = if realm.strict { Degree::Strict } else { Degree::Compatible };
        let uri = if realm.uri_strict { UriRule::Strict } else { UriRule::Loose };
        let mqtt = realm.rules.mqtt();
        let payloads: Vec<_> = mqtt.payloads().iter().map(ToString::to_string).collect();
        Self {
            options: RealmOptions { degree, uri, anonymous: realm.anonymous, history: history.collect() },
            features_off: realm.rules.off.names().collect(),
            roles: roles.collect(),
            mqtt: mqtt.is_off.then_some(false),
            mqtt_prefix: Some(mqtt.prefix().to_owned()).filter(|prefix| !prefix.is_empty()),
            mqtt_payloads: Some(payloads).filter(|payloads| !payloads.is_empty()),
            node_tag: Some(realm.node_tag().to_owned()).filter(|tag| !tag.is_empty()),
            prefer_local: realm.rules.traffic().prefer_local.then_some(true),
            bounds: realm.rules.bounds.into(),
        }
    }
}

impl From<rules::Bounds> for Bounds {
    fn from(bounds: rules::Bounds) -> Self {
        let max = |bound| Some(bounds.get(bound)).filter(|max| *max != u32::MAX);
        Self {
            subscriptions_max: max(Bound::Subscriptions),
            registrations_max: max(Bound::Registrations),
            calls_pending_max: max(Bound::CallsPending),
            invocations_pending_max: max(Bound::InvocationsPending),
            uri_max: max(Bound::Uri),
            payload_max: max(Bound::Payload),
        }
    }
}
