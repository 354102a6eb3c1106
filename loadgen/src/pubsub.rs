//! Publishers and subscribers. Publisher `p` and subscriber `s` share a topic if `p % T == s % T`.
//!
//! With `--topics-each`, a publisher numbers its messages across all its topics, so their order is checked
//! across topics too.
//!
//! Each topic with all its sessions belongs to one thread, so threads do not share windows.

use crate::checker::{Checker, Verdict};
use crate::client::{Result, fault};
use crate::outbox::Outbox;
use crate::senders::{Plan, Senders};
use crate::tally::Tally;
use crate::template::{INTACT_CHECK_PERIOD, Shape, Template, argument, read_head};
use crate::topics::own_topic;
use crate::workload::{Phases, Turn, Workload};
use codec::wamp::message::code;
use codec::wamp::{Message, decode};

impl Plan {
    /// The topic of a publisher or subscriber.
    pub fn topic(&self, index: u32) -> String {
        format!("{}.topic.{}", self.prefix, index % self.uris)
    }
}

#[derive(Debug)]
pub struct PubSub {
    plan: Plan,
    shape: Shape,
    subscribers: Vec<Subscriber>,
    senders: Senders,
    /// By index within the whole run; `None` for publishers of other threads.
    sources: Vec<Option<Source>>,
}

#[derive(Debug)]
struct Subscriber {
    topic: u32,
    /// By publisher of the topic: its index within the run, divided by the number of topics.
    checkers: Vec<Checker>,
}

/// Where to find an event's publisher. Computed in advance, because divisions would cost more than the rest
/// of the check.
#[derive(Clone, Copy, Debug)]
struct Source {
    publisher: u32,
    topic: u32,
    /// Index in `checkers` of the topic's subscribers.
    checker: u32,
}

impl PubSub {
    /// With `acknowledge`, a publication is in flight until PUBLISHED has arrived, too.
    pub fn new(plan: Plan, acknowledge: bool) -> Self {
        let topics = plan.uris;
        let subscriber = |index: &u32| {
            let topic = index % topics;
            let publishers = plan.senders.total.saturating_sub(topic).div_ceil(topics);
            Subscriber { topic, checkers: vec![Checker::default(); publishers as usize] }
        };
        let subscribers: Vec<_> = plan.receivers.here.iter().map(subscriber).collect();
        let mut receivers = vec![u32::from(acknowledge); topics as usize];
        subscribers.iter().for_each(|subscriber| receivers[subscriber.topic as usize] += 1);
        let senders = Senders::new(&plan, |shape, source| {
            let topic = plan.topic(source);
            let template = match plan.topics_each {
                Some(count) => Template::publish_in_turn(
                    shape,
                    &own_topic(&topic, '.', source, 0, count),
                    count,
                    acknowledge,
                ),
                None => Template::publish(shape, &topic, acknowledge),
            };
            (template, receivers[(source % topics) as usize])
        });
        let mut sources = vec![None; plan.senders.total as usize];
        for (publisher, source) in (0..).zip(&plan.senders.here) {
            sources[*source as usize] =
                Some(Source { publisher, topic: source % topics, checker: source / topics });
        }
        Self { shape: plan.received_shape(), plan, subscribers, senders, sources }
    }

    #[inline]
    fn event(&mut self, subscriber: usize, payload: &[u8], now_ns: u64) {
        let (coding, tally) = (self.shape.coding, &mut self.senders.tally);
        let Some(stamp) = coding.read(payload) else { return tally.corrupt("a payload has no stamp") };
        let receiver = &mut self.subscribers[subscriber];
        let source = self.sources.get(stamp.source as usize).copied().flatten();
        let Some(Source { publisher, checker, .. }) = source.filter(|it| it.topic == receiver.topic) else {
            let source = stamp.source;
            return tally.misrouted(format_args!(
                "an event of publisher {source} reached another topic's subscriber"
            ));
        };
        let checker = &mut receiver.checkers[checker as usize];
        let (sequence, verdict) = checker.accept(stamp.sequence, coding.sequence_bits());
        if sequence % INTACT_CHECK_PERIOD == 0 && !self.shape.is_intact(payload) {
            tally.corrupt("a payload is not what was published");
        }
        match verdict {
            Verdict::New { skipped } => {
                tally.deliver(stamp.time_ns, now_ns);
                for sequence in sequence - skipped..sequence + 1 {
                    self.senders.settle(publisher as usize, sequence);
                }
            }
            Verdict::Late => tally.delivered += 1,
            Verdict::Duplicate => {}
        }
    }

