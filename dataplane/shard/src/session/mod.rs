//! A session: its identity, features and rules.

use crate::session::features::Features;
use crate::session::joining::Joining;
use codec::wamp::OwnedValue;
use identity::Identity;
use model::features::Feature;
use model::resume::ResumeToken;
use model::rules::Bound;
use router::context::Violation;
use router::rights::Rights;
use router::rights::approvals::Approvals;
use router::rules::SessionRules;
use router::values::{Abilities, RealmIndex};
use std::cell::RefCell;
use std::rc::Rc;

pub(crate) mod delivery;
mod disclosure;
pub(crate) mod errors;
pub(crate) mod features;
pub(crate) mod joining;
pub(crate) mod options;
pub(crate) mod request;
pub(crate) mod rules;

/// A session of any protocol. Fields that every message needs come first.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Session {
    pub id: u64,
    /// The realm's index in this shard.
    pub realm: RealmIndex,
    /// Positions of the last topic and the last procedure in the route cache.
    pub last_topic: u32,
    pub last_procedure: u32,
    /// Up to which [`filling`](router::routes::cache::Cache::filling) of the cache the session may
    /// publish to that topic and call that procedure.
    pub may_publish: u32,
    pub may_call: u32,
    pub features: Features,
    pub strict: bool,
    /// Highest request id so far. In a `strict` realm the next one must follow it.
    pub last_request: u64,
    /// Ascends in the order in which sessions join the shard.
    pub join_order: u64,
    pub identity: Rc<Identity>,
    /// `None`: it may do everything.
    pub rights: Option<Rc<Rights>>,
    /// The features that the client announced; `features` are those that are not switched off.
    pub announced: Features,
    pub rules: Rc<SessionRules>,
    /// Version of the realm's rules from which `rules` were made.
    pub rules_at: u32,
    /// The same version if `rules` never restrict PUBLISH, CALL, YIELD or ERROR; otherwise 0. Its highest
    /// bit is flipped if only rate limits do.
    pub unrestricted_at: u32,
    /// Messages to publish when the session ends, each with its scope, in the order in which they were added.
    pub testaments: Vec<(usize, Vec<u8>)>,
    /// Details set by `wamp.session.modify_details`.
    pub details: Vec<(String, OwnedValue)>,
    /// The end of the session causes no meta events.
    pub silent: bool,
    /// The token for resuming the session; `None` if it ends with its connection.
    pub token: Option<ResumeToken>,
    pub is_detached: bool,
    /// The next request may skip ids, because requests may have been lost with a connection.
    pub may_skip_ids: bool,
    /// It could come back on another node: it is not of the gateway, or on a Unix socket.
    pub is_movable: bool,
}

/// Idle sessions are many, and the allocator's next size is 192 bytes.
const _: () = assert!(size_of::<Session>() <= 160);

impl Session {
    /// `rules`: those of its role, and their version.
    pub fn new(joining: &Joining, who: Rc<Identity>, strict: bool, rules: (Rc<SessionRules>, u32)) -> Self {
        let mut session = Self {
            id: joining.id,
            join_order: 0,
            identity: who,
            realm: joining.realm,
            strict,
            last_topic: 0,
            last_procedure: 0,
            may_publish: 0,
            may_call: 0,
            rights: None,
            last_request: 0,
            announced: joining.features,
            features: joining.features,
            rules: rules.0.clone(),
            rules_at: 0,
            unrestricted_at: 0,
            testaments: Vec::new(),
            details: Vec::new(),
            silent: false,
            token: None,
            is_detached: false,
            may_skip_ids: false,
            is_movable: false,
        };
        session.apply_rules(rules.0, rules.1);

        session
    }

    /// The features and bounds of the session as a caller and a callee.
    pub fn abilities(&self) -> Abilities {
        let (features, strict, rules) = (self.features, self.strict, &self.rules);
        let is_interruptible = features.has(Features::CALLEE_CANCELING);
        let bound = |bound| rules.bounds.get(bound);
        Abilities {
            calls_max: bound(Bound::CallsPending),
            invocations_max: bound(Bound::InvocationsPending),
            registrations_max: bound(Bound::Registrations),
            // The specification requires callees to announce progressive results and call cancelling. Not all
            // that give progressive results do, and the others ignore the request for them.
            gives_progress: (!strict
                || features.has(Features::CALLEE_PROGRESSIVE_RESULTS) && is_interruptible)
                && !rules.off.has(Feature::ProgressiveCallResults),
            takes_parts: features.has(Features::CALLEE_PROGRESSIVE_INVOCATIONS)
                && (!strict || is_interruptible),
            takes_passthru: (!strict || features.has(Features::PASSTHRU))
                && !rules.off.has(Feature::PayloadPassthruMode),
            is_interruptible,
            wants_trust: features.has(Features::CALLEE_TRUSTLEVELS),
            is_attached: !self.is_detached,
        }
    }

    /// In a strict realm, using a feature that the client has not announced is a violation.
    pub fn check_announced(&self, message: &str, feature: Features, name: &str) -> Result<(), Violation> {
        if self.strict && !self.features.has(feature) {
            let text = format!("{message} asks for {name}, which this client did not announce");
            return Err(Violation::new(text));
        }
        Ok(())
    }

    pub fn set_rights(&mut self, rights: Option<Rc<Rights>>) {
        (self.may_publish, self.may_call) = (0, 0);
        if let Some((old, new)) = self.approvals().zip(rights.as_ref().and_then(|it| it.approvals.as_ref())) {
            new.swap(old);
        }
        self.rights = rights;
    }

    /// `None` if no authorizer is asked about this session.
    pub fn approvals(&self) -> Option<&RefCell<Approvals>> {
        self.rights.as_ref()?.approvals.as_ref()
    }

    pub fn apply_rules(&mut self, rules: Rc<SessionRules>, version: u32) {
        self.features = self.announced.without(rules.off);
        self.rules_at = version;
        self.unrestricted_at = if rules.needs_check { 0 } else { version };
        self.rules = rules;
    }
}
