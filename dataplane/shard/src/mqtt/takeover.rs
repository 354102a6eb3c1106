//! Keeps one connection for each client id in the cluster (MQTT 5, 3.1.4).
//!
//! A new connection announces its [`Title`] in a *round*. Every shard ends a holder of lower rank, or answers
//! with the title of a higher one. CONNACK waits for the answers, so the old will is published before it.
//! A shard first handles the holder's [last packets](super::last_words). If its will goes through the disk,
//! the shard answers after a [head start](super::head_starts).
//! ```text
//! shard ─▶ other shards ─ rivals ─▶ shard
//!       ═▶ a shard of each node ─▶ its others ─ rivals ─▶ it ═ rivals ═▶ shard
//! ```
//! A newcomer outbids a rival once, so the later client wins even if its node's clock is behind. A node that
//! was out of reach is told all titles when it is back.
//!
//! Invariants: only a higher rank ends a connection, so one always stays; no shard stores another's titles.

use crate::conn::mqtt::Stage;
use crate::mqtt::client_ids::{Name, Rank, TITLE_BYTES, Title};
use crate::mqtt::head_starts::HeadStarts;
use crate::wamp::Sessions;
use base::ids::{ShardId, ShardSet};
use codec::mqtt::Reason;
use model::metrics::Counter;
use model::relay::Frame;
use router::core::Core;
use router::core::lines::Sequel;
use router::core::nodes::NodeSet;
use router::mesh::Item;
use router::relay::circuit::Role;
use router::relay::frames::{BadFrame, Frames};
use router::relay::lanes::Queued;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Takeovers {
    /// By token. A connection has at most one; those of other nodes end with the answers of the mesh.
    rounds: BTreeMap<u64, Round>,
    /// Nodes that are being told all titles, each with the last name that it has got.
    repeats: VecDeque<(u16, Option<Name>)>,
    next_page_at: Option<Instant>,
    pub head_starts: HeadStarts,
}

#[derive(Debug)]
struct Round {
    asker: Asker,
    /// Their answers are missing.
    shards: ShardSet,
    nodes: NodeSet,
    awaits_will: bool,
}

#[derive(Debug)]
enum Asker {
    Slot(u32),
    /// Another shard with its token. It has no rival here.
    Shard(ShardId, u64),
    /// The slot and the id of a circuit with the token of its node, and the answer so far.
    Node {
        guest: (u32, u64, u64),
        rivals: Vec<u8>,
    },
}

impl Sessions {
    /// Ends other connections with the client id of a new session, then goes on with its CONNECT.
    pub(super) fn take_over(&mut self, slot: u32) {
        let name = self.name_of(slot);
        let rival = self.mqtt.client_ids.get(name).map(|(holder, rank)| {
            self.outrank(holder, name, self.router.cx.core.unix_ms());
            rank
        });
        self.announce(slot, name, rival);
    }

    fn name_of(&mut self, slot: u32) -> Name {
        let user = self.mqtt_user(slot);
        let cx = &mut self.router.cx;
        let realm = cx.routes.realms[cx.clients.session(slot).realm as usize].id;
        Name::of(realm, &user, &cx.clients.mqtt(slot).client_id)
    }

    /// Begins a round with a rank above that of `rival`.
    fn announce(&mut self, slot: u32, name: Name, rival: Option<Rank>) {
        let cx = &mut self.router.cx;
        let Some(greeting) = &mut cx.clients.mqtt(slot).greeting else { return };
        let connected_ms = cx.core.unix_ms().max(rival.map_or(0, |rank| rank.connected_ms.saturating_add(1)));
        let title = Title { name, rank: Rank { connected_ms, lot: cx.core.rng.u32(..) } };
        self.mqtt.client_ids.insert(title, slot);
        if greeting.answer.assigned_client_id.is_some() {
            return self.claimed(slot);
        }
        let (token, mut packed, mut nodes) =
            (cx.core.token(), Vec::with_capacity(TITLE_BYTES), NodeSet::EMPTY);
        self.mqtt.takeovers.rounds.remove(&std::mem::replace(&mut greeting.round, token));
        title.pack(&mut packed);
        for node in cx.core.nodes.connected().iter() {
            match cx.relay.send_client_ids(&mut cx.core, node, token, &packed) {
                Queued::Yes => nodes.insert(node),
                Queued::Full => cx.relay.uninformed.insert(node),
                Queued::Down => {}
            }
        }
        cx.clients.set_deadline(&cx.core, slot, ROUND_TIME);
        self.begin_round(token, Asker::Slot(slot), nodes, &packed);
    }

