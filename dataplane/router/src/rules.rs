//! Features that a session may not use and limits it may not exceed, as set by its realm for its role.
//!
//! Rules are checked before a message is handled, so a change applies from the next message of each session.
//! Sessions whose rules cannot restrict plain messages skip the check after one comparison
//! (`Session::unrestricted_at`).

use crate::env::text::shorten;
use crate::error::{Refused, RouterError};
use crate::values::extra;
use base::ids::RouteKind;
use base::limits::MESSAGE_BYTES_MAX;
use base::uri::is_reserved;
use codec::topics::Space;
use codec::wamp::{OwnedValue, Payload};
use model::features::{Feature, FeatureSet};
use model::rules::{ANONYMOUS, Bound, Bounds, InForce, Rules, Traffic};
use model::security::policy::builtin::is_control;
use model::security::{MetaEvents, Permission, PermissionSet, WampOptions};
use model::snapshot::Anonymous;
use std::cell::OnceCell;
use std::rc::Rc;

/// The rules for all sessions of a role.
#[derive(Debug)]
pub struct SessionRules {
    pub off: FeatureSet,
    pub bounds: Bounds,
    /// The features as a front end announces them, once it has needed that.
    pub announced: OnceCell<OwnedValue>,
    /// PUBLISH, CALL, YIELD and ERROR must be checked.
    pub needs_check: bool,
    /// The kinds of disclosure that its calls and publications get without asking.
    pub disclosures: PermissionSet,
}

impl SessionRules {
    fn new(InForce { off, bounds }: InForce) -> Self {
        let payloads = (bounds.get(Bound::Payload) as usize) < MESSAGE_BYTES_MAX;
        let needs_check = off.0 & PLAIN_MESSAGE_FEATURES.0 != 0 || bounds.bounds_uris() || payloads;
        Self { off, bounds, announced: OnceCell::new(), needs_check, disclosures: PermissionSet::default() }
    }

    fn disclosing(self, wanted: PermissionSet) -> Self {
        let is_on = |kind: &Permission| match kind {
            Permission::DiscloseCaller => !self.off.has(Feature::CallerIdentification),
            _ => !self.off.has(Feature::PublisherIdentification),
        };
        let disclosures = PermissionSet::of(wanted.iter().filter(is_on));
        Self { needs_check: self.needs_check || disclosures.0 != 0, disclosures, ..self }
    }

    /// The reason to refuse a topic or procedure of the router because its meta API is switched off.
    pub fn api_refusal(&self, uri: &str, kind: RouteKind) -> Option<Refused> {
        let is_control = kind == RouteKind::Procedure && is_control(uri);
        let control = is_control.then_some(Feature::MetaApiControl);
        let closed = [api_of(uri), control].into_iter().flatten().find(|feature| self.off.has(*feature))?;
        Some((RouterError::NotAuthorized, format!("{} is switched off for this session", closed.name())))
    }

    /// The reason to refuse a message because of the features it requests, its URI or its payload.
    pub fn refusal(&self, asked: FeatureSet, uri: &str, payload: Payload<'_>) -> Option<Refused> {
        let refused = FeatureSet(asked.0 & self.off.0);
        if let Some(name) = refused.names().next() {
            return Some((error_of(name), format!("{name} is switched off for this session")));
        }
        let uri_max = self.bounds.get(Bound::Uri) as usize;
        // The limit does not apply to the router's own URIs.
        if uri.len() > uri_max && !is_reserved(uri) {
            let text = format!("{:?} has {} bytes, a URI may have {uri_max}", shorten(uri), uri.len());
            return Some((RouterError::InvalidUri, text));
        }
        let payload_max = self.bounds.get(Bound::Payload) as usize;
        (payload.bytes_len() > payload_max).then(|| {
            let text = format!("the payload has {} bytes, it may have {payload_max}", payload.bytes_len());
            (RouterError::PayloadTooLarge, text)
        })
    }
}

/// Features that the options of PUBLISH, CALL, YIELD and ERROR may request.
const PLAIN_MESSAGE_FEATURES: FeatureSet = FeatureSet::of(Feature::CallTimeout)
    .with(Feature::CallerIdentification)
    .with(Feature::EventRetention)
    .with(Feature::PayloadPassthruMode)
    .with(Feature::ProgressiveCallInvocations)
    .with(Feature::ProgressiveCallResults)
    .with(Feature::PublisherExclusion)
    .with(Feature::PublisherIdentification)
    .with(Feature::ShardedRegistration)
    .with(Feature::ShardedSubscription)
    .with(Feature::SubscriberBlackwhiteListing);

/// The rules of a realm, with the resulting rules of the roles seen so far.
#[derive(Debug)]
pub struct RealmRules {
    /// Never 0; changes with the rules.
    pub version: u32,
    packed: Box<[u8]>,
    anonymous: Anonymous,
    rules: Rules,
    mqtt: Rc<Space>,
    wamp: WampOptions,
    /// Contains roles with rules of their own, [`ANONYMOUS`], and the empty name for all others.
    of_roles: Vec<(Box<str>, Rc<SessionRules>)>,
}

impl Default for RealmRules {
    fn default() -> Self {
        Self {
            version: 1,
            packed: Box::default(),
            anonymous: Anonymous::Nobody,
            rules: Rules::default(),
            mqtt: Rc::default(),
            wamp: WampOptions::default(),
            of_roles: Vec::new(),
        }
    }
}

impl RealmRules {
    /// Replaces the rules. Returns false if nothing has changed.
    pub fn set(&mut self, packed: &[u8], anonymous: Anonymous) -> bool {
        if (&*self.packed, self.anonymous) == (packed, anonymous) {
            return false;
        }
        let version = self.version.checked_add(1).unwrap_or(1);
        let rules = Rules::unpack(packed).expect("rules are checked on arrival");
        let mqtt = Rc::new(rules.mqtt().clone());
        let wamp = std::mem::take(&mut self.wamp);
        *self = Self { version, packed: packed.into(), anonymous, rules, mqtt, wamp, of_roles: Vec::new() };
        true
    }

