//! Takes a control plane from start to ready, by fetching the state of every live member. No IO.
//!
//! ```text
//! no member known ── join_wait over ──▶ ready, alone
//! members known ── each linked, objects compared, claims whole ──▶ ready
//!               └─ some not in time ──▶ ready, without those
//! ```
//! Invariant: it ends, [`LINK_WAIT_MAX`] after the last member appeared that cannot be linked, and at the
//! latest [`JOIN_MAX`] after the first one or the last objects that arrived; once it has ended it does not
//! begin again. `join_wait` counts only time in which the node could hear others, so not that of loading.

use base::ids::NodeId;
use std::time::{Duration, Instant};

#[derive(Debug)]
pub struct Joining {
    began: Instant,
    /// If no node is found until then, the node serves alone.
    alone_at: Instant,
    looked_at: Option<Instant>,
    first_member_at: Option<Instant>,
    /// When an exchange last brought objects.
    received_at: Option<Instant>,
    /// How long to wait for the data plane's connections; none: they are known or not needed.
    data_plane_until: Option<Instant>,
    /// The awaited condition and its deadline; `None` once the node has joined.
    waiting: Option<(Waiting, Instant)>,
    /// Members whose state could not be taken over.
    without: Vec<NodeId>,
}

/// A condition that a joining node waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Waiting {
    #[error("joining: waiting for the data plane to tell which nodes it reaches")]
    DataPlane,
    #[error("joining: looking for other nodes")]
    Members,
    #[error("joining: connecting to node {0}")]
    Link(NodeId),
    #[error("joining: taking over objects from node {0}")]
    Objects(NodeId),
    #[error("joining: taking over routes of node {0}")]
    Claims(NodeId),
}

/// How much of a live member's state is known here.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub node: NodeId,
    pub lives_since: Instant,
    pub linked_since: Option<Instant>,
    pub objects: bool,
    /// All claims it knew when it was linked are known here.
    pub claims: bool,
}

impl Joining {
    /// `wait`: `cluster.join_wait`.
    pub fn new(now: Instant, wait: Duration) -> Self {
        let alone_at = now + wait;
        Self {
            began: now,
            alone_at,
            looked_at: None,
            first_member_at: None,
            received_at: None,
            data_plane_until: None,
            waiting: Some((Waiting::Members, alone_at)),
            without: vec![],
        }
    }

    /// Waits for the data plane to report its connections, as long as for a member: other nodes must not be
    /// taken for gone while it is still connected to them.
    pub fn await_data_plane(&mut self) {
        self.data_plane_until = Some(self.alone_at);
    }

    pub fn data_plane_reported(&mut self) {
        self.data_plane_until = None;
    }

    /// An exchange has brought objects. A large store is awaited while it keeps arriving.
    pub fn received_objects(&mut self, now: Instant) {
        self.received_at = Some(now);
    }

    /// For a node in no cluster.
    pub fn none(now: Instant) -> Self {
        Self { waiting: None, ..Self::new(now, Duration::ZERO) }
    }

    pub fn is_done(&self) -> bool {
        self.waiting.is_none()
    }

    /// The member whose state is awaited first.
    pub fn awaited(&self) -> Option<NodeId> {
        match self.waiting()? {
            Waiting::Link(node) | Waiting::Objects(node) | Waiting::Claims(node) => Some(node),
            Waiting::DataPlane | Waiting::Members => None,
        }
    }

    /// Takes the progress of [`Joining::awaited`]. True: a look at all members would change nothing yet.
    pub fn still_waits(&self, now: Instant, member: &Progress) -> bool {
        member.waits().map(|(what, _)| what) == self.waiting() && self.deadline().is_some_and(|at| now < at)
    }

    /// Updates the state from the members' progress. True when joining has just ended.
    pub fn look(&mut self, now: Instant, members: &[Progress]) -> bool {
        if self.is_done() {
            return false;
        }
        self.skip_stalled_time(now);
        let mut without = Vec::new();
        let mut waiting: Option<(Waiting, Instant)> = None;
        if members.is_empty() {
            waiting = (now < self.alone_at).then_some((Waiting::Members, self.alone_at));
        } else {
            let first = *self.first_member_at.get_or_insert(now);
            for member in members {
                let Some((what, until)) = member.waits() else { continue };
                let mut until = until.min(first + JOIN_MAX);
                if let (Waiting::Objects(_), Some(received_at)) = (what, self.received_at) {
                    until = until.max(received_at + JOIN_MAX).min(first + TRANSFER_MAX);
                }
                if now < until {
                    let (shown, at) = waiting.unwrap_or((what, until));
                    waiting = Some((shown, at.min(until)));
                } else {
                    without.push(member.node);
                }
            }
        }
        let unreported = self.data_plane_until.filter(|until| now < *until);
        self.waiting = waiting.or(unreported.map(|until| (Waiting::DataPlane, until)));
        if self.is_done() {
            self.without = without;
        }
        self.is_done()
    }

    /// Prolongs the waits by the time in which this process did not listen: before the first look, and while
    /// a look was overdue.
    fn skip_stalled_time(&mut self, now: Instant) {
        let listened_until = self.looked_at.replace(now).map_or(self.began, |at| at + 2 * LOOK_PERIOD);
        let stalled = now.saturating_duration_since(listened_until);
        for until in self.data_plane_until.iter_mut().chain([&mut self.alone_at]) {
            if *until > listened_until {
                *until += stalled;
            }
        }
    }

