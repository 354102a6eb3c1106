//! The stages in which a data plane ends.
//!
//! ```text
//! stop:    pause ─▶ clients leave at a rate ─▶ callees leave at that rate ─▶ the rest leave ─▶ exit
//! restart:                                                                   all leave ─────▶ exit
//! ```
//! The shards begin the last stage together, because it closes the relay, which all of them need.

use crate::uplink::Output;
use base::ids::{ShardId, ShardSet};
use model::config::{self, Config};
use shard::feed::FeedDown;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How much longer than `timeouts.drain` the shards may take to close their connections.
pub const DRAIN_GRACE: Duration = Duration::from_secs(1);

#[derive(Clone, Default, Debug)]
pub struct DrainSettings {
    pub pace: config::Drain,
    /// `timeouts.drain`
    pub timeout: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Serving,
    Pausing,
    Pacing,
    PacingCallees,
    Ending,
    Over,
}

#[derive(Debug)]
pub(super) struct Drain {
    settings: DrainSettings,
    shards: usize,
    stage: Stage,
    /// The end of the stage.
    until: Option<Instant>,
    /// The shards that have not finished the stage.
    awaited: ShardSet,
    /// No other data plane is to follow.
    is_stop: bool,
}

impl DrainSettings {
    pub fn of(config: &Config) -> Self {
        Self { pace: config.drain.clone(), timeout: config.timeouts.drain }
    }
}

impl Drain {
    pub fn new(settings: DrainSettings, shards: usize) -> Self {
        Self {
            settings,
            shards,
            stage: Stage::Serving,
            until: None,
            awaited: ShardSet::EMPTY,
            is_stop: false,
        }
    }

    /// A drain that has begun keeps its times, since others wait for it no longer.
    pub fn configure(&mut self, settings: DrainSettings) {
        if !self.has_begun() {
            self.settings = settings;
        }
    }

    pub fn has_begun(&self) -> bool {
        self.stage != Stage::Serving
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.until
    }

    pub fn stop(&mut self, now: Instant, outputs: &mut VecDeque<Output>) {
        if !std::mem::replace(&mut self.is_stop, true) {
            let DrainSettings { pace, timeout } = &self.settings;
            outputs.push_back(Output::Stopping { within: pace.lead_max() + *timeout + DRAIN_GRACE });
        }
        if !self.has_begun() {
            let pause = self.settings.pace.pause;
            if !pause.is_zero() {
                tracing::info!(?pause, "no longer ready; clients are served for a while");
            }
            if !self.settings.pace.lead_max().is_zero() {
                outputs.push_back(Output::Shards(FeedDown::Stopping));
            }
            self.begin(Stage::Pausing, now + pause);
            self.timeout(now, outputs);
        }
    }

    /// There is no pace: clients would only wait longer for the next data plane.
    pub fn restart(&mut self, now: Instant, outputs: &mut VecDeque<Output>) {
        if !self.has_begun() {
            self.end_all(now, outputs);
        }
    }

    pub fn timeout(&mut self, now: Instant, outputs: &mut VecDeque<Output>) {
        if self.until.take_if(|until| *until <= now).is_none() {
            return;
        }
        let config::Drain { rate, spread_max, .. } = self.settings.pace;
        match self.stage {
            Stage::Pausing if rate > 0 => {
                tracing::info!(rate, "draining: ending so many sessions a second");
                self.shed(Stage::Pacing, now + spread_max, outputs);
            }
            Stage::Pausing | Stage::Pacing | Stage::PacingCallees => self.end_all(now, outputs),
            Stage::Serving | Stage::Ending | Stage::Over => self.exit(false, outputs),
        }
    }

    pub fn shard_has_shed(&mut self, now: Instant, shard: ShardId, outputs: &mut VecDeque<Output>) {
        if !matches!(self.stage, Stage::Pacing | Stage::PacingCallees) {
            return;
        }
        self.awaited = self.awaited.without(shard);
        match (self.stage, self.until) {
            _ if !self.awaited.is_empty() => {}
            (Stage::Pacing, Some(until)) => self.shed(Stage::PacingCallees, until, outputs),
            _ => self.end_all(now, outputs),
        }
    }

    pub fn shard_has_drained(&mut self, shard: ShardId) {
        if self.stage == Stage::Ending {
            self.awaited = self.awaited.without(shard);
        }
    }

    /// Exits if all shards have drained.
    pub fn finish(&mut self, outputs: &mut VecDeque<Output>) {
        if self.stage == Stage::Ending && self.awaited.is_empty() {
            self.exit(true, outputs);
        }
    }

    fn shed(&mut self, stage: Stage, until: Instant, outputs: &mut VecDeque<Output>) {
        let interval = Duration::from_secs(self.shards as u64) / self.settings.pace.rate;
        outputs.push_back(Output::Shards(FeedDown::Shed { interval }));
        self.begin(stage, until);
    }

    fn end_all(&mut self, now: Instant, outputs: &mut VecDeque<Output>) {
        tracing::info!("draining: sending GOODBYE to all sessions");
        outputs.push_back(Output::Shards(FeedDown::Drain));
        self.begin(Stage::Ending, now + self.settings.timeout + DRAIN_GRACE);
    }

    fn begin(&mut self, stage: Stage, until: Instant) {
        (self.stage, self.until, self.awaited) = (stage, Some(until), ShardSet::first(self.shards));
    }

    fn exit(&mut self, clean: bool, outputs: &mut VecDeque<Output>) {
        (self.stage, self.until) = (Stage::Over, None);
        outputs.push_back(Output::Exit { clean });
    }
}
