"""Strings, lengths, flags and properties: the form of packets."""

import packets as p
from client import same
from scene import ONLY_5, SINCE_311, shows

# A stray byte, an overlong slash, a surrogate, a cut sequence, U+0000.
BAD_STRINGS = [b"a\xff", b"a\xc0\xaf", b"a\xed\xa0\x80", b"a\xe2\x82", b"a\0b"]


@shows("1.5.4-1 1.5.4-2 3.3.2-1 3.8.3-1 3.10.3-1 4.7.3-2", SINCE_311)
def bad_strings_in_topics(s):
    for bad in BAD_STRINGS:
        s.rejects(s.build.publish(bad), 0x90)
        s.rejects(s.build.subscribe((bad, 0)), 0x8F)
        s.rejects(s.build.unsubscribe(bad), 0x8F)
    s.rejects(p.packet(p.PUBLISH))


@shows("3.1.3-4 3.1.3-11 3.1.3-12", SINCE_311)
def bad_strings_in_connect(s):
    for bad in BAD_STRINGS:
        s.refuses(s.build.connect(bad))
        s.refuses(s.build.connect(s.name(), will=s.build.will(bad)))
        s.refuses(s.build.connect(s.name(), user=bad))


@shows("1.5.7-1 3.3.2-13 3.3.2-19", ONLY_5)
def bad_strings_in_properties(s):
    for bad in BAD_STRINGS:
        for properties in [
            {"user_properties": (bad, "value")},
            {"user_properties": ("name", bad)},
            {"response_topic": bad},
            {"content_type": bad},
        ]:
            s.rejects(s.build.publish(s.topic, **properties))
            s.refuses(s.build.connect(s.name(), will=s.build.will(s.topic, **properties)))


@shows("1.5.4-3")
def byte_order_mark_is_kept(s):
    marked = "\ufeff" + s.topic
    with_mark, without = s.connect().subscribe(marked), s.subscriber()
    s.connect().publish(marked, "marked")
    with_mark.gets("marked", topic=marked)
    without.gets_nothing()


@shows("1.5.5-1", ONLY_5)
def lengths_are_shortest(s):
    subscriber, head = s.subscriber(), len(s.build.publish(s.topic)) - 2
    for length, digits in [(127, 1), (128, 2), (16_383, 2), (16_384, 3)]:
        s.publish(bytes(length - head))
        subscriber.gets(size=1 + digits + length)
    s.rejects(p.packet(p.PUBLISH, p.text(s.topic), b"\x80\x00"))
    s.rejects(b"\x30\x80\x80\x80\x80\x01")


@shows("2.1.3-1 3.6.1-1 3.8.1-1 3.10.1-1 3.14.1-1", SINCE_311)
def reserved_flags(s):
    packets = [s.build.ack(kind, 1) for kind in (p.PUBACK, p.PUBREC, p.PUBREL, p.PUBCOMP)]
    packets += [s.build.subscribe((s.topic, 0)), s.build.unsubscribe(s.topic)]
    packets += [p.packet(p.PINGREQ), s.build.disconnect()]
    for bit in (1, 2, 4, 8):
        s.refuses(p.u8(p.CONNECT | bit) + s.build.connect(s.name())[1:])
        for packet in packets:
            client = s.connect()
            client.send(p.u8(packet[0] ^ bit), packet[1:])
            client.ends(p.MALFORMED)


@shows("2.2.1-2 2.2.2-1 4.3.1-1")
def plain_message_byte_for_byte(s):
    subscriber = s.subscriber(2)
    wanted = p.packet(0x30, p.text(s.topic), b"\0" * s.is_5, b"plain")
    s.connect().send(wanted)
    same(subscriber.stream.read(len(wanted)), wanted)
    if s.is_5:
        s.rejects(p.packet(p.PUBLISH, p.text(s.topic)))


@shows("2.2.1-3")
def packet_id_zero(s):
    s.rejects(s.build.publish(s.topic, qos=1, id=0))
    s.rejects(s.build.publish(s.topic, qos=2, id=0))
    s.rejects(s.build.subscribe((s.topic, 0), id=0))
    s.rejects(s.build.unsubscribe(s.topic, id=0))


@shows("3.3.1-2 3.3.1-4", SINCE_311)
def impossible_publish_flags(s):
    s.rejects(s.build.publish(s.topic, qos=3))
    s.rejects(s.build.publish(s.topic, dup=True))


@shows("4.13.1-1 4.13.2-1 3.14.2-1 3.14.2-2 3.14.4-1 3.14.4-2", lasting_too=True)
def errors_end_the_connection(s):
    s.rejects(p.packet(0))
    s.rejects(p.packet(p.CONNACK, b"\0\0", s.build.properties()))
    s.rejects(p.packet(p.SUBACK, p.u16(1), s.build.properties(), b"\0"))
    s.rejects(p.packet(p.PUBACK, b"\1"))
    s.rejects(p.packet(p.PUBLISH, p.u16(9), b"short"))
    s.rejects(p.packet(p.PINGREQ, b"\0"))


@shows("4.13.1-1 3.3.4-6", ONLY_5)
def wrong_properties(s):
    for properties in [{"content_type": ["a", "b"]}, {"session_expiry": 1}, {"subscription_ids": 1}]:
        s.rejects(s.build.publish(s.topic, **properties))
    for ids in (0, [1, 2]):
        s.rejects(s.build.subscribe((s.topic, 0), subscription_ids=ids))
    for properties in [
        {"receive_max": 0},
        {"packet_max": 0},
        {"wants_problems": 2},
        {"session_expiry": [1, 1]},
        {"alias": 1},
        {"data": b"without a method"},
    ]:
        s.refuses(s.build.connect(s.name(), **properties))
    s.rejects(s.build.disconnect(session_expiry=1))
