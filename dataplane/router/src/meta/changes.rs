//! Finds the first and the last holder of a subscription or registration, and orders meta events and answers.
//!
//! ```text
//! SUBSCRIBE, REGISTER     ─▶ who else holds it? ─▶ nobody: on_create ─▶ on_subscribe, SUBSCRIBED
//! UNSUBSCRIBE, UNREGISTER ─▶ on_unsubscribe ─▶ who else holds it? ─▶ nobody: on_delete ─▶ UNSUBSCRIBED
//! ```
//! A shard knows other routes with a delay, so it queries all shards and nodes. The query follows earlier
//! events on their way, so whoever answers has received those. Hence all are informed before the client gets
//! its answer, and `on_create` and `on_delete` come once each and in order. Without subscribers no query is
//! sent.

use crate::context::{About, Change, Gone, Tell};
use crate::dispatch::Router;
use crate::meta::Meta;
use crate::meta::events::publish_holder;
use crate::meta::gather::Asker;
use crate::meta::procedures::route_details;
use crate::meta::query::{Op, Part, Query, RouteInfo};
use crate::routes::spread::Waiting;
use crate::routes::{creation_topics, endings};
use crate::sessions::SessionTable;
use identity::Slot;

/// A change that waits for the answers to its query.
#[derive(Debug)]
pub(super) enum PendingChange {
    /// Has it ended? `last`: no local session holds it, and `on_delete` has subscribers.
    End { gone: Gone, last: bool, waiting: Option<Waiting> },
    /// Is a subscription or registration new? It waits for acknowledgements under this token.
    Beginning { about: About, token: u64 },
}

impl PendingChange {
    const fn about(&self) -> &About {
        match self {
            Self::End { gone, .. } => &gone.about,
            Self::Beginning { about, .. } => about,
        }
    }
}

impl Meta {
    /// Publishes meta events for changes of subscriptions and registrations, and queries who else holds them.
    #[cold]
    pub fn publish_changes(&mut self, router: &mut Router<impl SessionTable>) {
        while let Some(change) = router.cx.changes.pop_front() {
            match change {
                Change::Held { about, session, slot, created } => {
                    let About { kind, id, policy, .. } = about;
                    let (held, [on_create, on_hold]) = (Gone { about, session, slot }, creation_topics(kind));
                    if let Some((created_ms, invoke)) = created {
                        let (uri, invoke) = (held.about.uri.to_string(), invoke.to_owned());
                        let details = route_details(kind, id, &RouteInfo { policy, uri, created_ms, invoke });
                        publish_holder(router, &held, on_create, details);
                    }
                    publish_holder(router, &held, on_hold, id.into());
                }
                Change::Lost { gone, sole } => {
                    publish_holder(router, &gone, endings(gone.about.kind)[0], gone.about.id.into());
                    // The only callee has left: publish this before another one can register.
                    if sole && !is_elsewhere(router, &gone.about) {
                        publish_holder(router, &gone, endings(gone.about.kind)[1], gone.about.id.into());
                    }
                }
                Change::GivenUp { gone, last, waiting } => {
                    let About { realm, kind, .. } = gone.about;
                    let last =
                        last && router.cx.routes.subscribed_router_topic(realm, endings(kind)[1]).is_some();
                    if last || waiting.is_some() {
                        self.query_holders(router, PendingChange::End { gone, last, waiting });
                    }
                }
                Change::Begun { about, token } => {
                    self.query_holders(router, PendingChange::Beginning { about, token })
                }
                Change::Reading { realm, subscription, newcomer } => {
                    self.add_reader(router, (realm, subscription), newcomer);
                }
                Change::QueryCancelled(token) => self.cancel_query(token),
            }
        }
    }

    fn query_holders(&mut self, router: &mut Router<impl SessionTable>, change: PendingChange) {
        let About { realm, kind, id, .. } = *change.about();
        let slot = match &change {
            PendingChange::End { gone, .. } => gone.slot,
            PendingChange::Beginning { .. } => Slot(0),
        };
        // The token selects the lanes. It must select those that the session's publications take.
        let mut number = router.cx.env.token();
        while router.cx.relay.lane_of(0, number as u32) != router.cx.relay.lane_of(0, slot.0) {
            number = router.cx.env.token();
        }
        if matches!(change, PendingChange::End { last: true, .. }) {
            // If several leave before the first query is answered, the last one decides.
            self.queries.endings.insert(change.about().key(), number);
        }
        self.queries.changes.insert(number, change);
        self.ask(router, Asker::Change(number), realm, Query { kind, id, ..Query::new(Op::GetRoute) });
    }

    /// Completes a change after the answers or the time limit. Known routes replace missing answers.
    pub(super) fn finish_change(&mut self, router: &mut Router<impl SessionTable>, number: u64, part: &Part) {
        let Some(change) = self.queries.changes.remove(&number) else { return };
        let about = change.about();
        let decides = self.queries.endings.get(&about.key()) == Some(&number);
        if decides {
            self.queries.endings.remove(&about.key());
        }
        let is_held = part.count > 0 || part.partial && is_elsewhere(router, about);
        match change {
            PendingChange::Beginning { about, token } => {
                // As long as its end is undecided, it has not ended.
                let is_first = !is_held && !self.queries.endings.contains_key(&about.key());
                router.broker.set_first(token, is_first);
                router.dealer.set_first(token, is_first);
                router.acknowledged(token, router.cx.env.me);
            }
            PendingChange::End { gone, waiting, .. } => {
                let About { kind, realm, id, .. } = gone.about;
                if !decides || is_held || !router.routes_of(kind, realm, id).is_empty() {
                    if let Some(Waiting { owner, request }) = waiting
                        && router.cx.clients.of_owner(owner).is_some()
                    {
                        router.cx.tell(owner.slot, Tell::Ended { kind, request });
                    }
                    return;
                }
                publish_holder(router, &gone, endings(gone.about.kind)[1], gone.about.id.into());
                if waiting.is_some() {
                    self.query_holders(router, PendingChange::End { gone, last: false, waiting });
                }
            }
        }
    }
}

/// Whether other shards or nodes hold it, according to the known routes.
fn is_elsewhere(router: &Router<impl SessionTable>, about: &About) -> bool {
    router.cx.routes.is_elsewhere(about.realm, (about.kind, about.policy, &about.uri))
}
