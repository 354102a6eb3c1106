"""Connections of other people's MQTT clients, all with the same methods.

A connection is made from `Terms` and is subscribed, with QoS 2, once it exists. `publish` returns after the last
step of its QoS, `receive` returns the next `Message`, `leave` sends DISCONNECT, and `drop` ends without it.
"""

import json
import queue
import socket
import subprocess
import threading
import typing
import urllib.parse

import paho.mqtt.client as paho
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

from pairs.run import PATIENCE_S, Adapter, Wrong


class Terms(typing.NamedTuple):
    id: str
    url: str
    version: str
    # The file of the certificate that signed the node's.
    authority: str
    filter: str = None
    lasting: bool = False
    user: str = None
    password: str = None
    # The topic of a will that says "gone" with QoS 1.
    will: str = None


class Message(typing.NamedTuple):
    topic: str
    payload: bytes
    qos: int
    retain: bool = False
    correlation: str = None


def take(inbox):
    try:
        return inbox.get(timeout=PATIENCE_S)
    except queue.Empty:
        raise Wrong("nothing came") from None


class Paho:
    def __init__(self, terms):
        url, is_5 = urllib.parse.urlparse(terms.url), terms.version == "5"
        self.codes, self.messages = queue.Queue(), queue.Queue()
        self.client = client = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            terms.id,
            clean_session=None if is_5 else not terms.lasting,
            protocol=paho.MQTTv5 if is_5 else paho.MQTTv311,
            transport="websockets" if url.scheme in ("ws", "wss") else "tcp",
            reconnect_on_failure=False,
        )
        client.connect_timeout = PATIENCE_S
        client.on_connect = client.on_publish = lambda _client, _data, _about, code, _: self.codes.put(code)
        client.on_subscribe = lambda _client, _data, _id, codes, _: self.codes.put(codes[0])
        client.on_message = lambda _client, _data, message: self.messages.put(message)
        client.username_pw_set(terms.user, terms.password)
        if url.scheme in ("mqtts", "wss"):
            client.tls_set(terms.authority)
        if terms.will:
            client.will_set(terms.will, "gone", 1)
        session = {}
        if is_5 and terms.lasting:
            session = {"clean_start": False, "properties": Properties(PacketTypes.CONNECT)}
            session["properties"].SessionExpiryInterval = 600
        client.connect(url.hostname, url.port, **session)
        client.loop_start()
        self.await_success()
        if terms.filter:
            client.subscribe(terms.filter, 2)
            self.await_success()

    def await_success(self):
        if (code := take(self.codes)).is_failure:
            raise Wrong(str(code))

    def publish(self, message, response_topic=None):
        properties = None
        if response_topic:
            properties = Properties(PacketTypes.PUBLISH)
            properties.ResponseTopic, properties.CorrelationData = response_topic, message.correlation.encode()
        self.client.publish(message.topic, message.payload, message.qos, message.retain, properties)
        self.await_success()

    def receive(self):
        got = take(self.messages)
        correlation = getattr(got.properties, "CorrelationData", b"").decode() or None
        return Message(got.topic, got.payload, got.qos, got.retain, correlation)

    def leave(self):
        self.client.disconnect()
        self.client.loop_stop()

    def drop(self):
        with socket.fromfd(self.client.socket().fileno(), socket.AF_INET, socket.SOCK_STREAM) as tcp:
            tcp.shutdown(socket.SHUT_RDWR)


class Mosquitto:
    """One mosquitto_sub for the connection, one mosquitto_pub for each message, one mosquitto_rr for each request."""

    def __init__(self, terms):
        url = urllib.parse.urlparse(terms.url)
        self.options = ["-h", url.hostname, "-p", str(url.port), "-V", terms.version.replace(".", "")]
        self.options += ["--cafile", terms.authority] if url.scheme == "mqtts" else []
        self.options += ["-u", terms.user, "-P", terms.password] if terms.user else []
        # It cannot run without a filter.
        own = ["-i", terms.id, "-t", terms.filter or "interop/unused", "-q", "2", "-d"]
        own += ["-F", '["%t", "%x", %q, %r, "%D"]']
        own += ["-c"] if terms.lasting else []
        own += ["--will-topic", terms.will, "--will-payload", "gone", "--will-qos", "1"] if terms.will else []
        command = ["stdbuf", "-oL", "mosquitto_sub", *self.options, *own]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.remarks, self.messages = queue.Queue(), queue.Queue()
        threading.Thread(target=self.listen, daemon=True).start()
        try:
            if not (remark := take(self.remarks)).startswith("Subscribed"):
                raise Wrong(remark)
        except Wrong:
            self.drop()
            raise

    def listen(self):
        for line in self.process.stdout:
            if not line.startswith("Client "):
                (self.messages if line.startswith("[") else self.remarks).put(line)

    def publish(self, message, response_topic=None):
        own = ["-t", message.topic, "-q", str(message.qos)]
        own += ["-r"] if message.retain else []
        if response_topic:
            own += ["-e", response_topic, "-D", "publish", "correlation-data", message.correlation]
            # mosquitto_rr ignores its input, so a request cannot hold a zero byte.
            own += ["-m", message.payload]
        else:
            own += ["-s" if message.payload else "-n"]
        command = ["mosquitto_rr" if response_topic else "mosquitto_pub", *self.options, *own]
        done = subprocess.run(command, input=message.payload, capture_output=True, timeout=PATIENCE_S)
        if done.returncode or done.stderr:
            raise Wrong(done.stderr.decode())

    def receive(self):
        topic, payload, qos, retain, correlation = json.loads(take(self.messages))
        return Message(topic, bytes.fromhex(payload), qos, bool(retain), correlation or None)

    def drop(self):
        self.process.kill()
        self.process.wait()

    # Its handler of SIGTERM would send DISCONNECT, but takes a lock that the interrupted code may hold.
    leave = drop


class Program(Adapter):
    """An adapter (see ../pairs/adapter.py) that holds the connections of a library in another language."""

    def __init__(self, command, environment=None):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        self.process = subprocess.Popen(command, env=environment, text=True, **pipes)


class Remote:
    """A connection in a `Program`. Commands name it by its client id, and carry payloads as Latin-1 text."""

    def __init__(self, program, terms):
        self.program, self.id = program, terms.id
        program.do("connect", **terms._asdict())
        if terms.filter:
            program.do("subscribe", id=self.id, filter=terms.filter)

    def publish(self, message, response_topic=None):
        fields = message._replace(payload=message.payload.decode("latin1"))._asdict()
        self.program.do("publish", id=self.id, response_topic=response_topic, **fields)

    def receive(self):
        topic, payload, *rest = self.program.do("receive", id=self.id)
        return Message(topic, payload.encode("latin1"), *rest)

    def leave(self):
        self.program.do("leave", id=self.id)

    def drop(self):
        self.program.do("drop", id=self.id)
