//! Keeps the slot of an ended session occupied until the session has left all tables of broker and dealer.

use crate::conn::Phase;
use crate::wamp::Sessions;

impl Sessions {
    /// Whether the last session in a slot still holds subscriptions or registrations.
    pub(crate) fn is_leaving(&self, slot: u32) -> bool {
        self.router.dealer.is_leaving(slot) || self.router.broker.is_leaving(slot)
    }

    /// Removes everything the last session held, because a new session begins on its connection.
    pub(crate) fn finish_leaving(&mut self, slot: u32) {
        self.router.dealer.finish_leaving(&mut self.router.cx, slot);
        self.router.broker.finish_leaving(&mut self.router.cx, slot);
        self.free_slots();
    }

    /// Frees slots whose sessions have left all tables.
    #[cold]
    pub(crate) fn free_slots(&mut self) {
        while let Some(slot) = self.router.cx.left.pop() {
            if !self.is_leaving(slot)
                && let Some(Some(conn)) = self.router.cx.clients.slots.get_mut(slot as usize)
            {
                conn.dropped = 0;
                if conn.gone {
                    self.forget(slot);
                }
            }
        }
    }

    /// Marks a connection as ended. Its slot is freed when its session has left all tables.
    pub(crate) fn forget_later(&mut self, slot: u32) {
        let cx = &mut self.router.cx;
        cx.clients.login_failed(&mut cx.core, slot);
        let conn = cx.clients.slots[slot as usize].as_mut().expect("the slot is occupied");
        conn.gone = true;
        cx.clients.ended_transports.extend(conn.http_end(true));
        cx.clients.queued_bytes -= conn.out.clear(&mut cx.core.pool);
        conn.phase = Phase::Lingering;
    }
}
