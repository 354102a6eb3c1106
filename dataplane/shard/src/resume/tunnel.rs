//! Tunnels: connections that request a session and then carry it.

use crate::conn::Phase;
use crate::conn::away::Carrier;
use crate::resume::ask::Ask;
use crate::resume::{ASK_TIME, MESSAGES_WINDOW, Resuming, TUNNELS_MAX};
use crate::service::frontends::Frontends;
use crate::service::joining::Wanted;
use crate::session::joining::Joining;
use auth::values::UserChanges;
use base::ids::ShardId;
use codec::transport::{FrameError, Framing, walk_own_frame, write_message};
use identity::Slot;
use model::metrics::Counter;
use model::resume::ResumeToken;
use router::mesh::{Item, ToHolder, ToTunnel};
use router::values::RealmIndex;

/// Estimated cost of closing a tunnel.
const GIVE_UP_NS: usize = 2_000;
/// Close code 1012, "service restart": the client may reconnect immediately.
const RESTART_CODE: u16 = 1_012;

/// The connection of a tunnel.
#[derive(Clone, Copy, Debug)]
enum Near {
    /// A connection of this shard that requests a session; it gets a new one if that is refused.
    Asking { slot: Slot },
    /// A connection of this shard that carries a session.
    Conn { slot: Slot },
    /// A connection of another node.
    Guest(Guest),
}

/// The slot and the id of a circuit, and the number of a tunnel on its node.
type Guest = (Slot, u64, u64);

/// The location of the holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Far {
    Shard(ShardId),
    /// On another node, reached by this lane.
    Lane(usize),
}

/// The state of a tunnel.
#[derive(Debug)]
pub(crate) struct Tunnel {
    near: Near,
    far: Far,
    /// The realm of a connection of this shard.
    realm: Option<RealmIndex>,
    /// The new session that the client gets if its request is refused.
    joining: Option<Box<Joining>>,
    /// Bytes of messages that the holder has not acknowledged.
    unhandled: usize,
    /// The holder waits for an acknowledgement of its frames.
    frames_unacked: bool,
}

impl Tunnel {
    pub(super) const fn is_stalled(&self) -> bool {
        self.unhandled > MESSAGES_WINDOW
    }
}

