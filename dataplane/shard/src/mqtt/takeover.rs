//! Keeps one connection for each client id in the cluster (MQTT 5, 3.1.4).
//!
//! A new connection announces its [`ClientIdClaim`] in a *round*. Every shard ends a holder of lower rank, or
//! answers with the claim of a higher one. CONNACK waits for the answers, so the old will is published before
//! it. A shard first handles the holder's [last packets](super::outranked). If its will goes through the
//! disk, the shard answers after a [will barrier](super::will_barriers).
//! ```text
//! shard ─▶ other shards ─ rivals ─▶ shard
//!       ─▶ witnesses ═▶ a shard of each node ─▶ its others ─ rivals ─▶ it ═ rivals ═▶ witnesses ─▶ shard
//! ```
//! Within a node, the other shards are asked only if the [directory](super::directory) has the client id. A
//! claim is in the directory of its own node before other nodes get it, so one of two claims finds the other.
//!
//! A newcomer outbids a rival once, so the later client wins even if its node's clock is behind. A node that
//! was out of reach is told all claims when it is back.
//!
//! Invariants: only a higher rank ends a connection, so one always stays; no shard stores another's claims.

use crate::conn::conns::Conns;
use crate::conn::mqtt::Stage;
use crate::mqtt::client_ids::{CLAIM_BYTES, ClientIdClaim, Name, Rank};
use crate::mqtt::directory::{Directory, home};
use crate::mqtt::flapping::{self, Connects};
use crate::mqtt::will_barriers::WillBarriers;
use crate::mqtt::{Mqtt, WithMqtt, client_of, connect, ending, outranked};
use crate::service::Sessions;
use base::ids::{ShardId, ShardSet};
use codec::mqtt::Reason;
use identity::Slot;
use model::metrics::Counter;
use model::relay::Frame;
use router::context::Context;
use router::env::ShardEnv;
use router::env::lines::Continuation;
use router::env::nodes::NodeSet;
use router::mesh::{Item, Lookup};
use router::relay::circuit::Role;
use router::relay::frames::{BadFrame, Frames};
use router::relay::lanes::Queued;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Takeovers {
    /// By token. A connection has at most one; those of other nodes end with the answers of the mesh.
    rounds: BTreeMap<u64, Round>,
    /// Nodes that are being told all claims, each with the last name that it has got.
    repeats: VecDeque<(u16, Option<Name>)>,
    next_page_at: Option<Instant>,
    pub barriers: WillBarriers,
    /// Of the client ids whose home this shard is.
    directory: Directory,
    connects: Connects,
    /// When each round stops waiting for the directory, in order.
    lookups: VecDeque<(Instant, u64)>,
}

#[derive(Debug)]
struct Round {
    asker: Asker,
    /// Their answers are missing.
    shards: ShardSet,
    nodes: NodeSet,
    awaits_will: bool,
    /// Its claim, while the directory has not answered.
    unsent: Option<ClientIdClaim>,
}

#[derive(Debug)]
enum Asker {
    /// A connection of this shard.
    Slot(Slot),
    /// Another shard with its token. It has no rival here.
    Shard(ShardId, u64),
    /// The slot and the id of a circuit with the token of its node, and the answer so far.
    Node { guest: (Slot, u64, u64), rivals: Vec<u8> },
}

/// Ends other connections with the client id of a new session, then goes on with its CONNECT.
pub(super) fn take_over(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let name = name_of(&mut sessions.router.cx, slot);
    let rival = sessions.frontends.mqtt().client_ids.get(name).map(|(holder, rank)| {
        outrank(sessions, holder, name, sessions.router.cx.env.unix_ms());
        rank
    });
    announce(sessions, slot, name, rival);
}

fn name_of(cx: &mut Context<Conns>, slot: Slot) -> Name {
    let user = connect::user_of(cx, slot);
    let realm = cx.routes.realms[cx.clients.session(slot).realm].id;
    Name::of(realm, &user, &cx.clients.mqtt(slot).client_id)
}

