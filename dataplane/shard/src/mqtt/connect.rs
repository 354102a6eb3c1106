//! From CONNECT to CONNACK (MQTT 5, 3.1 and 3.2).

use crate::conn::conns::Conns;
use crate::conn::mqtt::{Greeting, MqttConn, Stage};
use crate::mqtt::persistent::attach;
use crate::mqtt::{WithMqtt, authenticating, client_of, ending, input, keep_alive, wills};
use crate::service::users::revoking;
use crate::service::{Sessions, bans, presence};
use crate::session::joining::Joining;
use codec::mqtt::{Connack, Connect, Error, Frame, Header, Packet, Properties, Reason, Version};
use identity::{Identity, Slot};
use model::features::Feature;
use router::context::Context;
use std::time::Duration;

/// Longest client id.
const CLIENT_ID_BYTES_MAX: usize = 256;
/// The protocol name of MQTT 3.1 with its length, and the level.
const VERSION_BYTES_MAX: usize = 2 + 6 + 1;
/// How long they may take to follow the header of a CONNECT that is too long.
const VERSION_TIME: Duration = Duration::from_millis(500);

/// Handles the first packet. Those behind it wait for CONNACK.
pub(super) fn handle_connect(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    frame: Frame<'_>,
) -> Result<(), Error> {
    let mqtt = client_of(sessions, slot);
    // A client of an unknown version is answered in the form that most can read.
    (mqtt.stage, mqtt.version) = (Stage::Login, Version::V311);
    mqtt.version = Connect::version(frame)?;
    let mut connect = Connect::read(frame)?;
    input::hold(&mut sessions.router.cx, slot);
    if let Err(error) = negotiate(&mut sessions.router.cx, slot, &mut connect)
        .and_then(|()| authenticating::log_in(sessions, slot, connect))
    {
        ending::close(sessions, slot, error.reason, &error.words);
    }
    Ok(())
}

/// Refuses a first packet that is too long, in the version that its beginning names. False: that has not
/// come yet.
#[cold]
pub(super) fn refuse_long_connect(
    sessions: &mut Sessions<impl WithMqtt>,
    slot: Slot,
    beginning: &[u8],
    error: &Error,
) -> bool {
    let Ok(Some(Header { first, header_bytes, .. })) = Header::read(beginning, usize::MAX) else {
        return false;
    };
    let body = &beginning[header_bytes..];
    match Connect::version(Frame { first, body }) {
        Ok(version) => {
            let mqtt = client_of(sessions, slot);
            (mqtt.stage, mqtt.version) = (Stage::Login, version);
        }
        Err(_) if body.len() < VERSION_BYTES_MAX => {
            sessions.set_deadline(slot, VERSION_TIME);
            return false;
        }
        Err(_) => {}
    }
    input::bad_packet(sessions, slot, error);
    true
}

/// Keeps the wishes of the client, and prepares the properties of CONNACK.
fn negotiate(cx: &mut Context<Conns>, slot: Slot, connect: &mut Connect) -> Result<(), Error> {
    let expiry_max_s = session_expiry_max_s(cx);
    let (conn, asked, is_v5) = (cx.clients.at(slot), &connect.properties, connect.version.is_v5());
    conn.peer_message_max = asked.maximum_packet_size.unwrap_or(u32::MAX);
    check_client_id(connect)?;
    let assigned = connect.client_id.is_empty().then(|| random_name(cx.clients.config.resume.entropy.draw()));
    let responses = (asked.request_response_information == Some(true))
        .then(|| format!("responses/{}", random_name(cx.clients.config.resume.entropy.draw())));
    let config = &cx.clients.config.mqtt;
    let expiry_s = if is_v5 || connect.clean_start { asked.session_expiry.unwrap_or(0) } else { u32::MAX };
    let keep_alive_max_s = config.keep_alive_max.as_millis().div_ceil(1_000) as u16;
    let is_too_long = is_v5 && keep_alive_max_s > 0 && !(1..=keep_alive_max_s).contains(&connect.keep_alive);
    let answer = Properties {
        assigned_client_id: assigned.clone(),
        session_expiry: (expiry_s > expiry_max_s).then_some(expiry_max_s),
        server_keep_alive: is_too_long.then_some(keep_alive_max_s),
        receive_maximum: Some(config.receive_max),
        topic_alias_maximum: Some(config.topic_aliases_max),
        maximum_packet_size: Some(cx.clients.listener(slot).message_max),
        response_information: responses,
        auth_method: asked.auth_method.clone(),
        ..Properties::default()
    };
    let inflight_max = (!is_v5 && config.inflight_max > 0).then_some(config.inflight_max);
    let mqtt = cx.clients.mqtt(slot);
    mqtt.client_id = assigned.as_deref().unwrap_or(&connect.client_id).into();
    mqtt.is_bridge = connect.is_bridge;
    mqtt.clean_start = connect.clean_start;
    mqtt.session_expiry_s = expiry_s.min(expiry_max_s);
    mqtt.keep_alive_s = answer.server_keep_alive.unwrap_or(connect.keep_alive);
    mqtt.receive_max = asked.receive_maximum.or(inflight_max).unwrap_or(u16::MAX);
    mqtt.alias_max = asked.topic_alias_maximum.unwrap_or(0);
    mqtt.wants_problems = is_v5 && asked.request_problem_information != Some(false);
    mqtt.will = connect.will.take().map(|will| Box::new(will.into()));
    let has_password = connect.password.as_ref().is_some_and(|password| !password.is_empty());
    mqtt.greeting = Some(Box::new(Greeting { answer, has_password, ..Greeting::default() }));
    Ok(())
}

