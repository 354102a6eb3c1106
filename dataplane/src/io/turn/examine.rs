//! Reports the kernel's state of a connection to the machine.
//!
//! Invariant: unless the result has unread bytes, the machine has got all that had arrived when it asked.

use super::Turn;
use crate::io::vitals::vitals_of;
use identity::ConnId;
use shard::Machine;

impl<M: Machine> Turn<M> {
    pub(super) fn examine(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get(id) else { return };
        let vitals = vitals_of(conn.fd());
        // Bytes that have left the socket may still wait among the completions.
        self.examined.push_back((self.ring.reaped + self.ring.unreaped(), id, vitals));
        self.report_examined();
    }

    /// Reports the results that wait for no completion. Returns their number.
    #[inline]
    pub(super) fn report_examined(&mut self) -> usize {
        let mut count = 0;
        while let Some(&(posted, id, mut vitals)) = self.examined.front()
            && posted <= self.ring.reaped
        {
            self.examined.pop_front();
            count += 1;
            if let Some(conn) = self.conns.get(id) {
                vitals.unread |= conn.held.as_ref().is_some_and(|held| !held.bytes.is_empty());
                self.machine.examined(self.now, id, vitals);
            }
        }
        count
    }
}
