//! The features that a realm or a role may switch off, by the names that WELCOME announces.

macro_rules! features {
    ($($(#[doc = $doc:literal])* $variant:ident = $number:literal $name:literal;)+) => {
        /// A feature that can be switched off.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        #[repr(u8)]
        pub enum Feature {
            $($(#[doc = $doc])* $variant = $number,)+
        }

        /// Every feature and its name, by ascending name.
        pub const FEATURES: [(Feature, &str); [$($number),+].len()] = [$((Feature::$variant, $name)),+];
    };
}

// By ascending name. The numbers are stored, so they never change and are never reused.
features! {
    CallCanceling = 0 "call_canceling";
    CallReroute = 1 "call_reroute";
    CallTimeout = 2 "call_timeout";
    CallTrustlevels = 3 "call_trustlevels";
    CallerIdentification = 4 "caller_identification";
    EventHistory = 25 "event_history";
    EventRetention = 5 "event_retention";
    /// The procedures of the meta APIs that change other sessions. Part of those APIs, so not announced by
    /// itself.
    MetaApiControl = 23 "meta_api_control";
    PatternBasedRegistration = 6 "pattern_based_registration";
    PatternBasedSubscription = 7 "pattern_based_subscription";
    PayloadPassthruMode = 8 "payload_passthru_mode";
    ProgressiveCallInvocations = 9 "progressive_call_invocations";
    ProgressiveCallResults = 10 "progressive_call_results";
    PublicationTrustlevels = 11 "publication_trustlevels";
    PublisherExclusion = 12 "publisher_exclusion";
    PublisherIdentification = 13 "publisher_identification";
    RegistrationMetaApi = 14 "registration_meta_api";
    RegistrationRevocation = 15 "registration_revocation";
    SessionMetaApi = 16 "session_meta_api";
    /// Sessions that outlive their connections. WELCOME tells each client whether its session is one.
    SessionResumption = 24 "session_resumption";
    ShardedRegistration = 17 "sharded_registration";
    ShardedSubscription = 26 "sharded_subscription";
    SharedRegistration = 18 "shared_registration";
    SubscriberBlackwhiteListing = 19 "subscriber_blackwhite_listing";
    SubscriptionMetaApi = 20 "subscription_meta_api";
    SubscriptionRevocation = 21 "subscription_revocation";
    TestamentMetaApi = 22 "testament_meta_api";
}

impl Feature {
    pub fn named(name: &str) -> Option<Self> {
        let at = FEATURES.binary_search_by_key(&name, |(_, known)| known).ok()?;
        Some(FEATURES[at].0)
    }

    pub fn name(self) -> &'static str {
        FEATURES.iter().find(|(feature, _)| *feature == self).map_or("", |(_, name)| name)
    }
}

/// A set of features. Numbers that this version does not know are kept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct FeatureSet(pub u64);

impl FeatureSet {
    pub const EMPTY: Self = Self(0);

    pub const fn of(feature: Feature) -> Self {
        Self(1 << feature as u8)
    }

    #[must_use]
    pub const fn with(self, feature: Feature) -> Self {
        self.and(Self::of(feature))
    }

    /// The features of both sets.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[inline]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// True when the set has the feature called `name`.
    pub fn has_named(self, name: &str) -> bool {
        Feature::named(name).is_some_and(|feature| self.has(feature))
    }

    /// The names of known features, ascending.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        FEATURES.into_iter().filter(move |(feature, _)| self.has(*feature)).map(|(_, name)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_feature_has_a_number_and_a_name_of_its_own() {
        assert!(FEATURES.is_sorted_by(|(_, a), (_, b)| a < b));
        let all = FEATURES.iter().fold(FeatureSet::EMPTY, |all, (feature, _)| all.with(*feature));
        assert_eq!(all.0.count_ones() as usize, FEATURES.len());
        for (feature, name) in FEATURES {
            assert_eq!((Feature::named(name), feature.name()), (Some(feature), name));
            assert!(all.has_named(name));
        }
        assert_eq!(all.names().count(), FEATURES.len());
        assert_eq!(Feature::named("call_cancelling"), None);
    }
}