/// Begins a round with a rank above that of `rival`.
fn announce(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, name: Name, rival: Option<Rank>) {
    let cx = &mut sessions.router.cx;
    let Some(greeting) = &mut cx.clients.mqtt(slot).greeting else { return };
    greeting.connected_us = cx.env.unix_us().max(rival.map_or(0, |it| it.connected_us().saturating_add(1)));
    let claim = ClientIdClaim { name, rank: Rank::new(greeting.connected_us, cx.env.rng.u32(..)) };
    let Mqtt { client_ids, takeovers, .. } = sessions.frontends.mqtt();
    client_ids.insert(claim, slot);
    let is_assigned = greeting.answer.assigned_client_id.is_some();
    let token = if is_assigned { 0 } else { cx.env.token() };
    takeovers.rounds.remove(&std::mem::replace(&mut greeting.round, token));
    let was_listed = std::mem::replace(&mut cx.clients.mqtt(slot).is_listed, true);
    if !is_assigned {
        cx.clients.set_deadline(&cx.env, slot, ROUND_TIME);
        takeovers.rounds.insert(token, Round::new(Asker::Slot(slot)));
    }
    look_up(sessions, token, if was_listed { Lookup::Ask } else { Lookup::Enter }, claim);
    if is_assigned {
        connect::client_id_claimed(sessions, slot);
    }
}

impl Round {
    const fn new(asker: Asker) -> Self {
        Self { asker, shards: ShardSet::EMPTY, nodes: NodeSet::EMPTY, awaits_will: false, unsent: None }
    }
}

/// Tells the home shard of a claim. Unless `token` is 0, its round begins with the answer.
fn look_up(sessions: &mut Sessions<impl WithMqtt>, token: u64, lookup: Lookup, claim: ClientIdClaim) {
    let (cx, takeovers) = (&mut sessions.router.cx, &mut sessions.frontends.mqtt().takeovers);
    let (home, until) = (home(claim.name, cx.env.config.shards), cx.env.now + LOOKUP_TIME);
    if let Some(round) = takeovers.rounds.get_mut(&token) {
        round.unsent = Some(claim);
        if home != cx.env.me {
            takeovers.lookups.push_back((until, token));
            cx.relay.schedule(until);
        }
    }
    match cx.env.config.shards {
        1 if token == 0 => {}
        1 => {
            let connects = count_connect(sessions, token, lookup, claim.name);
            take_lookup_answer(sessions, token, claim, (false, connects));
        }
        _ => send_lookup(sessions, home, token, lookup, claim),
    }
}

/// Counts a new connection of a client id at its home shard. An id that the node has assigned has no round.
fn count_connect(sessions: &mut Sessions<impl WithMqtt>, token: u64, lookup: Lookup, name: Name) -> u16 {
    let (cx, connects) = (&sessions.router.cx, &mut sessions.frontends.mqtt().takeovers.connects);
    let is_new = token != 0 && matches!(lookup, Lookup::Enter | Lookup::Visit);
    if is_new { connects.count(&cx.env, &cx.clients.config.mqtt, name) } else { 0 }
}

fn take_lookup_answer(
    sessions: &mut Sessions<impl WithMqtt>,
    token: u64,
    claim: ClientIdClaim,
    (is_in_use, connects): (bool, u16),
) {
    if let Some(&Round { asker: Asker::Slot(slot), .. }) =
        sessions.frontends.mqtt().takeovers.rounds.get(&token)
    {
        flapping::check(sessions, slot, connects);
    }
    begin_round(sessions, token, claim, is_in_use);
}

/// Asks all shards for the rounds whose home shard has stalled.
fn end_late_lookups(sessions: &mut Sessions<impl WithMqtt>) {
    while let Some(&(until, token)) = sessions.frontends.mqtt().takeovers.lookups.front() {
        let takeovers = &mut sessions.frontends.mqtt().takeovers;
        let unsent = takeovers.rounds.get(&token).and_then(|round| round.unsent);
        if unsent.is_some() && sessions.router.cx.env.now < until {
            return sessions.router.cx.relay.schedule(until);
        }
        takeovers.lookups.pop_front();
        unsent.into_iter().for_each(|claim| begin_round(sessions, token, claim, true));
    }
}

fn send_lookup(
    sessions: &mut Sessions<impl WithMqtt>,
    to: ShardId,
    token: u64,
    lookup: Lookup,
    claim: ClientIdClaim,
) {
    let env = &mut sessions.router.cx.env;
    if to == env.me {
        return lookup_from_shard(sessions, to, token, lookup, &claim.packed());
    }
    let batch = env.mesh(to);
    let id_claim = batch.put(&claim.packed());
    batch.push(Item::ClientId { token, lookup, id_claim });
}

