//! Calls to callees on other nodes, and calls from other nodes.

use crate::env::ShardEnv;
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Owner, Terms};
use crate::relay::Relay;
use crate::relay::circuit::Circuit;
use crate::relay::frames::BadFrame;
use crate::relay::lanes::Queued;
use crate::values::options::{CALL_KEYS_BYTES_MAX, PASSTHRU_BYTES_MAX};
use crate::values::{Answer, Answering, Calling, Route};
use base::ids::RealmId;
use base::limits::URI_BYTES_MAX;
use identity::DISCLOSED_BYTES_MAX;
use model::metrics::Counter;
use model::relay::{BARE_BYTES, Content, EXTRA_BYTES_MAX, Frame, Kind, put_with_extra};

/// Packed terms of a call: `session u64 │ timeout u32 │ flags u8 │ length u16 of the caller's details`. Then
/// come the routing key if there is one, the caller's details, and the passthru mode attributes.
const TERMS_BYTES: usize = 15;
const KEY_BYTES: usize = 8;
const _: () = assert!(
    TERMS_BYTES + KEY_BYTES + DISCLOSED_BYTES_MAX + PASSTHRU_BYTES_MAX + CALL_KEYS_BYTES_MAX
        <= EXTRA_BYTES_MAX
);

fn pack_terms(calling: &Calling<'_>) -> [u8; TERMS_BYTES] {
    let Calling { terms, who, .. } = *calling;
    let mut packed = [0; TERMS_BYTES];
    packed[..8].copy_from_slice(&terms.session.to_le_bytes());
    packed[8..12].copy_from_slice(&terms.timeout_ms.to_le_bytes());
    packed[12] = terms.flags & !Terms::WATCHED;
    packed[13..].copy_from_slice(&(who.len() as u16).to_le_bytes());
    packed
}

/// Returns the terms, the routing key, the caller's details and the attributes of payload passthru mode.
fn unpack(extra: &[u8]) -> Option<(Terms, u64, &[u8], &[u8])> {
    let (head, rest) = extra.split_first_chunk::<TERMS_BYTES>()?;
    let (session, head) = head.split_first_chunk::<8>()?;
    let (timeout, head) = head.split_first_chunk::<4>()?;
    let (flags, who) = head.split_first_chunk::<1>()?;
    let who = usize::from(u16::from_le_bytes(*who.first_chunk()?));
    let terms = Terms {
        session: u64::from_le_bytes(*session),
        timeout_ms: u32::from_le_bytes(*timeout),
        flags: flags[0],
    };
    let (key, rest) = if terms.is(Terms::KEYED) {
        let (key, rest) = rest.split_first_chunk::<KEY_BYTES>()?;
        (u64::from_le_bytes(*key), rest)
    } else {
        (0, rest)
    };
    let (who, ppt) = rest.split_at_checked(who)?;
    Some((terms, key, who, ppt))
}

/// A call from another node, or a continuation of one.
pub(crate) fn read_call<'a>(caller: Caller, frame: &'a Frame<'a>) -> Result<Calling<'a>, BadFrame> {
    let (terms, key, who, ppt) = unpack(frame.extra).ok_or(BadFrame::Extra)?;
    Ok(Calling { caller, terms, key, who, ppt, from: frame.serializer, payload: &frame.payload })
}

