"""The cases of the MQTT suite. Each group takes the `Stage` of run.py and tries all its clients."""

import contextlib
import json
import re

from clients import Message
from pairs.run import Wrong, expect, say

BYTES = bytes(range(256))
VALUE = {"text": "\u00e4\u8a9e", "numbers": [7, -3, 2.5], "flag": True}
SECURED, PASSWORD = "interop.secured", "a good secret, \u00e4\u8a9e"


@contextlib.contextmanager
def case(name):
    try:
        yield
    except Wrong as wrong:
        say(f"FAILED  mqtt {name}: {str(wrong)[:600]}")
    else:
        say(f"passed  mqtt {name}")


def gets(connection, *messages):
    for message in messages:
        expect(connection.receive(), message, "the message")


def all_pairs(stage):
    connections = {client: stage.connect(client, filter="pairs/+/#") for client in stage.clients}
    for client, publisher in connections.items():
        messages = [Message(f"pairs/{client}/\u8a9e", BYTES, qos) for qos in (0, 1, 2)]
        for message in messages:
            publisher.publish(message)
        for other, subscriber in connections.items():
            with case(f"{client} to {other}, every QoS"):
                expect(sorted(subscriber.receive() for _ in messages), messages, "the messages")


def sizes(stage):
    for client in stage.clients:
        with case(f"{client}, an empty and a large message"):
            connection = stage.connect(client, filter=f"sizes/{client}")
            for payload in (b"", BYTES * 400):
                connection.publish(message := Message(f"sizes/{client}", payload, 1))
                gets(connection, message)


def retained(stage):
    for client in stage.clients:
        with case(f"{client}, a retained message"):
            stage.connect(client).publish(message := Message(f"retained/{client}/state", BYTES, 2, retain=True))
            gets(stage.connect(client, filter=f"retained/{client}/+"), message)


def wills(stage):
    for client in stage.clients:
        with case(f"{client}, wills"):
            witness = stage.connect(client, filter=f"wills/{client}/+")
            for lasting in (False, True):
                if client.library != "mosquitto":
                    stage.connect(client, will=f"wills/{client}/left", lasting=lasting).leave()
                stage.connect(client, will=f"wills/{client}/{lasting}", lasting=lasting).drop()
                gets(witness, Message(f"wills/{client}/{lasting}", b"gone", 1))


def shared(stage):
    """Members take turns, so one round reaches each of them."""
    members = [stage.connect(client, filter="$share/workers/jobs") for client in stage.clients]
    jobs = [Message("jobs", bytes([number]), 1) for number in range(len(members))]
    for job in jobs:
        members[0].publish(job)
    expect(sorted(member.receive() for member in members), jobs, "the jobs")


def logins(stage):
    stage.node.call("realm.create", {"uri": SECURED, "authmethods": ["password", "ticket"]})
    stage.node.call("user.add", SECURED, {"username": "ann", "password": PASSWORD})
    grant = {"roles": ["ann"], "permissions": ["wamp.publish", "wamp.subscribe"], "uri": "ann.", "match": "prefix"}
    stage.node.call("grant.create", SECURED, grant)
    secrets = {"password": PASSWORD, "ticket": stage.node.call("ticket.issue", SECURED, "ann")["ticket"]}
    for client in stage.clients:
        for method, secret in secrets.items():
            with case(f"{client}, login by {method}"):
                message = Message(f"ann/{client}/{method}", b"inside", 1)
                connection = stage.connect(client, user=f"{SECURED}/ann", password=secret, filter=message.topic)
                connection.publish(message)
                gets(connection, message)
        with case(f"{client}, a wrong password"):
            try:
                stage.connect(client, user=f"{SECURED}/ann", password="a wrong secret")
            except Wrong as refusal:
                if not re.search("bad ?user ?name|not ?authori", str(refusal), re.IGNORECASE):
                    raise
            else:
                raise Wrong("it got in")


def with_wamp(stage):
    for name, wamp in stage.wamp_clients():
        for client in stage.clients:
            level = f"{name}_{client.level}"
            connection = stage.connect(client, filter=f"+/{level}/down")
            with case(f"{client} to {name}"):
                to_wamp(connection, wamp, level)
            with case(f"{name} to {client}"):
                from_wamp(connection, wamp, level)
            if client.version == "5":
                with case(f"{client} calls {name}"):
                    requests(connection, wamp, level)


def to_wamp(connection, wamp, level):
    for qos, form, value, args, kwargs in [
        (0, "json", VALUE, [VALUE], {}),
        (1, "arguments", [1, "two"], [1, "two"], {}),
        (2, "arguments", VALUE, [], VALUE),
    ]:
        wamp.do("subscribe", uri=f"{form}.{level}.up{qos}")
        connection.publish(Message(f"{form}/{level}/up{qos}", json.dumps(value).encode(), qos))
        expect([event[:2] for event in wamp.do("take", count=1)], [[args, kwargs]], "the event")


def from_wamp(connection, wamp, level):
    for form, payload in [("json", {"args": [VALUE]}), ("arguments", {"kwargs": VALUE})]:
        wamp.do("publish", uri=f"{form}.{level}.down", **payload)
        got = connection.receive()
        expect((got.topic, json.loads(got.payload), got.qos), (f"{form}/{level}/down", VALUE, 1), "the message")


def requests(connection, wamp, level):
    def ask(form, procedure, payload):
        wamp.do("register", uri=f"{form}.{level}.{procedure}", name=procedure)
        request = Message(f"{form}/{level}/{procedure}", payload, 1, correlation=form + procedure)
        connection.publish(request, response_topic=f"{form}/{level}/down")
        answer = connection.receive()
        expect(answer.correlation, request.correlation, "the correlation data")
        return answer.payload

    expect(ask("bytes", "echo", BYTES[1:]), BYTES[1:], "the result")
    expect(json.loads(ask("json", "echo", json.dumps(VALUE).encode())), VALUE, "the result")
    expect(json.loads(ask("json", "fail", b"1")), "on purpose", "the argument of the error")


def lasting_sessions(stage):
    """Every client leaves, misses messages of every other, and comes back after the node was killed."""
    for client in stage.clients:
        stage.connect(client, client.level, filter="lasting/#", lasting=True).leave()
    missed = []
    for client in stage.clients:
        publisher = stage.connect(client)
        for qos in (1, 2):
            missed.append(Message(f"lasting/{client}", BYTES, qos))
            publisher.publish(missed[-1])
    stage.node.kill("control", "data")
    stage.start_node()
    for client in stage.clients:
        with case(f"{client}, a session outlasts a killed node"):
            connection = stage.connect(client, client.level, lasting=True)
            expect(sorted(connection.receive() for _ in missed), sorted(missed), "the messages")


GROUPS = [all_pairs, sizes, retained, wills, shared, logins, with_wamp, lasting_sessions]
