//! Counts the messages of MQTT clients whose traffic is sampled.

use crate::mqtt::reading::Received;
use crate::service::{Sessions, observing};
use codec::mqtt::{Frame, Publish};
use codec::wamp::Payload;
use identity::Slot;
use router::env::traffic::Tally;
use router::values::RealmIndex;

/// Counts a message that was published, and the packets that were `following` it in its run or series.
pub(super) fn count_published<F>(
    sessions: &mut Sessions<F>,
    slot: Slot,
    received: &Received<'_>,
    (realm, uri): (RealmIndex, &str),
    mut following: &[u8],
) {
    let cx = &mut sessions.router.cx;
    let (version, space) = (cx.clients.mqtt(slot).version, cx.routes.realms[realm].rules.space().clone());
    let first = received.message.topic.as_bytes();
    let mut buffer = String::from_utf8(cx.env.pool.buffer()).unwrap_or_default();
    let mut add = |tally: &mut Tally, topic: &[u8], sums: (usize, usize), last: &[u8]| {
        let uri = match topic == first {
            true => Some(uri),
            false => std::str::from_utf8(topic).ok().and_then(|topic| space.uri(topic, &mut buffer).ok()),
        };
        if let Some(uri) = uri {
            tally.topic(uri, sums, Some((None, Payload { args: Some(last), kwargs: None })));
        }
    };
    observing::tally(sessions, slot, |tally, _| {
        let (mut topic, mut last) = (first, received.message.payload);
        let mut sums = (1, last.len());
        while let Ok(Some((frame, bytes))) = Frame::read(following, usize::MAX)
            && let Ok(publish) = Publish::read(frame, version)
        {
            // The packets of a run may all have an alias in place of their topic.
            if publish.topic != topic && !publish.topic.is_empty() {
                add(tally, topic, std::mem::take(&mut sums), last);
                topic = publish.topic;
            }
            (sums, last) = ((sums.0 + 1, sums.1 + publish.payload.len()), publish.payload);
            following = &following[bytes..];
        }
        add(tally, topic, sums, last);
    });
    sessions.router.cx.env.pool.put_back(buffer.into_bytes());
}