pub(crate) fn lookup_from_shard(
    sessions: &mut Sessions<impl WithMqtt>,
    from: ShardId,
    token: u64,
    lookup: Lookup,
    packed: &[u8],
) {
    let Some(claim) = ClientIdClaim::unpack(packed).next() else { return };
    let directory = &mut sessions.frontends.mqtt().takeovers.directory;
    let is_in_use = match lookup {
        Lookup::Enter => directory.enter(claim.name),
        Lookup::Ask | Lookup::Visit => directory.has(claim.name),
        Lookup::Leave => {
            directory.leave(sessions.router.cx.env.now, claim.name);
            return expire_directory(sessions);
        }
        Lookup::Answer { is_in_use, connects } => {
            take_lookup_answer(sessions, token, claim, (is_in_use, connects));
            return end_late_lookups(sessions);
        }
    };
    if token != 0 {
        let connects = count_connect(sessions, token, lookup, claim.name);
        send_lookup(sessions, from, token, Lookup::Answer { is_in_use, connects }, claim);
    }
}

fn expire_directory(sessions: &mut Sessions<impl WithMqtt>) {
    if let Some(at) = sessions.frontends.mqtt().takeovers.directory.expire(sessions.router.cx.env.now) {
        sessions.router.cx.relay.schedule(at);
    }
}

/// Sends a claim to all that may have a rival. After a late answer of the directory, a claim of this shard is
/// sent again, outside its round.
fn begin_round(sessions: &mut Sessions<impl WithMqtt>, token: u64, claim: ClientIdClaim, is_in_use: bool) {
    let (cx, Mqtt { client_ids, takeovers, .. }) = (&mut sessions.router.cx, sessions.frontends.mqtt());
    let (packed, mut nodes) = (claim.packed(), NodeSet::EMPTY);
    let round = takeovers.rounds.get_mut(&token).filter(|round| round.unsent.is_some());
    let (token, is_own) = match round {
        Some(round) => {
            round.unsent = None;
            (token, matches!(round.asker, Asker::Slot(_)))
        }
        None if client_ids.get(claim.name).is_some_and(|(_, rank)| rank == claim.rank) => (0, true),
        None => return,
    };
    for node in cx.env.nodes.connected().iter().filter(|_| is_own) {
        match cx.relay.send_client_ids(&mut cx.env, node, token, &packed) {
            Queued::Yes => nodes.insert(node),
            Queued::Full => cx.relay.uninformed.insert(node),
            Queued::Down => {}
        }
    }
    ask_shards(sessions, token, (is_in_use, nodes), &packed);
}

/// `asks_others`: the other shards get the claims. The round also waits for `nodes`.
fn ask_shards(
    sessions: &mut Sessions<impl WithMqtt>,
    token: u64,
    (asks_others, nodes): (bool, NodeSet),
    packed: &[u8],
) {
    let env = &mut sessions.router.cx.env;
    let shards = if asks_others { env.others() } else { ShardSet::EMPTY };
    shards.iter().for_each(|shard| send(env, shard, token, false, packed));
    let awaits_will = await_will(sessions, token, packed);
    take_answer(sessions, token, &[], |round| {
        (round.shards, round.nodes, round.awaits_will) = (shards, nodes, awaits_will);
    });
}

pub(crate) fn claims_from_shard(
    sessions: &mut Sessions<impl WithMqtt>,
    from: ShardId,
    token: u64,
    is_answer: bool,
    packed: &[u8],
) {
    if is_answer {
        return take_answer(sessions, token, packed, |round| round.shards = round.shards.without(from));
    }
    let (rivals, own) = (compare(sessions, packed), sessions.router.cx.env.token());
    if rivals.is_empty() && await_will(sessions, own, packed) {
        let round = Round { awaits_will: true, ..Round::new(Asker::Shard(from, token)) };
        sessions.frontends.mqtt().takeovers.rounds.insert(own, round);
    } else {
        send(&mut sessions.router.cx.env, from, token, true, &rivals);
    }
}

/// Whether the round of a new connection waits for a will of this shard. A page of claims never does.
fn await_will(sessions: &mut Sessions<impl WithMqtt>, token: u64, packed: &[u8]) -> bool {
    packed.len() == CLAIM_BYTES
        && ClientIdClaim::unpack(packed)
            .any(|claim| sessions.frontends.mqtt().takeovers.barriers.delay(claim.name, token))
}

/// Follows the will that a connection has just published, if it goes to the inbox or waits for a lane.
pub(super) fn raise_barrier(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let name = name_of(&mut sessions.router.cx, slot);
    if let Some(continuation) = sessions.router.cx.env.lines.continuation_of_deposit(slot) {
        *continuation = Continuation::Successor(name.0);
        sessions.frontends.mqtt().takeovers.barriers.begin(name, sessions.router.cx.env.now);
        schedule_barriers(sessions);
    } else if sessions.router.cx.relay.is_waking() {
        sessions.frontends.mqtt().takeovers.barriers.set_end(name, sessions.router.cx.env.now);
    }
}