    pub fn set_options(&mut self, wamp: &WampOptions) {
        if self.wamp != *wamp {
            self.wamp.clone_from(wamp);
            self.renew();
        }
    }

    pub(crate) fn has_crossbar_events(&self) -> bool {
        self.wamp.meta_events == MetaEvents::Crossbar
    }

    /// The mapping between topic names and URIs.
    pub fn space(&self) -> &Rc<Space> {
        &self.mqtt
    }

    #[inline]
    pub fn traffic(&self) -> &Traffic {
        self.rules.traffic()
    }

    /// Recomputes the rules after the node's limits have changed.
    pub fn renew(&mut self) {
        self.version = self.version.checked_add(1).unwrap_or(1);
        self.of_roles.clear();
    }

    pub fn of_role(&mut self, role: &str, node: impl FnOnce() -> Bounds) -> Rc<SessionRules> {
        let is_named = role == ANONYMOUS || self.rules.roles().iter().any(|rules| rules.name == role);
        let name = if is_named || self.wamp.names(role) { role } else { "" };
        if let Some((_, known)) = self.of_roles.iter().find(|(known, _)| **known == *name) {
            return known.clone();
        }
        let made = SessionRules::new(self.rules.of_role(name, self.anonymous, &node()));
        let made = Rc::new(made.disclosing(self.wamp.disclosures(name)));
        self.of_roles.push((name.into(), made.clone()));
        made
    }

    /// Restricts a meta event to sessions that may use its API, in packed form. `None` if there are none.
    pub(crate) fn audience_of(&self, topic: &str) -> Option<Vec<u8>> {
        let Some(api) = api_of(topic) else { return Some(Vec::new()) };
        if self.rules.off.has(api) {
            return None;
        }
        let without = self.rules.roles().iter().filter(|role| role.off.is_some_and(|off| off.has(api)));
        Some(extra::pack_without_roles(&without.map(|role| role.name.clone()).collect::<Vec<_>>()))
    }
}

/// The error for a feature that is switched off (WAMP, advanced profile, "Predefined URIs").
fn error_of(feature: &str) -> RouterError {
    match Feature::named(feature) {
        Some(Feature::CallerIdentification | Feature::PublisherIdentification) => {
            RouterError::DisclosureRefused
        }
        _ => RouterError::FeatureNotSupported,
    }
}

/// The meta API to which a URI belongs.
fn api_of(uri: &str) -> Option<Feature> {
    match uri.strip_prefix("wamp.")?.split_once('.')? {
        ("session", "add_testament" | "flush_testaments") => Some(Feature::TestamentMetaApi),
        ("session", "renew_token") => None,
        ("session", _) => Some(Feature::SessionMetaApi),
        ("subscription", "get_events") => Some(Feature::EventHistory),
        ("registration", _) => Some(Feature::RegistrationMetaApi),
        ("subscription", _) => Some(Feature::SubscriptionMetaApi),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::rules::RoleRules;

    fn packed(off: Feature) -> Vec<u8> {
        let role = RoleRules { name: "a".into(), off: Some(FeatureSet::of(off)), bounds: Bounds::NONE };
        Rules::new(FeatureSet::EMPTY, Bounds::NONE, vec![role]).expect("one role").pack()
    }

    #[test]
    fn roles_without_rules_of_their_own_share_one_copy() {
        let mut rules = RealmRules::default();
        assert!(rules.set(&packed(Feature::CallTimeout), Anonymous::Loopback));
        let node = || Bounds::NONE;
        let [a, anonymous, others] = ["a", ANONYMOUS, "x0"].map(|role| rules.of_role(role, node));
        assert!(a.off.has(Feature::CallTimeout) && !others.off.has(Feature::CallTimeout));
        for role in 1..1_000 {
            assert!(Rc::ptr_eq(&others, &rules.of_role(&format!("x{role}"), node)));
        }
        assert!(Rc::ptr_eq(&anonymous, &rules.of_role(ANONYMOUS, node)) && rules.of_roles.len() == 3);
    }

    #[test]
    fn only_a_change_makes_another_version() {
        let mut rules = RealmRules::default();
        let first = packed(Feature::CallTimeout);
        assert!(rules.set(&first, Anonymous::Anybody) && !rules.set(&first, Anonymous::Anybody));
        assert!(rules.set(&first, Anonymous::Loopback) && rules.set(&[], Anonymous::Loopback));
        assert_eq!(rules.version, 4);
        rules.version = u32::MAX;
        assert!(rules.set(&first, Anonymous::Loopback));
        assert_eq!(rules.version, 1, "0 is what sessions have that are to be looked at");
    }

    #[test]
    fn plain_messages_are_checked_only_if_rules_restrict_them() {
        let needs_check = |off, bounds| SessionRules::new(InForce { off, bounds }).needs_check;
        let wide = Bounds::of(&model::config::Config::default().limits);
        assert!(
            !needs_check(FeatureSet::EMPTY, wide)
                && !needs_check(FeatureSet::of(Feature::MetaApiControl), wide)
        );
        assert!(needs_check(FeatureSet::of(Feature::EventRetention), wide));
        assert!(needs_check(FeatureSet::EMPTY, wide.with(Bound::Uri, 100)));
        assert!(needs_check(FeatureSet::EMPTY, wide.with(Bound::Payload, 100)));
        assert!(!needs_check(FeatureSet::EMPTY, wide.with(Bound::Subscriptions, 1)));
    }
}
