//! The batches of connections that are longer than one message may be, while they arrive.

use crate::conn::conns::Conns;
use base::limits::BEGINNING_BYTES_MAX;
use codec::transport::{BatchPart, FrameError, LongBatch};
use identity::Slot;
use router::context::Context;
use router::env::ShardEnv;

/// The next message that ends in `piece`. What is buffered counts as an incomplete message.
pub(crate) fn split_long_batch(cx: &mut Context<Conns>, slot: Slot, piece: &mut &[u8]) -> Option<BatchPart> {
    let (conns, env) = (&mut cx.clients, &mut cx.env);
    let new = LongBatch::new(conns.at(slot).serializer, conns.listener(slot).message_max as usize);
    let batch = conns.long_batches.entry(slot).or_insert(new);
    env.partial_bytes -= batch.buffered_bytes();
    let part = batch.next(piece);
    env.partial_bytes += batch.buffered_bytes();
    part
}

/// Whether the shard has the memory for what a batch has buffered.
pub(crate) fn long_batch_fits(conns: &Conns, env: &ShardEnv, slot: Slot) -> bool {
    env.partial_bytes as u64 <= env.config.memory_max / 2
        || conns.long_batches.get(&slot).is_none_or(|batch| batch.buffered_bytes() <= BEGINNING_BYTES_MAX)
}

/// Drops the state of a batch, if there is one.
///
/// # Errors
/// The batch has ended inside a message.
pub(crate) fn end_long_batch(conns: &mut Conns, env: &mut ShardEnv, slot: Slot) -> Result<(), FrameError> {
    let Some(batch) = conns.long_batches.remove(&slot) else { return Ok(()) };
    env.partial_bytes -= batch.buffered_bytes();
    batch.finish()
}