    fn begin_round(&mut self, token: u64, asker: Asker, nodes: NodeSet, packed: &[u8]) {
        let core = &mut self.router.cx.core;
        let shards = core.others();
        shards.iter().for_each(|shard| send(core, shard, token, false, packed));
        let awaits_will = self.await_will(token, packed);
        self.mqtt.takeovers.rounds.insert(token, Round { asker, shards, nodes, awaits_will });
        self.take_answer(token, &[], |_| {});
    }

    pub(crate) fn titles_from_shard(&mut self, from: ShardId, token: u64, is_answer: bool, packed: &[u8]) {
        if is_answer {
            return self.take_answer(token, packed, |round| round.shards = round.shards.without(from));
        }
        let (rivals, own) = (self.compare(packed), self.router.cx.core.token());
        if rivals.is_empty() && self.await_will(own, packed) {
            let (asker, shards, nodes) = (Asker::Shard(from, token), ShardSet::EMPTY, NodeSet::EMPTY);
            self.mqtt.takeovers.rounds.insert(own, Round { asker, shards, nodes, awaits_will: true });
        } else {
            send(&mut self.router.cx.core, from, token, true, &rivals);
        }
    }

    /// Whether the round of a new connection waits for a will of this shard. A page of titles never does.
    fn await_will(&mut self, token: u64, packed: &[u8]) -> bool {
        packed.len() == TITLE_BYTES
            && Title::unpack(packed).any(|title| self.mqtt.takeovers.head_starts.delay(title.name, token))
    }

    /// Follows the will that a connection has just published, if it goes to the inbox.
    pub(super) fn give_head_start(&mut self, slot: u32) {
        let name = self.name_of(slot);
        if let Some(sequel) = self.router.cx.core.lines.sequel_of_deposit(slot) {
            *sequel = Sequel::Successor(name.0);
            self.mqtt.takeovers.head_starts.begin(name, self.router.cx.core.now);
            self.schedule_head_starts();
        }
    }

    pub(super) fn will_stored(&mut self, name: Name) {
        self.mqtt.takeovers.head_starts.stored(name, self.router.cx.core.now);
        self.schedule_head_starts();
    }

    /// Goes on with the rounds whose wills have had their time. The relay's timer drives it.
    pub(crate) fn end_head_starts(&mut self) {
        self.check_outranked();
        while let Some(rounds) = self.mqtt.takeovers.head_starts.take_due(self.router.cx.core.now) {
            for token in rounds {
                self.take_answer(token, &[], |round| round.awaits_will = false);
            }
        }
        self.schedule_head_starts();
    }

    pub(super) fn schedule_head_starts(&mut self) {
        if let Some(at) = self.mqtt.takeovers.head_starts.deadline() {
            self.router.cx.relay.schedule(at);
        }
    }

    #[cold]
    pub(crate) fn titles_from_node(&mut self, circuit: &Frames, frame: &Frame<'_>) -> Result<(), BadFrame> {
        let packed = frame.payload.args.unwrap_or_default();
        if !packed.len().is_multiple_of(TITLE_BYTES) {
            return Err(BadFrame::Extra);
        }
        match circuit.role {
            Role::Guest => {
                let asker =
                    Asker::Node { guest: (circuit.slot, circuit.id, frame.id), rivals: self.compare(packed) };
                let token = self.router.cx.core.token();
                self.begin_round(token, asker, NodeSet::EMPTY, packed);
            }
            Role::Lane(at) => {
                if let Some(node) = self.router.cx.relay.node_of(at) {
                    self.take_answer(frame.id, packed, |round| round.nodes.remove(node));
                }
            }
        }
        Ok(())
    }

    /// Ends the connections that these titles outrank. Returns the titles of those that outrank them.
    fn compare(&mut self, packed: &[u8]) -> Vec<u8> {
        let mut rivals = Vec::new();
        for Title { name, rank } in Title::unpack(packed) {
            match self.mqtt.client_ids.get(name) {
                Some((slot, own)) if own < rank => self.outrank(slot, name, rank.connected_ms),
                Some((_, own)) => Title { name, rank: own }.pack(&mut rivals),
                None => {}
            }
        }
        rivals
    }

    /// Rivals count even if their round is over. `tick_off` removes their sender from the round.
    fn take_answer(&mut self, token: u64, packed: &[u8], tick_off: impl FnOnce(&mut Round)) {
        match self.mqtt.takeovers.rounds.get_mut(&token) {
            Some(Round { asker: Asker::Node { rivals, .. }, .. }) => rivals.extend_from_slice(packed),
            _ => Title::unpack(packed).for_each(|rival| self.meet_rival(rival)),
        }
        let Some(round) = self.mqtt.takeovers.rounds.get_mut(&token) else { return };
        tick_off(round);
        if round.shards.is_empty() && round.nodes.is_empty() && !round.awaits_will {
            self.end_round(token);
        }
    }