pub(super) fn session_expiry_max_s(cx: &Context<Conns>) -> u32 {
    cx.clients.config.mqtt.session_expiry_max.as_secs() as u32
}

/// Gives a session to a client that has logged in.
pub(super) fn join(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, joining: &Joining) {
    if !sessions.admit_to_node(slot, joining.realm) {
        return;
    }
    let cx = &mut sessions.router.cx;
    if cx.env.draining {
        return ending::redirect(sessions, slot, true);
    }
    if cx.routes.realms[joining.realm].settings.is_none() {
        return ending::close(sessions, slot, Reason::NOT_AUTHORIZED, "the realm was removed");
    }
    if cx.routes.realms[joining.realm].rules.space().is_off {
        return ending::close(sessions, slot, Reason::NOT_AUTHORIZED, "this realm admits no MQTT clients");
    }
    let identity = joining.identity();
    if revoking::binds_client_id(sessions, joining.realm, &identity)
        && !bind_client_id(client_of(sessions, slot), &identity)
    {
        let words = "the client id must be the name in the certificate (certificates.bind_client_id)";
        return ending::close(sessions, slot, Reason::CLIENT_ID_NOT_VALID, words);
    }
    if bans::refuses(sessions, slot, joining) {
        return;
    }
    client_of(sessions, slot).stage = Stage::Claim;
    sessions.open_session(slot, joining, identity);
    // The will takes up no places of pending logins any more.
    let id = sessions.conn(slot).id;
    sessions.router.cx.clients.hold_partial(&mut sessions.router.cx.env, id, 0);
    sessions.announce_session(slot);
    wills::admit_will(sessions, slot, None);
}

/// Whether the client id is the user's name. A client that has left the choice to the node gets that name.
fn bind_client_id(mqtt: &mut MqttConn, identity: &Identity) -> bool {
    if let Some(assigned) = mqtt.greeting.as_mut().and_then(|it| it.answer.assigned_client_id.as_mut()) {
        *assigned = identity.authid.to_string();
        mqtt.client_id = identity.authid.clone();
    }
    identity.name().is(&mqtt.client_id)
}

/// Goes on when no other connection has the client id. Limits on sessions apply only now, so that a
/// client's own dead connection does not keep it out.
pub(super) fn client_id_claimed(sessions: &mut Sessions<impl WithMqtt>, slot: Slot) {
    let session = sessions.session(slot);
    let (realm, identity) = (session.realm, session.identity.clone());
    if sessions.admit_session(slot, realm, &identity) {
        client_of(sessions, slot).stage = Stage::Attach;
        attach::attach_session(sessions, slot);
    }
}

/// Queues CONNACK and lets the packets behind CONNECT in.
pub(super) fn accept(sessions: &mut Sessions<impl WithMqtt>, slot: Slot, session_present: bool) {
    let cx = &mut sessions.router.cx;
    let mqtt = cx.clients.mqtt(slot);
    let Some(greeting) = mqtt.greeting.take() else { return };
    let session_present = session_present && mqtt.version != Version::V31;
    let off = cx.clients.session(slot).rules.off;
    let properties = Properties {
        retain_available: off.has(Feature::EventRetention).then_some(false),
        wildcards_available: off.has(Feature::PatternBasedSubscription).then_some(false),
        ..greeting.answer
    };
    let connack = Connack { session_present, reason: Reason::SUCCESS, properties };
    if !cx.clients.send_packet(&mut cx.env, slot, &Packet::Connack(connack)) {
        let words = "CONNACK exceeds the client's maximum packet size";
        return ending::close(sessions, slot, Reason::PACKET_TOO_LARGE, words);
    }
    cx.clients.mqtt(slot).stage = Stage::Connected;
    presence::connected(sessions, slot, greeting.connected_us);
    keep_alive::begin_keep_alive(&mut sessions.router.cx, slot);
    input::release(&mut sessions.router.cx, slot);
}

/// The user among whose client ids that of the session is; empty for all anonymous clients.
pub(super) fn user_of(cx: &mut Context<Conns>, slot: Slot) -> String {
    cx.clients.session(slot).identity.owner()
}

fn check_client_id(connect: &Connect) -> Result<(), Error> {
    let words = match (connect.client_id.len(), connect.version) {
        (0, Version::V31) => "MQTT 3.1 needs a client id".to_owned(),
        (0, Version::V311) if !connect.clean_start => "a lasting session needs a client id".to_owned(),
        (0..=CLIENT_ID_BYTES_MAX, _) => return Ok(()),
        _ => format!("a client id may have {CLIENT_ID_BYTES_MAX} bytes"),
    };
    Err(Error::new(Reason::CLIENT_ID_NOT_VALID, words))
}

/// A name that nobody can guess, and that every server takes as a client id: 23 letters and digits.
fn random_name(random: [u8; 32]) -> String {
    random[..23].iter().filter_map(|byte| char::from_digit(u32::from(byte % 32), 32)).collect()
}