    /// Handles a message that the fast path did not recognize.
    #[cold]
    fn unexpected(&mut self, connection: usize, message: &[u8], now_ns: u64) -> Result {
        if self.plan.relay {
            self.senders.tally.corrupt("a relayed frame is not what was sent");
            return Ok(());
        }
        let publisher = self.plan.sender_at(connection);
        let serializer =
            if publisher.is_some() { self.plan.senders.serializer } else { self.shape.serializer };
        match (decode(serializer, message)?, publisher) {
            (Message::Event { payload, .. }, None) => match argument(serializer, payload) {
                Some(payload) => self.event(connection, &payload, now_ns),
                None => self.senders.tally.corrupt("an event without the published argument"),
            },
            (error @ Message::Error { kind: code::PUBLISH, request, .. }, Some(publisher)) => {
                self.senders.tally.refused(fault(error, "PUBLISHED"));
                self.acknowledged(publisher, request);
            }
            (other, None) => return Err(fault(other, "EVENT")),
            (other, Some(_)) => return Err(fault(other, "PUBLISHED")),
        }
        Ok(())
    }

    fn acknowledged(&mut self, publisher: usize, request: u64) {
        if (1..=self.senders.sent(publisher)).contains(&request) {
            self.senders.settle(publisher, request - 1);
        } else {
            self.senders.tally.corrupt("an acknowledgement without a publication");
        }
    }
}

impl Workload for PubSub {
    fn start(&mut self, phases: Phases) {
        self.senders.start(phases);
    }

