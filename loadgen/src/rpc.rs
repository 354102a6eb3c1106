//! Callers and callees. Caller `c` calls procedure `c % R`. Callee `e` of `E` serves the procedures `p` with
//! `p % E == e` and returns the arguments it received.
//!
//! Each callee with all its callers belongs to one thread. A call consists of four messages: CALL,
//! INVOCATION, YIELD, RESULT.

use crate::checker::{Checker, Verdict};
use crate::client::{Result, fault};
use crate::outbox::Outbox;
use crate::senders::{Plan, Senders};
use crate::tally::Tally;
use crate::template::{INTACT_CHECK_PERIOD, Shape, Template, argument};
use crate::workload::{Phases, Turn, Workload};
use codec::wamp::message::code;
use codec::wamp::{Message, decode};

impl Plan {
    fn procedure(&self, index: u32) -> String {
        format!("{}.procedure.{}", self.prefix, index % self.uris)
    }

    pub fn procedures_of(&self, callee: u32) -> Vec<String> {
        (callee..self.uris).step_by(self.receivers.total as usize).map(|at| self.procedure(at)).collect()
    }

    pub fn callee_of(&self, caller: u32) -> u32 {
        caller % self.uris % self.receivers.total
    }
}

#[derive(Debug)]
pub struct Rpc {
    plan: Plan,
    caller_shape: Shape,
    callee_shape: Shape,
    yield_: Template,
    senders: Senders,
    callers: Vec<Caller>,
    /// Index in `callers`, by index within the whole run; [`NOT_HERE`] for callers of other threads.
    caller_of_source: Vec<u32>,
    scratch: Vec<u8>,
}

#[derive(Debug)]
struct Caller {
    source: u32,
    /// The index of its callee within the whole run.
    callee: u32,
    /// Checks the invocations that the callee received from this caller.
    invocations: Checker,
    results: Checker,
}

const NOT_HERE: u32 = u32::MAX;

impl Rpc {
    pub fn new(plan: Plan) -> Self {
        let mut caller_of_source = vec![NOT_HERE; plan.senders.total as usize];
        let mut callers = Vec::new();
        for &source in &plan.senders.here {
            caller_of_source[source as usize] = callers.len() as u32;
            let (invocations, results) = Default::default();
            callers.push(Caller { source, callee: plan.callee_of(source), invocations, results });
        }
        let callee_shape = plan.received_shape();
        Self {
            yield_: Template::yield_(&callee_shape),
            senders: Senders::new(&plan, |shape, source| (Template::call(shape, &plan.procedure(source)), 1)),
            caller_shape: plan.sent_shape(),
            callee_shape,
            plan,
            callers,
            caller_of_source,
            scratch: Vec::new(),
        }
    }

    #[inline]
    fn invocation(&mut self, callee: usize, request: u64, payload: &[u8], message: &[u8], out: &mut Outbox) {
        let (coding, tally) = (self.callee_shape.coding, &mut self.senders.tally);
        let Some(stamp) = coding.read(payload) else {
            return tally.corrupt("an invocation's payload has no stamp");
        };
        let caller = self.caller_of_source.get(stamp.source as usize).copied().unwrap_or(NOT_HERE);
        match self.callers.get_mut(caller as usize) {
            Some(caller) if caller.callee == self.plan.receivers.here[callee] => {
                caller.invocations.accept(stamp.sequence, coding.sequence_bits());
            }
            _ => tally.misrouted("an invocation reached another procedure's callee"),
        }
        if self.plan.relay {
            out.message(callee, message);
        } else if payload.len() == self.plan.payload_bytes {
            self.yield_.write_echo(request, payload, &mut self.scratch);
            out.message(callee, &self.scratch);
        } else {
            tally.corrupt("an invocation's payload has the wrong length");
        }
    }

