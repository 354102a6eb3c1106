//! The cases whose messages have a trace context that is not sampled.

use crate::{Node, Step, URI, args, payload};
use codec::trace::{WAMP_PARENT, WAMP_STATE};
use codec::wamp::encode::{self, Field};
use rig::bench::{ID_PLACEHOLDER, Numbered, SERIALIZER, frame};

/// They allocate as all WAMP messages with options or details do.
pub const ALLOCATING: [&str; 2] = ["publish-context", "call-context"];

const OPTIONS: [(&str, Field<'static>); 2] = [
    (WAMP_PARENT, Field::Str("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00")),
    (WAMP_STATE, Field::Str("shop=1")),
];

pub fn publish() -> Step {
    let mut node = Node::new(1);
    let mut bytes = frame(|out| encode::publish(SERIALIZER, out, 100_000, &OPTIONS, URI, payload(&args(16))));
    Box::new(move || assert_eq!(node.receive(0, &mut bytes), Some(1)))
}

/// A call with its result.
pub fn call() -> Step {
    let (mut node, args, mut next) = (Node::new(1), args(16), 1);
    let mut call =
        Numbered::new(1, |out| encode::call(SERIALIZER, out, ID_PLACEHOLDER, &OPTIONS, URI, payload(&args)));
    let mut result =
        Numbered::new(1, |out| encode::yield_(SERIALIZER, out, ID_PLACEHOLDER, &[], payload(&args)));
    Box::new(move || {
        assert_eq!(node.receive(0, call.number(next)), Some(1));
        assert_eq!(node.receive(1, result.number(next)), Some(0));
        next += 1;
    })
}
