"""The list of probes, and the scene in which each runs: its own topics, client ids and connections."""

import importlib
import pathlib
import secrets
import typing

import packets as p
from client import Client
from streams import Tcp, WebSocket

# The user of the secured listener, who may use the topics below `probes/` and no others.
ANN = {"user": "ann", "password": "a good secret"}
FORBIDDEN = "forbidden/topic"
VERSIONS = {p.V5: "5", p.V311: "3.1.1", p.V31: "3.1"}
ONLY_5, SINCE_311, BEFORE_5 = (p.V5,), (p.V5, p.V311), (p.V311, p.V31)


class Ports(typing.NamedTuple):
    open: int
    websocket: int
    secured: int


class Probe(typing.NamedTuple):
    run: typing.Callable
    statements: list
    versions: tuple
    lasting_too: bool


PROBES = []


def shows(statements="", versions=tuple(VERSIONS), lasting_too=False):
    """Declares a probe of these statements of MQTT 5. A probe without any says in its docstring what it shows.

    With `lasting_too` it runs a second time, in which all its sessions outlive their connections.
    """
    return lambda run: PROBES.append(Probe(run, statements.split(), versions, lasting_too))


def all_probes():
    for file in sorted(pathlib.Path(__file__).parent.glob("probes/*.py")):
        importlib.import_module(f"probes.{file.stem}")
    return PROBES


class Scene:
    def __init__(self, ports, version, is_lasting=False, is_web=False):
        self.ports, self.version, self.is_lasting, self.is_web = ports, version, is_lasting, is_web
        self.build, self.is_5 = p.Builder(version), version == p.V5
        self.topic = f"probes/{self.name()}"
        self.clients = []

    def __str__(self):
        return VERSIONS[self.version] + ", lasting" * self.is_lasting + ", WebSocket" * self.is_web

    def name(self):
        return f"n{secrets.token_hex(6)}"

    def open(self, secured=False, version=None, stream=None):
        """Returns a client that has sent nothing yet."""
        if secured:
            stream = Tcp(self.ports.secured)
        stream = stream or (WebSocket(self.ports.websocket) if self.is_web else Tcp(self.ports.open))
        self.clients.append(Client(stream, version or self.version))
        return self.clients[-1]

    def connect(self, name=None, version=None, **terms):
        """Returns an accepted client; with `user`, one of the secured listener."""
        if self.is_lasting:
            terms = {"clean": False, "session_expiry": 600, **terms}
        client = self.open("user" in terms, version).start(self.name() if name is None else name, **terms)
        assert client.expect(p.CONNACK).code == 0, client.connack
        return client

    def lasting(self, name=None, present=False, session_expiry=600, **terms):
        """Connects without Clean Start. `present` says whether the server must have had the session."""
        client = self.connect(name, clean=False, session_expiry=session_expiry, **terms)
        assert client.version == p.V31 or client.connack.present == present, client.connack
        return client

    def resume(self, client, **terms):
        return self.lasting(client.name, present=True, **terms)

    def subscriber(self, options=0, **terms):
        return self.connect(**terms).subscribe(self.topic, options)

    def publish(self, *payloads, **rest):
        publisher = self.connect()
        for payload in payloads:
            publisher.publish(self.topic, payload, **rest)

    def refuses(self, first, *codes):
        """A connection that begins with these bytes is closed."""
        client = self.open()
        client.send(first)
        client.is_refused(*codes)

    def rejects(self, packet, *codes):
        """This packet ends an accepted connection: as malformed, as a protocol error, or with one of `codes`."""
        client = self.connect()
        client.send(packet, p.packet(p.PINGREQ))
        client.ends(p.MALFORMED, p.PROTOCOL_ERROR, *codes)

    def rejects_filter(self, filter):
        """SUBSCRIBE fails, or ends the connection."""
        client = self.connect()
        client.send(self.build.subscribe((filter, 0)))
        answer = client.read()
        assert answer.code >= 0x80 if answer else not self.is_5, f"{answer} for {filter!r}"

    def close(self):
        for client in self.clients:
            client.drop()
