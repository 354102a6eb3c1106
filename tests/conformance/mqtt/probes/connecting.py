"""CONNECT, CONNACK and keep-alive."""

import string
import time

import packets as p
from client import same
from scene import ANN, ONLY_5, SINCE_311, shows


@shows("3.1.0-1 3.14.0-1")
def connect_comes_first(s):
    for first in [p.packet(p.PINGREQ), s.build.publish(s.topic), s.build.subscribe((s.topic, 0))]:
        s.refuses(first + s.build.connect(s.name()))


@shows("3.1.0-2 3.2.0-2")
def second_connect(s):
    s.rejects(s.build.connect(s.name()))


@shows("3.1.2-1 3.1.2-2")
def unknown_protocol(s):
    for unknown in [{"protocol": "MQTX"}, {"protocol": "mqtt"}, {"level": 6}, {"level": 2}]:
        client = s.open()
        client.send(s.build.connect(s.name(), **unknown))
        # The server cannot know which form of CONNACK this client reads.
        answer = client.stream.read(1_000)
        if answer or "level" in unknown:
            assert answer[0] == p.CONNACK and answer[2:4] in (b"\0\x01", b"\0\x84"), answer


@shows("3.1.2-3 3.1.2-11 3.1.2-12 3.1.2-13", SINCE_311)
def impossible_connect_flags(s):
    for flag in (1, 1 << 3, 2 << 3, p.WILL_RETAIN):
        s.refuses(s.build.raw_connect(p.CLEAN | flag, p.text(s.name())))
    s.refuses(s.build.connect(s.name(), will=s.build.will(s.topic, qos=3)))


@shows("3.1.2-9 3.1.2-16 3.1.2-17 3.1.2-18 3.1.2-19 3.1.3-3 3.1.4-1", SINCE_311)
def fields_follow_the_flags(s):
    name, user, password = p.text(s.name()), p.text("ann"), p.text("secret")
    for flags, fields in [
        (0, b""),
        (0, name + user),
        (p.USER, name),
        (p.USER, name + user + password),
        (p.USER | p.PASSWORD, name + user),
        (p.WILL, name),
        (p.WILL, name + s.build.properties() + p.text(s.topic)),
    ]:
        s.refuses(s.build.raw_connect(p.CLEAN | flags, fields))


@shows("3.1.3-1")
def connect_with_every_field(s):
    subscriber = s.subscriber(**ANN)
    s.connect(will=s.build.will(s.topic), **ANN).drop()
    subscriber.gets("gone")


@shows("3.1.3-5")
def portable_client_ids(s):
    rest = string.digits + string.ascii_letters
    for at in range(0, len(rest), 10):
        s.connect(s.name() + rest[at : at + 10]).ping()
    # A single character that no other scene uses.
    s.connect(rest[s.version + 10 * s.is_web]).ping()


@shows("3.1.3-6 3.1.3-7 3.2.2-16", ONLY_5)
def assigned_client_ids(s):
    one, other = s.connect("", session_expiry=600), s.connect("")
    name, other_name = (client.connack.properties["assigned_id"] for client in (one, other))
    assert name and other_name and name != other_name
    one.subscribe(s.topic, 1).leave()
    other.publish(s.topic, "kept")
    s.lasting(name, present=True).gets("kept")


@shows("3.1.3-8")
def overlong_client_id(s):
    s.refuses(s.build.connect("x" * 5_000), 0x85 if s.is_5 else 2)


@shows("3.1.4-2 3.1.4-6 3.2.2-6 3.2.2-7 3.2.2-8")
def refused_client_has_no_effect(s):
    owner = s.lasting(**ANN).subscribe(s.topic, 1)
    stranger = s.open(secured=True)
    connect = s.build.connect(owner.name, False, s.build.will(s.topic), "ann", "a wrong secret")
    stranger.send(connect, s.build.publish(s.topic, "smuggled"))
    stranger.is_refused(*((0x86, 0x87) if s.is_5 else (4, 5)))
    owner.gets_nothing()


@shows("3.1.4-5 3.2.0-1 3.2.2-1 3.12.4-1", lasting_too=True)
def connack_comes_first(s):
    for login in ({}, ANN):
        client = s.open(secured=bool(login))
        connect = s.build.connect(s.name(), not s.is_lasting, session_expiry=600 * s.is_lasting, **login)
        client.send(connect, p.packet(p.PINGREQ), s.build.subscribe((s.topic, 1)))
        first = client.read()
        same((first.kind, first.present, first.code), (p.CONNACK, 0, 0))
        client.expect(p.PINGRESP)
        same(client.expect(p.SUBACK).codes, [1])


@shows("3.1.4-3", lasting_too=True)
def take_over(s):
    old = s.connect()
    for _ in range(4):
        new = s.connect(old.name)
        old.ends(0x8E)
        old = new
    old.gets_nothing()


@shows("3.1.2-28 4.12.0-6", ONLY_5)
def connack_has_nothing_unasked(s):
    for terms in ({}, {"wants_response_information": 0}, ANN):
        client = s.connect(**terms)
        same({"response_information", "method", "data"} & set(client.connack.properties), set())
        client.gets_nothing()


@shows("3.2.2-9 3.2.2-10 3.2.2-12", ONLY_5)
def nothing_optional_is_missing(s):
    client = s.connect(will=s.build.will(s.topic, qos=2, retain=True))
    offered = client.connack.properties
    assert "qos_max" not in offered, offered
    for name in ("has_retain", "has_wildcards", "has_subscription_ids", "has_shared"):
        same(offered.get(name, 1), 1)
    for qos in (0, 1, 2):
        client.subscribe(s.topic, qos).publish(s.topic, "any", qos)
        client.gets("any", qos=qos)


@shows("3.1.2-22 3.2.2-22")
def silence_ends_the_connection(s):
    subscriber, start = s.subscriber(), time.monotonic()
    client = s.connect(keep_alive=2, will=s.build.will(s.topic))
    assert "server_keep_alive" not in client.connack.properties, client.connack
    client.ends(0x8D)
    assert time.monotonic() - start > 2.9, "it was closed early"
    subscriber.gets("gone")


@shows("3.1.2-22")
def any_packet_keeps_alive(s):
    pinging, publishing = s.connect(keep_alive=3), s.connect(keep_alive=3)
    for _ in range(12):
        pinging.gets_nothing(0.5)
        publishing.publish(s.topic, "alive", 0)
    publishing.ping()
