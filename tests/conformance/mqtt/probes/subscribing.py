"""SUBSCRIBE, UNSUBSCRIBE and their options."""

import packets as p
from client import same
from scene import ANN, FORBIDDEN, ONLY_5, SINCE_311, shows


@shows("2.2.1-6 3.8.4-1 3.8.4-2 3.8.4-5 3.8.4-6 3.8.4-7 3.9.3-1", SINCE_311, lasting_too=True)
def suback_answers_each_filter(s):
    client, (a, b, c) = s.connect(**ANN), (f"{s.topic}/{level}" for level in "abc")
    client.send(s.build.subscribe((a, 2), (b, 0), (FORBIDDEN, 1), (c, 2), (a, 1), id=0xABCD))
    same(client.expect(p.SUBACK, 0xABCD).codes, [2, 0, p.NOT_AUTHORIZED if s.is_5 else 0x80, 2, 1])
    for topic, qos in [(a, 1), (b, 0), (c, 2)]:
        client.publish(topic, "each", 2)
        client.gets(topic=topic, qos=qos)
    client.gets_nothing()


@shows("3.8.3-2 3.8.3-5 3.10.3-2", SINCE_311)
def malformed_subscriptions(s):
    for options in (0x03, 0x30, 0x40, 0x80):
        s.rejects(s.build.subscribe((s.topic, options)))
    s.rejects(s.build.subscribe())
    s.rejects(s.build.unsubscribe())


@shows("3.8.4-8", lasting_too=True)
def lower_qos_wins(s):
    subscribers = [s.subscriber(granted) for granted in (0, 1, 2)]
    for qos in (0, 1, 2):
        s.publish("any", qos=qos)
        for granted, subscriber in enumerate(subscribers):
            subscriber.gets(qos=min(qos, granted))


@shows("3.8.4-3", lasting_too=True)
def same_filter_replaces(s):
    client = s.connect()
    for qos, properties in [(0, {"subscription_ids": [1]}), (2, {"subscription_ids": [2]}), (1, {}), (0, {})]:
        client.subscribe(s.topic, qos, **properties)
        s.publish("once", qos=2)
        client.gets(qos=qos, properties=properties if s.is_5 else {})
    client.gets_nothing()


@shows("3.8.4-4", lasting_too=True)
def replacing_loses_nothing(s):
    client, publisher = s.subscriber(1), s.connect()
    for number in range(1, 19):
        client.send(s.build.subscribe((s.topic, number % 3), id=number))
        publisher.publish(s.topic, str(number))
        client.expect(p.SUBACK, number)
        # QoS 1 allows an earlier message to come twice.
        while (got := int(client.gets().payload)) != number:
            assert got < number, got


@shows("3.3.4-2", lasting_too=True)
def overlap_has_the_highest_qos(s):
    client = s.connect()
    for filter, qos in [("/a", 0), ("/+", 2), ("/#", 1)]:
        client.subscribe(s.topic + filter, qos)
    s.connect().publish(f"{s.topic}/a", "overlap", 2)
    # The server may send a copy for each subscription.
    assert any(client.gets("overlap").qos == 2 for _ in range(3))


@shows("3.3.4-3 3.3.4-4 3.3.4-5", ONLY_5, lasting_too=True)
def overlap_has_all_subscription_ids(s):
    client = s.connect().subscribe(f"{s.topic}/b", 1, subscription_ids=2)
    for filter, qos, id in [("/a", 1, 1), ("/+", 0, 200), ("/#", 1, 268_435_455)]:
        client.subscribe(s.topic + filter, qos, subscription_ids=id)
    for qos in (0, 1):
        s.connect().publish(f"{s.topic}/a", "overlap", qos, retain=True)
        ids = []
        while len(ids) < 3:
            ids += client.gets().properties["subscription_ids"]
        same(sorted(ids), [1, 200, 268_435_455])
    client.gets_nothing()
    s.connect().subscribe(f"{s.topic}/a", 1, subscription_ids=5).gets(properties={"subscription_ids": [5]})


@shows("3.8.3-3", ONLY_5, lasting_too=True)
def no_local(s):
    deaf, hearing = s.subscriber(2 | p.NO_LOCAL), s.subscriber(2)
    for qos in (0, 1, 2):
        deaf.publish(s.topic, "from deaf", qos)
        hearing.gets("from deaf")
        hearing.publish(s.topic, "from hearing", qos)
        hearing.gets("from hearing")
        deaf.gets("from hearing")


@shows("3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5", lasting_too=True)
def unsubscribe_needs_the_same_filter(s):
    client, publisher = s.connect().subscribe(f"{s.topic}/+", 1), s.connect()
    for other in (f"{s.topic}/a", f"{s.topic}/#", f"{s.topic}/", f"{s.topic}/+".upper()):
        client.unsubscribe(other)
    publisher.publish(f"{s.topic}/a", "still")
    client.gets("still")
    client.unsubscribe(f"{s.topic}/+")
    for qos in (0, 1):
        publisher.publish(f"{s.topic}/a", "no more", qos)
    client.gets_nothing()


@shows("2.2.1-6 3.10.4-6 3.11.3-1", lasting_too=True)
def unsuback_answers_each_filter(s):
    a, b, c, unknown = (f"{s.topic}/{level}" for level in "abcd")
    client = s.connect().subscribe(a, 1).subscribe(b, 1).subscribe(c, 1)
    same(client.unsubscribe(a, unknown, b, a).codes, [0, 0x11, 0, 0x11] if s.is_5 else [])
    for topic in (a, b, c):
        client.publish(topic, "each")
    client.gets(topic=c)
    client.gets_nothing()


@shows("3.10.4-3", lasting_too=True)
def unsubscribe_finishes_deliveries(s):
    for qos in (1, 2):
        client = s.subscriber(qos)
        s.publish("begun", qos=qos)
        message = client.holds("begun")
        client.unsubscribe(s.topic)
        if s.is_lasting:
            client = s.resume(client.drop())
            client.holds("begun", id=message.id)
        client.acknowledge(message)
        client.gets_nothing()
