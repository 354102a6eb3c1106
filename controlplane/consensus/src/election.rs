//! The election timer of a member that does not lead.

use crate::context::Context;
use rand::RngExt;
use std::time::{Duration, Instant};

pub struct Election {
    at: Instant,
    attempts: u32,
    last_contact: Option<Instant>,
}

impl Election {
    pub fn new(context: &mut Context) -> Self {
        let mut election = Self { at: context.now, attempts: 0, last_contact: None };
        election.hurry(context);
        election
    }

    pub fn heard_leader(&mut self, context: &Context) {
        let at = context.now + context.settings.election_timeout;
        *self = Self { at, attempts: 0, last_contact: Some(context.now) };
    }

    /// The leader is gone: campaigns soon, at a moment that the others are unlikely to share.
    pub fn hurry(&mut self, context: &mut Context) {
        self.draw(context, context.settings.election_timeout / 50, context.settings.election_timeout / 4);
    }

    /// Leaves time for an election to end. Later ones get longer, since votes wait for slow disks.
    pub fn await_votes(&mut self, context: &mut Context) {
        self.attempts = (self.attempts + 1).min(ATTEMPTS_COUNTED_MAX);
        let span = context.settings.election_timeout * self.attempts.max(2) / 8;
        self.draw(context, span, span);
    }

    fn draw(&mut self, context: &mut Context, least: Duration, spread: Duration) {
        self.at = context.now + least + spread * context.random.random_range(0..1_000) / 1_000;
    }

    pub fn last_contact(&self) -> Option<Instant> {
        self.last_contact
    }

    pub fn deadline(&self) -> Instant {
        self.at
    }
}

const ATTEMPTS_COUNTED_MAX: u32 = 12;
