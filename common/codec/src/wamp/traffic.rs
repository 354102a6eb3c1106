//! Reads the messages that carry most traffic: PUBLISH, CALL and YIELD.
//!
//! A busy client sends many in a row that differ only in id and payload, or publications to any topics. Such
//! a *burst* is handed over as one, so that it is checked and routed together.

use super::cbor::CborReader;
use super::json::JsonReader;
use super::message::{code, is_shallow};
use super::msgpack::MsgPackReader;
use super::reader::{Fault, OPEN_IN_MESSAGE, OPEN_IN_REQUEST, Reader};
use super::serializer::Serializer;
use super::value::{Dict, Payload, Text};
use arrayvec::ArrayVec;
use base::ids::is_wamp_id;
use base::uri::is_same;

/// Takes such messages. Their parts come one by one: a [`Message`](super::Message) is large, and copying it
/// costs as much as parsing it.
pub trait Traffic {
    fn publish(self, request: u64, options: &Dict<'_>, topic: &str, payload: &Payload<'_>);
    fn call(self, request: u64, options: &Dict<'_>, procedure: &str, payload: &Payload<'_>);
    fn answer(self, request: u64, options: &Dict<'_>, payload: &Payload<'_>);
    /// Two or more messages with this code and without options. Only publications differ in their URIs.
    /// Either all have `args` or none, and so with `kwargs`.
    fn burst(self, code: u64, burst: &mut [Plain<'_>]);
}

/// A message of a burst.
#[derive(Clone, Copy, Debug)]
pub struct Plain<'a> {
    pub id: u64,
    /// Its topic or procedure; empty for a result.
    pub uri: &'a str,
    pub payload: Payload<'a>,
}

/// Most messages of a burst.
pub const BURST_MAX: usize = 128;

/// Gives the first message to `taker`, or the burst that begins with it, and returns their number. Returns
/// 0 for other messages, for wrong ones and for those written in an unusual way: [`decode`](super::decode)
/// tells them apart.
#[inline]
pub fn take_traffic(serializer: Serializer, messages: &[&[u8]], taker: impl Traffic) -> usize {
    let taken = match serializer {
        Serializer::Json => take::<JsonReader<'_>, _>(messages, taker),
        Serializer::MsgPack => take::<MsgPackReader<'_>, _>(messages, taker),
        Serializer::Cbor => take::<CborReader<'_>, _>(messages, taker),
    };
    taken.unwrap_or(0)
}

fn take<'a, R: Reader<'a>, T: Traffic>(messages: &[&'a [u8]], mut taker: T) -> Result<usize, Fault> {
    let (bytes, others) = messages.split_first().ok_or(Fault::Kind)?;
    let mut reader = R::new(bytes)?;
    reader.open(false)?;
    expect(reader.more()?)?;
    let code = reader.uint()?;
    expect(matches!(code, code::PUBLISH | code::CALL | code::YIELD) && reader.more()?)?;
    let open = if is_shallow(code) { OPEN_IN_REQUEST } else { OPEN_IN_MESSAGE };
    let id_at = reader.position();
    let id = reader.uint()?;
    let id_end = reader.position();
    expect(is_wamp_id(id) && reader.more()?)?;
    let options = Dict::checked(R::SERIALIZER, reader.options(open)?);
    let (mut uri, mut uri_at) = (Text::Borrowed(""), id_end);
    if code != code::YIELD {
        expect(reader.more()?)?;
        uri_at = reader.position();
        uri = reader.text()?;
    }
    let before_payload = reader.clone();
    let payload = payload(&mut reader, open)?;
    if let Some(next) = others.first().filter(|_| options.is_empty())
        && let (before, after) = (&bytes[..id_at], &bytes[id_end..before_payload.position()])
        && let before_topic = (code == code::PUBLISH).then(|| &bytes[id_end..uri_at])
        && has(next, id_end, before_topic.unwrap_or(after))
    {
        let first = Plain { id, uri: &uri, payload };
        let model = Model { before, after, before_topic, reader: before_payload, open, first };
        match model.take_burst(code, others, taker) {
            Ok(count) => return Ok(count),
            Err(unused) => taker = unused,
        }
    }
    match code {
        code::PUBLISH => taker.publish(id, &options, &uri, &payload),
        code::CALL => taker.call(id, &options, &uri, &payload),
        _ => taker.answer(id, &options, &payload),
    }
    Ok(1)
}

/// The first message of a burst. The others are compared with it instead of parsed, but for id, payload
/// and another topic.
struct Model<'a, 'u, R> {
    /// Its bytes before the id, and from the id to the payload.
    before: &'a [u8],
    after: &'a [u8],
    /// Of a publication: its bytes from the id to the topic.
    before_topic: Option<&'a [u8]>,
    /// As it was before the payload.
    reader: R,
    open: usize,
    first: Plain<'u>,
}

impl<'a: 'u, 'u, R: Reader<'a>> Model<'a, 'u, R> {
    /// Gives `taker` back if the next message is of another kind.
    #[inline(never)]
    fn take_burst<T: Traffic>(&self, code: u64, others: &[&'a [u8]], taker: T) -> Result<usize, T> {
        let mut burst = ArrayVec::<Plain<'u>, BURST_MAX>::new();
        burst.push(self.first);
        for bytes in &others[..others.len().min(BURST_MAX - 1)] {
            let Ok(plain) = self.read(bytes) else { break };
            burst.push(plain);
        }
        if burst.len() == 1 {
            return Err(taker);
        }
        taker.burst(code, &mut burst);
        Ok(burst.len())
    }

    #[inline(always)]
    fn read(&self, bytes: &'a [u8]) -> Result<Plain<'u>, Fault> {
        expect(has(bytes, 0, self.before))?;
        let mut reader = self.reader.over(bytes)?;
        reader.seek(self.before.len());
        let id = reader.uint()?;
        expect(is_wamp_id(id))?;
        let uri = if has(bytes, reader.position(), self.after) {
            reader.seek(reader.position() + self.after.len());
            self.first.uri
        } else {
            let before_topic = self.before_topic.filter(|it| has(bytes, reader.position(), it));
            reader.seek(reader.position() + before_topic.ok_or(Fault::Kind)?.len());
            let Text::Borrowed(topic) = reader.text()? else { return Err(Fault::Kind) };
            topic
        };
        let (payload, first) = (payload(&mut reader, self.open)?, &self.first.payload);
        expect(
            payload.args.is_some() == first.args.is_some()
                && payload.kwargs.is_some() == first.kwargs.is_some(),
        )?;
        Ok(Plain { id, uri, payload })
    }
}

#[inline(always)]
fn has(bytes: &[u8], at: usize, part: &[u8]) -> bool {
    bytes.get(at..at + part.len()).is_some_and(|found| is_same(found, part))
}

/// Reads the rest of a message.
#[inline(always)]
fn payload<'a>(reader: &mut impl Reader<'a>, open: usize) -> Result<Payload<'a>, Fault> {
    let args = if reader.more()? { reader.container(false, open)? } else { None };
    let kwargs = if reader.more()? { reader.container(true, open)? } else { None };
    expect(!reader.more()?)?;
    reader.finish()?;
    Ok(Payload { args, kwargs })
}

#[inline(always)]
fn expect(holds: bool) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err(Fault::Kind) }
}