    #[inline]
    fn result(&mut self, index: usize, request: u64, payload: &[u8], now_ns: u64) {
        let (coding, tally) = (self.caller_shape.coding, &mut self.senders.tally);
        let Some(stamp) = coding.read(payload) else {
            return tally.corrupt("a result's payload has no stamp");
        };
        let caller = &mut self.callers[index];
        if stamp.source != caller.source {
            return tally.misrouted("a result reached another caller");
        }
        let (sequence, verdict) = caller.results.accept(stamp.sequence, coding.sequence_bits());
        if sequence + 1 != request && !self.plan.peer {
            return tally.misrouted("a result answers another call");
        }
        if sequence % INTACT_CHECK_PERIOD == 0 && !self.caller_shape.is_intact(payload) {
            tally.corrupt("a result is not what was sent");
        }
        if verdict != Verdict::Duplicate {
            tally.deliver(stamp.time_ns, now_ns);
            self.senders.settle(index, sequence);
        }
    }

    /// Handles a message that the fast path did not recognize.
    #[cold]
    fn unexpected(&mut self, connection: usize, message: &[u8], now_ns: u64, outbox: &mut Outbox) -> Result {
        if self.plan.relay {
            self.senders.tally.corrupt("a relayed frame is not what was sent");
            return Ok(());
        }
        let caller = self.plan.sender_at(connection);
        let serializer = if caller.is_some() { &self.caller_shape } else { &self.callee_shape }.serializer;
        match (decode(serializer, message)?, caller) {
            (Message::Invocation { request, payload, .. }, None) => match argument(serializer, payload) {
                Some(payload) => self.invocation(connection, request, &payload, message, outbox),
                None => self.senders.tally.corrupt("an invocation without the caller's argument"),
            },
            (Message::Result { request, payload, .. }, Some(caller)) => match argument(serializer, payload) {
                Some(payload) => self.result(caller, request, &payload, now_ns),
                None => self.senders.tally.corrupt("a result without the caller's argument"),
            },
            (error @ Message::Error { kind: code::CALL, request, .. }, Some(caller)) => {
                self.senders.tally.refused(fault(error, "RESULT"));
                if (1..=self.senders.sent(caller)).contains(&request) {
                    let bits = self.caller_shape.coding.sequence_bits();
                    let low = ((request - 1) & ((1 << bits) - 1)) as u32;
                    self.callers[caller].results.accept(low, bits);
                    self.senders.settle(caller, request - 1);
                }
            }
            (other, None) => return Err(fault(other, "INVOCATION")),
            (other, Some(_)) => return Err(fault(other, "RESULT")),
        }
        Ok(())
    }
}

impl Workload for Rpc {
    fn start(&mut self, phases: Phases) {
        self.senders.start(phases);
    }

    #[inline]
    fn message(&mut self, connection: usize, message: &[u8], now_ns: u64, outbox: &mut Outbox) -> Result {
        let caller = self.plan.sender_at(connection);
        let read = match caller {
            // Other protocols have no request ids.
            _ if self.plan.peer => Some((0, message)),
            _ if self.plan.relay => self.caller_shape.read(code::CALL, message),
            Some(_) => self.caller_shape.read(code::RESULT, message),
            None => self.callee_shape.read(code::INVOCATION, message),
        };
        match (read, caller) {
            (Some((request, payload)), Some(caller)) => self.result(caller, request, payload, now_ns),
            (Some((request, payload)), None) => {
                self.invocation(connection, request, payload, message, outbox)
            }
            (None, _) => return self.unexpected(connection, message, now_ns, outbox),
        }
        Ok(())
    }

    fn drained(&mut self, connection: usize) {
        self.senders.drained(connection);
    }

    #[inline]
    fn turn(&mut self, turn: Turn, outbox: &mut Outbox) -> Option<u64> {
        self.senders.turn(turn, outbox)
    }

    fn tally(&self) -> &Tally {
        &self.senders.tally
    }