    fn meet_rival(&mut self, Title { name, rank }: Title) {
        let Some((slot, _)) = self.mqtt.client_ids.get(name).filter(|(_, own)| *own < rank) else { return };
        match &mut self.router.cx.clients.mqtt(slot).greeting {
            Some(greeting)
                if self.mqtt.takeovers.rounds.contains_key(&greeting.round) && !greeting.has_outbid =>
            {
                greeting.has_outbid = true;
                self.announce(slot, name, Some(rank));
            }
            _ => self.outrank(slot, name, rank.connected_ms),
        }
    }

    fn end_round(&mut self, token: u64) {
        let cx = &mut self.router.cx;
        match self.mqtt.takeovers.rounds.remove(&token).map(|round| round.asker) {
            Some(Asker::Slot(slot)) => self.claimed(slot),
            Some(Asker::Shard(shard, token)) => send(&mut cx.core, shard, token, true, &[]),
            Some(Asker::Node { guest, rivals }) => cx.relay.answer_client_ids(&mut cx.core, guest, &rivals),
            None => {}
        }
    }

    /// Stops waiting for answers, if a connection whose timer has expired does.
    pub(super) fn end_late_round(&mut self, slot: u32) {
        if let Some(token) =
            self.router.cx.clients.mqtt(slot).greeting.as_ref().map(|greeting| greeting.round)
        {
            self.end_round(token);
        }
    }

    /// Ends the holder of a name, whose successor connected at `successor_ms`.
    fn outrank(&mut self, slot: u32, name: Name, successor_ms: u64) {
        if self.router.cx.clients.mqtt(slot).stage == Stage::Connected {
            self.hear_out(slot, name, successor_ms);
        } else {
            self.end_taken_over(slot);
        }
    }

    pub(super) fn end_taken_over(&mut self, slot: u32) {
        self.router.cx.core.metrics.count(Counter::MqttTakeovers);
        self.end_mqtt(slot, Reason::SESSION_TAKEN_OVER, "another connection has taken this client id");
    }

    pub(super) fn give_up_title(&mut self, slot: u32, round: u64) {
        let name = self.name_of(slot);
        self.mqtt.client_ids.remove(name, slot);
        self.mqtt.takeovers.rounds.remove(&round);
    }

    /// Sends the next page of titles to a node that may have missed some. The relay's timer drives it.
    pub(crate) fn repeat_titles(&mut self) {
        let (cx, Takeovers { repeats, next_page_at, .. }) = (&mut self.router.cx, &mut self.mqtt.takeovers);
        if repeats.is_empty() && cx.relay.uninformed.is_empty() {
            return;
        }
        for node in std::mem::take(&mut cx.relay.uninformed).iter() {
            repeats.retain(|(other, _)| *other != node);
            repeats.extend((self.mqtt.client_ids.len() > 0).then_some((node, None)));
        }
        if next_page_at.is_none_or(|at| at <= cx.core.now)
            && let Some((node, after)) = repeats.pop_front()
        {
            let (mut packed, mut last) = (Vec::new(), None);
            for title in self.mqtt.client_ids.after(after).take(PAGE_TITLES) {
                title.pack(&mut packed);
                last = Some(title.name);
            }
            match last.map(|_| cx.relay.send_client_ids(&mut cx.core, node, 0, &packed)) {
                Some(Queued::Yes) => repeats.push_back((node, last)),
                Some(Queued::Full) => repeats.push_back((node, after)),
                Some(Queued::Down) | None => {}
            }
            *next_page_at = Some(cx.core.now + PAGE_PAUSE);
        }
        if let Some(at) = next_page_at.filter(|_| !repeats.is_empty()) {
            cx.relay.schedule(at);
        }
    }
}

fn send(core: &mut Core, to: ShardId, token: u64, is_answer: bool, packed: &[u8]) {
    let batch = core.mesh(to);
    let titles = batch.put(packed);
    batch.push(Item::ClientIds { token, is_answer, titles });
}

/// How long CONNACK waits for a node that may have failed.
const ROUND_TIME: Duration = Duration::from_millis(500);
/// Titles that are repeated at once, and the pause after them.
const PAGE_TITLES: usize = 128;
const PAGE_PAUSE: Duration = Duration::from_millis(2);