pub(super) fn will_stored(sessions: &mut Sessions<impl WithMqtt>, name: Name) {
    sessions.frontends.mqtt().takeovers.barriers.stored(name, sessions.router.cx.env.now);
    schedule_barriers(sessions);
}

/// Goes on with the rounds whose wills have had their time. The relay's timer drives it.
pub(crate) fn lift_barriers(sessions: &mut Sessions<impl WithMqtt>) {
    outranked::check_outranked(sessions);
    expire_directory(sessions);
    end_late_lookups(sessions);
    // The next connection could overtake a will or a last message whose lane is still connecting.
    if sessions.router.cx.relay.is_waking() {
        return;
    }
    while let Some(rounds) = sessions.frontends.mqtt().takeovers.barriers.take_due(sessions.router.cx.env.now)
    {
        for token in rounds {
            take_answer(sessions, token, &[], |round| round.awaits_will = false);
        }
    }
    schedule_barriers(sessions);
}

pub(super) fn schedule_barriers(sessions: &mut Sessions<impl WithMqtt>) {
    if let Some(at) = sessions.frontends.mqtt().takeovers.barriers.deadline() {
        sessions.router.cx.relay.schedule(at.max(sessions.router.cx.env.now));
    }
}

#[cold]
pub(crate) fn claims_from_node(
    sessions: &mut Sessions<impl WithMqtt>,
    circuit: &Frames,
    frame: &Frame<'_>,
) -> Result<(), BadFrame> {
    let packed = frame.payload.args.unwrap_or_default();
    if !packed.len().is_multiple_of(CLAIM_BYTES) {
        return Err(BadFrame::Extra);
    }
    match circuit.role {
        Role::Guest => {
            let (guest, rivals) = ((circuit.slot, circuit.id, frame.id), compare(sessions, packed));
            let token = sessions.router.cx.env.token();
            sessions
                .frontends
                .mqtt()
                .takeovers
                .rounds
                .insert(token, Round::new(Asker::Node { guest, rivals }));
            match ClientIdClaim::unpack(packed).next().filter(|_| packed.len() == CLAIM_BYTES) {
                Some(claim) => look_up(sessions, token, Lookup::Visit, claim),
                None => ask_shards(sessions, token, (true, NodeSet::EMPTY), packed),
            }
        }
        Role::Lane(at) => {
            let cx = &mut sessions.router.cx;
            if let Some((node, token)) = cx.relay.client_ids_answered(&mut cx.env, at, frame.id, packed) {
                answer_from_node(sessions, Some(node), token, packed);
            }
        }
    }
    Ok(())
}

pub(crate) fn answer_from_node(
    sessions: &mut Sessions<impl WithMqtt>,
    node: Option<u16>,
    token: u64,
    packed: &[u8],
) {
    take_answer(sessions, token, packed, |round| node.into_iter().for_each(|node| round.nodes.remove(node)));
}

/// Ends the connections that these claims outrank. Returns the claims of those that outrank them.
fn compare(sessions: &mut Sessions<impl WithMqtt>, packed: &[u8]) -> Vec<u8> {
    let mut rivals = Vec::new();
    for ClientIdClaim { name, rank } in ClientIdClaim::unpack(packed) {
        match sessions.frontends.mqtt().client_ids.get(name) {
            Some((slot, own)) if own < rank => outrank(sessions, slot, name, rank.connected_ms),
            Some((_, own)) => rivals.extend(ClientIdClaim { name, rank: own }.packed()),
            None => {}
        }
    }
    rivals
}

/// Rivals count even if their round is over. `tick_off` removes their sender from the round.
fn take_answer(
    sessions: &mut Sessions<impl WithMqtt>,
    token: u64,
    packed: &[u8],
    tick_off: impl FnOnce(&mut Round),
) {
    match sessions.frontends.mqtt().takeovers.rounds.get_mut(&token) {
        Some(Round { asker: Asker::Node { rivals, .. }, .. }) => rivals.extend_from_slice(packed),
        _ => ClientIdClaim::unpack(packed).for_each(|rival| meet_rival(sessions, rival)),
    }
    let Some(round) = sessions.frontends.mqtt().takeovers.rounds.get_mut(&token) else { return };
    tick_off(round);
    if round.shards.is_empty() && round.nodes.is_empty() && !round.awaits_will {
        end_round(sessions, token);
    }
}

