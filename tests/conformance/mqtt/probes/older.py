"""The differences of MQTT 3.1.1 and 3.1. The docstrings are rows of docs/mqtt-features.md."""

import packets as p
from client import same
from scene import ANN, BEFORE_5, FORBIDDEN, shows
from streams import WebSocket


@shows(versions=BEFORE_5)
def clean_session_ends_with_the_connection(s):
    """Clean Session both discards the old session and ends the new one with its connection."""
    client = s.subscriber(1).leave()
    s.publish("missed")
    s.lasting(client.name).gets_nothing()


@shows(versions=BEFORE_5, lasting_too=True)
def versions_share_topics(s):
    """Messages pass between versions. Older clients get no properties, and live messages without RETAIN."""
    old, new = s.subscriber(2), s.subscriber(2, version=p.V5)
    for qos in (0, 1, 2):
        for publisher in (old, new):
            publisher.publish(s.topic, "mixed", qos, retain=True, content_type="text/plain")
            old.gets("mixed", qos=qos, retain=False)
            new.gets("mixed", qos=qos)


@shows(versions=BEFORE_5)
def session_changes_version(s):
    """A client can resume its session with another version."""
    client = s.lasting().subscribe(s.topic, 1)
    for version in (p.V5, s.version):
        client.leave()
        s.connect(version=p.V5).publish(s.topic, "kept", content_type="text/plain")
        client = s.resume(client, version=version)
        client.gets("kept")


@shows(versions=BEFORE_5)
def forbidden_message_is_dropped(s):
    """PUBACK cannot refuse. A forbidden message is either acknowledged or ends the connection."""
    client = s.connect(**ANN)
    client.send(s.build.publish(FORBIDDEN, "refused", 1))
    answer = client.read()
    assert answer is None or (answer.kind, answer.size) == (p.PUBACK, 4), answer


@shows(versions=(p.V311,))
def empty_id_needs_a_clean_session(s):
    """An empty client id needs Clean Session; otherwise CONNACK says 2."""
    for client in (s.connect(""), s.connect("")):
        client.gets_nothing()
    s.refuses(s.build.connect("", clean=False), 2)


@shows(versions=(p.V311,))
def password_needs_a_user(s):
    """A password without a user name is malformed."""
    s.refuses(s.build.connect(s.name(), password="secret"))


@shows(versions=(p.V311,))
def newer_fields_are_malformed(s):
    """Subscription options and reason codes are malformed."""
    for options in (p.NO_LOCAL, p.RETAIN_AS_PUBLISHED, p.RETAINED_IF_NEW):
        s.rejects(s.build.subscribe((s.topic, options)))
    s.rejects(s.build.ack(p.PUBREL, 1, 0x92))


@shows(versions=(p.V31,))
def id_is_required(s):
    """The client id cannot be empty. Signalbox accepts more than the 23 characters of this version."""
    s.refuses(s.build.connect(""), 2)
    s.connect(s.name() * 3).ping()


@shows(versions=(p.V31,))
def connack_has_no_flags(s):
    """CONNACK does not say whether the session was present."""
    same(s.resume(s.lasting().leave()).connack.present, 0)


@shows(versions=(p.V31,))
def requests_may_be_duplicates(s):
    """A repeated SUBSCRIBE, UNSUBSCRIBE or PUBREL may have the DUP flag."""
    client = s.connect()
    for request, answer in [
        (s.build.subscribe((s.topic, 0)), p.SUBACK),
        (s.build.unsubscribe(s.topic), p.UNSUBACK),
        (s.build.ack(p.PUBREL, 1), p.PUBCOMP),
    ]:
        client.send(p.u8(request[0] | 8), request[1:])
        client.expect(answer, 1)


@shows(versions=(p.V31,))
def old_subprotocol(s):
    """The WebSocket subprotocol may be `mqttv3.1`."""
    client = s.open(stream=WebSocket(s.ports.websocket, "mqttv3.1"))
    assert "protocol: mqttv3.1\r\n" in client.stream.answer, client.stream.answer
    same(client.start(s.name()).expect(p.CONNACK).code, 0)
