//! Splits received bytes into frames, and defines which errors end a circuit.

use crate::env::ShardEnv;
use crate::relay::Relay;
use crate::relay::circuit::Role;
use crate::values::RealmIndex;
use base::ids::RealmId;
use identity::Slot;
use model::metrics::Counter;
use model::relay::{FRAME_BYTES_MAX, FrameError, Kind, LENGTH_BYTES, frame_bytes, put_bare};

#[derive(Debug, thiserror::Error)]
pub enum BadFrame {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a {0:?} frame cannot come from this end of a link")]
    Direction(Kind),
    #[error("an answer to call {0}, which was never sent")]
    Answer(u64),
    #[error("call {0} is already open")]
    Call(u64),
    #[error("the details of a call, publication or query are malformed")]
    Extra,
}

/// A circuit whose frames are being handled.
pub struct Frames {
    pub slot: Slot,
    pub role: Role,
    pub id: u64,
    pub guess: Guess,
    input: Vec<u8>,
}

/// Larger buffers of incomplete frames are freed after use.
const INPUT_KEEP_BYTES_MAX: usize = 1 << 16;
/// With more queued bytes than this, pings are not answered.
const PONG_QUEUE_BYTES_MAX: usize = 1 << 16;

/// Where the last frame of a circuit found its realm, topic and procedure; the next one usually has the same.
#[derive(Clone, Copy, Debug)]
pub struct Guess {
    pub realm: (RealmId, RealmIndex),
    /// Indexes in the route cache.
    pub topic: u32,
    pub procedure: u32,
}

const NO_REALM: RealmIndex = RealmIndex(u32::MAX);

impl Guess {
    pub(crate) const NONE: Self = Self { realm: (RealmId(0), NO_REALM), topic: 0, procedure: 0 };

    /// The index of a realm; calls `find` unless it was the last one.
    #[inline]
    pub fn realm(&mut self, realm: RealmId, find: impl FnOnce() -> Option<RealmIndex>) -> Option<RealmIndex> {
        if self.realm.0 != realm || self.realm.1 == NO_REALM {
            self.realm = (realm, find()?);
        }
        Some(self.realm.1)
    }
}

impl Frames {
    /// Splits received bytes into frames and calls `handle` for each, with the bytes behind it. It may take
    /// further frames from these.
    ///
    /// # Errors
    /// The circuit must be closed.
    #[inline]
    pub fn each(
        &mut self,
        mut bytes: &[u8],
        mut handle: impl for<'a> FnMut(&mut Self, &'a [u8], &mut &'a [u8]) -> Result<(), BadFrame>,
    ) -> Result<(), BadFrame> {
        if !self.input.is_empty() {
            // First complete the frame whose beginning was received earlier.
            loop {
                let wanted = frame_bytes(&self.input)?.map_or(LENGTH_BYTES, |length| LENGTH_BYTES + length);
                let (taken, rest) = bytes.split_at((wanted - self.input.len()).min(bytes.len()));
                self.input.extend_from_slice(taken);
                bytes = rest;
                if self.input.len() < wanted {
                    return Ok(());
                }
                if wanted > LENGTH_BYTES {
                    break;
                }
            }
            let frame = std::mem::take(&mut self.input);
            handle(self, &frame[LENGTH_BYTES..], &mut &[][..])?;
            if frame.capacity() <= INPUT_KEEP_BYTES_MAX {
                self.input = frame;
                self.input.clear();
            }
        }
        while let Some((frame, rest)) = split_frame(bytes)? {
            bytes = rest;
            handle(self, frame, &mut bytes)?;
        }
        self.input.extend_from_slice(bytes);
        Ok(())
    }
}

type Halves<'a> = (&'a [u8], &'a [u8]);

/// The first frame without its length, if it is complete, and the bytes behind it.
#[inline(always)]
pub(crate) fn split_frame(bytes: &[u8]) -> Result<Option<Halves<'_>>, FrameError> {
    Ok(frame_bytes(bytes)?.and_then(|length| bytes[LENGTH_BYTES..].split_at_checked(length)))
}

impl Relay {
    /// Takes the state for handling a circuit's frames; [`Relay::put_frames`] returns it.
    #[inline]
    pub fn take_frames(&mut self, slot: Slot) -> Option<Frames> {
        let circuit = self.circuits.get_mut(slot)?;
        let input = std::mem::take(&mut circuit.input);
        Some(Frames { slot, role: circuit.role, id: circuit.id, guess: circuit.guess, input })
    }

    /// Returns the state after the frames were handled. Closes the circuit after an error.
    #[inline]
    pub fn put_frames(&mut self, env: &mut ShardEnv, frames: Frames, done: Result<(), BadFrame>) {
        if let Err(bad) = done {
            env.metrics.count(Counter::RelayBadFrames);
            tracing::warn!(%bad, "closing a relay connection");
            self.drop_circuit(env, frames.slot);
        } else if let Some(circuit) = self.circuits.get_mut(frames.slot) {
            circuit.input = frames.input;
            circuit.guess = frames.guess;
        }
    }

    /// Answers a ping unless much is queued: then those bytes show the other end that this node is alive.
    pub(crate) fn circuit_pong(&mut self, env: &mut ShardEnv, slot: Slot, id: u64) {
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        if circuit.queued_bytes() <= PONG_QUEUE_BYTES_MAX {
            circuit.ponged_at = env.now;
            self.circuit_reply(env, slot, |out| put_bare(out, Kind::Pong, id));
        }
    }

    /// Queues a frame that must not be dropped. Closes the circuit if the other end lets too many pile up.
    pub(crate) fn circuit_reply(&mut self, env: &mut ShardEnv, slot: Slot, write: impl FnOnce(&mut Vec<u8>)) {
        // Allow one more answer of any length after the queue is full: that is when callees are held back.
        let queue_max = self.config.as_ref().map_or(0, |config| config.queue_max + FRAME_BYTES_MAX);
        let queue_max = queue_max.max(self.memory_max / 2);
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        if !circuit.is_open() {
            return;
        }
        if circuit.queued_bytes() > queue_max {
            env.metrics.count(Counter::RelaySlow);
            self.queued_bytes -= self.shared.clear(&mut circuit.out, &mut env.pool);
            return self.close(slot, env.now);
        }
        env.metrics.count(Counter::RelayFramesSent);
        self.queue(env, slot, write);
    }

    /// Queues bytes for a circuit, whatever its state and its limits.
    #[inline]
    pub(super) fn queue(&mut self, env: &mut ShardEnv, slot: Slot, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(circuit) = self.circuits.get_mut(slot) else { return };
        self.queued_bytes += circuit.out.append(&mut env.pool, write);
        if !std::mem::replace(&mut circuit.dirty, true) {
            self.dirty.push(slot);
        }
    }
}
