//! Events from other nodes for the driver: members, links and their round-trip times.

use crate::io::links::{LinkEvent, LinkStats, Links, Members};
use cluster::links::Channel;
use std::future::pending;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The driver's receivers for membership and links.
pub struct ClusterEvents {
    pub links: Links,
    events: mpsc::Receiver<LinkEvent>,
    members: watch::Receiver<Members>,
    /// Only the first receiver gets round-trip times.
    measure: Option<Interval>,
}

/// An event of the cluster.
pub enum ClusterEvent {
    Peer(LinkEvent),
    Members(Members),
    Links(Vec<LinkStats>),
}

impl ClusterEvents {
    pub fn new(
        links: Links,
        events: mpsc::Receiver<LinkEvent>,
        mut members: watch::Receiver<Members>,
    ) -> Self {
        // The first list is an event too.
        members.mark_changed();
        let mut measure = interval(MEASURE_PERIOD);
        measure.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { links, events, members, measure: Some(measure) }
    }

    /// Makes a second receiver, which alone gets the frames of `channels`. Both hear of members and links.
    pub fn split_off(&mut self, channels: &'static [Channel]) -> Self {
        let ((rest, rest_events), (split, split_events)) =
            (mpsc::channel(EVENTS_MAX), mpsc::channel(EVENTS_MAX));
        let mut events = std::mem::replace(&mut self.events, rest_events);
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                // Sending fails only while the control plane stops.
                let _ = match &event {
                    LinkEvent::Frame { channel, .. } if channels.contains(channel) => split.send(event).await,
                    LinkEvent::Frame { .. } => rest.send(event).await,
                    _ => rest.send(event.clone()).await.and(split.send(event).await),
                };
            }
        });
        Self { measure: None, ..Self::new(self.links.clone(), split_events, self.members.clone()) }
    }

    /// An event of members or links that waits already.
    pub fn try_next(&mut self) -> Option<ClusterEvent> {
        if self.members.has_changed().ok()? {
            return Some(ClusterEvent::Members(self.members.borrow_and_update().clone()));
        }
        self.events.try_recv().ok().map(ClusterEvent::Peer)
    }

    /// The next event; none come once membership has ended. Cancel-safe.
    pub async fn next(&mut self) -> ClusterEvent {
        tokio::select! {
            // Members first: a link is up only once its node is a member.
            biased;
            changed = self.members.changed() => match changed {
                Ok(()) => ClusterEvent::Members(self.members.borrow_and_update().clone()),
                Err(_) => pending().await,
            },
            event = self.events.recv() => match event {
                Some(event) => ClusterEvent::Peer(event),
                None => pending().await,
            },
            Some(_) = async { Some(self.measure.as_mut()?.tick().await) } => {
                ClusterEvent::Links(self.links.links())
            }
        }
    }
}

/// Events that wait for each of two receivers.
const EVENTS_MAX: usize = 32;
/// How often round-trip times are read.
const MEASURE_PERIOD: Duration = Duration::from_secs(1);
