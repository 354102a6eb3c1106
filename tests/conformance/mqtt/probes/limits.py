"""Receive Maximum, Maximum Packet Size, and the details of refusals."""

import time

import packets as p
from client import same
from scene import ANN, FORBIDDEN, ONLY_5, shows


@shows("3.3.4-9 4.9.0-1 4.9.0-2", ONLY_5, lasting_too=True)
def server_keeps_to_the_receive_maximum(s):
    for qos in (1, 2):
        client = s.subscriber(qos, receive_max=2)
        s.publish(*"abcde", qos=qos)
        first, second = client.holds("a"), client.holds("b")
        if qos == 2:
            client.record(first)
        client.gets_nothing()
        client.send(s.build.ack(p.PUBACK if qos == 1 else p.PUBCOMP, first.id))
        client.holds("c")
        client.gets_nothing()
        client.decline(second)
        client.holds("d")
        client.gets_nothing()


@shows("4.9.0-1", ONLY_5)
def resending_keeps_to_the_new_receive_maximum(s):
    client = s.lasting().subscribe(s.topic, 1)
    s.publish(*"abc")
    held = [client.holds(payload) for payload in "abc"]
    client = s.resume(client.drop(), receive_max=1)
    for message in held:
        client.holds(message.payload, id=message.id)
        client.gets_nothing()
        client.acknowledge(message)


@shows("3.3.4-10 4.9.0-3", ONLY_5, lasting_too=True)
def full_window_holds_back_only_messages(s):
    client, other = s.subscriber(2, receive_max=1), f"{s.topic}/other"
    s.publish("sent", "waiting", qos=2)
    client.record(client.holds("sent"))
    client.subscribe(other).unsubscribe(other)
    for qos in (1, 2):
        client.publish(other, "answered", qos)
    client.gets_nothing()


@shows("3.3.2-5 3.3.2-6", ONLY_5, lasting_too=True)
def messages_expire_behind_a_full_window(s):
    client = s.subscriber(1, receive_max=1)
    s.publish("first")
    first = client.holds("first")
    s.publish("brief", message_expiry=1)
    s.publish("durable", message_expiry=600)
    time.sleep(2.5)
    client.acknowledge(first)
    assert 500 < client.gets("durable").properties["message_expiry"] <= 598


@shows("3.3.4-7", ONLY_5, lasting_too=True)
def client_exceeds_the_receive_maximum(s):
    client = s.connect()
    ids = range(1, client.connack.properties["receive_max"] + 1)
    client.send(*(s.build.publish(s.topic, "open", 2, id) for id in ids))
    for id in ids:
        assert client.expect(p.PUBREC, id).code < 0x80
    client.send(s.build.publish(s.topic, "too many", 2, ids.stop))
    client.ends(0x93)


@shows("3.2.2-15", ONLY_5)
def client_exceeds_the_packet_size(s):
    client = s.connect()
    size = client.connack.properties["packet_max"]
    room = size - (len(s.build.publish(s.topic, bytes(size), 1)) - size)
    client.offer(s.topic, bytes(room), 1)
    client.send(s.build.publish(s.topic, bytes(room + 1), 1))
    client.ends(0x95)


@shows("3.1.2-24 3.1.2-25", ONLY_5, lasting_too=True)
def oversized_message_is_skipped(s):
    small, large = s.subscriber(2, packet_max=100, receive_max=1), s.subscriber(2)
    for qos in (0, 1, 2):
        room = 100 - len(s.build.publish(s.topic, qos=qos))
        s.publish(bytes(room + 1), bytes(room), qos=qos)
        small.gets(size=100)
        large.gets(size=101)
        large.gets(size=100)
    s.connect(small.leave().name).gets_nothing()


def provoke_every_answer(s, client):
    """`Client.check` compares each answer with the terms of CONNECT."""
    for qos in (1, 2):
        same(client.offer(FORBIDDEN, "", qos).code, p.NOT_AUTHORIZED)
    client.subscribe(s.topic, 2).publish(s.topic, "", 2)
    client.gets(qos=2)
    same(client.unsubscribe(FORBIDDEN).codes, [0x11])
    same(client.release(7).code, 0x92)
    client.send(s.build.subscribe((FORBIDDEN, 0)))
    same(client.expect(p.SUBACK).codes, [p.NOT_AUTHORIZED])


@shows("3.1.2-29 3.4.2-1 3.5.2-1 3.6.2-1 3.7.2-1 3.9.3-2 3.11.3-2", ONLY_5, lasting_too=True)
def refusals_have_codes_and_no_unwanted_words(s):
    for wanted in (0, 1):
        provoke_every_answer(s, s.connect(wants_problems=wanted, **ANN))


@shows(
    "3.4.2-2 3.4.2-3 3.5.2-2 3.5.2-3 3.6.2-2 3.6.2-3 3.7.2-2 3.7.2-3 3.9.2-1 3.9.2-2 3.11.2-1 3.11.2-2 "
    "3.14.2-3 3.14.2-4",
    ONLY_5,
    lasting_too=True,
)
def answers_shrink_to_fit(s):
    size = max(s.connect(**ANN).connack.size, len(s.build.publish(s.topic, qos=2)))
    client = s.connect(packet_max=size, **ANN)
    provoke_every_answer(s, client)
    client.send(s.build.publish(s.topic, qos=3))
    client.ends(p.MALFORMED)


@shows("3.2.2-19 3.2.2-20", ONLY_5)
def connack_shrinks_to_fit(s):
    s.open(secured=True).start(s.name(), user="ann", password="wrong", packet_max=5).is_refused(0x86, 0x87)
    s.open().start(s.name(), method="unknown", packet_max=5).is_refused(0x8C, 0x87)
