//! Copies the state to nodes outside the core, so that every node reads, watches and waits alike.
//!
//! A mirror asks one member for the commands after its position. The member answers once it has any, or with
//! a snapshot in chunks if it no longer has them. One answer per question bounds the bytes in flight.
//! ```text
//! ASK      position, position of the snapshot being fetched, bytes fetched
//! COMMANDS position they follow, then for each: position, length, command
//! CHUNK    position of the snapshot, its length, offset, bytes
//! ```

use crate::context::{Context, Kind, Service};
use crate::state::State;
use crate::tail::Position;
use crate::values::Output;
use base::binary::{Reader, RecordError, require};
use base::ids::NodeId;
use consensus::{SNAPSHOT_BYTES_MAX, StateMachine};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The receiving side.
#[derive(Default)]
pub struct Mirror {
    pub state: State,
    fetched: Option<Snapshot>,
    /// The member that has the open question, and since when.
    asked: Option<(NodeId, Instant)>,
}

struct Snapshot {
    position: Position,
    bytes: Vec<u8>,
}

impl Mirror {
    /// The next question, if one is due. `is_behind`: a request waits for a later state.
    pub fn ask(&mut self, now: Instant, source: Option<NodeId>, is_behind: bool) -> Option<Output> {
        self.asked.take_if(|(asked, _)| Some(*asked) != source);
        if self.deadline(is_behind).is_some_and(|deadline| now < deadline) {
            return None;
        }
        let to = source?;
        self.asked = Some((to, now));
        let own = self.state.position();
        let (part, offset) = self.fetched.as_ref().map_or((own, 0), |part| (part.position, part.bytes.len()));
        let mut frame = vec![Kind::Feed as u8, ASK];
        put(&mut frame, &[own.index, own.term, part.index, part.term, offset as u64]);
        Some(Output::Send { to, frame })
    }

    pub fn deadline(&self, is_behind: bool) -> Option<Instant> {
        self.asked.map(|(_, at)| at + if is_behind { REPEAT_BEHIND } else { REPEAT_IDLE })
    }

    pub fn link_changed(&mut self, node: NodeId) {
        self.asked.take_if(|(asked, _)| *asked == node);
    }

    /// Ignores late, doubled and malformed answers.
    pub fn frame(&mut self, from: NodeId, bytes: &[u8]) {
        if self.asked.is_some_and(|(asked, _)| asked == from) && self.receive(Reader(bytes)).is_ok() {
            self.asked = None;
        }
    }

    fn receive(&mut self, mut reader: Reader) -> Result<(), RecordError> {
        match (reader.byte()?, position(&mut reader)?) {
            (COMMANDS, before) if before == self.state.position() => self.apply(reader),
            (CHUNK, position) if position > self.state.position() => self.fetch(position, reader),
            _ => Err(RecordError::Form("no answer to the open question")),
        }
    }

    fn apply(&mut self, mut reader: Reader) -> Result<(), RecordError> {
        self.fetched = None;
        while !reader.0.is_empty() {
            let (Position { index, term }, length) = (position(&mut reader)?, reader.u64()?);
            require(index > self.state.index(), "a command out of order")?;
            self.state.apply(index, term, reader.take(length as usize)?);
        }
        Ok(())
    }

    fn fetch(&mut self, position: Position, mut reader: Reader) -> Result<(), RecordError> {
        let (length, offset) = (reader.u64()? as usize, reader.u64()? as usize);
        require(length <= SNAPSHOT_BYTES_MAX, "too large a snapshot")?;
        self.fetched.take_if(|part| offset == 0 && part.position != position);
        let part = self.fetched.get_or_insert(Snapshot { position, bytes: Vec::new() });
        require(part.position == position && part.bytes.len() == offset, "a chunk out of order")?;
        part.bytes.extend_from_slice(reader.0);
        match self.fetched.take_if(|part| part.bytes.len() >= length) {
            Some(whole) => self.state.restore(&whole.bytes).map_err(|_| RecordError::Version),
            None => Ok(()),
        }
    }
}

/// The sending side.
#[derive(Default)]
pub struct Feed {
    questions: BTreeMap<NodeId, Question>,
    /// Shared by all mirrors that fetch, and dropped at the given time.
    snapshot: Option<(Snapshot, Instant)>,
}

struct Question {
    after: Position,
    snapshot: Position,
    offset: usize,
}

impl Service for Feed {
    fn frame(&mut self, _: &mut Context, from: NodeId, bytes: &[u8]) {
        if let Ok(question) = question(Reader(bytes)) {
            self.questions.insert(from, question);
        }
    }

    fn link(&mut self, _: &mut Context, node: NodeId, is_up: bool) {
        if !is_up {
            self.questions.remove(&node);
        }
    }

    fn flush(&mut self, cx: &mut Context) {
        self.snapshot.take_if(|(_, until)| *until <= cx.now);
        self.questions.retain(|node, question| {
            let is_current = question.after >= cx.state.position();
            if !is_current {
                let frame = commands(cx.state, question.after);
                let frame = frame.unwrap_or_else(|| chunk(&mut self.snapshot, cx, question));
                cx.output(Output::Send { to: *node, frame });
            }
            is_current
        });
    }

    fn deadline(&self) -> Option<Instant> {
        self.snapshot.as_ref().map(|(_, until)| *until)
    }
}

fn commands(state: &State, after: Position) -> Option<Vec<u8>> {
    let mut frame = vec![Kind::Mirror as u8, COMMANDS];
    put(&mut frame, &[after.index, after.term]);
    for applied in state.tail.after(after)? {
        put(&mut frame, &[applied.position.index, applied.position.term, applied.command.len() as u64]);
        frame.extend_from_slice(&applied.command);
        if frame.len() >= CHUNK_BYTES {
            break;
        }
    }
    Some(frame)
}

fn chunk(kept: &mut Option<(Snapshot, Instant)>, cx: &Context, question: &Question) -> Vec<u8> {
    kept.take_if(|(snapshot, _)| snapshot.position <= question.after);
    let take = || (Snapshot { position: cx.state.position(), bytes: cx.state.snapshot() }, cx.now);
    let (Snapshot { position, bytes }, until) = kept.get_or_insert_with(take);
    *until = cx.now + SNAPSHOT_KEPT;
    let offset = if question.snapshot == *position { question.offset.min(bytes.len()) } else { 0 };
    let mut frame = vec![Kind::Mirror as u8, CHUNK];
    put(&mut frame, &[position.index, position.term, bytes.len() as u64, offset as u64]);
    frame.extend_from_slice(&bytes[offset..bytes.len().min(offset + CHUNK_BYTES)]);
    frame
}

fn question(mut reader: Reader) -> Result<Question, RecordError> {
    require(reader.byte()? == ASK, "no question")?;
    let (after, snapshot) = (position(&mut reader)?, position(&mut reader)?);
    Ok(Question { after, snapshot, offset: reader.u64()? as usize })
}

fn position(reader: &mut Reader) -> Result<Position, RecordError> {
    Ok(Position { index: reader.u64()?, term: reader.u64()? })
}

fn put(frame: &mut Vec<u8>, numbers: &[u64]) {
    frame.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
}

const ASK: u8 = 1;
const COMMANDS: u8 = 2;
const CHUNK: u8 = 3;

const CHUNK_BYTES: usize = 256 << 10;
const SNAPSHOT_KEPT: Duration = Duration::from_secs(15);
/// An unanswered question is repeated, in case a frame was lost.
const REPEAT_BEHIND: Duration = Duration::from_millis(250);
const REPEAT_IDLE: Duration = Duration::from_secs(10);
