//! Logins whose token names a key that this node lacks. Its issuer may have rotated its keys (OpenID Connect
//! Core, 10.1.1), so they wait until the control plane has looked.
//!
//! ```text
//! login ─ unknown kid ─▶ held ─ order ─▶ control plane fetches, and sends the keys ─ answer ─▶ logins thread
//! ```
//! Invariants: a login is held once; a shard has at most one open order for each issuer of a realm.

use crate::conn::logins::logins_max;
use crate::feed::RealmPolicy;
use auth::values::Request;
use base::ids::RealmId;
use codec::wamp::{OwnedValue, Serializer};
use model::security::order::{Asker, Order};
use model::security::token::{KeyName, REFRESH_KEYS};
use model::uplink::{self, Class};
use router::env::ShardEnv;
use router::uplink::Waiter;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(crate) struct KeyRotations {
    /// The keys of other issuers, for the realms that have any.
    known: BTreeMap<RealmId, Vec<KeyName>>,
    /// By the id of their order.
    open: BTreeMap<u64, Lookup>,
    /// Requests for the logins thread.
    ready: VecDeque<Request>,
}

#[derive(Debug)]
struct Lookup {
    realm: RealmId,
    issuer: String,
    held: Vec<Request>,
}

impl KeyRotations {
    pub fn follow(&mut self, policy: &RealmPolicy) {
        match policy.issuer_keys.is_empty() {
            true => self.known.remove(&policy.realm),
            false => self.known.insert(policy.realm, policy.issuer_keys.clone()),
        };
    }

    /// Passes a request to the logins thread, at once unless it has to wait for a key.
    pub fn submit(&mut self, env: &mut ShardEnv, request: Request) {
        let Some((name, issuer)) = self.lacking(env, &request) else {
            return self.ready.push_back(request);
        };
        let realm = RealmId::of(&name);
        if let Some(lookup) = self.open.values_mut().find(|it| it.realm == realm && it.issuer == issuer) {
            return lookup.held.push(request);
        }
        let args = OwnedValue::list([issuer.as_str()]).to_bytes(Serializer::Json);
        let order = Order {
            asker: Asker::gateway(&name),
            procedure: REFRESH_KEYS.to_owned(),
            args: String::from_utf8_lossy(&args).into_owned(),
            kwargs: String::new(),
        };
        let order = |id| uplink::Request::Order { id, order: Box::new(order) };
        let id = env.control.request(env.now, Class::Internal, Waiter::KeyLookup, order);
        self.open.insert(id, Lookup { realm, issuer, held: vec![request] });
    }

    pub fn take_ready(&mut self) -> Option<Request> {
        self.ready.pop_front()
    }

    /// Lets the logins of an order go on, whatever its answer is.
    pub fn release(&mut self, id: u64) {
        self.ready.extend(self.open.remove(&id).into_iter().flat_map(|lookup| lookup.held));
    }

    /// The realm and the issuer whose key a request waits for.
    fn lacking(&self, env: &mut ShardEnv, request: &Request) -> Option<(String, String)> {
        let (realm, text) = request.step.token()?;
        let known = self.known.get(&RealmId::of(realm))?;
        env.budget.spend(text.len() * BYTE_NS);
        let key = KeyName::in_token(text).filter(|key| key.is_new_among(known))?;
        // Requests stay here after their clients have left, so the bound on pending logins does not hold.
        let held: usize = self.open.values().map(|lookup| lookup.held.len()).sum();
        (held < logins_max(env) as usize).then(|| (realm.to_owned(), key.issuer))
    }
}

/// Estimated cost of reading a byte of a token.
const BYTE_NS: usize = 3;
