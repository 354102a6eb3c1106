"""MQTT packets as bytes, written from the standard and sharing nothing with Signalbox's codec.

The builders write anything they are given, legal or not. `Packet` accepts only what a server may send.
"""

import io

V31, V311, V5 = 3, 4, 5

# The first byte of each packet, with the flags that it must have.
CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 0x10, 0x20, 0x30, 0x40, 0x50, 0x62, 0x70
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK = 0x82, 0x90, 0xA2, 0xB0
PINGREQ, PINGRESP, DISCONNECT, AUTH = 0xC0, 0xD0, 0xE0, 0xF0

# Flags of CONNECT.
CLEAN, WILL, WILL_RETAIN, PASSWORD, USER = 0x02, 0x04, 0x20, 0x40, 0x80
# Options of a subscription, beside its QoS.
NO_LOCAL, RETAIN_AS_PUBLISHED, RETAINED_IF_NEW, NO_RETAINED = 0x04, 0x08, 0x10, 0x20

MALFORMED, PROTOCOL_ERROR, NOT_AUTHORIZED = 0x81, 0x82, 0x87


def u8(number):
    return bytes([number])


def u16(number):
    return number.to_bytes(2, "big")


def u32(number):
    return number.to_bytes(4, "big")


def varint(number):
    return u8(number) if number < 128 else u8(number % 128 + 128) + varint(number // 128)


def binary(value):
    return u16(len(value)) + value


def text(value):
    return binary(encoded(value))


def pair(value):
    return text(value[0]) + text(value[1])


def encoded(value):
    return value.encode() if isinstance(value, str) else value


PROPERTIES = {
    "payload_format": (0x01, u8),
    "message_expiry": (0x02, u32),
    "content_type": (0x03, text),
    "response_topic": (0x08, text),
    "correlation": (0x09, binary),
    "subscription_ids": (0x0B, varint),
    "session_expiry": (0x11, u32),
    "assigned_id": (0x12, text),
    "server_keep_alive": (0x13, u16),
    "method": (0x15, text),
    "data": (0x16, binary),
    "wants_problems": (0x17, u8),
    "will_delay": (0x18, u32),
    "wants_response_information": (0x19, u8),
    "response_information": (0x1A, text),
    "server_reference": (0x1C, text),
    "words": (0x1F, text),
    "receive_max": (0x21, u16),
    "alias_max": (0x22, u16),
    "alias": (0x23, u16),
    "qos_max": (0x24, u8),
    "has_retain": (0x25, u8),
    "user_properties": (0x26, pair),
    "packet_max": (0x27, u32),
    "has_wildcards": (0x28, u8),
    "has_subscription_ids": (0x29, u8),
    "has_shared": (0x2A, u8),
}
PROPERTY_CODES = {code: (name, form) for name, (code, form) in PROPERTIES.items()}

# The reason codes and the properties that each packet of an MQTT 5 server may have, in hexadecimal.
ALLOWED = {
    CONNACK: (
        "00 80 81 82 83 84 85 86 87 88 89 8a 8c 90 95 97 99 9a 9b 9c 9d 9f",
        "11 12 13 15 16 1a 1c 1f 21 22 24 25 26 27 28 29 2a",
    ),
    PUBLISH: ("", "01 02 03 08 09 0b 23 26"),
    PUBACK: ("00 10 80 83 87 90 91 97 99", "1f 26"),
    PUBREC: ("00 10 80 83 87 90 91 97 99", "1f 26"),
    PUBREL: ("00 92", "1f 26"),
    PUBCOMP: ("00 92", "1f 26"),
    SUBACK: ("00 01 02 80 83 87 8f 91 97 9e a1 a2", "1f 26"),
    UNSUBACK: ("00 11 80 83 87 8f 91", "1f 26"),
    PINGRESP: ("", ""),
    DISCONNECT: (
        "00 80 81 82 83 87 89 8b 8c 8d 8e 8f 90 93 94 95 96 97 98 99 9a 9b 9c 9d 9e 9f a0 a1 a2",
        "1c 1f 26",
    ),
    AUTH: ("00 18", "15 16 1f 26"),
}
CODES_BEFORE_5 = {CONNACK: "00 01 02 03 04 05", SUBACK: "00 01 02 80"}


def packet(first, *parts):
    body = b"".join(parts)
    return u8(first) + varint(len(body)) + body


class Builder:
    """Builds the packets of one version. Keyword arguments beyond the named ones are properties."""

    def __init__(self, version):
        self.version = version

    def properties(self, **values):
        """A list repeats its property. Versions before 5 have none."""
        body = b""
        for name, value in values.items():
            code, form = PROPERTIES[name]
            body += b"".join(u8(code) + form(one) for one in (value if isinstance(value, list) else [value]))
        return varint(len(body)) + body if self.version == V5 else b""

    def will(self, topic, payload="gone", qos=0, retain=False, **properties):
        """Returns the flags and the fields of a will, for `connect`."""
        fields = self.properties(**properties) + text(topic) + text(payload)
        return WILL | qos << 3 | retain * WILL_RETAIN, fields

    def connect(self, name, clean=True, will=(0, b""), user=None, password=None, **rest):
        flags, fields = clean * CLEAN | will[0], text(name) + will[1]
        for flag, value in [(USER, user), (PASSWORD, password)]:
            if value is not None:
                flags, fields = flags | flag, fields + text(value)
        return self.raw_connect(flags, fields, **rest)

    def raw_connect(self, flags, fields, keep_alive=0, protocol=None, level=None, **properties):
        head = text(protocol or ("MQIsdp" if self.version == V31 else "MQTT")) + u8(level or self.version)
        return packet(CONNECT, head, u8(flags), u16(keep_alive), self.properties(**properties), fields)

    def publish(self, topic, payload="", qos=0, id=1, retain=False, dup=False, **properties):
        head = text(topic) + (u16(id) if qos else b"") + self.properties(**properties)
        return packet(PUBLISH | dup << 3 | qos << 1 | retain, head, encoded(payload))

    def subscribe(self, *filters, id=1, **properties):
        """Takes pairs of a filter and its options."""
        entries = (text(filter) + u8(options) for filter, options in filters)
        return packet(SUBSCRIBE, u16(id), self.properties(**properties), *entries)

    def unsubscribe(self, *filters, id=1):
        return packet(UNSUBSCRIBE, u16(id), self.properties(), *map(text, filters))

    def ack(self, kind, id, code=0):
        return packet(kind, u16(id), u8(code) if code else b"")

    def disconnect(self, code=0, **properties):
        return packet(DISCONNECT, u8(code) + self.properties(**properties) if code or properties else b"")

    def auth(self, code, **properties):
        return packet(AUTH, u8(code), self.properties(**properties))


class Reader:
    """Reads fields with `read(count)`. Its methods have the names of the functions that write them."""

    def __init__(self, read):
        self.read = read

    def take(self, count):
        taken = self.read(count)
        assert len(taken) == count, "a packet ends inside a field"
        return taken

    def u8(self):
        return self.take(1)[0]

    def u16(self):
        return int.from_bytes(self.take(2), "big")

    def u32(self):
        return int.from_bytes(self.take(4), "big")

    def varint(self):
        digits = self.take(1)
        while digits[-1] >= 128:
            digits += self.take(1)
        number = sum(digit % 128 << 7 * place for place, digit in enumerate(digits))
        assert digits == varint(number) and len(digits) <= 4, f"{number} is written as {digits.hex()}"
        return number

    def binary(self):
        return self.take(self.u16())

    def text(self):
        value = self.binary().decode()
        assert "\0" not in value, value
        return value

    def pair(self):
        return self.text(), self.text()

    def properties(self, allowed):
        found, block = {}, Reader(io.BytesIO(self.take(self.varint())).read)
        while code := block.read(1):
            assert code in allowed, f"property {code.hex()} is out of place"
            name, form = PROPERTY_CODES[code[0]]
            value = getattr(block, form.__name__)()
            if name in ("user_properties", "subscription_ids"):
                found.setdefault(name, []).append(value)
            else:
                assert name not in found, f"{name} is there twice"
                found[name] = value
        return found


class Packet:
    """A packet from the server, checked for flags, lengths, strings, reason codes and properties."""

    def __init__(self, version, first, body):
        self.kind = kind = PUBLISH if first & 0xF0 == PUBLISH else first
        assert kind in ALLOWED and (version == V5 or kind < DISCONNECT), f"a packet begins with {first:#x}"
        codes, allowed = ALLOWED[kind]
        self.size, self.codes, self.properties = len(packet(first, body)), [], {}
        stream = io.BytesIO(body)
        reader = Reader(stream.read)
        self.read_head(version, first, reader)
        needs_properties = kind in (CONNACK, PUBLISH, SUBACK, UNSUBACK)
        if version == V5 and kind != PINGRESP:
            if not needs_properties:
                self.codes = list(reader.read(1))
            if needs_properties or stream.tell() < len(body):
                self.properties = reader.properties(bytes.fromhex(allowed))
        if kind == PUBLISH:
            self.payload = stream.read()
        elif kind in (SUBACK, UNSUBACK):
            self.codes = list(stream.read())
        assert not stream.read(), f"bytes after {self}"
        codes = bytes.fromhex(codes if version == V5 else CODES_BEFORE_5.get(kind, ""))
        assert set(self.codes) <= set(codes), f"the reason code is out of place in {self}"

    def read_head(self, version, first, reader):
        if self.kind == CONNACK:
            self.present, self.codes = reader.u8(), [reader.u8()]
            may_be_present = self.code == 0 and version != V31
            assert self.present <= may_be_present, f"wrong flags in {self}"
        elif self.kind == PUBLISH:
            self.dup, self.qos, self.retain = bool(first & 8), first >> 1 & 3, bool(first & 1)
            self.topic = reader.text()
            self.id = reader.u16() if self.qos else None
            assert self.qos < 3 and self.id != 0 and (self.qos or not self.dup), self
            assert not set(self.topic) & set("+#"), self
        elif self.kind < PINGRESP:
            self.id = reader.u16()

    @property
    def code(self):
        return self.codes[0] if self.codes else 0

    def __repr__(self):
        fields = (f"{name}={value!r:.200}" for name, value in vars(self).items() if name not in ("kind", "codes"))
        return f"<packet {self.kind:#x} [{bytes(self.codes).hex(' ')}] {' '.join(fields)}>"
