//! Disabled features and session limits, for a realm and for each authrole in it.
//!
//! A role can only disable more features and lower the limits of its realm. Likewise, a realm can only lower
//! the limits of the node.

mod packed;
mod traffic;

pub use traffic::Traffic;

use crate::features::{Feature, FeatureSet};
use base::labels;
use base::limits::URI_BYTES_MAX;
use codec::topics::Space;
use rkyv::{Archive, Deserialize, Serialize};

/// Most roles that a realm has rules for.
pub const ROLES_MAX: usize = 32;
/// Longest name of such a role.
pub const ROLE_BYTES_MAX: usize = 128;
/// The role of sessions without credentials.
pub const ANONYMOUS: &str = "anonymous";
/// Most bytes of packed rules.
pub const RULES_BYTES_MAX: usize = RULE_BYTES + 1 + ROLES_MAX * (2 + ROLE_BYTES_MAX + RULE_BYTES);

/// Names of roles that the packed form reserves begin with this.
const MQTT_ROLE: &str = "#mqtt ";
const RULE_BYTES: usize = 8 + 4 * BOUNDS.len();

labels! {
    /// The clients that may join a realm without credentials.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Archive, Serialize, Deserialize)]
    #[rkyv(derive(Clone, Copy, PartialEq, Eq, Debug))]
    #[repr(u8)]
    pub enum Anonymous {
        Nobody = "nobody" as 0,
        /// Only peers whose address is a loopback address (or a Unix socket).
        Loopback = "loopback" as 1,
        Anybody = "anybody" as 2,
    }
}

/// A bound of each session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    Subscriptions,
    Registrations,
    /// Calls that wait for an answer.
    CallsPending,
    /// Invocations it has to answer.
    InvocationsPending,
    /// Bytes of a topic or procedure.
    Uri,
    /// Bytes of the arguments of one message that it sends, in its serializer.
    Payload,
}

/// All bounds, in the order of their numbers, with the name of each.
pub const BOUNDS: [(Bound, &str); 6] = [
    (Bound::Subscriptions, "subscriptions_max"),
    (Bound::Registrations, "registrations_max"),
    (Bound::CallsPending, "calls_pending_max"),
    (Bound::InvocationsPending, "invocations_pending_max"),
    (Bound::Uri, "uri_max"),
    (Bound::Payload, "payload_max"),
];

/// Bounds by [`Bound`]; [`Bounds::NONE`] bounds nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Bounds([u32; BOUNDS.len()]);

impl Default for Bounds {
    fn default() -> Self {
        Self::NONE
    }
}

impl Bounds {
    pub const NONE: Self = Self([u32::MAX; BOUNDS.len()]);

    #[inline]
    pub const fn get(&self, bound: Bound) -> u32 {
        self.0[bound as usize]
    }

    #[must_use]
    pub const fn with(mut self, bound: Bound, max: u32) -> Self {
        self.0[bound as usize] = max;
        self
    }

    /// The narrower of each.
    #[must_use]
    pub fn narrowed(self, by: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].min(by.0[at])))
    }

    /// True when every session has to look how long its URIs are: the parser bounds them already.
    pub const fn bounds_uris(&self) -> bool {
        (self.get(Bound::Uri) as usize) < URI_BYTES_MAX
    }
}

/// The rules of one role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct RoleRules {
    pub name: String,
    /// None: see [`Rules::of_role`].
    pub off: Option<FeatureSet>,
    pub bounds: Bounds,
}

/// The rules of a realm.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Rules {
    pub off: FeatureSet,
    pub bounds: Bounds,
    roles: Vec<RoleRules>,
    mqtt: Space,
    traffic: Traffic,
}

/// The effective rules of one session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InForce {
    pub off: FeatureSet,
    pub bounds: Bounds,
}

