//! Hands the calls of the session service and of the router to the front end of each connection.

use crate::conn::bursts::Size;
use crate::conn::conns::Conns;
use crate::conn::mqtt::outbox;
use crate::conn::pipelines::Outcome;
use crate::conn::{Conn, Protocol};
use crate::gateway::hosted;
use crate::mqtt::{self, Mqtt, WithMqtt};
use crate::service::Sessions;
use crate::service::frontends::{End, Frontends};
use crate::service::held::{Fate, Verdict};
use crate::session::joining::Joining;
use crate::wamp::{self, clients};
use base::ids::Match;
use codec::wamp::{OwnedValue, Plain, Serializer};
use identity::Slot;
use model::security::{Coverage, Permission};
use router::context::{Clients, Invocation, Sent, Tell, Violation};
use router::env::ShardEnv;
use router::mesh::Owner;
use router::rights::RealmRights;
use router::values::delivery::{Message, Receiver, Run, Short};
use router::values::{Answering, Event, Events};

/// The state of the front ends that the service calls back.
#[derive(Debug, Default)]
pub(crate) struct Protocols {
    pub mqtt: Mqtt,
}

impl WithMqtt for Protocols {
    #[inline]
    fn mqtt(&mut self) -> &mut Mqtt {
        &mut self.mqtt
    }
}

impl Frontends for Protocols {
    fn challenge(sessions: &mut Sessions<Self>, slot: Slot, method: &str, extra: &OwnedValue) {
        match sessions.conn(slot).protocol() {
            Protocol::Wamp => wamp::authenticating::challenge(&mut sessions.router.cx, slot, method, extra),
            // A request cannot answer a challenge, and MQTT takes the answers of its logins itself.
            Protocol::Gateway | Protocol::Mqtt => sessions.hang_up(slot, 1000),
        }
    }

    fn welcome(sessions: &mut Sessions<Self>, slot: Slot, joining: &Joining) {
        let (cx, resumed) = (&mut sessions.router.cx, joining.resumable.map(|_| false));
        match cx.clients.at(slot).is_hosted() {
            true => hosted::welcome(cx, slot, joining),
            false => wamp::login::push_welcome(cx, slot, resumed, &joining.authextra),
        }
    }

    fn release(
        sessions: &mut Sessions<Self>,
        slot: Slot,
        input: (&[u8], Fate),
        verdict: Option<Verdict>,
    ) -> Result<(), Violation> {
        if !sessions.router.cx.clients.is_mqtt(slot) {
            return wamp::messages::release_held(sessions, slot, input);
        }
        mqtt::screening::release_held(sessions, slot, input.0, verdict);
        Ok(())
    }

    fn finish_held(sessions: &mut Sessions<Self>, slot: Slot) -> bool {
        matches!(sessions.conn(slot).protocol(), Protocol::Wamp)
            && wamp::sequence::finish_held(sessions, slot)
    }

    fn end(sessions: &mut Sessions<Self>, slot: Slot, end: End<'_>) {
        match sessions.conn(slot).protocol() {
            Protocol::Wamp => wamp::ending::end(sessions, slot, end),
            Protocol::Mqtt => mqtt::ending::end(sessions, slot, end),
            Protocol::Gateway => hosted::end(sessions, slot, end),
        }
    }

    fn ending(sessions: &mut Sessions<Self>, slot: Slot) {
        if sessions.router.cx.clients.is_mqtt(slot) {
            mqtt::ending::leave_session(sessions, slot);
        }
    }

    fn ended(sessions: &mut Sessions<Self>, owner: Owner) {
        wamp::sequence::drop_pipeline(&mut sessions.router, owner);
    }

    fn has_will(conn: &Conn) -> bool {
        conn.mqtt.as_ref().is_some_and(|client| client.will.is_some())
    }

    fn discard_will(conn: &mut Conn, ends_stored: bool) {
        if let Some(client) = &mut conn.mqtt {
            client.will = None;
            if ends_stored {
                client.session_expiry_s = 0;
            }
        }
    }

