//! The state of a client's messages in both directions. An idle client has none.

use crate::conn::Conn;
use crate::conn::mqtt::aliases::Aliases;
use crate::conn::mqtt::answers::Answers;
use crate::conn::mqtt::backlog::Backlog;
use crate::conn::mqtt::calls::Calls;
use crate::conn::mqtt::replay::Replay;
use crate::conn::mqtt::window::Window;
use codec::mqtt::{Error, Kind, Reason, RetainHandling};
use foldhash::fast::RandomState;
use hashbrown::HashSet;
use router::env::timers::Tick;
use router::values::delivery::Wanted;

#[derive(Debug, Default)]
pub struct Flow {
    pub(super) busy: Option<Box<Busy>>,
    /// The SUBSCRIBE or UNSUBSCRIBE in progress. Messages for the client wait for its answer.
    pub filters: Option<Box<Filters>>,
    pub calls: Option<Box<Calls>>,
    /// When the client last published.
    pub published: Tick,
    /// [`Notice::Room`] is due once there is room.
    pub(super) wants_room: bool,
    /// The inbox stores its open packets.
    pub(super) is_persistent: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Busy {
    pub(super) window: Window,
    pub(super) backlog: Backlog,
    /// Retained messages that go ahead of the backlog.
    pub(super) replay: Option<Box<Replay>>,
    /// The memory of `replay`. It is never 0 while there is one, so live messages find a backlog.
    pub(super) replay_bytes: usize,
    pub answers: Answers,
    pub aliases: Aliases,
    /// Ids of the client's QoS 2 messages that await PUBREL.
    pub unreleased: HashSet<u16, RandomState>,
}

#[derive(Debug, Default)]
pub(crate) struct Filters {
    /// The kind and id of the answer; `None` for the filters of a restored session.
    pub answer: Option<(Kind, u16)>,
    pub asked: Vec<AskedFilter>,
    /// Further SUBSCRIBE packets that are handled with it: their ids, and where their filters begin.
    pub later: Vec<(u16, usize)>,
    /// The outcomes so far, in the order of `asked`.
    pub reasons: Vec<Reason>,
    /// The cause of the first refusal.
    pub words: String,
    /// The broker answers the current filter in a later turn.
    pub awaits_broker: bool,
    /// Subscriptions of a persistent session that get their retained messages once they are stored.
    pub replays: Vec<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct AskedFilter {
    pub filter: String,
    pub wanted: Wanted,
    pub retain_handling: RetainHandling,
}

/// News for a client's session, which it handles at the end of the input.
#[derive(Debug)]
pub(crate) enum Notice {
    /// The client has room for messages again.
    Room,
    /// The message with this token was received, has expired or was too large.
    Ended { token: u64 },
    /// A message of a persistent session has come further.
    Stored { id: u16, step: Step },
    /// The broker has answered the current filter.
    Filter,
    /// Few enough acknowledgements are owed to read the client again.
    Answered,
    /// A procedure has answered a request.
    Response(Box<codec::mqtt::Message>),
    /// This filter was refused.
    Refused(Box<(String, Error)>),
    /// The connection must end.
    Fault(Error),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// PUBREC has come, and PUBREL is due.
    Received,
    Done,
}

impl Flow {
    /// Continues a persistent session with the packet ids that are open in each direction.
    pub fn resume(&mut self, unreleased: Vec<u16>, sent: Vec<u16>) {
        self.is_persistent = true;
        if !unreleased.is_empty() || !sent.is_empty() {
            self.busy().unreleased.extend(unreleased);
            self.busy().window.inherited = sent.into();
        }
    }

    #[inline]
    pub fn busy(&mut self) -> &mut Busy {
        self.busy.get_or_insert_default()
    }

    /// Whether an acknowledgement may be sent at once, and counts against no limit.
    #[inline]
    pub fn owes_nothing(&self) -> bool {
        self.busy.as_ref().is_none_or(|busy| busy.answers.is_clear() && busy.unreleased.is_empty())
    }

    #[inline]
    pub(super) fn backlog_bytes(&self) -> usize {
        self.busy.as_ref().map_or(0, |busy| busy.backlog.bytes() + busy.replay_bytes)
    }

    /// Frees the state of a client that has no use for it.
    pub(super) fn shrink(&mut self) {
        if self.backlog_bytes() == 0 && self.owes_nothing() {
            self.busy.take_if(|busy| busy.window.is_empty() && busy.aliases.is_empty());
        }
    }

    /// Whether anything waits for room in the connection's queue.
    #[inline]
    pub fn awaits_room(&self) -> bool {
        self.wants_room || self.backlog_bytes() > 0
    }
}

impl Filters {
    pub fn unsubscribes(&self) -> bool {
        matches!(self.answer, Some((Kind::Unsuback, _)))
    }

    /// The first filter without an outcome.
    pub fn current(&self) -> Option<&AskedFilter> {
        self.asked.get(self.reasons.len())
    }

    /// Records the outcome of the current filter.
    pub fn decide(&mut self, outcome: Result<(), Error>) {
        let Some(current) = self.current() else { return };
        let granted = Reason::granted(current.wanted.qos);
        self.reasons.push(outcome.as_ref().map_or_else(|error| error.reason, |()| granted));
        if let (Err(error), true) = (outcome, self.words.is_empty()) {
            self.words = error.words.into_owned();
        }
    }
}

impl Conn {
    /// Bytes of MQTT messages that wait behind the connection's queue.
    pub fn backlog_bytes(&self) -> usize {
        self.mqtt.as_ref().map_or(0, |client| client.flow.backlog_bytes())
    }

    /// Since when messages wait for nothing but the client's acknowledgements, if they do.
    pub fn blocked_since(&self) -> Option<Tick> {
        let busy = self.mqtt.as_ref()?.flow.busy.as_ref()?;
        let waiting = busy.open_replay_bytes().unwrap_or(busy.backlog.bytes() + busy.replay_bytes);
        (waiting > 0 && self.out.is_empty()).then_some(busy.backlog.moved)
    }

    /// Whether reading the client frees memory: it has a backlog and does not publish.
    pub fn only_acknowledges(&self) -> bool {
        self.backlog_bytes() > 0 && self.mqtt.as_ref().is_some_and(|it| it.flow.published != self.last_heard)
    }
}
