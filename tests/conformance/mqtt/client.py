"""A client that sends only what a probe tells it to, and holds the server to the terms of its CONNECT."""

import itertools

import packets as p

# How long a probe listens for a packet that must not come. A slow machine cannot make this fail.
QUIET_S = 0.2


def same(got, wanted):
    assert got == wanted, f"{got!r:.400} instead of {wanted!r:.400}"


class Client:
    def __init__(self, stream, version):
        self.stream, self.version, self.build = stream, version, p.Builder(version)
        self.terms, self.connack, self.aliases = {}, None, {}
        self.ids = itertools.count(300)
        # Packets that came while the probe waited for another kind.
        self.early = []

    def send(self, *packets):
        self.stream.send(b"".join(packets))

    def start(self, name, **terms):
        """Sends CONNECT."""
        self.name, self.terms = name, terms
        self.send(self.build.connect(name, **terms))
        return self

    def read(self):
        """Returns the next packet, or None at the end of the connection."""
        if not (first := self.stream.read(1)):
            return None
        reader = p.Reader(self.stream.read)
        packet = p.Packet(self.version, first[0], reader.take(reader.varint()))
        self.check(packet)
        if packet.kind == p.CONNACK:
            self.connack = packet
        if (alias := packet.properties.get("alias")) is not None:
            assert 1 <= alias <= self.terms.get("alias_max", 0), f"the alias is out of range in {packet}"
            packet.topic = self.aliases[alias] = packet.topic or self.aliases[alias]
        return packet

    def check(self, packet):
        kind, properties = packet.kind, packet.properties
        if self.connack:
            assert kind != p.CONNACK and self.connack.code == 0, f"{packet} after {self.connack}"
        else:
            assert kind in (p.CONNACK, p.AUTH), f"{packet} before CONNACK"
        assert packet.size <= self.terms.get("packet_max", packet.size), f"{packet} is too large"
        if self.terms.get("wants_problems") == 0 and kind not in (p.PUBLISH, p.CONNACK, p.DISCONNECT):
            assert not {"words", "user_properties"} & set(properties), f"unwanted details in {packet}"
        if kind == p.AUTH:
            same(properties["method"], self.terms["method"])
        elif kind == p.CONNACK and packet.code == 0:
            same(properties.get("method"), self.terms.get("method"))

    def expect(self, kind, id=None):
        """Returns the next packet of this kind."""
        while not (found := [packet for packet in self.early if packet.kind == kind]):
            packet = self.read()
            assert packet, f"the connection ended before packet {kind:#x}, after {self.early}"
            self.early.append(packet)
        self.early.remove(found[0])
        assert id is None or found[0].id == id, f"{found[0]} instead of id {id}"
        return found[0]

    def ping(self):
        self.send(p.packet(p.PINGREQ))
        self.expect(p.PINGRESP)

    def is_quiet(self, seconds=QUIET_S):
        self.ping()
        return not self.early and not self.stream.has_input(seconds)

    def gets_nothing(self, seconds=QUIET_S):
        assert self.is_quiet(seconds), f"unexpected {self.early or self.read()}"

    def subscribe(self, filter, options=0, **properties):
        id = next(self.ids)
        self.send(self.build.subscribe((filter, options), id=id, **properties))
        answer = self.expect(p.SUBACK, id)
        assert answer.codes == [options & 3], f"{answer} for {filter!r}"
        return self

    def unsubscribe(self, *filters):
        id = next(self.ids)
        self.send(self.build.unsubscribe(*filters, id=id))
        return self.expect(p.UNSUBACK, id)

    def offer(self, topic, payload, qos, id=None, **rest):
        """Sends PUBLISH with QoS 1 or 2. Returns its PUBACK or PUBREC."""
        id = id or next(self.ids)
        self.send(self.build.publish(topic, payload, qos, id, **rest))
        return self.expect(p.PUBACK if qos == 1 else p.PUBREC, id)

    def release(self, id):
        self.send(self.build.ack(p.PUBREL, id))
        return self.expect(p.PUBCOMP, id)

    def publish(self, topic, payload, qos=1, **rest):
        """Publishes with all steps of the QoS."""
        if qos == 0:
            self.send(self.build.publish(topic, payload, **rest))
            return
        answer = self.offer(topic, payload, qos, **rest)
        assert answer.code < 0x80, f"{answer} for {topic!r}"
        if qos == 2:
            same(self.release(answer.id).code, 0)

    def holds(self, payload=None, **fields):
        """Returns the next message, unacknowledged. It must have this payload and these fields."""
        message = self.expect(p.PUBLISH)
        if payload is not None:
            fields["payload"] = p.encoded(payload)
        same({name: getattr(message, name) for name in fields}, fields)
        return message

    def gets(self, payload=None, **fields):
        """Like `holds`, with all steps of the QoS."""
        return self.acknowledge(self.holds(payload, **fields))

    def acknowledge(self, message):
        if message.qos == 2:
            self.record(message)
        if message.qos:
            self.send(self.build.ack(p.PUBACK if message.qos == 1 else p.PUBCOMP, message.id))
        return message

    def record(self, message):
        """Sends PUBREC and waits for PUBREL."""
        self.send(self.build.ack(p.PUBREC, message.id))
        same(self.expect(p.PUBREL, message.id).code, 0)

    def decline(self, message):
        self.send(self.build.ack(p.PUBACK if message.qos == 1 else p.PUBREC, message.id, 0x80))

    def rest(self):
        """Returns all packets until the server closes the connection."""
        return self.early + list(iter(self.read, None))

    def ends(self, *codes):
        """The server closes the connection; in MQTT 5, after DISCONNECT with one of these codes."""
        rest = self.rest()
        wanted = [[(p.DISCONNECT, code)] for code in codes] if self.version == p.V5 else [[]]
        assert [(packet.kind, packet.code) for packet in rest] in wanted, f"it ended with {rest}"

    def is_refused(self, *codes):
        """The server closes the connection without accepting it; given codes, after CONNACK with one of them."""
        rest = self.rest()
        assert all(packet.kind == p.CONNACK and packet.code for packet in rest), rest
        assert not codes or (rest and rest[0].code in codes), f"it was refused with {rest}"

    def leave(self, code=0, **properties):
        self.send(self.build.disconnect(code, **properties))
        self.rest()
        return self

    def drop(self):
        """Closes the connection without DISCONNECT."""
        self.stream.close()
        return self