    fn maps_topics(conn: &Conn) -> bool {
        conn.mqtt.is_some()
    }
}

impl Clients for Conns {
    #[inline]
    fn event(&mut self, env: &mut ShardEnv, event: &Event<'_>, slots: &[Slot], except: Slot) {
        self.deliver(env, event, slots, except);
    }

    fn events(&mut self, env: &mut ShardEnv, events: &Events<'_>, slots: &[Slot], except: Slot) {
        self.deliver_burst(env, events, slots, except);
    }

    fn series(&mut self, env: &mut ShardEnv, series: &[Short<'_>], receivers: &[Receiver]) {
        outbox::deliver_series(self, env, series, receivers);
    }

    fn messages(&mut self, env: &mut ShardEnv, run: &Run<'_>, receivers: &[Receiver], retained: bool) {
        match retained {
            true => outbox::deliver_run::<true>(self, env, run, receivers),
            false => outbox::deliver_run::<false>(self, env, run, receivers),
        }
    }

    fn expect_pages(&mut self, env: &mut ShardEnv, slot: Slot, more: bool) {
        if self.is_mqtt(slot) {
            outbox::set_replay(self, env, slot, more);
        }
    }

    fn has_room(&mut self, env: &ShardEnv, slot: Slot) -> bool {
        if self.is_mqtt(slot) {
            return outbox::has_page_room(self, slot);
        }
        // The rest of the queue is for the live events that wait behind the replay.
        let roomy = outbox::ROOMY_BYTES.min(env.config.slow_receiver.queue_max as usize / 4);
        let conn = self.at(slot);
        // A detached session waits with one event, whose sending resumes the replay.
        conn.out.is_empty() || conn.out.bytes() < roomy && !conn.is_detached()
    }

    fn shared_message(&mut self, env: &mut ShardEnv, message: &Message<'_>, member: Receiver, token: u64) {
        outbox::deliver_shared(self, env, message, member, token);
    }

    fn takes_burst(&mut self, env: &ShardEnv, slot: Slot, from: Serializer, burst: &[Plain<'_>]) -> bool {
        let conn = self.at(slot);
        matches!(conn.protocol(), Protocol::Wamp) && conn.takes_burst(env, from, Size::of(burst))
    }

    fn defers(&mut self, slot: Slot, request: u64, handle: u64) -> bool {
        self.pipelines.keeps(slot, request, || Outcome::Deferred(handle))
    }

    fn coverage(
        &mut self,
        realm: &mut RealmRights,
        slot: Slot,
        permission: Permission,
        (policy, uri): (Match, &str),
    ) -> Coverage {
        if !self.has_session(slot) {
            return Coverage::None;
        }
        let session = self.renew_rights(slot, realm);
        session.rights.as_ref().map_or(Coverage::Whole, |rights| rights.coverage(permission, policy, uri))
    }

    #[inline]
    fn invocation(&mut self, env: &mut ShardEnv, slot: Slot, invocation: &Invocation<'_>) -> Sent {
        clients::invocation(self, env, slot, invocation)
    }

    #[inline]
    fn answer(&mut self, env: &mut ShardEnv, slot: Slot, request: u64, answering: &Answering<'_>) -> Sent {
        match self.at(slot).protocol() {
            Protocol::Mqtt => mqtt::requests::answer(self, slot, request, answering),
            Protocol::Gateway => hosted::answer(self, env, slot, request, answering),
            Protocol::Wamp => clients::answer(self, env, slot, request, answering),
        }
    }

    fn send_burst(&mut self, env: &mut ShardEnv, slot: Slot, registration: Option<u64>, burst: &[Plain<'_>]) {
        clients::send_burst(self, env, slot, registration, burst);
    }

    fn tell(&mut self, env: &mut ShardEnv, slot: Slot, message: Tell<'_>) {
        match self.at(slot).protocol() {
            Protocol::Mqtt => mqtt::traffic::tell(self, env, slot, message),
            Protocol::Gateway => hosted::tell(self, env, slot, message),
            Protocol::Wamp => clients::tell(self, env, slot, message),
        }
    }
}
