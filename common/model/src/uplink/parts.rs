//! Messages that are longer than a frame travel in parts.

use std::collections::BTreeMap;

/// Bytes of one part.
pub const PART_BYTES_MAX: usize = 32 * 1_024;

/// The parts of a message, in order, and whether more follow. An empty message has one part.
pub fn parts(message: &[u8]) -> impl Iterator<Item = (Vec<u8>, bool)> {
    let count = message.len().div_ceil(PART_BYTES_MAX).max(1);
    (0..count).map(move |index| {
        let rest = &message[index * PART_BYTES_MAX..];
        (rest[..rest.len().min(PART_BYTES_MAX)].to_vec(), index + 1 < count)
    })
}

/// Reassembles several messages at a time, keyed by `K`.
#[derive(Debug)]
pub struct Collector<K> {
    begun: BTreeMap<K, Vec<u8>>,
    message_bytes_max: usize,
    messages_max: usize,
}

/// The sender broke a bound. Nothing is kept of the message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartError {
    #[error("a message in parts is longer than {0} bytes")]
    TooLong(usize),
    #[error("more than {0} messages arrive in parts at the same time")]
    TooMany(usize),
}

impl<K: Ord + Copy> Collector<K> {
    pub const fn new(messages_max: usize, message_bytes_max: usize) -> Self {
        Self { begun: BTreeMap::new(), message_bytes_max, messages_max }
    }

    /// Takes a part. Returns the message when it is complete.
    ///
    /// # Errors
    /// The message is too long, or too many others are incomplete.
    pub fn take(&mut self, key: K, part: Vec<u8>, more: bool) -> Result<Option<Vec<u8>>, PartError> {
        let mut message = self.begun.remove(&key).unwrap_or_default();
        if message.len() + part.len() > self.message_bytes_max {
            return Err(PartError::TooLong(self.message_bytes_max));
        }
        if message.is_empty() {
            message = part;
        } else {
            message.extend_from_slice(&part);
        }
        if !more {
            return Ok(Some(message));
        }
        if self.begun.len() >= self.messages_max {
            return Err(PartError::TooMany(self.messages_max));
        }
        self.begun.insert(key, message);
        Ok(None)
    }

    /// Forgets incomplete messages: their sender is gone.
    pub fn clear(&mut self) {
        self.begun.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_back_whole_also_when_their_parts_are_mixed() {
        for bytes in [0, 1, PART_BYTES_MAX, PART_BYTES_MAX + 1, 3 * PART_BYTES_MAX] {
            let message: Vec<u8> = (0..bytes).map(|byte| byte as u8).collect();
            let mut collector = Collector::new(2, 3 * PART_BYTES_MAX);
            let mut whole = Vec::new();
            for (part, more) in parts(&message) {
                assert!(part.len() <= PART_BYTES_MAX);
                for key in [1, 2] {
                    whole.extend(collector.take(key, part.clone(), more).unwrap());
                }
            }
            assert!(whole == [message.clone(), message], "{bytes}");
        }
    }

    #[test]
    fn length_and_number_are_bounded() {
        let mut collector = Collector::new(1, 4);
        assert_eq!(collector.take(1, vec![0; 5], false), Err(PartError::TooLong(4)));
        assert_eq!(collector.take(1, vec![0; 3], true), Ok(None));
        assert_eq!(collector.take(2, vec![0; 3], true), Err(PartError::TooMany(1)));
        assert_eq!(collector.take(2, vec![0; 3], false), Ok(Some(vec![0; 3])));
        assert_eq!(collector.take(1, vec![0; 3], true), Err(PartError::TooLong(4)));
        assert_eq!(collector.take(1, vec![0; 3], false), Ok(Some(vec![0; 3])), "the rest is forgotten");
    }
}