    /// When to look again at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        let until = self.waiting?.1;
        let Some(looked_at) = self.looked_at else { return Some(self.began) };
        Some(if looked_at < self.alone_at { until.min(looked_at + LOOK_PERIOD) } else { until })
    }

    /// For how long it has been joining, or had when it ends now.
    pub fn took(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.began)
    }

    /// The awaited condition; `None` once the node has joined.
    pub fn waiting(&self) -> Option<Waiting> {
        Some(self.waiting?.0)
    }

    pub fn without(&self) -> &[NodeId] {
        &self.without
    }
}

impl Progress {
    /// The first unmet condition and its deadline.
    fn waits(&self) -> Option<(Waiting, Instant)> {
        let Some(linked) = self.linked_since else {
            return Some((Waiting::Link(self.node), self.lives_since + LINK_WAIT_MAX));
        };
        if !self.objects {
            return Some((Waiting::Objects(self.node), linked + JOIN_MAX));
        }
        (!self.claims).then_some((Waiting::Claims(self.node), linked + JOIN_MAX))
    }
}

/// How long a joining node waits for the link to a live member.
pub const LINK_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long joining may go on without new objects, once a member is known.
pub const JOIN_MAX: Duration = Duration::from_secs(60);
/// Under steady writes objects may arrive for ever.
const TRANSFER_MAX: Duration = Duration::from_secs(3_600);
/// Interval of looks during `join_wait`.
const LOOK_PERIOD: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn progress(node: u8, now: Instant) -> Progress {
        Progress {
            node: NodeId([node; 16]),
            lives_since: now,
            linked_since: Some(now),
            objects: true,
            claims: true,
        }
    }

    /// Looks at each deadline, and returns when joining ended.
    fn end(joining: &mut Joining, members: &[Progress]) -> Instant {
        loop {
            let at = joining.deadline().expect("it is joining");
            if joining.look(at, members) {
                return at;
            }
        }
    }

    #[test]
    fn a_node_without_others_serves_alone_after_a_while() {
        let now = Instant::now();
        let mut joining = Joining::new(now, 3 * SECOND);
        assert_eq!(joining.waiting(), Some(Waiting::Members));
        assert_eq!(end(&mut joining, &[]), now + 3 * SECOND);
        assert!(!joining.look(now + 3 * SECOND, &[]), "said once");
        assert_eq!((joining.waiting(), joining.deadline(), joining.without().len()), (None, None, 0));
    }

    #[test]
    fn loading_and_standstills_do_not_use_up_the_wait() {
        let now = Instant::now();
        let mut joining = Joining::new(now, 3 * SECOND);
        assert!(!joining.look(now + 10 * SECOND, &[]));
        assert!(!joining.look(now + 20 * SECOND, &[]));
        assert_eq!(end(&mut joining, &[]), now + 23 * SECOND - 2 * LOOK_PERIOD);
    }

    #[test]
    fn objects_are_awaited_for_as_long_as_they_keep_coming() {
        let now = Instant::now();
        let (mut joining, members) =
            (Joining::new(now, SECOND), [Progress { objects: false, ..progress(1, now) }]);
        for minutes in 0..5 {
            joining.received_objects(now + JOIN_MAX * minutes);
            assert!(!joining.look(now + JOIN_MAX * minutes, &members));
        }
        assert_eq!(end(&mut joining, &members), now + JOIN_MAX * 5);
    }

    #[test]
    fn objects_and_claims_of_every_member_are_awaited() {
        let now = Instant::now();
        let mut joining = Joining::new(now, 3 * SECOND);
        let (one, other) = (progress(1, now), progress(2, now));
        let id = other.node;
        for (state, what) in [
            (Progress { linked_since: None, objects: false, claims: false, ..other }, Waiting::Link(id)),
            (Progress { objects: false, claims: false, ..other }, Waiting::Objects(id)),
            (Progress { claims: false, ..other }, Waiting::Claims(id)),
        ] {
            assert!(!joining.look(now + 5 * SECOND, &[one, state]));
            assert_eq!(joining.waiting(), Some(what));
        }
        assert!(joining.look(now + 5 * SECOND, &[one, other]));
        assert!(joining.without().is_empty());
    }

    #[test]
    fn whom_the_data_plane_reaches_is_awaited_for_a_while() {
        let now = Instant::now();
        for tells in [true, false] {
            let mut joining = Joining::new(now, 3 * SECOND);
            joining.await_data_plane();
            assert!(!joining.look(now, &[progress(1, now)]));
            assert_eq!(joining.waiting(), Some(Waiting::DataPlane));
            if tells {
                joining.data_plane_reported();
            }
            let wait = if tells { LOOK_PERIOD } else { 3 * SECOND };
            assert_eq!(end(&mut joining, &[progress(1, now)]), now + wait);
        }
    }

    #[test]
    fn nobody_holds_a_node_up_for_ever() {
        let now = Instant::now();
        let stuck = [
            (Progress { linked_since: None, ..progress(1, now) }, LINK_WAIT_MAX),
            (Progress { objects: false, ..progress(1, now) }, JOIN_MAX),
            (Progress { claims: false, ..progress(1, now) }, JOIN_MAX),
        ];
        for (member, wait) in stuck {
            let mut joining = Joining::new(now, SECOND);
            assert!(!joining.look(now, &[member]));
            assert_eq!(end(&mut joining, &[member, progress(2, now)]), now + wait);
            assert_eq!(joining.without(), [member.node]);
        }
    }
}
