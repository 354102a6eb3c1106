//! Links between nodes. Like TCP, a link keeps the order of frames and stalls during a network split until it
//! times out. Unlike TCP, it can also lose and double frames.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// From one node to another.
pub type Way = (usize, usize);

#[derive(Default)]
pub struct Network {
    pub cuts: BTreeSet<Way>,
    pub loss_percent: u8,
    pub double_percent: u8,
    pub delay_max: Duration,
    /// The ways whose receiver takes the link for up.
    pub ends: BTreeMap<Way, End>,
}

/// The receiving end of a link.
pub struct End {
    /// Frames with their earliest arrival.
    pub frames: VecDeque<(Duration, Vec<u8>)>,
    pub heard: Duration,
}

impl Network {
    /// Returns the time of arrival, unless the frame is lost.
    pub fn send(
        &mut self,
        now: Duration,
        way: Way,
        frame: Vec<u8>,
        random: &mut fastrand::Rng,
    ) -> Option<Duration> {
        let is_sent = self.ends.contains_key(&(way.1, way.0)) && random.u8(..100) >= self.loss_percent;
        let end = self.ends.get_mut(&way).filter(|_| is_sent)?;
        let arrival = now + DELAY_MIN + self.delay_max.mul_f64(random.f64().powi(3));
        if random.u8(..100) < self.double_percent {
            end.frames.push_back((arrival, frame.clone()));
        }
        end.frames.push_back((arrival, frame));
        Some(arrival)
    }

    pub fn receive(&mut self, now: Duration, way: Way) -> Option<Vec<u8>> {
        let frames = &mut self.ends.get_mut(&way)?.frames;
        if frames.front()?.0 > now || self.cuts.contains(&way) {
            return None;
        }
        frames.pop_front().map(|(_, frame)| frame)
    }

    pub fn is_open(&self, one: usize, other: usize) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }

    pub fn heal(&mut self) {
        *self = Self { ends: std::mem::take(&mut self.ends), ..Self::default() };
    }
}

const DELAY_MIN: Duration = Duration::from_micros(200);
