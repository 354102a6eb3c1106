//! Calls whose end the caller's shard wants to know of, for a span or for sampled traffic. They have
//! [`Terms::WATCHED`], which is tested together with another flag, so that other calls pay nothing.

use crate::context::{Clients, Context};
use crate::dealer::Dealer;
use crate::mesh::Terms;
use crate::values::Answer;
use identity::Slot;

impl Dealer {
    /// Asks for the end of a local session's call. Returns false if it is not open.
    pub fn watch_call(&mut self, slot: Slot, request: u64) -> bool {
        let call = self.parties.get_mut(slot).and_then(|party| party.calls.get_mut(&request));
        call.map(|call| call.terms.flags |= Terms::WATCHED).is_some()
    }

    /// Ends a call that is watched or has progressive results.
    #[cold]
    pub(super) fn end_rare_call(
        &mut self,
        cx: &mut Context<impl Clients>,
        (slot, request): (Slot, u64),
        answer: &Answer<'_>,
    ) {
        let session = self.party(slot).session;
        self.streams.remove(&(session, request));
        cx.spans.end_call(&mut cx.env, slot, request, *answer);
        if let Some(sampler) = &mut cx.env.sampler {
            sampler.end_call(cx.env.now, (session, request), matches!(answer, Answer::Error(_)));
        }
    }
}
