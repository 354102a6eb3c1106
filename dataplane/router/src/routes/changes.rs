//! Sequence numbers of route changes.

/// Continuous numbers for changes of other nodes' routes.
///
/// Each link to the control plane starts its own numbering, and its first snapshot covers all changes of
/// earlier links. So the numbers of a link are offset by the last one before it.
#[derive(Clone, Copy, Default, Debug)]
pub struct Changes {
    /// The offset for numbers of this link.
    before: u64,
    /// The greatest number so far.
    last: u64,
}

impl Changes {
    pub fn begin(&mut self) {
        self.before = self.last;
    }

    /// The offset for numbers of this link, and the greatest number so far.
    pub fn span(self) -> (u64, u64) {
        (self.before, self.last)
    }

    /// Prepares for changes from `first_seq` on. A number that was used before means a new control plane.
    pub fn expect(&mut self, first_seq: u64) {
        if self.before.saturating_add(first_seq) <= self.last {
            self.begin();
        }
    }

    /// The continuous number for number `seq` of this link.
    pub fn number(&mut self, seq: u64) -> u64 {
        let number = self.before.saturating_add(seq);
        self.last = self.last.max(number);
        number
    }
}
