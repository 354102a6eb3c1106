//! Arbitrary bytes as HTTP requests, split at arbitrary positions.

#![no_main]

use codec::http::{self, Head, Kind, Method, Problem, Reader, answer};
use codec::trace::{Context, PARENT_BYTES_MAX, STATE_BYTES_MAX};
use libfuzzer_sys::fuzz_target;

const BODY_BYTES_MAX: usize = 1_000;

/// Reads all requests of a stream that arrives in pieces of this size. Returns the error at its end, if any.
fn read(stream: &[u8], piece: usize) -> (Vec<(Head, Vec<u8>)>, Option<Problem>) {
    let mut reader = Reader::default();
    let (mut found, mut head) = (Vec::new(), None);
    for mut piece in stream.chunks(piece) {
        loop {
            let body = match &head {
                None => match reader.head(&mut piece, 8 << 10) {
                    Ok(None) => break,
                    Ok(Some(next)) => {
                        if let Err(problem) = reader.expect(next.length, BODY_BYTES_MAX) {
                            return (found, Some(problem));
                        }
                        head = Some(next);
                        continue;
                    }
                    Err(problem) => return (found, Some(problem)),
                },
                Some(_) => reader.body(&mut piece),
            };
            match body {
                Ok(None) => break,
                Ok(Some(body)) => found.extend(head.take().map(|head| (head, body))),
                Err(problem) => return (found, Some(problem)),
            }
        }
        assert!(piece.is_empty(), "a piece is used up");
    }
    (found, None)
}

/// Reads the first two lines as a trace context, and all bytes as a collector's response.
fn read_tracing(data: &[u8]) {
    codec::otlp::rejected_spans(data);
    let text = String::from_utf8_lossy(data);
    let (first, second) = text.split_once('\n').unwrap_or((&text, ""));
    let valid = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    for context in [Context::new(first, second), Context::new(valid, first)].into_iter().flatten() {
        assert!(context.parent.len() <= PARENT_BYTES_MAX && context.state.len() <= STATE_BYTES_MAX);
        assert!(![context.parent, context.state].concat().contains(['\r', '\n', '\0']));
        assert_eq!(Context::new(context.parent, context.state), Some(context));
        assert_eq!(Context::new(&context.id.text(), "").map(|it| it.id), Some(context.id));
    }
}

fuzz_target!(|data: &[u8]| {
    read_tracing(data);
    let Some((piece, stream)) = data.split_first() else { return };
    let whole = read(stream, stream.len().max(1));
    assert_eq!(whole, read(stream, usize::from(*piece).max(1)));
    for (_, body) in &whole.0 {
        assert!(body.len() <= BODY_BYTES_MAX);
    }
    if http::is_request(stream) == Some(false) {
        // The parser does not read on after a method that is longer than all known ones.
        let is_none = |(head, _): &(Head, _)| head.target.is_none() || head.method == Method::Other;
        assert!(whole.0.first().is_none_or(is_none));
    }
    let _ = http::parse_open(Kind::LongPoll, stream);
    let mut event = Vec::new();
    answer::event("wamp", stream, &mut event);
    assert_eq!(event.windows(2).filter(|pair| pair == b"\n\n").count(), 1, "an event ends once");
});