fn meet_rival(sessions: &mut Sessions<impl WithMqtt>, ClientIdClaim { name, rank }: ClientIdClaim) {
    let Mqtt { client_ids, takeovers, .. } = sessions.frontends.mqtt();
    let Some((slot, _)) = client_ids.get(name).filter(|(_, own)| *own < rank) else { return };
    match &mut sessions.router.cx.clients.mqtt(slot).greeting {
        Some(greeting) if takeovers.rounds.contains_key(&greeting.round) && !greeting.has_outbid => {
            greeting.has_outbid = true;
            announce(sessions, slot, name, Some(rank));
        }
        _ => outrank(sessions, slot, name, rank.connected_ms),
    }
}

fn end_round(sessions: &mut Sessions<impl WithMqtt>, token: u64) {
    let cx = &mut sessions.router.cx;
    match sessions.frontends.mqtt().takeovers.rounds.remove(&token).map(|round| round.asker) {
        Some(Asker::Slot(slot)) => connect::client_id_claimed(sessions, slot),
        Some(Asker::Shard(shard, token)) => send(&mut cx.env, shard, token, true, &[]),
        Some(Asker::Node { guest, rivals }) => cx.relay.answer_client_ids(&mut cx.env, guest, &rivals),
        None => {}
    }
}

/// Stops waiting for answers, if a connection whose timer has expired does.
pub(super) fn end_late_round(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    if let Some(token) = client_of(sessions, slot).greeting.as_ref().map(|greeting| greeting.round) {
        end_round(sessions, token);
    }
}

/// Ends the holder of a name, whose successor connected at `successor_ms`.
fn outrank(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, name: Name, successor_ms: u64) {
    if client_of(sessions, slot).stage == Stage::Connected {
        outranked::end_after_input(sessions, slot, name, successor_ms);
    } else {
        end_taken_over(sessions, slot);
    }
}

pub(super) fn end_taken_over(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    sessions.count(Counter::MqttTakeovers);
    ending::close(sessions, slot, Reason::SESSION_TAKEN_OVER, "another connection has taken this client id");
}

pub(super) fn give_up_claim(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, round: u64) {
    let name = name_of(&mut sessions.router.cx, slot);
    sessions.frontends.mqtt().client_ids.remove(name, slot);
    sessions.frontends.mqtt().takeovers.rounds.remove(&round);
    if std::mem::take(&mut client_of(sessions, slot).is_listed) {
        look_up(sessions, 0, Lookup::Leave, ClientIdClaim { name, rank: Rank { connected_ms: 0, lot: 0 } });
    }
}

/// Sends the next page of claims to a node that may have missed some. The relay's timer drives it.
pub(crate) fn repeat_claims(sessions: &mut Sessions<impl WithMqtt>) {
    let cx = &mut sessions.router.cx;
    let Mqtt { client_ids, takeovers: Takeovers { repeats, next_page_at, .. }, .. } =
        sessions.frontends.mqtt();
    if repeats.is_empty() && cx.relay.uninformed.is_empty() {
        return;
    }
    for node in std::mem::take(&mut cx.relay.uninformed).iter() {
        repeats.retain(|(other, _)| *other != node);
        repeats.extend((client_ids.len() > 0).then_some((node, None)));
    }
    if next_page_at.is_none_or(|at| at <= cx.env.now)
        && let Some((node, after)) = repeats.pop_front()
    {
        let (mut packed, mut last) = (Vec::new(), None);
        for claim in client_ids.after(after).take(PAGE_CLAIMS) {
            packed.extend(claim.packed());
            last = Some(claim.name);
        }
        match last.map(|_| cx.relay.send_client_ids(&mut cx.env, node, 0, &packed)) {
            Some(Queued::Yes) => repeats.push_back((node, last)),
            Some(Queued::Full) => repeats.push_back((node, after)),
            Some(Queued::Down) | None => {}
        }
        *next_page_at = Some(cx.env.now + PAGE_PAUSE);
    }
    if let Some(at) = next_page_at.filter(|_| !repeats.is_empty()) {
        cx.relay.schedule(at);
    }
}

fn send(env: &mut ShardEnv, to: ShardId, token: u64, is_answer: bool, packed: &[u8]) {
    let batch = env.mesh(to);
    let claims = batch.put(packed);
    batch.push(Item::ClientIds { token, is_answer, id_claims: claims });
}

/// How long CONNACK waits for a node that may have failed.
const ROUND_TIME: Duration = Duration::from_millis(500);
/// How long a round waits for the directory.
const LOOKUP_TIME: Duration = Duration::from_millis(100);
/// Claims that are repeated at once, and the pause after them.
const PAGE_CLAIMS: usize = 128;
const PAGE_PAUSE: Duration = Duration::from_millis(2);
