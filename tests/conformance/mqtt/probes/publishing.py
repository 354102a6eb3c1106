"""The steps of each QoS, order, properties and topic aliases."""

import packets as p
from client import same
from scene import ANN, FORBIDDEN, ONLY_5, shows


@shows("2.2.1-5 3.3.4-1 4.3.2-4 4.3.3-4 4.3.3-8 4.3.3-11", lasting_too=True)
def each_qos_has_its_steps(s):
    subscriber, publisher = s.subscriber(2), s.connect()
    for qos in (0, 1, 2):
        for id in (1, 0x1234, 0xFFFF):
            publisher.publish(s.topic, "step", qos, id=id)
            subscriber.gets("step", qos=qos)
    publisher.gets_nothing()
    subscriber.gets_nothing()


@shows("2.2.1-4 3.3.1-3 4.3.2-1 4.3.2-2 4.3.3-1 4.3.3-2", lasting_too=True)
def deliveries_have_their_own_ids_and_flags(s):
    subscriber, publisher, ids = s.subscriber(2), s.connect(), set()
    for qos in (1, 2) * 4:
        publisher.publish(s.topic, "again", qos, id=7, dup=True)
        ids.add(subscriber.holds(qos=qos, dup=False).id)
    same(len(ids), 8)


@shows("4.3.2-5 4.3.3-12", lasting_too=True)
def finished_id_starts_a_new_message(s):
    subscriber, publisher = s.subscriber(2), s.connect()
    for qos in (1, 2):
        for dup in (False, True, False):
            publisher.publish(s.topic, "new", qos, id=7, dup=dup)
            subscriber.gets("new")


@shows("4.3.3-10", lasting_too=True)
def repeated_qos_2_is_delivered_once(s):
    subscriber, publisher = s.subscriber(2), s.connect()
    publisher.send(*(s.build.publish(s.topic, "once", 2, 7, dup=dup) for dup in (False, True)))
    for _ in range(2):
        same(publisher.expect(p.PUBREC, 7).code, 0)
    publisher.publish(s.topic, "once", 2, id=7, dup=True)
    publisher.publish(s.topic, "next", 2)
    subscriber.gets("once")
    subscriber.gets("next")


@shows("4.3.3-9", ONLY_5, lasting_too=True)
def refused_id_starts_a_new_message(s):
    subscriber, publisher = s.subscriber(2, **ANN), s.connect(**ANN)
    same(publisher.offer(FORBIDDEN, "refused", 2, id=7).code, p.NOT_AUTHORIZED)
    publisher.publish(s.topic, "new", 2, id=7)
    subscriber.gets("new")


@shows("4.6.0-2 4.6.0-3 4.6.0-4 4.6.0-5 4.6.0-6", lasting_too=True)
def order_is_kept(s):
    subscriber, publisher, ids = s.subscriber(2), s.connect(), [9, 3, 7, 1, 8, 2, 6, 4]
    for qos in (0, 1, 2) * 2:
        # Nobody gets the last one, so it is the quickest to acknowledge.
        publisher.send(
            *(s.build.publish(s.topic, str(id), qos, id) for id in ids),
            s.build.publish(f"{s.topic}/unheard", "", qos, 5),
        )
        for id in [*ids, 5] if qos else []:
            publisher.expect(p.PUBACK if qos == 1 else p.PUBREC, id)
            if qos == 2:
                publisher.release(id)
        held = [subscriber.holds(str(id)) for id in ids]
        if qos:
            subscriber.send(*(s.build.ack(p.PUBACK if qos == 1 else p.PUBREC, one.id) for one in held))
        for message in held if qos == 2 else []:
            subscriber.expect(p.PUBREL, message.id)
            subscriber.send(s.build.ack(p.PUBCOMP, message.id))


@shows("3.3.2-4 3.3.2-15 3.3.2-16 3.3.2-17 3.3.2-18 3.3.2-20", ONLY_5, lasting_too=True)
def properties_pass_unchanged(s):
    subscribers = [s.subscriber(qos) for qos in (0, 1, 2)]
    properties = {
        "payload_format": 1,
        "content_type": "Text/Plain; \u00e4",
        "response_topic": "Answers//a.b c",
        "correlation": bytes(range(256)),
        "user_properties": [("z", "1"), ("a", ""), ("z", "0"), ("", "\u8a9e"), ("z", "1")],
    }
    for qos in (0, 1, 2):
        s.publish("text", qos=qos, retain=qos == 2, **properties)
        for subscriber in subscribers:
            subscriber.gets("text", properties=properties)
    s.subscriber(1).gets("text", properties=properties)


@shows("3.3.2-14", ONLY_5)
def wildcard_in_response_topic(s):
    for topic in ("a/+", "a/#"):
        s.rejects(s.build.publish(s.topic, response_topic=topic), 0x90)


@shows("3.3.2-12", ONLY_5, lasting_too=True)
def all_offered_aliases_work(s):
    subscriber, publisher = s.connect().subscribe(f"{s.topic}/+", 1), s.connect()
    aliases = range(1, publisher.connack.properties["alias_max"] + 1)
    for is_new in (True, False):
        for alias in aliases:
            publisher.publish(f"{s.topic}/{alias}" if is_new else "", "aliased", 0, alias=alias)
        for alias in aliases:
            subscriber.gets(topic=f"{s.topic}/{alias}")
    for topic in (f"{s.topic}/changed", ""):
        publisher.publish(topic, "aliased", alias=1)
        subscriber.gets(topic=f"{s.topic}/changed")


@shows("3.2.2-17 3.3.2-8 3.3.2-9", ONLY_5)
def alias_out_of_range(s):
    for alias in (0, s.connect().connack.properties["alias_max"] + 1):
        s.rejects(s.build.publish(s.topic, alias=alias), 0x94)


@shows("3.3.2-7", ONLY_5)
def aliases_end_with_the_connection(s):
    client = s.lasting(alias_max=5).subscribe(s.topic, 1)
    for topic in (s.topic, ""):
        client.publish(topic, "aliased", alias=1)
    client.gets(topic=s.topic)
    client.holds(topic=s.topic)
    client = s.resume(client.leave(), alias_max=5)
    client.gets(topic=s.topic)
    client.publish("", "forgotten", 0, alias=1)
    client.ends(p.PROTOCOL_ERROR, 0x94)


@shows("3.1.2-26 3.1.2-27 3.3.2-8 3.3.2-11", ONLY_5, lasting_too=True)
def server_keeps_to_the_alias_maximum(s):
    """`Client.read` resolves aliases and checks their range."""
    limits = [{}, {"alias_max": 0}, {"alias_max": 2}]
    subscribers, publisher = [s.connect(**terms).subscribe(f"{s.topic}/+", 1) for terms in limits], s.connect()
    for at, level in enumerate("aabbccabcdda"):
        publisher.publish(f"{s.topic}/{level}", level, at % 2, alias=3)
        for subscriber in subscribers:
            subscriber.gets(level, topic=f"{s.topic}/{level}")