impl Relay {
    /// Sends a call to a node that has a callee for it.
    ///
    /// # Errors
    /// It cannot be sent.
    pub fn call(
        &mut self,
        env: &mut ShardEnv,
        node: u16,
        realm: RealmId,
        procedure: &str,
        calling: &Calling<'_>,
    ) -> Result<Route, Queued> {
        let at = self.lane_of(node, calling.caller.owner.slot.0);
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return Err(Queued::Down) };
        let Some(id) = lane.calls.insert(calling.caller) else {
            env.metrics.count(Counter::LimitReached);
            return Err(Queued::Full);
        };
        let outcome = self.send_call(env, at, Kind::Call, (realm, id), procedure, calling);
        if outcome != Queued::Yes {
            if let Some(Some(lane)) = self.lanes.get_mut(at) {
                lane.calls.remove(id);
            }
            return Err(outcome);
        }
        env.metrics.count(Counter::RelayHops);
        Ok(Route::Lane { at, id })
    }

    #[inline]
    fn send_call(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        kind: Kind,
        (realm, id): (RealmId, u64),
        uri: &str,
        calling: &Calling<'_>,
    ) -> Queued {
        let Calling { key, who, ppt, from: serializer, payload, .. } = *calling;
        let (terms, key) = (pack_terms(calling), key.to_le_bytes());
        let key = if calling.terms.is(Terms::KEYED) { &key[..] } else { &[] };
        let extra = &[&terms, key, who, ppt];
        let frame = Content { kind, realm, id, uri, extra, progress: false, serializer, payload: *payload };
        self.lane_send(env, at, frame.bytes(), 0, |out| frame.put(out))
    }

    /// Sends a continuation of a call over the lane of that call.
    ///
    /// # Errors
    /// It cannot be sent; the call was canceled at the other node.
    pub(crate) fn continue_call(
        &mut self,
        env: &mut ShardEnv,
        at: usize,
        id: u64,
        calling: &Calling<'_>,
    ) -> Result<(), Queued> {
        if self.caller_of(at, id) != Some(calling.caller) {
            return Ok(());
        }
        match self.send_call(env, at, Kind::CallMore, (RealmId(0), id), "", calling) {
            Queued::Yes => Ok(()),
            outcome => {
                self.cancel(env, at, id, CancelMode::KillNoWait, false);
                Err(outcome)
            }
        }
    }

    /// The caller of an open call that was sent over this lane.
    pub(crate) fn caller_of(&self, at: usize, id: u64) -> Option<Caller> {
        self.lanes.get(at)?.as_ref()?.calls.get(id)
    }

    pub fn cancel(&mut self, env: &mut ShardEnv, at: usize, id: u64, mode: CancelMode, timeout: bool) {
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return };
        if mode != CancelMode::Kill && lane.calls.remove(id).is_none() {
            return;
        }
        let extra = [mode as u8, timeout.into()];
        // If this fails, the callee works in vain, and its answer is dropped.
        let _ = self.lane_send(env, at, BARE_BYTES + extra.len(), 0, |out| {
            put_with_extra(out, Kind::Cancel, id, &extra);
        });
    }

    /// The caller that an answer from another node is for; `None` if the call was canceled.
    pub fn answered(&mut self, at: usize, frame: &Frame<'_>) -> Result<Option<Caller>, BadFrame> {
        let Some(Some(lane)) = self.lanes.get_mut(at) else { return Ok(None) };
        let more = frame.kind == Kind::Result && frame.progress;
        let caller = if more { lane.calls.get(frame.id) } else { lane.calls.remove(frame.id) };
        if caller.is_none() && !lane.calls.has_issued(frame.id) {
            return Err(BadFrame::Answer(frame.id));
        }
        Ok(caller)
    }

    /// Tells a guest whether the callee enforces the timeout of its call, if the call asks for that.
    pub(crate) fn cede_time(&mut self, env: &mut ShardEnv, caller: Caller, to_callee: bool) {
        if self.route_mut(caller).is_some() {
            self.circuit_reply(env, caller.owner.slot, |out| {
                put_with_extra(out, Kind::TimeCeded, caller.request, &[to_callee.into()]);
            });
        }
    }

    fn guest(&mut self, owner: Owner) -> Option<&mut Circuit> {
        self.circuits.get_mut(owner.slot).filter(|circuit| circuit.id == owner.session)
    }

    /// Registers a call of a guest. Returns the canceled call that had the same place, with its route.
    pub(crate) fn guest_calls(&mut self, caller: Caller) -> Result<Option<(u64, Route)>, BadFrame> {
        let previous = self.guest(caller.owner).and_then(|guest| guest.calls.insert(caller.request));
        let is_twice = previous.is_some_and(|(open, _)| open == caller.request);
        if is_twice { Err(BadFrame::Call(caller.request)) } else { Ok(previous) }
    }

    /// Removes a guest's call that needs no answer any more.
    pub(crate) fn forget_call(&mut self, caller: Caller) {
        if let Some(guest) = self.guest(caller.owner) {
            guest.calls.remove(caller.request);
        }
    }

    /// The route of a guest's call, while it is open.
    #[inline]
    pub(crate) fn route_mut(&mut self, caller: Caller) -> Option<&mut Route> {
        self.guest(caller.owner)?.calls.get_mut(caller.request)
    }

    /// Sends an answer to the guest that called, if it is still there.
    pub fn answer(&mut self, env: &mut ShardEnv, caller: Caller, answering: &Answering<'_>) {
        let slot = caller.owner.slot;
        let Some(guest) = self.guest(caller.owner) else { return };
        let progress = answering.kind == Answer::Progress;
        let open = if progress {
            guest.calls.get_mut(caller.request).is_some()
        } else {
            guest.calls.remove(caller.request)
        };
        if !open {
            return;
        }
        let (kind, uri) = match &answering.kind {
            Answer::Progress | Answer::Result => (Kind::Result, ""),
            // A callee may send any URI, but a frame cannot carry all of them.
            Answer::Error(RouterError::Custom(uri)) if uri.is_empty() || uri.len() > URI_BYTES_MAX => {
                (Kind::Error, RouterError::<&str>::InvalidUri.uri())
            }
            Answer::Error(error) => (Kind::Error, error.uri()),
        };
        let content = Content {
            kind,
            realm: RealmId(env.feeder.name()),
            id: caller.request,
            uri,
            extra: &[answering.ppt],
            progress,
            serializer: answering.from,
            payload: *answering.payload,
        };
        self.circuit_reply(env, slot, |out| content.put(out));
        if self.queue_state(slot).is_some_and(|(_, bytes, bytes_max)| bytes > bytes_max) {
            env.crowded(slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::Slot;

    #[test]
    fn packed_terms_round_trip() {
        for flags in [Terms::PROGRESS, Terms::PROGRESS | Terms::KEYED] {
            let terms = Terms { session: 1 << 53, timeout_ms: 1_500, flags };
            let key = if terms.is(Terms::KEYED) { u64::MAX - 1 } else { 0 };
            let owner = Owner { shard: base::ids::ShardId(0), slot: Slot(0), session: 1 };
            let calling = Calling {
                caller: Caller { owner, request: 1 },
                terms,
                key,
                who: b"who",
                ppt: b"ppt",
                from: codec::wamp::Serializer::Json,
                payload: &codec::wamp::Payload::default(),
            };
            let mut extra = pack_terms(&calling).to_vec();
            if terms.is(Terms::KEYED) {
                extra.extend_from_slice(&key.to_le_bytes());
            }
            extra.extend_from_slice(b"whoppt");
            assert_eq!(unpack(&extra), Some((terms, key, &b"who"[..], &b"ppt"[..])));
            let whole = extra.len() - b"ppt".len();
            assert!((0..whole).all(|cut| unpack(&extra[..cut]).is_none()));
        }
    }
}
