//! Hands the log's flushes to the driver, notices a failing disk, and tidies the log in between.

use crate::host::Partitions;
use crate::log::Flush;
use crate::machine::Machine;
use std::io;
use std::time::{Duration, Instant};
use tracing::{error, info, warn};

#[derive(Default)]
pub struct Flushing {
    /// The start of the flush that is under way.
    begun: Option<Instant>,
    /// After a failure: its text, and the time of the next try.
    failure: Option<(String, Instant)>,
    tidy_at: Option<Instant>,
    mark_at: Option<Instant>,
}

impl<M: Machine> Partitions<M> {
    /// The driver runs it, on another thread, and then calls [`Self::flushed`]. Changes collect meanwhile.
    pub fn poll_flush(&mut self) -> Option<Flush> {
        let (now, flushing) = (self.shared.now, &mut self.flushing);
        if flushing.begun.is_some() || flushing.failure.as_ref().is_some_and(|(_, retry_at)| now < *retry_at)
        {
            return None;
        }
        let flush = self.shared.cx().log().begin_flush()?;
        (flushing.begun, flushing.mark_at) = (Some(now), None);
        Some(flush)
    }

    pub fn flushed(&mut self, result: io::Result<()>) {
        let (now, flushing) = (self.shared.now, &mut self.flushing);
        flushing.begun = None;
        match (&result, &flushing.failure) {
            (Err(error), None) => error!(%error, "cannot write the log of the partitions; trying again"),
            (Ok(()), Some(_)) => info!("the log of the partitions can be written again"),
            _ => {}
        }
        flushing.failure = result.err().map(|error| (error.to_string(), now + RETRY_PAUSE));
        if flushing.failure.is_none() {
            self.shared.cx().log().end_flush();
            flushing.tidy_at.get_or_insert(now + TIDY_PAUSE);
            flushing.mark_at = Some(now + MARK_DELAY);
        }
        self.set_disk_failing(self.flushing.failure.is_some());
        let flushed = self.shared.cx().log().flushed();
        self.statuses.has_news |= self.planning.founded.take_if(|(_, barrier)| *barrier <= flushed).is_some();
    }

    fn set_disk_failing(&mut self, is_failing: bool) {
        if std::mem::replace(&mut self.shared.peers.own.is_disk_failing, is_failing) != is_failing {
            self.statuses.has_news = true;
        }
    }

    pub(super) fn tend_log(&mut self) {
        let now = self.shared.now;
        if self.hangs_at().is_some_and(|at| at <= now) {
            warn!("a flush of the log of the partitions does not end; other nodes take over");
            self.set_disk_failing(true);
        }
        let (cx, flushing) = (self.shared.cx(), &mut self.flushing);
        if flushing.tidy_at.take_if(|at| *at <= now).is_some() && cx.can_write() {
            match cx.log().tidy() {
                Ok(has_more) => flushing.tidy_at = has_more.then_some(now + TIDY_STEP_PAUSE),
                Err(error) => warn!(%error, "cannot free space in the log of the partitions"),
            }
        }
        if flushing.mark_at.take_if(|at| *at <= now).is_some() {
            // Without the mark, only damage to the last flush looks different.
            let _ = cx.log().mark();
        }
    }

    fn hangs_at(&self) -> Option<Instant> {
        let begun = self.flushing.begun.filter(|_| !self.shared.peers.own.is_disk_failing)?;
        Some(begun + self.shared.settings.election_timeout)
    }

    pub(super) fn flushing_deadline(&self) -> Option<Instant> {
        let Flushing { begun, ref failure, tidy_at, mark_at } = self.flushing;
        let retry_at = failure.as_ref().map(|(_, at)| *at).filter(|_| begun.is_none());
        [retry_at, tidy_at, mark_at, self.hangs_at()].into_iter().flatten().min()
    }

    /// The reason, while the log cannot be written.
    pub fn disk_error(&self) -> Option<&str> {
        let hangs = self.shared.peers.own.is_disk_failing.then_some("a flush does not end");
        self.flushing.failure.as_ref().map(|(text, _)| text.as_str()).or(hangs)
    }

    /// The part of the log that is not flushed yet.
    pub fn log_position(&self) -> std::ops::Range<u64> {
        let log = self.shared.cx().log();
        log.flushed()..log.end()
    }

    pub fn disk_bytes(&self) -> u64 {
        self.shared.cx().log().disk_bytes()
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(500);
const TIDY_PAUSE: Duration = Duration::from_millis(100);
const TIDY_STEP_PAUSE: Duration = Duration::from_millis(5);
const MARK_DELAY: Duration = Duration::from_millis(50);