impl<F: Frontends> Resuming<'_, F> {
    /// Requests the session that a client wants to resume. If none can be found, the client gets a new one.
    pub(crate) fn request_session(&mut self, wanted: &Wanted) {
        if !self.ask_for_session(wanted) {
            self.sessions.count(Counter::ResumptionsRefused);
            self.sessions.welcome_new_session(wanted.slot, wanted.joining.clone());
        }
    }

    /// Requests a session from the shard that holds it. Returns false if none does.
    fn ask_for_session(&mut self, wanted: &Wanted) -> bool {
        let Wanted { slot, ref joining, session, token } = *wanted;
        let Some(far) = self.holder_of(session, &token) else { return false };
        let cx = &mut self.sessions.router.cx;
        if self.state.tunnels.len() >= TUNNELS_MAX {
            cx.env.metrics.count(Counter::LimitReached);
            return false;
        }
        let number = cx.env.token();
        let conn = cx.clients.at(slot);
        (conn.phase, conn.tunnel) = (Phase::Resuming, number);
        let (peer_message_max, serializer) = (conn.peer_message_max, conn.serializer);
        let (framing, origin) = (conn.framing, conn.origin);
        let (near, new) = (Near::Asking { slot }, Some(Box::new(joining.clone())));
        let realm = Some(joining.realm);
        let tunnel = Tunnel { near, far, realm, joining: new, unhandled: 0, frames_unacked: false };
        self.state.tunnels.insert(number, tunnel);
        if let Far::Lane(at) = far {
            cx.relay.pin(at);
        }
        cx.clients.set_deadline(&cx.env, slot, ASK_TIME);
        let realm = cx.routes.realms[joining.realm].id;
        let who = &joining.user.as_ref().map(|user| user.pack_for_call(session)).unwrap_or_default();
        let ask = Ask { session, token, realm, peer_message_max, serializer, framing, origin, who };
        self.send_to_holder(number, ToHolder::Ask, &ask.pack());
        true
    }

    /// Finds the shard or node that issued a token.
    pub(crate) fn holder_of(&self, session: u64, token: &ResumeToken) -> Option<Far> {
        let cx = &self.sessions.router.cx;
        if token.is_of(cx.env.config.epoch) {
            let is_shard = token.shard().index() < cx.env.config.shards;
            return is_shard.then_some(Far::Shard(token.shard()));
        }
        let is_of = |node: &u16| cx.env.nodes.get(*node).is_some_and(|node| token.is_of(node.epoch));
        let node = cx.env.nodes.live().iter().find(is_of)?;
        Some(Far::Lane(cx.relay.lane_of(node, session as u32)))
    }

    /// Sends a message to the holder of a tunnel.
    fn send_to_holder(&mut self, number: u64, op: ToHolder, bytes: &[u8]) {
        let Some(tunnel) = self.state.tunnels.get(&number) else { return };
        self.send_to_holder_at(tunnel.far, number, op, bytes);
    }

    fn send_to_holder_at(&mut self, far: Far, number: u64, op: ToHolder, bytes: &[u8]) {
        match far {
            Far::Shard(shard) if shard == self.sessions.router.cx.env.me => {
                self.handle_for_holder(Carrier { shard, tunnel: number }, op, bytes);
            }
            Far::Shard(shard) => {
                let batch = self.sessions.router.cx.env.mesh(shard);
                let bytes = batch.put(bytes);
                batch.push(Item::ToHolder { tunnel: number, op, bytes });
            }
            Far::Lane(at) => {
                let cx = &mut self.sessions.router.cx;
                if !cx.relay.send_to_holder(&mut cx.env, at, number, op, bytes) {
                    self.state.broken.push(number);
                }
            }
        }
    }

    /// Sends a message to the tunnel that carries a session of this shard.
    pub(crate) fn send_to_tunnel(&mut self, carrier: Carrier, op: ToTunnel, bytes: &[u8]) {
        if carrier.shard == self.sessions.router.cx.env.me {
            return self.handle_tunnel_message(Far::Shard(carrier.shard), carrier.tunnel, op, bytes);
        }
        let batch = self.sessions.router.cx.env.mesh(carrier.shard);
        let bytes = batch.put(bytes);
        batch.push(Item::ToTunnel { tunnel: carrier.tunnel, op, bytes });
    }

    /// Handles a message from a holder to a tunnel of this shard.
    pub(crate) fn handle_tunnel_message(&mut self, from: Far, number: u64, op: ToTunnel, bytes: &[u8]) {
        let Some(tunnel) = self.state.tunnels.get_mut(&number).filter(|tunnel| tunnel.far == from) else {
            // The connection has ended. A session just resumed for it must be detached again.
            if op == ToTunnel::Accepted {
                self.send_to_holder_at(from, number, ToHolder::Gone, &[]);
            }
            return;
        };
        match (tunnel.near, op) {
            (Near::Guest(guest), _) => {
                let cx = &mut self.sessions.router.cx;
                let reached = cx.relay.send_to_tunnel(&mut cx.env, guest, op, bytes);
                if matches!(op, ToTunnel::Refused | ToTunnel::End) {
                    self.remove_tunnel(number);
                } else if !reached {
                    self.state.broken.push(number);
                }
            }
            (Near::Asking { slot }, ToTunnel::Accepted) => {
                (tunnel.near, tunnel.joining) = (Near::Conn { slot }, None);
                let cx = &mut self.sessions.router.cx;
                cx.clients.logged_in(&cx.env, slot, Phase::Carrying);
            }
            (Near::Asking { .. }, _) => self.close_tunnel(number),
            (Near::Conn { slot }, ToTunnel::Frames) => self.receive_frames(slot, number, bytes),
            (Near::Conn { .. }, ToTunnel::Handled) => {
                let handled = bytes.first_chunk::<4>().map_or(0, |bytes| u32::from_le_bytes(*bytes));
                tunnel.unhandled = tunnel.unhandled.saturating_sub(handled as usize);
            }
            (Near::Conn { slot }, ToTunnel::End) => {
                let code = bytes.first_chunk::<2>().map_or(1_000, |bytes| u16::from_le_bytes(*bytes));
                self.remove_tunnel(number);
                self.sessions.conn(slot).tunnel = 0;
                self.sessions.hang_up(slot, code);
            }
            (Near::Conn { .. }, ToTunnel::Accepted | ToTunnel::Refused) => self.close_tunnel(number),
        }
    }

    /// Queues frames of the carried session for the client.
    fn receive_frames(&mut self, slot: Slot, number: u64, mut frames: &[u8]) {
        let cx = &mut self.sessions.router.cx;
        let conn = cx.clients.at(slot);
        let (framing, serializer, message_max) = (conn.framing, conn.serializer, conn.peer_message_max);
        while let Some((bytes, payload)) = walk_own_frame(Framing::RawSocket, frames) {
            let (frame, rest) = frames.split_at(bytes);
            frames = rest;
            if frame.len() - payload > message_max as usize {
                // The message was queued for an earlier connection that accepted longer messages.
                cx.env.metrics.count(Counter::DroppedTooLarge);
            } else if frame[0] & 7 == 0 {
                cx.clients.push_frames(&mut cx.env, slot, |out| {
                    write_message(framing, serializer, &frame[payload..], out);
                });
            }
        }
        if let Some(tunnel) = self.state.tunnels.get_mut(&number) {
            tunnel.frames_unacked = true;
        }
        if !frames.is_empty() {
            // The frames are malformed: holders send complete frames only.
            return self.state.broken.push(number);
        }
        cx.clients.mark_dirty(slot);
        self.tunnel_drained(slot);
    }

    /// Asks the holder for more frames once everything has been sent to the client.
    pub(crate) fn tunnel_drained(&mut self, slot: Slot) {
        let conn = self.sessions.conn(slot);
        let (number, is_idle) = (conn.tunnel, !conn.is_sending() && conn.out.is_empty());
        let tunnel = self.state.tunnels.get_mut(&number).filter(|_| is_idle);
        if tunnel.is_some_and(|tunnel| std::mem::take(&mut tunnel.frames_unacked)) {
            self.send_to_holder(number, ToHolder::Taken, &[]);
        }
    }

    /// Whether the connection in a slot carries a session of this node.
    pub(crate) fn carries_own(&mut self, slot: Slot) -> bool {
        let number = self.sessions.conn(slot).tunnel;
        self.state.tunnels.get(&number).is_some_and(|tunnel| matches!(tunnel.far, Far::Shard(_)))
    }

    /// Forwards a message from the client to the holder.
    #[cold]
    pub(crate) fn carry_message(&mut self, slot: Slot, bytes: &[u8]) {
        let number = self.sessions.conn(slot).tunnel;
        let Some(tunnel) = self.state.tunnels.get_mut(&number) else { return };
        tunnel.unhandled += bytes.len();
        self.state.stalled |= tunnel.is_stalled();
        self.send_to_holder(number, ToHolder::Message, bytes);
    }

    /// Reports a message that exceeds the length limit to the holder.
    #[cold]
    pub(crate) fn carry_too_large(&mut self, slot: Slot, beginning: &[u8], message_max: usize) {
        if !self.carries_own(slot) {
            let error = FrameError::MessageTooLarge { bytes_max: message_max };
            return self.carry_broken(slot, &error);
        }
        let number = self.sessions.conn(slot).tunnel;
        let bytes = [&(message_max as u32).to_le_bytes(), beginning].concat();
        self.send_to_holder(number, ToHolder::TooLarge, &bytes);
    }

    /// Reports an invalid frame to the holder, which aborts the session.
    pub(crate) fn carry_broken(&mut self, slot: Slot, error: &FrameError) {
        let bytes = [&error.close_code().to_le_bytes(), error.to_string().as_bytes()].concat();
        let number = self.sessions.conn(slot).tunnel;
        self.send_to_holder(number, ToHolder::Broken, &bytes);
    }

    /// Removes the tunnel, if any, of a connection that is about to end.
    pub(crate) fn leave_tunnel(&mut self, slot: Slot) {
        let number = std::mem::take(&mut self.sessions.conn(slot).tunnel);
        if number != 0
            && let Some(tunnel) = self.remove_tunnel(number)
        {
            self.send_to_holder_at(tunnel.far, number, ToHolder::Gone, &[]);
        }
    }

    /// Applies changes of users to those whose sessions are being looked for.
    pub(crate) fn follow_users(&mut self, changes: &UserChanges) {
        let realm = self.sessions.router.cx.routes.find(changes.realm);
        for joining in self.state.tunnels.values_mut().filter_map(|tunnel| tunnel.joining.as_mut()) {
            if Some(joining.realm) == realm {
                joining.follow(changes);
            }
        }
    }

    fn remove_tunnel(&mut self, number: u64) -> Option<Tunnel> {
        let tunnel = self.state.tunnels.remove(&number)?;
        if let Far::Lane(at) = tunnel.far {
            self.sessions.router.cx.relay.unpin(at);
        }
        if let Near::Guest((_, circuit, id)) = tunnel.near {
            self.state.guests.remove(&(circuit, id));
        }
        Some(tunnel)
    }

    /// Closes a tunnel whose holder refuses it or cannot be reached. A client that requested a session gets a
    /// new one; a client that had one may request it again.
    pub(crate) fn close_tunnel(&mut self, number: u64) {
        let Some(tunnel) = self.remove_tunnel(number) else { return };
        match tunnel.near {
            Near::Asking { slot } => {
                self.sessions.conn(slot).tunnel = 0;
                self.sessions.count(Counter::ResumptionsRefused);
                let joining = tunnel.joining.expect("a tunnel that asks knows the new session");
                self.sessions.welcome_new_session(slot, *joining);
            }
            Near::Conn { slot } => {
                self.sessions.conn(slot).tunnel = 0;
                self.sessions.hang_up(slot, RESTART_CODE);
            }
            Near::Guest(guest) => {
                let (cx, code) = (&mut self.sessions.router.cx, RESTART_CODE.to_le_bytes());
                cx.relay.send_to_tunnel(&mut cx.env, guest, ToTunnel::End, &code);
            }
        }
        self.send_to_holder_at(tunnel.far, number, ToHolder::Gone, &[]);
    }

    /// Closes tunnels with an unreachable end.
    pub(crate) fn drop_broken_tunnels(&mut self) {
        while let Some(number) = self.state.broken.pop() {
            self.close_tunnel(number);
        }
    }

    /// Closes the tunnels whose holders were reached by a broken lane. Until its turn a tunnel fails to reach
    /// its holder, or reaches one that does not know it.
    pub(crate) fn tunnels_lost(&mut self, at: usize) {
        let lost = |(number, tunnel): (&u64, &Tunnel)| (tunnel.far == Far::Lane(at)).then_some(*number);
        self.state.lost.extend(self.state.tunnels.iter().filter_map(lost));
        self.give_up_tunnels();
    }

    /// Closes the tunnels of another node's connections after their circuit has broken.
    pub(crate) fn guest_tunnels_lost(&mut self, gone: u64) {
        let of_circuit = |((circuit, _), number): (&(u64, u64), &u64)| (*circuit == gone).then_some(*number);
        self.state.lost.extend(self.state.guests.iter().filter_map(of_circuit));
        self.give_up_tunnels();
    }

    /// Closes the connections that carry another node's session, if this node no longer serves its realm.
    pub(crate) fn follow_binding(&mut self) {
        if self.sessions.take_unserved() {
            let sessions = &*self.sessions;
            let is_misplaced = |tunnel: &Tunnel| {
                matches!(tunnel.far, Far::Lane(_))
                    && tunnel.realm.is_some_and(|realm| !sessions.serves(realm))
            };
            let misplaced = self.state.tunnels.iter().filter(|(_, tunnel)| is_misplaced(tunnel));
            self.state.lost.extend(misplaced.map(|(number, _)| *number));
        }
    }

    /// Closes tunnels that have lost one end, within the turn's budget.
    pub(crate) fn give_up_tunnels(&mut self) {
        while !self.sessions.is_budget_spent()
            && let Some(number) = self.state.lost.pop_front()
        {
            self.sessions.spend(GIVE_UP_NS);
            self.close_tunnel(number);
        }
    }

    /// Forwards a message from another node's connection to a holder. Returns false if it is malformed.
    pub fn guest_to_holder(&mut self, guest @ (_, circuit, id): Guest, op: ToHolder, bytes: &[u8]) -> bool {
        if op == ToHolder::Ask {
            return self.guest_asks_for_session(guest, bytes);
        }
        let Some(number) = self.state.guests.get(&(circuit, id)).copied() else { return true };
        if op != ToHolder::Gone {
            self.send_to_holder(number, op, bytes);
        } else if let Some(tunnel) = self.remove_tunnel(number) {
            self.send_to_holder_at(tunnel.far, number, op, bytes);
        }
        true
    }

    fn guest_asks_for_session(&mut self, guest @ (_, circuit, id): Guest, bytes: &[u8]) -> bool {
        let Some(ask) = Ask::unpack(bytes) else { return false };
        let is_known = self.state.guests.contains_key(&(circuit, id));
        let is_full = self.state.tunnels.len() >= TUNNELS_MAX;
        // Requests of other nodes are not forwarded to a third one.
        let far = self.holder_of(ask.session, &ask.token).filter(|far| matches!(far, Far::Shard(_)));
        let Some(far) = far.filter(|_| !is_known && !is_full) else {
            let cx = &mut self.sessions.router.cx;
            cx.relay.send_to_tunnel(&mut cx.env, guest, ToTunnel::Refused, &[]);
            return !is_known;
        };
        let number = self.sessions.router.cx.env.token();
        let near = Near::Guest(guest);
        let tunnel = Tunnel { near, far, realm: None, joining: None, unhandled: 0, frames_unacked: false };
        self.state.tunnels.insert(number, tunnel);
        self.state.guests.insert((circuit, id), number);
        self.send_to_holder(number, ToHolder::Ask, bytes);
        true
    }

    /// Ends a connection's session or its tunnel, and closes the connection after its queue has been sent.
    pub(crate) fn hang_up(&mut self, slot: Slot, close_code: u16) {
        self.leave_tunnel(slot);
        self.sessions.hang_up(slot, close_code);
    }

    /// Removes a connection immediately and closes its socket.
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.leave_tunnel(slot);
        self.sessions.finish_held(slot);
        self.sessions.end_session(slot);
        self.leave_holder(slot);
        self.sessions.forget(slot);
    }
}
