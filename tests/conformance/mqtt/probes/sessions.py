"""Sessions that outlive their connections."""

import time

import packets as p
from client import same
from scene import ONLY_5, shows


@shows("3.1.2-5 3.1.2-6 3.1.2-23 3.1.3-2 3.2.2-3 4.5.0-1")
def session_is_resumed(s):
    left, dropped = s.lasting().subscribe(s.topic, 2).leave(), s.lasting().subscribe(s.topic, 2).drop()
    for qos in (1, 2):
        s.publish("kept", qos=qos)
    s.lasting(left.name.upper()).gets_nothing()
    clients = [s.resume(left), s.resume(dropped)]
    for client in clients:
        same({client.gets("kept").qos for _ in range(2)}, {1, 2})
    s.publish("live", qos=0)
    for client in clients:
        client.gets("live")
        client.gets_nothing()


@shows("3.1.2-4 3.1.4-4 3.2.2-2")
def clean_start_discards_the_session(s):
    for expiry in (0, 600):
        old = s.lasting().subscribe(s.topic, 1).leave()
        s.publish("before")
        new = s.connect(old.name, session_expiry=expiry)
        same(new.connack.present, 0)
        s.publish("after")
        new.gets_nothing()
        s.lasting(new.leave().name, present=s.is_5 and expiry > 0).gets_nothing()


@shows("4.1.0-1 4.1.0-2", ONLY_5)
def session_expires_only_when_disconnected(s):
    present, absent = (s.lasting(session_expiry=1).subscribe(s.topic, 1) for _ in range(2))
    absent.leave()
    time.sleep(4)
    s.publish("late")
    present.gets("late")
    s.lasting(absent.name).gets_nothing()


@shows("4.1.0-2", ONLY_5)
def expiry_of_zero_ends_the_session(s):
    s.lasting(s.lasting(session_expiry=0).leave().name)
    s.lasting(s.lasting().leave(session_expiry=0).name)
    client = s.lasting().subscribe(s.topic, 1).leave()
    s.publish("kept")
    client = s.resume(client, session_expiry=0)
    client.gets("kept")
    s.lasting(client.leave().name)


@shows("3.1.2-23", ONLY_5)
def disconnect_prolongs_the_session(s):
    client = s.lasting(session_expiry=1).leave(session_expiry=600)
    time.sleep(2.5)
    s.resume(client)


@shows("3.1.2-5", ONLY_5)
def subscription_options_are_resumed(s):
    client = s.lasting().subscribe(s.topic, 1 | p.NO_LOCAL | p.RETAIN_AS_PUBLISHED, subscription_ids=9)
    client.subscribe(f"{s.topic}/#", 1).unsubscribe(f"{s.topic}/#")
    for qos in (0, 1):
        client = s.resume(client.leave())
        client.publish(s.topic, "own", qos)
        s.publish("other", qos=qos, retain=True)
        client.gets("other", retain=True, properties={"subscription_ids": [9]})
        client.gets_nothing()


@shows("3.3.1-1 4.3.2-3 4.3.3-3 4.4.0-1 4.6.0-1")
def unacknowledged_messages_are_resent(s):
    for qos in (1, 2):
        client = s.lasting().subscribe(s.topic, qos)
        s.publish(*"abcd", qos=qos)
        held = [client.holds(payload, dup=False) for payload in "abcd"]
        client.acknowledge(held.pop(1))
        client.gets_nothing(1)
        client = s.resume(client.drop())
        for message in held:
            client.gets(message.payload, id=message.id, qos=qos, dup=True)
        s.resume(client.leave()).gets_nothing()


@shows("3.3.1-3 4.3.2-2 4.3.3-2")
def queued_message_is_no_duplicate(s):
    for qos in (1, 2):
        client = s.lasting().subscribe(s.topic, qos).leave()
        s.publish("first try", qos=qos)
        s.resume(client).gets("first try", dup=False)


@shows("4.3.3-5 4.3.3-6 4.4.0-1")
def pubrel_is_resent(s):
    client = s.lasting().subscribe(s.topic, 2)
    s.publish("once", qos=2)
    message = client.holds("once")
    client.record(message)
    for _ in range(2):
        client = s.resume(client.drop())
        client.expect(p.PUBREL, message.id)
        client.gets_nothing()
    client.send(s.build.ack(p.PUBCOMP, message.id))
    s.resume(client.leave()).gets_nothing()


@shows("4.3.3-10", lasting_too=True)
def open_publication_survives_a_reconnect(s):
    subscriber, publisher = s.subscriber(2), s.lasting()
    publisher.offer(s.topic, "once", 2, id=7)
    publisher = s.resume(publisher.drop())
    publisher.publish(s.topic, "once", 2, id=7, dup=True)
    s.resume(publisher.drop()).publish(s.topic, "next", 2, id=7)
    subscriber.gets("once")
    subscriber.gets("next")


@shows("4.4.0-2", ONLY_5)
def declined_message_is_not_resent(s):
    client = s.lasting(receive_max=1).subscribe(s.topic, 2)
    for qos in (1, 2, 1):
        s.publish("unwanted", qos=qos)
        client.decline(client.holds(qos=qos))
    client.gets_nothing()
    s.resume(client.leave()).gets_nothing()


@shows("3.3.2-5 3.3.2-6", ONLY_5)
def queued_messages_expire(s):
    client, start = s.lasting().subscribe(s.topic, 1).leave(), time.monotonic()
    s.publish("brief", message_expiry=1)
    s.publish("durable", message_expiry=600)
    time.sleep(2.5)
    waited = 600 - s.resume(client).gets("durable").properties["message_expiry"]
    assert 2 <= waited <= time.monotonic() - start + 1, waited


@shows("4.3.3-7 4.3.3-13", ONLY_5)
def expiry_does_not_stop_qos_2(s):
    client, publisher = s.lasting().subscribe(s.topic, 2), s.connect()
    publisher.offer(f"{s.topic}/other", "unreleased", 2, id=7, message_expiry=1)
    publisher.publish(s.topic, "begun", 2, message_expiry=4)
    message = client.holds("begun")
    client.drop()
    time.sleep(5.5)
    same(publisher.release(7).code, 0)
    s.resume(client).gets("begun", id=message.id, dup=True)
