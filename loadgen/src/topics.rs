//! Publishers that use several topics in turn (`--topics-each`).
//!
//! The topics of a publisher differ only in a number of fixed width. So a message is encoded once, and
//! only these digits are written for each publication.

/// Which topics below that of its group a connection uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Below {
    /// Only the group's topic itself.
    Nothing,
    /// It publishes to `count` topics of its own.
    Own { publisher: u32, count: u32 },
    /// It subscribes to all of them with one wildcard.
    All,
}

/// Topic `index` of the `count` topics of a publisher, such as `loadgen.topic.0.7.05`.
pub fn own_topic(group: &str, separator: char, publisher: u32, index: u32, count: u32) -> String {
    format!("{group}{separator}{publisher}{separator}{index:0width$}", width = digits(count))
}

/// Writes the number of the next topic into an encoded message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rotation {
    count: u32,
    next: u32,
    digits: usize,
    /// From the end of the topic to the end of the message.
    bytes_after: usize,
}

impl Rotation {
    pub fn new(count: u32, bytes_after: usize) -> Self {
        Self { count, next: 0, digits: digits(count), bytes_after }
    }

    /// `out` must end with a message to one of the publisher's topics.
    #[inline]
    pub fn write(&mut self, out: &mut [u8]) {
        let (end, mut number) = (out.len() - self.bytes_after, self.next);
        for digit in out[end - self.digits..end].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
        self.next = if self.next + 1 < self.count { self.next + 1 } else { 0 };
    }
}

/// The width of the highest index.
fn digits(count: u32) -> usize {
    count.saturating_sub(1).checked_ilog10().unwrap_or(0) as usize + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_names_each_topic_in_turn() {
        for count in [1, 2, 10, 11, 101] {
            let message = |index| own_topic("t", '.', 7, index % count, count) + " end";
            let (mut rotation, mut out) = (Rotation::new(count, 4), message(0).into_bytes());
            for index in 0..=2 * count {
                rotation.write(&mut out);
                assert_eq!(out, message(index).as_bytes());
            }
        }
        assert_eq!(own_topic("t", '/', 7, 5, 100), "t/7/05");
    }
}
