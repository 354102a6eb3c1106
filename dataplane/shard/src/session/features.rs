//! Features that a client announced in HELLO.

use codec::wamp::{Dict, Value};
use model::features::{Feature, FeatureSet};

/// The announced features that affect the router.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Features(u16);

impl Features {
    pub const CALLER_PROGRESSIVE_INVOCATIONS: Self = Self(1);
    pub const CALLEE_PROGRESSIVE_RESULTS: Self = Self(1 << 1);
    pub const CALLEE_PROGRESSIVE_INVOCATIONS: Self = Self(1 << 2);
    pub const CALLEE_CANCELING: Self = Self(1 << 3);
    pub const CALLEE_REVOCATION: Self = Self(1 << 4);
    pub const SUBSCRIBER_REVOCATION: Self = Self(1 << 5);
    pub const PASSTHRU: Self = Self(1 << 6);
    pub const CALLEE_REROUTE: Self = Self(1 << 7);
    pub const CALLEE_TRUSTLEVELS: Self = Self(1 << 8);
    pub const SUBSCRIBER_TRUST: Self = Self(1 << 9);

    /// Reads `HELLO.Details.roles`. Only a boolean `true` announces a feature.
    pub fn announced(details: &Dict<'_>) -> Self {
        let Some(Value::Dict(roles)) = details.get("roles") else { return Self::default() };
        let mut all = Self::default();
        for (role, value) in roles.iter() {
            let Value::Dict(role_details) = value else { continue };
            let Some(Value::Dict(features)) = role_details.get("features") else { continue };
            for (name, _) in features.iter().filter(|(_, value)| value.as_bool() == Some(true)) {
                let feature = match &*name {
                    "payload_transparency" => Some(Feature::PayloadPassthruMode),
                    // The specification's chapter on progressive invocations spells it with two l.
                    "call_cancelling" => Some(Feature::CallCanceling),
                    name => Feature::named(name),
                };
                let known = ANNOUNCED
                    .iter()
                    .filter(|(of, known, _)| Some(*known) == feature && (of.is_empty() || **of == *role));
                known.for_each(|(.., announced)| all.0 |= announced.0);
            }
            if *role == *"subscriber" && features.get(OF_AUTOBAHN_PYTHON).is_some() {
                all.0 &= !Self::SUBSCRIBER_REVOCATION.0;
            }
        }
        all
    }

    /// Removes the features that are switched off.
    pub fn without(self, off: FeatureSet) -> Self {
        let gone = ANNOUNCED.iter().filter(|(_, feature, _)| off.has(*feature));
        Self(gone.fold(self.0, |left, (.., gone)| left & !gone.0))
    }

    #[inline]
    pub const fn has(self, feature: Self) -> bool {
        self.0 & feature.0 == feature.0
    }
}

/// Only Autobahn for Python has this feature. It announces `subscription_revocation` too, and closes the
/// connection when it is told that a subscription is over.
const OF_AUTOBAHN_PYTHON: &str = "payload_encryption_cryptobox";

/// The role that announces a feature, any if empty, with the feature's general name.
const ANNOUNCED: [(&str, Feature, Features); 10] = [
    ("caller", Feature::ProgressiveCallInvocations, Features::CALLER_PROGRESSIVE_INVOCATIONS),
    ("callee", Feature::ProgressiveCallInvocations, Features::CALLEE_PROGRESSIVE_INVOCATIONS),
    ("callee", Feature::ProgressiveCallResults, Features::CALLEE_PROGRESSIVE_RESULTS),
    ("callee", Feature::CallCanceling, Features::CALLEE_CANCELING),
    ("callee", Feature::RegistrationRevocation, Features::CALLEE_REVOCATION),
    ("subscriber", Feature::SubscriptionRevocation, Features::SUBSCRIBER_REVOCATION),
    ("", Feature::PayloadPassthruMode, Features::PASSTHRU),
    ("callee", Feature::CallReroute, Features::CALLEE_REROUTE),
    ("callee", Feature::CallTrustlevels, Features::CALLEE_TRUSTLEVELS),
    ("subscriber", Feature::PublicationTrustlevels, Features::SUBSCRIBER_TRUST),
];

#[cfg(test)]
mod tests {
    use super::*;
    use codec::wamp::{Message, Serializer, decode};

    fn announced(roles: &str) -> Features {
        let hello = format!("[1, \"realm1\", {{\"roles\": {roles}}}]");
        match decode(Serializer::Json, hello.as_bytes()).expect("a message") {
            Message::Hello { details, .. } => Features::announced(&details),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_true_announces_a_feature() {
        let some = announced(
            r#"{"callee":{"features":{"call_canceling":true,"call_reroute":1,"unknown":true}},"caller":{}}"#,
        );
        assert_eq!(some, Features::CALLEE_CANCELING);
        assert!(!some.has(Features::CALLEE_REROUTE));
        assert_eq!(announced(r#"{"callee": {"features": []}, "caller": null}"#), Features::default());
    }

    #[test]
    fn autobahn_for_python_is_not_told_of_revoked_subscriptions() {
        let revocation = r#""subscription_revocation":true"#;
        let of =
            |more: &str| announced(&format!(r#"{{"subscriber":{{"features":{{{revocation}{more}}}}}}}"#));
        assert_eq!(of(""), Features::SUBSCRIBER_REVOCATION);
        assert_eq!(of(r#","payload_encryption_cryptobox":true"#), Features::default());
    }
}
