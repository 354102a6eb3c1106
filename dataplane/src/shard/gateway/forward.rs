//! The action that passes a request on to another server.

use crate::shard::gateway::incoming::Incoming;
use crate::shard::gateway::outcome::{Failure, Outcome, Token};
use crate::shard::wamp::Sessions;
use common::api::Forward;

#[derive(Debug, Default)]
pub(crate) struct Forwards {}

impl Forwards {
    /// Answers a request, or returns `None` to park it.
    pub(super) fn begin(
        &mut self,
        _: &mut Sessions,
        _: Token,
        _: &Incoming<'_>,
        _: &Forward,
    ) -> Option<Outcome> {
        Some(Outcome::Failed(Failure::new(501, "not_implemented", "this node cannot serve the route")))
    }

    /// Forgets a parked request whose client has left or whose time is over.
    pub(super) fn abandon(&mut self, _: &mut Sessions, _: Token) {}
}
