"""Wills and their delay."""

import time

import packets as p
from scene import ONLY_5, shows


@shows("3.1.2-7 3.1.2-8 3.1.2-9 3.1.2-12", lasting_too=True)
def will_follows_a_failure(s):
    subscriber = s.subscriber(2)
    for qos in (0, 1, 2):
        client = s.connect(will=s.build.will(s.topic, b"\0\xff", qos))
        subscriber.gets_nothing()
        client.drop()
        subscriber.gets(b"\0\xff", qos=qos)
    s.connect(will=s.build.will(s.topic, "malformed")).send(p.packet(0))
    subscriber.gets("malformed")
    s.connect(s.connect(will=s.build.will(s.topic, "taken over")).name, clean=True)
    subscriber.gets("taken over")


@shows("3.1.2-8", ONLY_5, lasting_too=True)
def disconnect_can_ask_for_the_will(s):
    subscriber = s.subscriber()
    for code in (0x04, 0x80):
        s.connect(will=s.build.will(s.topic)).leave(code)
        subscriber.gets("gone")


@shows("3.1.2-10 3.14.4-3", lasting_too=True)
def will_is_removed(s):
    subscriber = s.subscriber(1)
    left = s.connect(will=s.build.will(s.topic, "left", 1)).leave()
    hasty = s.connect(will=s.build.will(s.topic, "hasty", 1))
    hasty.send(s.build.disconnect())
    hasty.drop()
    dropped = s.connect(will=s.build.will(s.topic, "dropped", 1)).drop()
    subscriber.gets("dropped")
    for client in (left, dropped):
        s.connect(client.name).drop()
        s.connect(client.name, clean=True)
    subscriber.gets_nothing(1)


@shows("3.1.2-14 3.1.2-15", lasting_too=True)
def will_is_retained_on_request(s):
    witness = s.subscriber()
    s.connect(will=s.build.will(s.topic, "passing")).drop()
    witness.gets("passing")
    s.subscriber().gets_nothing()
    s.connect(will=s.build.will(s.topic, "staying", retain=True)).drop()
    witness.gets("staying")
    s.subscriber().gets("staying", retain=True)


@shows("3.1.3-10", ONLY_5, lasting_too=True)
def will_keeps_its_properties(s):
    subscriber = s.subscriber(1)
    properties = {"user_properties": [("z", "1"), ("a", "2"), ("z", "0")], "content_type": "text/plain"}
    for delay in (0, 1):
        s.connect(will=s.build.will(s.topic, qos=1, will_delay=delay, **properties)).drop()
        subscriber.gets("gone", properties=properties)


@shows("3.1.2-8", ONLY_5)
def will_waits_for_its_delay_or_the_end_of_the_session(s):
    subscriber = s.subscriber()
    for delay, expiry in [(2, 600), (600, 2), (600, 0)]:
        client = s.connect(will=s.build.will(s.topic, will_delay=delay), session_expiry=expiry)
        start = time.monotonic()
        client.drop()
        subscriber.gets("gone")
        assert time.monotonic() - start > min(delay, expiry) - 0.1, "it came early"
    s.connect(s.lasting(will=s.build.will(s.topic, "replaced", will_delay=600)).drop().name)
    subscriber.gets("replaced")


@shows("3.1.3-9", ONLY_5)
def return_cancels_the_will(s):
    subscriber, will = s.subscriber(), s.build.will(s.topic, will_delay=5)
    s.resume(s.lasting(will=will).leave(0x04))
    s.resume(s.lasting(will=will))
    subscriber.gets_nothing(6.5)
