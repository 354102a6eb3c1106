//! Buffers that framers share for messages that lie across the end of a chunk, as one of each does in a busy
//! stream.

/// Empty buffers by the power of two that is their capacity.
#[derive(Debug, Default)]
pub struct Spares([Vec<Vec<u8>>; BUFFER_BYTES_MAX.ilog2() as usize + 1]);

impl Spares {
    /// Moves the contents of `buffer` to a spare with room for `more`, unless none is that large.
    pub fn reserve(&mut self, buffer: &mut Vec<u8>, more: usize) {
        let needed = buffer.len() + more;
        if needed <= buffer.capacity() || needed > BUFFER_BYTES_MAX {
            return;
        }
        let size = needed.next_power_of_two().max(BUFFER_BYTES_MIN);
        let mut larger = self.0[size.ilog2() as usize].pop().unwrap_or_else(|| Vec::with_capacity(size));
        larger.extend_from_slice(buffer);
        self.keep(std::mem::replace(buffer, larger));
    }

    pub fn keep(&mut self, mut buffer: Vec<u8>) {
        let size = buffer.capacity();
        if size.is_power_of_two() && (BUFFER_BYTES_MIN..=BUFFER_BYTES_MAX).contains(&size) {
            let kept = &mut self.0[size.ilog2() as usize];
            buffer.clear();
            kept.extend((kept.len() < SIZE_BYTES_MAX / size).then_some(buffer));
        }
    }
}

const BUFFER_BYTES_MIN: usize = 2 << 10;
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Capacity of all spares of one size.
const SIZE_BYTES_MAX: usize = 256 << 10;
