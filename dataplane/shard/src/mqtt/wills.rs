//! Checks a will at CONNECT, while the client can still be told, and again when it is due.

use crate::conn::conns::Conns;
use crate::conn::mqtt::will::Will;
use crate::mqtt::reading::expires_ms;
use crate::mqtt::screening::{self, Passage, Screened, Turn};
use crate::mqtt::{WithMqtt, client_of, ending, outranked, publish, takeover};
use crate::service::Sessions;
use crate::service::held::Verdict;
use base::ids::Match;
use codec::mqtt::{Error, PublishProperties, Qos, Reason};
use identity::Slot;
use model::metrics::Counter;
use model::security::Permission;
use router::Router;
use router::broker::retained::Backdating;
use router::context::Request;
use router::env::text::shorten;
use router::rights::forbidden;
use router::values::RealmIndex;
use router::values::delivery::{Delivery, Message, PROPERTIES_BYTES_MAX};

/// Goes on with a CONNECT if its will may be published. `verdict`: the authorizer's, after a wait.
pub(super) fn admit_will(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, verdict: Option<Verdict>) {
    let will = client_of(sessions, slot).will.take();
    let passage = will.as_ref().map(|will| screen_will(sessions, slot, will, verdict));
    client_of(sessions, slot).will = will;
    match passage {
        Some(Err(Error { reason, words })) => {
            ending::close(sessions, slot, reason, &format!("the will is refused: {words}"))
        }
        Some(Ok(Passage::Waits)) => {}
        _ => takeover::take_over(sessions, slot),
    }
}

fn screen_will(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    will: &Will,
    verdict: Option<Verdict>,
) -> Result<Passage, Error> {
    let (realm, mut uri) = (sessions.session(slot).realm, String::new());
    let uri = publish::uri_of(&sessions.router.cx, realm, &will.topic, &mut uri)?;
    let cx = &mut sessions.router.cx;
    check_content(will, cx.clients.listener(slot).message_max as usize)?;
    if cx.routes.topic_near(&mut cx.env, realm, uri, &mut 0).is_none() {
        let words = format!("this realm allows no publications to {:?}", shorten(uri));
        return Err(Error::new(Reason::TOPIC_NAME_INVALID, words));
    }
    if will.qos != Qos::Zero {
        // The will of the client's last connection may be in the queues.
        cx.env.lines.note_deposited(slot, uri);
    }
    let (retain, payload) = (will.retain, &*will.payload);
    let request =
        Screened { what: Request::Publish, policy: Match::Exact, uri, retain, payload, frame: None };
    match screening::screen(sessions, slot, &request, Turn::Again(verdict))? {
        Passage::ByGrants if !may_publish_will(sessions, slot, will) => {
            Err(Error::new(Reason::NOT_AUTHORIZED, forbidden("publish to", uri)))
        }
        passage => Ok(passage),
    }
}

/// Whether rules and permissions allow the will of a session now.
pub(super) fn may_publish_will(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, will: &Will) -> bool {
    sessions.renew_rules(slot);
    let (realm, mut uri) = (sessions.session(slot).realm, String::new());
    let Ok(uri) = publish::uri_of(&sessions.router.cx, realm, &will.topic, &mut uri) else { return false };
    let rights = &sessions.session(slot).rights;
    if rights.as_ref().is_some_and(|rights| !rights.allows(Permission::Publish, uri)) {
        sessions.count(Counter::ForbiddenPublishes);
        return false;
    }
    screening::check_rules(sessions, slot, Request::Publish, (Match::Exact, uri), will.retain, &will.payload)
        .is_ok()
}

/// Publishes a will in the name of its session, if it may.
pub(super) fn publish_will(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, will: &Will) {
    if may_publish_will(sessions, slot, will) {
        let (realm, backdating) =
            (sessions.session(slot).realm, outranked::backdating_of_will(sessions, slot));
        execute(&mut sessions.router, (slot, realm), will, Some(backdating));
        takeover::raise_barrier(sessions, slot);
    }
}

/// Publishes a will whose session has ended.
pub(super) fn publish_unowned(router: &mut Router<Conns>, realm: RealmIndex, will: &Will) {
    execute(router, (Slot::NONE, realm), will, None);
}

fn execute(
    router: &mut Router<Conns>,
    publisher: (Slot, RealmIndex),
    will: &Will,
    backdating: Option<Backdating>,
) {
    let Ok(read) = PublishProperties::read(&will.properties) else { return };
    // A suspension causes wills, and they may come before the relay's timer has noticed it.
    router.cx.relay.excuse_suspension(&router.cx.env);
    let (env, mut properties) = (&mut router.cx.env, Vec::new());
    read.forward(&mut properties);
    env.budget.spend(WILL_NS + will.payload.len());
    let delivery = Delivery {
        qos: will.qos,
        retain: will.retain,
        expires_ms: expires_ms(env, read.message_expiry),
        properties: &properties,
        ..Delivery::default()
    };
    let message = Message { topic: &will.topic, delivery, payload: &will.payload };
    publish::publish_unasked(router, publisher, &message, backdating);
}

fn check_content(will: &Will, bytes_max: usize) -> Result<(), Error> {
    if will.bytes() > bytes_max || will.properties.len() > PROPERTIES_BYTES_MAX {
        let words = format!("it may have {bytes_max} bytes, its properties {PROPERTIES_BYTES_MAX}");
        return Err(Error::new(Reason::PACKET_TOO_LARGE, words));
    }
    if PublishProperties::read(&will.properties)?.utf8 && str::from_utf8(&will.payload).is_err() {
        return Err(Error::new(Reason::PAYLOAD_FORMAT_INVALID, "its payload is marked as UTF-8 but is not"));
    }
    Ok(())
}

/// Estimated cost of publishing a will, plus one nanosecond per byte.
const WILL_NS: usize = 4_000;
