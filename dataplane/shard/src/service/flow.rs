//! Applies back-pressure as front ends and the driver take input and output.

use crate::conn::vitals::Vitals;
use crate::output::Flow;
use crate::service::Sessions;
use identity::{ConnId, Slot};
use router::env::pool::SendBuf;

impl<F> Sessions<F> {
    /// Whether a connection may be read further, after its input was handled. `stalled`: its holder has a
    /// backlog.
    #[inline]
    pub(crate) fn flow(&mut self, id: ConnId, stalled: bool) -> Flow {
        self.pushback.flow(&mut self.router.cx, id, stalled)
    }

    /// Whether the input of a connection should wait, because it causes replies that are not taken.
    pub(crate) fn is_held(&mut self, id: ConnId) -> bool {
        self.pushback.is_held(&mut self.router.cx, id)
    }

    /// Pauses those who have added to too long queues in the current input.
    #[inline]
    pub(crate) fn pause_senders(&mut self) {
        let cx = &mut self.router.cx;
        if !cx.env.crowded.is_empty() || !cx.clients.post.crowded.is_empty() {
            self.pushback.pause_senders(cx);
        }
    }

    /// Resumes paused connections if there is room, except those whose tunnel `is_stalled`.
    #[inline]
    pub(crate) fn resume_paused(&mut self, is_stalled: impl Fn(u64) -> bool) {
        self.pushback.resume_paused(&mut self.router.cx, is_stalled);
    }

    /// Takes an HTTP transport whose client may send again.
    #[inline]
    pub(crate) fn take_resumed_transport(&mut self) -> Option<ConnId> {
        self.pushback.take_resumed_transport()
    }

    /// Resumes the publishers that waited for the store.
    pub(crate) fn resume_depositors(&mut self) {
        self.pushback.resume_depositors(&mut self.router.cx);
    }

    /// Notes that output of a connection was taken, which may resume its senders.
    #[inline]
    pub(crate) fn relieve(&mut self, slot: Slot) {
        self.pushback.relieve(&mut self.router.cx, slot);
    }

    /// Notes the kernel's view of a connection.
    pub(crate) fn examined(&mut self, id: ConnId, vitals: Vitals) {
        self.pushback.crowd_examined(&mut self.router.cx, id, vitals);
    }

    /// Takes the output of a client's or a node's connection for the driver.
    #[inline]
    pub(crate) fn take_send(&mut self, id: ConnId) -> SendBuf {
        let cx = &mut self.router.cx;
        let rest = if self.pushback.has_crowds() { self.pushback.split(cx, id) } else { None };
        let buf =
            cx.clients.take_queue(&mut cx.env, id).unwrap_or_else(|| cx.relay.take_send(&mut cx.env, id));
        if let Some(rest) = rest {
            cx.clients.at(id.slot).out.append_all(rest);
        }
        self.relieve(id.slot);
        buf
    }
}
