//! Calls that have lost their caller or callee. A callee, caller or node that goes away may leave tens of
//! thousands, so they are ended in slices.
//!
//! A callee that is gone gets no new calls at once; its callers are answered in turn. Calls that have ended
//! by other means meanwhile are skipped.

use crate::context::{Clients, Context};
use crate::dealer::cancel::{Cancel, END_CALL_NS};
use crate::dealer::{Call, Dealer};
use crate::error::RouterError;
use crate::mesh::{Caller, CancelMode, Owner};
use crate::values::Route;
use std::vec::IntoIter;

/// Calls that lost the same side at the same time.
#[derive(Debug)]
pub enum LostCalls {
    /// The callee, or the connection to it, is gone: callers to answer, error and text.
    Callee(IntoIter<Caller>, RouterError, &'static str),
    /// A local caller is gone.
    Caller(Owner, IntoIter<(u64, Call)>),
    /// A caller on another node is gone.
    Guest(Owner, IntoIter<Option<(u64, Route)>>),
}

impl LostCalls {
    pub fn len(&self) -> usize {
        match self {
            Self::Callee(left, ..) => left.len(),
            Self::Caller(_, left) => left.len(),
            Self::Guest(_, left) => left.len(),
        }
    }
}

impl Dealer {
    /// Ends as many of these calls as the turn's budget allows and queues the rest.
    pub fn lose_calls(&mut self, cx: &mut Context<impl Clients>, mut left: LostCalls) {
        if left.len() > 0 && (!self.lost.is_empty() || !self.end_calls(cx, &mut left)) {
            self.lost.push_back(left);
        }
    }

    pub fn end_lost_calls(&mut self, cx: &mut Context<impl Clients>) {
        while let Some(mut left) = self.lost.pop_front() {
            if !self.end_calls(cx, &mut left) {
                return self.lost.push_front(left);
            }
        }
    }

    /// Returns true if no call is left.
    fn end_calls(&mut self, cx: &mut Context<impl Clients>, left: &mut LostCalls) -> bool {
        while !cx.env.budget.is_spent() {
            if self.end_next(cx, left).is_none() {
                return true;
            }
            cx.env.budget.spend(END_CALL_NS);
        }
        false
    }

    /// `None` if no call was left.
    fn end_next(&mut self, cx: &mut Context<impl Clients>, left: &mut LostCalls) -> Option<()> {
        match left {
            LostCalls::Callee(left, error, text) => self.answer_error(cx, left.next()?, *error, text),
            LostCalls::Caller(owner, left) => {
                let (request, call) = left.next()?;
                self.open -= 1;
                if let Some((at, token)) = call.deadline {
                    self.deadlines.remove(at, token);
                }
                self.cancel_lost(cx, call.route, Caller { owner: *owner, request });
            }
            LostCalls::Guest(owner, left) => {
                if let Some((request, route)) = left.next()? {
                    self.cancel_lost(cx, route, Caller { owner: *owner, request });
                }
            }
        }
        Some(())
    }

    /// Cancels a call whose caller waits for no answer.
    pub(crate) fn cancel_lost(&mut self, cx: &mut Context<impl Clients>, route: Route, caller: Caller) {
        self.cancel_route(cx, route, Cancel { caller, mode: CancelMode::KillNoWait, timeout: false });
    }
}
