//! The identity of a registration, whoever holds it.

use crate::context::About;
use crate::mesh::{Batch, RouteSpan};
use crate::routes::Routes;
use crate::values::RealmIndex;
use base::ids::{Match, RealmId, RouteKind, ShardId, route_id};
use model::share::Share;
use model::uplink::Claim;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Registration {
    pub id: u64,
    pub realm: RealmIndex,
    pub policy: Match,
    pub uri: Box<str>,
    realm_id: RealmId,
}

impl Registration {
    pub fn new(routes: &Routes, realm: RealmIndex, policy: Match, uri: &str) -> Self {
        let realm_id = routes.realms[realm].id;
        Self { id: route_id(realm_id, KIND, policy, uri), realm, policy, uri: uri.into(), realm_id }
    }

    pub fn read(routes: &mut Routes, batch: &Batch, span: RouteSpan) -> Self {
        let realm = routes.realm_of(span.realm);
        Self::new(routes, realm, span.policy, batch.text(span.uri))
    }

    pub fn put(&self, batch: &mut Batch) -> RouteSpan {
        batch.put_route(self.realm_id, KIND, self.policy, &self.uri)
    }

    /// The shard that decides who may hold it.
    pub fn home(&self, routes: &Routes) -> ShardId {
        routes.home(self.realm, KIND, self.policy, &self.uri)
    }

    pub fn route(&self) -> (RealmId, RouteKind, Match, &str) {
        (self.realm_id, KIND, self.policy, &self.uri)
    }

    pub fn about(&self) -> About {
        About { kind: KIND, realm: self.realm, id: self.id, policy: self.policy, uri: self.uri.clone() }
    }

    pub fn claim(&self, share: Option<Share>) -> Claim {
        let (realm, policy, uri) = (self.realm_id, self.policy, self.uri.to_string());
        match share {
            Some(share) => Claim::Shared { realm, policy, uri, share },
            None => Claim::Routed { realm, kind: KIND, policy, uri },
        }
    }
}

const KIND: RouteKind = RouteKind::Procedure;