    #[inline]
    fn message(&mut self, connection: usize, message: &[u8], now_ns: u64, _: &mut Outbox) -> Result {
        if let Some(publisher) = self.plan.sender_at(connection) {
            let Some((code::PUBLISHED, request)) = read_head(self.plan.senders.serializer, message) else {
                return self.unexpected(connection, message, now_ns);
            };
            self.senders.tally.acknowledged += 1;
            self.acknowledged(publisher, request);
            return Ok(());
        }
        let expected = if self.plan.relay { code::PUBLISH } else { code::EVENT };
        let read = if self.plan.peer { Some((0, message)) } else { self.shape.read(expected, message) };
        let Some((_, payload)) = read else { return self.unexpected(connection, message, now_ns) };
        self.event(connection, payload, now_ns);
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
        for subscriber in &self.subscribers {
            let sources =
                self.sources.iter().skip(subscriber.topic as usize).step_by(self.plan.uris as usize);
            for (checker, source) in subscriber.checkers.iter().zip(sources) {
                let Some(source) = source else { continue };
                tally.lost += checker.lost(self.senders.sent(source.publisher as usize));
                tally.duplicated += checker.duplicated;
                tally.reordered += checker.reordered;
            }
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::ClientError;
    use crate::senders::{Pace, Side};
    use codec::transport::{Frame, Framer, Framing, Role};
    use codec::wamp::{OwnedValue, Payload, Serializer, encode};

    fn plan(pace: Pace) -> Plan {
        Plan {
            uris: 1,
            prefix: "t".into(),
            topics_each: None,
            receivers: Side { here: vec![0, 1], total: 2, serializer: Serializer::MsgPack },
            senders: Side { here: vec![0], total: 1, serializer: Serializer::Json },
            payload_bytes: 40,
            pace,
            relay: false,
            peer: false,
        }
    }

    fn outbox() -> Outbox {
        Outbox::new(
            [Serializer::MsgPack, Serializer::MsgPack, Serializer::Json].map(|s| (Framing::RawSocket, s)),
        )
    }

    fn started(plan: Plan) -> PubSub {
        start(PubSub::new(plan, false))
    }

    fn start(mut pubsub: PubSub) -> PubSub {
        pubsub.start(Phases { start_ns: 100, measure_ns: 100, end_ns: u64::MAX });
        pubsub
    }

    fn turn(pubsub: &mut PubSub, now_ns: u64, outbox: &mut Outbox) -> Option<u64> {
        pubsub.turn(Turn { now_ns, sending: true }, outbox)
    }

    /// Converts the queued PUBLISH messages to EVENTs, like a router.
    fn events(outbox: &mut Outbox, extra_kwargs: bool) -> Vec<Vec<u8>> {
        let queue = outbox.queue(2);
        let mut bytes = std::mem::take(&mut queue.bytes);
        let mut chunk = &mut bytes[..];
        let mut framer = Framer::new(Framing::RawSocket, Role::Server, Serializer::Json, 1 << 20);
        let mut events = Vec::new();
        while let Some(frame) = framer.next(&mut chunk).unwrap() {
            let Frame::Message(message) = frame else { panic!("{frame:?}") };
            let Message::Publish { payload, .. } = decode(Serializer::Json, message).unwrap() else {
                panic!()
            };
            let mut args = Vec::new();
            OwnedValue::decode(Serializer::Json, payload.args.unwrap())
                .unwrap()
                .encode(Serializer::MsgPack, &mut args);
            let payload = Payload { args: Some(&args), kwargs: extra_kwargs.then_some(&[0x80]) };
            let mut event = Vec::new();
            encode::event(Serializer::MsgPack, &mut event, 5, 6, &[], payload);
            events.push(event);
        }
        events
    }

    #[test]
    fn a_window_is_refilled_when_all_subscribers_have_a_message() {
        let (mut pubsub, mut outbox) = (started(plan(Pace::Window(2))), outbox());
        assert_eq!(turn(&mut pubsub, 150, &mut outbox), None);
        let first = events(&mut outbox, false);
        assert_eq!((first.len(), pubsub.tally().in_flight), (2, 4));
        pubsub.message(0, &first[0], 170, &mut outbox).unwrap();
        turn(&mut pubsub, 170, &mut outbox);
        assert_eq!(events(&mut outbox, false).len(), 0, "one subscriber is missing");
        pubsub.message(1, &first[0], 180, &mut outbox).unwrap();
        turn(&mut pubsub, 180, &mut outbox);
        assert_eq!(events(&mut outbox, false).len(), 1);
        assert_eq!(pubsub.tally().latency.max(), 30);
        let tally = pubsub.finish();
        assert_eq!((tally.sent, tally.delivered, tally.lost), (3, 2, 4));
    }

    #[test]
    fn no_message_starts_while_draining() {
        let (mut pubsub, mut outbox) = (started(plan(Pace::Window(2))), outbox());
        pubsub.turn(Turn { now_ns: 1, sending: false }, &mut outbox);
        assert_eq!(events(&mut outbox, false).len(), 0);
    }

    #[test]
    fn latency_counts_from_the_due_time() {
        let (mut pubsub, mut outbox) = (started(plan(Pace::Rate(1e6))), outbox());
        assert_eq!(turn(&mut pubsub, 5_100, &mut outbox), Some(6_100));
        let events = events(&mut outbox, true);
        assert_eq!(events.len(), 6);
        pubsub.message(0, &events[0], 5_200, &mut outbox).unwrap();
        let latency_ns = pubsub.tally().latency.max();
        // The histogram is accurate to three digits.
        assert!((5_100..5_110).contains(&latency_ns), "due at 100, though sent at 5100: {latency_ns}");
    }

    #[test]
    fn lost_duplicated_and_reordered_events_are_counted() {
        let (mut pubsub, mut outbox) = (started(plan(Pace::Window(4))), outbox());
        turn(&mut pubsub, 150, &mut outbox);
        let events = events(&mut outbox, false);
        for index in [0, 2, 1, 1] {
            pubsub.message(0, &events[index], 170, &mut outbox).unwrap();
        }
        for event in &events {
            pubsub.message(1, event, 170, &mut outbox).unwrap();
        }
        let tally = pubsub.finish();
        assert_eq!((tally.lost, tally.duplicated, tally.reordered), (1, 1, 1));
        assert!(!tally.is_clean());
    }

    #[test]
    fn an_acknowledged_window_waits_for_the_acknowledgement() {
        let mut plan = plan(Pace::Window(1));
        plan.receivers.here = vec![0];
        let (mut pubsub, mut outbox) = (start(PubSub::new(plan, true)), outbox());
        // There is only one subscriber, so the publisher is connection 1.
        turn(&mut pubsub, 150, &mut outbox);
        assert_eq!(pubsub.tally().in_flight, 2);
        let mut published = Vec::new();
        encode::ids(Serializer::Json, &mut published, code::PUBLISHED, &[1, 99]);
        pubsub.message(1, &published, 160, &mut outbox).unwrap();
        assert_eq!((pubsub.tally().in_flight, pubsub.tally().acknowledged), (1, 1));
    }

    #[test]
    fn faults_include_the_error_of_the_router() {
        let (mut pubsub, mut outbox) = (started(plan(Pace::Window(1))), outbox());
        turn(&mut pubsub, 150, &mut outbox);
        let mut error = Vec::new();
        let payload = Payload::default();
        encode::error(
            Serializer::Json,
            &mut error,
            code::PUBLISH,
            1,
            &[],
            "wamp.error.not_authorized",
            payload,
        );
        pubsub.message(2, &error, 160, &mut outbox).unwrap();
        assert_eq!(pubsub.tally().refused, 1);
        let fault = pubsub.tally().first_fault.clone().unwrap();
        assert!(fault.contains("PUBLISH") && fault.contains("wamp.error.not_authorized"), "{fault}");
        let mut abort = Vec::new();
        encode::dict_uri(Serializer::MsgPack, &mut abort, code::ABORT, &[], "wamp.error.protocol_violation");
        assert!(matches!(pubsub.message(0, &abort, 1, &mut outbox), Err(ClientError::Aborted { .. })));
    }

    #[test]
    fn an_event_of_another_topic_is_misrouted() {
        let two_topics = Plan { uris: 2, ..plan(Pace::Window(1)) };
        let (mut pubsub, mut outbox) = (started(two_topics), outbox());
        turn(&mut pubsub, 150, &mut outbox);
        let events = events(&mut outbox, false);
        pubsub.message(1, &events[0], 160, &mut outbox).unwrap();
        assert_eq!(pubsub.tally().misrouted, 1);
    }
}
