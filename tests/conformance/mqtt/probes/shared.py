"""Shared subscriptions."""

import time

import packets as p
from client import same
from scene import ONLY_5, shows
from streams import PATIENCE_S


def group(s):
    return f"$share/workers/{s.topic}"


@shows("4.8.2-1", lasting_too=True)
def one_member_gets_each_message(s):
    s.publish("retained", retain=True)
    members = [s.connect().subscribe(group(s), 1) for _ in range(2)]
    other = s.connect().subscribe(f"$share/o/{s.topic}/#", 1)
    s.publish(*"abcdefgh")
    for payload in "abcdefgh":
        other.gets(payload, topic=s.topic)
    got, until = b"", time.monotonic() + PATIENCE_S
    while len(got) < 8 and time.monotonic() < until:
        got += b"".join(member.gets().payload for member in members if not member.is_quiet(0.02))
    same(bytes(sorted(got)), b"abcdefgh")
    members[0].unsubscribe(group(s))
    s.publish(*"ij")
    same({members[1].gets().payload for _ in "ij"}, {b"i", b"j"})
    for member in members:
        member.gets_nothing()


@shows("3.8.3-4 4.8.2-1 4.8.2-2", ONLY_5)
def invalid_groups(s):
    for rest in ("", "/a", "name", "name/", "+/a", "#/a", "na+me/a", "name/a#"):
        s.rejects_filter(f"$share/{rest}")
    s.rejects(s.build.subscribe((group(s), p.NO_LOCAL)))


@shows("4.8.2-3", lasting_too=True)
def member_has_its_own_qos(s):
    for granted in (0, 1, 2):
        member = s.connect().subscribe(group(s), granted, subscription_ids=4)
        for qos in (0, 1, 2):
            s.publish("any", qos=qos)
            member.gets(qos=min(qos, granted), properties={"subscription_ids": [4]} if s.is_5 else {})
        member.unsubscribe(group(s))


@shows("4.8.2-4")
def qos_2_waits_for_its_member(s):
    member = s.lasting().subscribe(group(s), 2)
    s.publish("begun", qos=2)
    message = member.holds("begun")
    other = s.connect().subscribe(group(s), 2)
    member.drop()
    other.gets_nothing(1)
    s.resume(member).gets("begun", id=message.id, dup=True)


@shows("4.8.2-5", lasting_too=True)
def qos_2_ends_with_its_member(s):
    member = s.connect().subscribe(group(s), 2)
    s.publish("begun", qos=2)
    member.holds("begun")
    other = s.connect().subscribe(group(s), 2)
    s.connect(member.drop().name, clean=True)
    other.gets_nothing(1)


@shows("4.8.2-6", ONLY_5, lasting_too=True)
def declined_message_goes_to_nobody_else(s):
    member = s.connect().subscribe(group(s), 2)
    for qos in (1, 2):
        s.publish("unwanted", qos=qos)
    held = [member.holds(), member.holds()]
    other = s.connect().subscribe(group(s), 2)
    for message in held:
        member.decline(message)
    member.leave(session_expiry=0)
    other.gets_nothing(1)
