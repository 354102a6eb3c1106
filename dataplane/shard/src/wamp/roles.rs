//! The roles and features announced in WELCOME.

use codec::wamp::OwnedValue;
use model::features::FeatureSet;

/// The specification's text spells sharded subscription like this.
const MISSPELT_SHARDED: &str = "shareded_subscriptions";

/// The name in Autobahn and Crossbar.io for payloads that a codec has turned into one string.
const TRANSPARENCY: &str = "payload_transparency";

/// The router's roles with all features that are not switched off.
pub(crate) fn roles(off: FeatureSet) -> OwnedValue {
    let features = |names: &[&str]| {
        let is_off = |name: &str| {
            off.has_named(match name {
                MISSPELT_SHARDED => "sharded_subscription",
                TRANSPARENCY => "payload_passthru_mode",
                name => name,
            })
        };
        let on = names.iter().filter(|name| !is_off(name)).map(|name| (*name, true));
        OwnedValue::dict([("features", OwnedValue::dict(on))])
    };
    OwnedValue::dict([("broker", features(BROKER)), ("dealer", features(DEALER))])
}

const BROKER: &[&str] = &[
    "event_history",
    "event_retention",
    "pattern_based_subscription",
    "payload_passthru_mode",
    TRANSPARENCY,
    "publication_trustlevels",
    "publisher_exclusion",
    "publisher_identification",
    "session_meta_api",
    "sharded_subscription",
    MISSPELT_SHARDED,
    "subscriber_blackwhite_listing",
    "subscription_meta_api",
    "subscription_revocation",
];
const DEALER: &[&str] = &[
    "call_canceling",
    "call_reroute",
    "call_timeout",
    "call_trustlevels",
    "caller_identification",
    "pattern_based_registration",
    "payload_passthru_mode",
    TRANSPARENCY,
    "progressive_call_invocations",
    "progressive_call_results",
    "registration_meta_api",
    "registration_revocation",
    "session_meta_api",
    "sharded_registration",
    "shared_registration",
    "testament_meta_api",
];
