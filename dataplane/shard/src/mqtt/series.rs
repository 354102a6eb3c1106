//! Publishes consecutive messages with QoS 0 and without properties whose topics have the same receivers.

use crate::mqtt::WithMqtt;
use crate::service::Sessions;
use crate::session::request::Verb;
use arrayvec::ArrayVec;
use codec::mqtt::{Frame, Kind};
use codec::wamp::{BURST_MAX, utf8};
use model::metrics::Counter;
use router::Router;
use router::broker::publish::{Batch, Publish};
use router::routes::series::SeriesRoutes;
use router::values::delivery::Short;

/// The first byte of a PUBLISH with QoS 0 and no flags.
pub(super) const PLAIN_PUBLISH: u8 = (Kind::Publish as u8) << 4;
/// Messages that go by themselves after a search in vain, which costs a sixth of a message.
const PAUSE_MESSAGES: u8 = 15;

#[derive(Debug, Default)]
pub(super) struct Search {
    uri: String,
    pause: u8,
}

/// Publishes `first` with the messages at the start of `following` that form a series with it. Returns
/// their bytes; 0 if there are none, and nothing was done.
#[inline(never)]
pub(super) fn publish_series<'a>(
    sessions: &mut Sessions<impl WithMqtt>,
    publish: &Publish<'_>,
    first: Short<'a>,
    following: &'a [u8],
    is_metered: bool,
) -> usize {
    let (slot, search) = (publish.publisher, &mut sessions.frontends.mqtt().series);
    if search.pause > 0 {
        search.pause -= 1;
        return 0;
    }
    let cx = &mut sessions.router.cx;
    let packet_max = cx.clients.listener(slot).message_max as usize;
    let is_v5 = cx.clients.mqtt(slot).version.is_v5();
    let rights = cx.clients.session(slot).rights.as_ref().map(|rights| rights.number);
    let space = cx.routes.realms[publish.realm].rules.space();
    let (mut series, mut routes, mut rest) =
        (ArrayVec::<_, BURST_MAX>::new(), SeriesRoutes::new(), following);
    series.push(first);
    routes.push(publish.route as u32);
    while !series.is_full()
        && let Some((message, after)) = read(rest, packet_max, is_v5)
        && let Some(uri) = space.plain_uri(message.topic, &mut search.uri)
        && let Ok(route) = cx.routes.like(publish.realm, routes[0], rights, uri)
    {
        series.push(message);
        routes.push(route);
        rest = after;
    }
    let mut more = series.len() - 1;
    if more == 0 {
        search.pause = PAUSE_MESSAGES;
    } else if is_metered {
        more = sessions.admit_burst(slot, (Verb::Publish, publish.topic), more);
        rest = if more + 1 < series.len() {
            super::publish::skip_packets(following, more, packet_max)
        } else {
            rest
        };
    }
    if more > 0 {
        let Router { cx, broker, .. } = &mut sessions.router;
        cx.env.metrics.add(Counter::MessagesReceived, more as u64);
        cx.env.metrics.add(Counter::MqttReceived0, more as u64);
        broker.publish(cx, publish, Batch::Series(&series[..=more], &routes[..=more]));
    }
    following.len() - rest.len()
}

/// The first packet and the bytes behind it, if it is such a message. Its topic may still be invalid.
#[inline(always)]
fn read(bytes: &[u8], packet_max: usize, is_v5: bool) -> Option<(Short<'_>, &[u8])> {
    if bytes.first() != Some(&PLAIN_PUBLISH) {
        return None;
    }
    let (frame, length) = Frame::read(bytes, packet_max).ok()??;
    let (topic_bytes, body) = frame.body.split_first_chunk()?;
    let (topic, body) = body.split_at_checked(u16::from_be_bytes(*topic_bytes).into())?;
    let payload = if is_v5 { body.strip_prefix(&[0])? } else { body };
    Some((Short { topic: utf8::text(topic)?, payload }, &bytes[length..]))
}
