//! The acknowledgements that a client is owed. They leave in the order of its packets (MQTT 5, 4.6), whatever
//! each of them waits for.

use crate::conn::conns::Conns;
use crate::conn::mqtt::flow::Notice;
use crate::conn::mqtt::outbox;
use codec::mqtt::{Ack, Error, Kind, Reason};
use identity::Slot;
use model::inbox::Request;
use router::env::ShardEnv;
use router::env::lines::Continuation;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Answers {
    owed: VecDeque<Owed>,
    /// The number of the first one.
    first: u32,
    /// They are kept back to slow the client down.
    is_withheld: bool,
    /// So many are owed that the client's packets wait for [`Notice::Answered`].
    pub holds_input: bool,
}

#[derive(Debug)]
struct Owed {
    kind: Kind,
    id: u16,
    outcome: Option<Result<(), Box<Error>>>,
}

impl Answers {
    #[inline]
    pub(super) fn is_clear(&self) -> bool {
        self.owed.is_empty() && !self.is_withheld
    }

    pub fn len(&self) -> usize {
        self.owed.len()
    }

    /// Takes the next one to send. At most `withheld_max` are kept back.
    fn take(&mut self, withheld_max: usize) -> Option<Owed> {
        if self.owed.front()?.outcome.is_none() || self.is_withheld && self.owed.len() <= withheld_max {
            return None;
        }
        let owed = self.owed.pop_front()?;
        self.first = self.first.wrapping_add(1);
        Some(owed)
    }
}

/// Reserves the place of an acknowledgement. Returns the request for [`answer_owed`], whose low 16
/// bits are the packet id.
pub(crate) fn owe(conns: &mut Conns, slot: Slot, kind: Kind, id: u16) -> u64 {
    let answers = &mut conns.mqtt(slot).flow.busy().answers;
    let number = answers.first.wrapping_add(answers.owed.len() as u32);
    answers.owed.push_back(Owed { kind, id, outcome: None });
    u64::from(number) << 16 | u64::from(id)
}

/// Sends a reserved acknowledgement in its turn.
pub(crate) fn answer_owed(
    conns: &mut Conns,
    env: &mut ShardEnv,
    slot: Slot,
    request: u64,
    outcome: Result<(), Error>,
) {
    let is_v5 = conns.mqtt(slot).version.is_v5();
    let busy = conns.mqtt(slot).flow.busy();
    let place = ((request >> 16) as u32).wrapping_sub(busy.answers.first) as usize;
    let Some(owed) = busy.answers.owed.get_mut(place).filter(|owed| owed.outcome.is_none()) else {
        return;
    };
    let (kind, id) = (owed.kind, owed.id);
    match outcome {
        // Before MQTT 5 only the end of the connection tells a client to send a message again.
        Err(error)
            if !is_v5 && ![Reason::NOT_AUTHORIZED, Reason::PACKET_ID_NOT_FOUND].contains(&error.reason) =>
        {
            return outbox::notify(conns, slot, Notice::Fault(error));
        }
        // The id is free again, and repetitions of the packet share its fate.
        Err(error) if kind == Kind::Pubrec => {
            if busy.unreleased.remove(&id) {
                env.lines.request_for(slot, Request::Free(id), Continuation::Nothing);
            }
            let same = busy.answers.owed.range_mut(place..).filter(|owed| owed.id == id);
            for owed in same.take_while(|owed| owed.kind == kind) {
                owed.outcome = Some(Err(Box::new(error.clone())));
            }
        }
        outcome => owed.outcome = Some(outcome.map_err(Box::new)),
    }
    send_answers(conns, env, slot);
}

/// Keeps a client's acknowledgements back, or sends them again.
pub(crate) fn withhold_answers(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, on: bool) {
    if let Some(busy) = conns.at(slot).mqtt.as_mut().and_then(|client| client.flow.busy.as_mut()) {
        busy.answers.is_withheld = on;
        send_answers(conns, env, slot);
    }
}

fn send_answers(conns: &mut Conns, env: &mut ShardEnv, slot: Slot) {
    let owed_max = usize::from(conns.config.mqtt.receive_max);
    while let Some(Owed { kind, id, outcome }) = conns.mqtt(slot).flow.busy().answers.take(owed_max) {
        match outcome {
            Some(Err(it)) => push_ack(conns, env, slot, Ack { kind, id, reason: it.reason }, &it.words),
            _ => push_ack(conns, env, slot, Ack::new(kind, id), ""),
        }
    }
    let answers = &mut conns.mqtt(slot).flow.busy().answers;
    if answers.len() <= owed_max && std::mem::take(&mut answers.holds_input) {
        outbox::notify(conns, slot, Notice::Answered);
    }
}

pub(crate) fn push_ack(conns: &mut Conns, env: &mut ShardEnv, slot: Slot, ack: Ack, words: &str) {
    let bytes_max = conns.at(slot).peer_message_max as usize;
    let client = conns.mqtt(slot);
    let (version, has_words) = (client.version, client.wants_problems && !words.is_empty());
    conns.push_packet(env, slot, |out| match has_words {
        true => ack.write_with_words(version, words, bytes_max, out),
        false => ack.write(version, out),
    });
}
