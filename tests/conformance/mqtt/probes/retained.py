"""Retained messages."""

import time

import packets as p
from client import same
from scene import ONLY_5, shows


@shows("3.3.1-5 3.3.1-8", lasting_too=True)
def last_retained_message_stays(s):
    s.publish("passing")
    s.subscriber().gets_nothing()
    s.publish("old", "new", retain=True)
    s.publish("passing", "")
    for granted, qos in [(0, 0), (1, 1), (2, 1)]:
        client = s.subscriber(granted)
        client.gets("new", retain=True, qos=qos)
        client.gets_nothing()


@shows("3.3.1-6 3.3.1-7", lasting_too=True)
def empty_payload_clears(s):
    witness = s.subscriber(1)
    s.publish("old", "", retain=True)
    witness.gets("old")
    witness.gets("")
    s.subscriber().gets_nothing()


@shows("3.3.1-9 3.8.4-4", lasting_too=True)
def each_subscribe_gets_what_is_retained(s):
    client = s.connect()
    for rest in ("", "/a", "/b", "/a/b", "x"):
        client.publish(s.topic + rest, "state", retain=True)
    for filter, found in [("/+", ["/a", "/b"]), ("/#", ["", "/a", "/a/b", "/b"])] * 2:
        client.subscribe(s.topic + filter, 1)
        same(sorted(client.gets(retain=True).topic for _ in found), [s.topic + rest for rest in found])
    client.gets_nothing()


@shows("3.3.1-10 3.3.1-11", ONLY_5, lasting_too=True)
def retain_handling(s):
    s.publish("state", retain=True)
    client = s.subscriber(1 | p.RETAINED_IF_NEW)
    client.gets("state")
    if s.is_lasting:
        client = s.resume(client.leave())
    client.subscribe(s.topic, 1 | p.RETAINED_IF_NEW).gets_nothing()
    s.subscriber(1 | p.NO_RETAINED).gets_nothing()


@shows("3.3.1-12 3.3.1-13", ONLY_5, lasting_too=True)
def retain_as_published(s):
    cleared, kept = s.subscriber(1), s.subscriber(1 | p.RETAIN_AS_PUBLISHED)
    for qos in (0, 1):
        for retain in (True, False):
            s.publish("live", qos=qos, retain=retain)
            cleared.gets(retain=False)
            kept.gets(retain=retain)


@shows("3.3.2-5 3.3.2-6", ONLY_5)
def retained_messages_expire(s):
    client = s.connect()
    client.publish(f"{s.topic}/a", "brief", retain=True, message_expiry=1)
    client.publish(f"{s.topic}/b", "durable", retain=True, message_expiry=600)
    time.sleep(2.5)
    assert 500 < client.subscribe(f"{s.topic}/+").gets("durable").properties["message_expiry"] <= 598
    client.gets_nothing()


@shows("4.4.0-1")
def unacknowledged_retained_message_is_resent(s):
    s.publish("state", retain=True)
    client = s.lasting().subscribe(s.topic, 1)
    message = client.holds("state", qos=1)
    s.resume(client.drop()).gets("state", id=message.id, dup=True, retain=True)


@shows("3.2.2-13 3.2.2-14", ONLY_5)
def realm_without_retention(s):
    user = "probes.forgetful/"
    s.open().start(s.name(), user=user, will=s.build.will(s.topic, retain=True)).is_refused(0x9A)
    client = s.open().start(s.name(), user=user)
    same(client.expect(p.CONNACK).properties.get("has_retain"), 0)
    client.subscribe(s.topic).publish(s.topic, "state", 0, retain=True)
    client.ends(0x9A)