/// Why rules are refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RulesError {
    #[error("a realm has rules for at most {ROLES_MAX} roles")]
    Roles,
    #[error("the name of a role has 1 to {ROLE_BYTES_MAX} bytes")]
    Name,
    #[error("the name of a role cannot begin with {MQTT_ROLE:?}")]
    Reserved,
    #[error("the name of role {0:?} is reserved for a traffic rule")]
    TrafficRole(String),
    #[error("node_tag {0:?} is not a tag that a node can have")]
    Tag(String),
    #[error("a realm has at most {ROLES_MAX} MQTT settings, traffic rules and roles with rules together")]
    Settings,
    #[error("role {0:?} is there twice")]
    Twice(String),
    #[error("not the form of rules")]
    Form,
}

impl Rules {
    /// Roles may be in any order; those without restrictions are dropped.
    pub fn new(off: FeatureSet, bounds: Bounds, mut roles: Vec<RoleRules>) -> Result<Self, RulesError> {
        roles.sort();
        if let Some(pair) = roles.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(RulesError::Twice(pair[0].name.clone()));
        }
        if roles.iter().any(|role| role.name.is_empty() || role.name.len() > ROLE_BYTES_MAX) {
            return Err(RulesError::Name);
        }
        if roles.iter().any(|role| role.name.starts_with(MQTT_ROLE)) {
            return Err(RulesError::Reserved);
        }
        if let Some(role) = roles.iter().find(|role| Traffic::default().read(&role.name)) {
            return Err(RulesError::TrafficRole(role.name.clone()));
        }
        roles.retain(|role| role.off.is_some() || role.bounds != Bounds::NONE);
        if roles.len() > ROLES_MAX {
            return Err(RulesError::Roles);
        }
        Ok(Self { off, bounds, roles, ..Self::default() })
    }

    pub fn with_mqtt(self, mqtt: Space) -> Result<Self, RulesError> {
        Self { mqtt, ..self }.checked()
    }

    pub fn with_traffic(self, traffic: Traffic) -> Result<Self, RulesError> {
        if !Traffic::is_valid_tag(&traffic.node_tag) {
            return Err(RulesError::Tag(traffic.node_tag));
        }
        Self { traffic, ..self }.checked()
    }

    /// Each setting takes the place of a role in the packed form.
    fn checked(self) -> Result<Self, RulesError> {
        let mqtt = &self.mqtt;
        let settings =
            usize::from(mqtt.is_off) + usize::from(!mqtt.prefix().is_empty()) + mqtt.payloads().len();
        let fits = self.roles.len() + settings + self.traffic.role_names().count() <= ROLES_MAX;
        if fits { Ok(self) } else { Err(RulesError::Settings) }
    }

    #[inline]
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub fn mqtt(&self) -> &Space {
        &self.mqtt
    }

    /// By ascending name.
    pub fn roles(&self) -> &[RoleRules] {
        &self.roles
    }

    /// The effective rules of a role. In a realm open to anybody, anonymous sessions cannot modify other
    /// sessions unless their role has its own list of disabled features.
    pub fn of_role(&self, role: &str, anonymous: Anonymous, node: &Bounds) -> InForce {
        let rules =
            self.roles.binary_search_by(|known| (*known.name).cmp(role)).ok().map(|at| &self.roles[at]);
        let off = rules.and_then(|rules| rules.off).unwrap_or_else(|| {
            if anonymous == Anonymous::Anybody && role == ANONYMOUS {
                FeatureSet::of(Feature::MetaApiControl)
            } else {
                FeatureSet::EMPTY
            }
        });
        let bounds = rules.map_or(Bounds::NONE, |rules| rules.bounds);
        InForce { off: self.off.and(off), bounds: node.narrowed(self.bounds).narrowed(bounds) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use proptest::prelude::*;

    fn role(name: &str, off: Option<FeatureSet>, bounds: Bounds) -> RoleRules {
        RoleRules { name: name.into(), off, bounds }
    }

    fn off(feature: Feature) -> FeatureSet {
        FeatureSet::of(feature)
    }

    #[test]
    fn a_role_adds_to_what_is_off_and_narrows_what_is_bound() {
        let realm = Bounds::NONE.with(Bound::Uri, 100).with(Bound::Payload, 1_000);
        let guests = Bounds::NONE.with(Bound::Uri, 200).with(Bound::Payload, 10);
        let roles = vec![role("guest", Some(off(Feature::CallTimeout)), guests)];
        let rules = Rules::new(off(Feature::EventRetention), realm, roles).unwrap();
        let node = Bounds::of(&Config::default().limits).with(Bound::Payload, 500);
        let guest = rules.of_role("guest", Anonymous::Nobody, &node);
        assert_eq!(guest.off, off(Feature::EventRetention).with(Feature::CallTimeout));
        assert_eq!(guest.bounds, node.with(Bound::Uri, 100).with(Bound::Payload, 10));
        let other = rules.of_role("other", Anonymous::Nobody, &node);
        assert_eq!((other.off, other.bounds), (off(Feature::EventRetention), node.with(Bound::Uri, 100)));
    }

    #[test]
    fn strangers_may_change_other_sessions_only_where_rules_say_so() {
        let of = |rules: &Rules, role, who| rules.of_role(role, who, &Bounds::NONE).off;
        let nothing = Rules::default();
        assert_eq!(of(&nothing, ANONYMOUS, Anonymous::Anybody), off(Feature::MetaApiControl));
        assert!(of(&nothing, ANONYMOUS, Anonymous::Loopback).is_empty());
        assert!(of(&nothing, "user", Anonymous::Anybody).is_empty());
        let bounds = vec![role(ANONYMOUS, None, Bounds::NONE.with(Bound::Uri, 9))];
        let bounds = Rules::new(FeatureSet::EMPTY, Bounds::NONE, bounds).unwrap();
        assert_eq!(of(&bounds, ANONYMOUS, Anonymous::Anybody), off(Feature::MetaApiControl));
        let nothing_off = vec![role(ANONYMOUS, Some(FeatureSet::EMPTY), Bounds::NONE)];
        let allowed = Rules::new(FeatureSet::EMPTY, Bounds::NONE, nothing_off).unwrap();
        assert!(of(&allowed, ANONYMOUS, Anonymous::Anybody).is_empty());
    }

    #[test]
    fn bad_roles_are_refused() {
        let new = |roles| Rules::new(FeatureSet::EMPTY, Bounds::NONE, roles);
        let named = |name: &str| role(name, Some(FeatureSet::EMPTY), Bounds::NONE);
        assert_eq!(new(vec![named("a"), named("a")]), Err(RulesError::Twice("a".into())));
        assert_eq!(new(vec![named("")]), Err(RulesError::Name));
        assert_eq!(new(vec![named(&"x".repeat(ROLE_BYTES_MAX + 1))]), Err(RulesError::Name));
        let many = |count: usize| (0..count).map(|at| named(&format!("{at:0128}"))).collect::<Vec<_>>();
        assert_eq!(new(many(ROLES_MAX + 1)), Err(RulesError::Roles));
        let most = new(many(ROLES_MAX)).unwrap().pack();
        assert_eq!(most.len(), RULES_BYTES_MAX);
        assert!(Rules::unpack(&most).is_ok());
    }

    #[test]
    fn the_form_is_frozen() {
        let roles = vec![role("a", Some(FeatureSet(1)), Bounds::NONE.with(Bound::Subscriptions, 2))];
        let rules = Rules::new(FeatureSet(3), Bounds::NONE.with(Bound::Payload, 4), roles).unwrap();
        let none = |count: usize| [0xff; 4].repeat(count);
        let u64_of = |number: u8| [number, 0, 0, 0, 0, 0, 0, 0].to_vec();
        let packed =
            [u64_of(3), none(5), vec![4, 0, 0, 0, 1, 1, b'a', 1], u64_of(1), vec![2, 0, 0, 0], none(5)];
        assert_eq!(rules.pack(), packed.concat());
        assert_eq!(Rules::default().pack(), b"");
    }

    #[test]
    fn mqtt_settings_are_packed_as_roles_that_restrict_nothing() {
        let mut mqtt = Space::default();
        mqtt.is_off = true;
        mqtt.set_prefix("site").unwrap();
        mqtt.add_payload("json:a.".parse().unwrap()).unwrap();
        let rules = Rules::default().with_mqtt(mqtt.clone()).unwrap();
        let unrestricted = [&[0; 8][..], &[0xff; 24]].concat();
        let mut packed = [&unrestricted[..], &[3]].concat();
        for name in ["#mqtt json:a.", "#mqtt off", "#mqtt prefix:site."] {
            packed.extend([&[name.len() as u8], name.as_bytes(), &[1], &unrestricted].concat());
        }
        assert_eq!(rules.pack(), packed);
        assert_eq!(Rules::unpack(&packed), Ok(rules.clone()));
        assert_eq!(rules.roles(), []);

        let new = |roles| Rules::new(FeatureSet::EMPTY, Bounds::NONE, roles);
        let named = |name: &str| role(name, Some(FeatureSet::EMPTY), Bounds::NONE);
        let many = |count: usize| new((0..count).map(|at| named(&at.to_string())).collect()).unwrap();
        assert_eq!(new(vec![named("#mqtt off")]), Err(RulesError::Reserved));
        assert!(many(ROLES_MAX - 3).with_mqtt(mqtt.clone()).is_ok());
        assert_eq!(many(ROLES_MAX - 2).with_mqtt(mqtt), Err(RulesError::Settings));
    }

    #[test]
    fn traffic_rules_are_packed_as_roles_that_restrict_nothing() {
        let traffic = Traffic { node_tag: "eu".into(), prefer_local: true };
        let rules = Rules::default().with_traffic(traffic.clone()).unwrap();
        let unrestricted = [&[0; 8][..], &[0xff; 24]].concat();
        let mut packed = [&unrestricted[..], &[2]].concat();
        for name in ["#traffic local", "#traffic tag:eu"] {
            packed.extend([&[name.len() as u8], name.as_bytes(), &[1], &unrestricted].concat());
        }
        assert_eq!(rules.pack(), packed);
        assert_eq!(Rules::unpack(&packed), Ok(rules));

        let new = |roles| Rules::new(FeatureSet::EMPTY, Bounds::NONE, roles);
        let named = |name: &str| role(name, Some(FeatureSet::EMPTY), Bounds::NONE);
        assert!(matches!(new(vec![named("#traffic local")]), Err(RulesError::TrafficRole(_))));
        let similar = new(vec![named("#traffic jam"), named("#traffic tag:")]).unwrap();
        assert_eq!(Rules::unpack(&similar.pack()), Ok(similar));
        let many = |count: usize| new((0..count).map(|at| named(&at.to_string())).collect()).unwrap();
        assert!(many(ROLES_MAX - 2).with_traffic(traffic.clone()).is_ok());
        assert_eq!(many(ROLES_MAX - 1).with_traffic(traffic), Err(RulesError::Settings));
        let long = Traffic { node_tag: "x".repeat(ROLE_BYTES_MAX), prefer_local: false };
        assert!(matches!(Rules::default().with_traffic(long), Err(RulesError::Tag(_))));
    }

    fn bounds() -> impl Strategy<Value = Bounds> {
        prop::array::uniform6(prop_oneof![Just(u32::MAX), any::<u32>()]).prop_map(Bounds)
    }

    fn rules() -> impl Strategy<Value = Rules> {
        let off = prop::option::of(any::<u64>().prop_map(FeatureSet));
        let role =
            ("[a-c]{1,3}", off, bounds()).prop_map(|(name, off, bounds)| RoleRules { name, off, bounds });
        let roles = prop::collection::btree_map("[a-c]{1,3}", role, 0..5);
        (any::<u64>(), bounds(), roles).prop_map(|(off, bounds, roles)| {
            let roles = roles.into_iter().map(|(name, role)| RoleRules { name, ..role }).collect();
            Rules::new(FeatureSet(off), bounds, roles).expect("few roles, each once")
        })
    }

    proptest! {
        #[test]
        fn rules_read_back(rules in rules()) {
            prop_assert_eq!(Rules::unpack(&rules.pack()), Ok(rules));
        }

        #[test]
        fn rules_have_one_form(
            rules in rules(),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
            cut in 0usize..4,
        ) {
            let mut bytes = rules.pack();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            bytes.truncate(bytes.len().saturating_sub(cut));
            if let Ok(rules) = Rules::unpack(&bytes) {
                prop_assert_eq!(rules.pack(), bytes);
            }
        }
    }
}