    fn finish(&mut self) -> Tally {
        let mut tally = std::mem::take(&mut self.senders.tally);
        for (index, caller) in self.callers.iter().enumerate() {
            tally.lost += caller.results.lost(self.senders.sent(index));
            tally.duplicated += caller.invocations.duplicated + caller.results.duplicated;
            tally.reordered += caller.invocations.reordered;
            tally.results_reordered += caller.results.reordered;
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::senders::{Pace, Side};
    use codec::transport::{Frame, Framer, Framing, Role};
    use codec::wamp::{OwnedValue, Payload, Serializer, encode};

    fn plan(pace: Pace) -> Plan {
        Plan {
            uris: 1,
            prefix: "t".into(),
            topics_each: None,
            receivers: Side { here: vec![0], total: 1, serializer: Serializer::Json },
            senders: Side { here: vec![0], total: 1, serializer: Serializer::Cbor },
            payload_bytes: 24,
            pace,
            relay: false,
            peer: false,
        }
    }

    fn started(plan: Plan) -> (Rpc, Outbox) {
        let serializers = [plan.receivers.serializer, plan.senders.serializer];
        let outbox = Outbox::new(serializers.map(|serializer| (Framing::RawSocket, serializer)));
        let mut rpc = Rpc::new(plan);
        rpc.start(Phases { start_ns: 0, measure_ns: 0, end_ns: u64::MAX });
        (rpc, outbox)
    }

    fn frames(outbox: &mut Outbox, connection: usize) -> Vec<Vec<u8>> {
        let mut bytes = std::mem::take(&mut outbox.queue(connection).bytes);
        let mut chunk = &mut bytes[..];
        let mut framer = Framer::new(Framing::RawSocket, Role::Server, Serializer::Json, 1 << 20);
        let mut frames = Vec::new();
        while let Some(Frame::Message(message)) = framer.next(&mut chunk).unwrap() {
            frames.push(message.to_vec());
        }
        frames
    }

    fn transcoded(from: Serializer, payload: Payload<'_>, to: Serializer) -> Vec<u8> {
        let mut args = Vec::new();
        OwnedValue::decode(from, payload.args.unwrap()).unwrap().encode(to, &mut args);
        args
    }

    /// Converts the queued CALLs to INVOCATIONs, like a router.
    fn invocations(outbox: &mut Outbox) -> Vec<Vec<u8>> {
        let calls = frames(outbox, 1);
        let invocation = |call: &Vec<u8>| {
            let Message::Call { request, payload, .. } = decode(Serializer::Cbor, call).unwrap() else {
                panic!()
            };
            let args = transcoded(Serializer::Cbor, payload, Serializer::Json);
            let mut out = Vec::new();
            let payload = Payload { args: Some(&args), kwargs: None };
            encode::invocation(Serializer::Json, &mut out, request + 1_000, 5, &[], payload);
            out
        };
        calls.iter().map(invocation).collect()
    }

    /// Converts the queued YIELDs to RESULTs, like a router.
    fn results(outbox: &mut Outbox) -> Vec<Vec<u8>> {
        let yields = frames(outbox, 0);
        let result = |bytes: &Vec<u8>| {
            let Message::Yield { request, payload, .. } = decode(Serializer::Json, bytes).unwrap() else {
                panic!()
            };
            let args = transcoded(Serializer::Json, payload, Serializer::Cbor);
            let mut out = Vec::new();
            let payload = Payload { args: Some(&args), kwargs: None };
            encode::result(Serializer::Cbor, &mut out, request - 1_000, &[], payload);
            out
        };
        yields.iter().map(result).collect()
    }

    #[test]
    fn a_completed_call_opens_the_window() {
        let (mut rpc, mut outbox) = started(plan(Pace::Window(3)));
        rpc.turn(Turn { now_ns: 10, sending: true }, &mut outbox);
        for invocation in invocations(&mut outbox) {
            rpc.message(0, &invocation, 20, &mut outbox).unwrap();
        }
        let results = results(&mut outbox);
        assert_eq!((results.len(), rpc.tally().in_flight), (3, 3));
        for result in &results {
            rpc.message(1, result, 40, &mut outbox).unwrap();
        }
        assert_eq!((rpc.tally().in_flight, rpc.tally().latency.max()), (0, 30));
        rpc.turn(Turn { now_ns: 50, sending: true }, &mut outbox);
        assert_eq!(rpc.tally().in_flight, 3);
        rpc.message(1, &results[0], 60, &mut outbox).unwrap();
        let tally = rpc.finish();
        assert_eq!((tally.sent, tally.delivered, tally.lost, tally.duplicated), (6, 3, 3, 1));
    }

    #[test]
    fn overtaking_invocations_are_a_fault_and_overtaking_results_are_not() {
        let (mut rpc, mut outbox) = started(plan(Pace::Window(2)));
        rpc.turn(Turn { now_ns: 10, sending: true }, &mut outbox);
        for invocation in invocations(&mut outbox) {
            rpc.message(0, &invocation, 20, &mut outbox).unwrap();
        }
        for result in results(&mut outbox).iter().rev() {
            rpc.message(1, result, 40, &mut outbox).unwrap();
        }
        rpc.turn(Turn { now_ns: 50, sending: true }, &mut outbox);
        let invocations = invocations(&mut outbox);
        for invocation in invocations.iter().rev() {
            rpc.message(0, invocation, 60, &mut outbox).unwrap();
        }
        for result in results(&mut outbox).iter().rev() {
            rpc.message(1, result, 70, &mut outbox).unwrap();
        }
        let tally = rpc.finish();
        assert_eq!((tally.lost, tally.reordered, tally.results_reordered), (0, 1, 1));
    }

    #[test]
    fn a_result_with_another_request_id_is_misrouted() {
        let (mut rpc, mut outbox) = started(plan(Pace::Window(1)));
        rpc.turn(Turn { now_ns: 10, sending: true }, &mut outbox);
        for invocation in invocations(&mut outbox) {
            rpc.message(0, &invocation, 20, &mut outbox).unwrap();
        }
        let result = &results(&mut outbox)[0];
        let Message::Result { payload, .. } = decode(Serializer::Cbor, result).unwrap() else { panic!() };
        let mut wrong = Vec::new();
        encode::result(Serializer::Cbor, &mut wrong, 2, &[], payload);
        rpc.message(1, &wrong, 40, &mut outbox).unwrap();
        assert_eq!(rpc.tally().misrouted, 1);
    }

    #[test]
    fn an_error_settles_its_call() {
        let (mut rpc, mut outbox) = started(plan(Pace::Window(1)));
        rpc.turn(Turn { now_ns: 10, sending: true }, &mut outbox);
        let mut error = Vec::new();
        let payload = Payload::default();
        let uri = "wamp.error.no_such_procedure";
        encode::error(Serializer::Cbor, &mut error, code::CALL, 1, &[], uri, payload);
        rpc.message(1, &error, 40, &mut outbox).unwrap();
        assert_eq!(rpc.tally().in_flight, 0);
        let tally = rpc.finish();
        assert_eq!((tally.refused, tally.lost), (1, 0));
        assert!(tally.first_fault.unwrap().contains(uri));
    }

    #[test]
    fn relayed_calls_come_back_unchanged() {
        let mut plan = Plan { relay: true, ..plan(Pace::Window(1)) };
        plan.receivers.serializer = Serializer::Cbor;
        let (mut rpc, mut outbox) = started(plan);
        rpc.turn(Turn { now_ns: 10, sending: true }, &mut outbox);
        let call = frames(&mut outbox, 1).remove(0);
        rpc.message(0, &call, 20, &mut outbox).unwrap();
        let echo = frames(&mut outbox, 0).remove(0);
        assert_eq!(echo, call);
        rpc.message(1, &echo, 30, &mut outbox).unwrap();
        assert!(rpc.finish().is_clean());
    }

    #[test]
    fn procedures_are_shared_out_among_callees() {
        let mut plan = Plan { uris: 5, ..plan(Pace::Window(1)) };
        plan.receivers.total = 2;
        assert_eq!(plan.procedures_of(0), ["t.procedure.0", "t.procedure.2", "t.procedure.4"]);
        assert_eq!(plan.procedures_of(1), ["t.procedure.1", "t.procedure.3"]);
        assert_eq!(plan.callee_of(8), 1);
    }
}
