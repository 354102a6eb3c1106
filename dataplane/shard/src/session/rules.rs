//! The features that the options of a WAMP message ask for.

use crate::session::request::{Request, Verb};
use codec::wamp::message::has_codec;
use codec::wamp::{Dict, Value};
use model::features::{Feature, FeatureSet};
use router::values::extra;
use router::values::options::is_text;

pub(super) fn is_set(options: &Dict<'_>, key: &str) -> bool {
    matches!(options.get(key), Some(Value::Bool(true)))
}

fn is_passthru(options: &Dict<'_>) -> bool {
    let has_scheme = matches!(options.get("ppt_scheme"), Some(Value::Str(scheme)) if !scheme.is_empty());
    has_scheme || has_codec(options)
}

/// The set of features whose flag is true.
fn features_where<const N: usize>(asked: [(bool, Feature); N]) -> FeatureSet {
    let asked = asked.into_iter().filter(|(is_asked, _)| *is_asked);
    asked.fold(FeatureSet::EMPTY, |all, (_, feature)| all.with(feature))
}

fn has_any(options: &Dict<'_>, keys: &[&str]) -> bool {
    options.iter().any(|(key, value)| !value.is_null() && keys.contains(&&*key))
}

impl Request<'_> {
    /// The features that its options ask for.
    pub fn features(&self) -> FeatureSet {
        let options = self.options;
        match self.verb {
            Verb::Publish => features_where([
                (is_set(options, "retain"), Feature::EventRetention),
                (is_set(options, "disclose_me"), Feature::PublisherIdentification),
                (matches!(options.get("exclude_me"), Some(Value::Bool(false))), Feature::PublisherExclusion),
                (is_passthru(options), Feature::PayloadPassthruMode),
                (has_any(options, &extra::LISTS), Feature::SubscriberBlackwhiteListing),
                (has_any(options, &["rkey"]), Feature::ShardedSubscription),
            ]),
            Verb::Call => features_where([
                (is_set(options, "progress"), Feature::ProgressiveCallInvocations),
                (is_set(options, "receive_progress"), Feature::ProgressiveCallResults),
                (is_set(options, "disclose_me"), Feature::CallerIdentification),
                (matches!(options.get("timeout"), Some(Value::UInt(ms)) if ms > 0), Feature::CallTimeout),
                (is_passthru(options), Feature::PayloadPassthruMode),
                (has_any(options, &["runmode", "rkey", "_routing_key"]), Feature::ShardedRegistration),
            ]),
            Verb::Subscribe | Verb::Unsubscribe => features_where([
                (is_pattern(options), Feature::PatternBasedSubscription),
                (is_set(options, "get_retained"), Feature::EventRetention),
                (has_any(options, &["nkey"]), Feature::ShardedSubscription),
            ]),
            Verb::Register | Verb::Unregister => features_where([
                (is_pattern(options), Feature::PatternBasedRegistration),
                (
                    options.get("invoke").is_some_and(|it| !is_text(&it, "single")),
                    Feature::SharedRegistration,
                ),
                (is_set(options, "disclose_caller"), Feature::CallerIdentification),
                (is_set(options, "forward_timeout"), Feature::CallTimeout),
            ]),
        }
    }
}

pub(crate) fn answer_features(options: &Dict<'_>) -> FeatureSet {
    features_where([(is_passthru(options), Feature::PayloadPassthruMode)])
}

fn is_pattern(options: &Dict<'_>) -> bool {
    options.get("match").is_some_and(|policy| is_text(&policy, "prefix") || is_text(&policy, "wildcard"))
}
