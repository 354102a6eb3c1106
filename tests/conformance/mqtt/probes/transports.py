"""Packets in a stream of bytes, and in WebSocket frames."""

import packets as p
from scene import shows
from streams import TEXT, WebSocket


@shows("4.2.0-1 6.0.0-2")
def packets_may_be_cut_anywhere(s):
    payload = bytes(range(256))
    for size in (1, 7, 300, 10_000):
        data = s.build.connect(s.name()) + s.build.subscribe((s.topic, 0)) + s.build.publish(s.topic, payload) * 3
        client = s.open()
        for at in range(0, len(data), size):
            client.send(data[at : at + size])
        for _ in range(3):
            client.gets(payload)


@shows("6.0.0-2")
def frames_may_be_fragments(s):
    stream, connect = WebSocket(s.ports.websocket), s.build.connect(s.name())
    client = s.open(stream=stream)
    stream.send(connect[:5], is_last=False)
    stream.send(connect[5:] + b"\xc0", opcode=0)
    stream.send(b"")
    stream.send(b"\0")
    client.expect(p.PINGRESP)


@shows("6.0.0-1")
def text_frame_ends_the_connection(s):
    subscriber, client = s.subscriber(), s.open(stream=WebSocket(s.ports.websocket)).start(s.name())
    client.expect(p.CONNACK)
    client.stream.send(s.build.publish(s.topic, "valid as text too"), TEXT)
    client.rest()
    subscriber.gets_nothing()


@shows("6.0.0-3 6.0.0-4")
def subprotocol_is_mqtt(s):
    def answer(offer):
        return s.open(stream=WebSocket(s.ports.websocket, offer)).stream.answer

    for offer in ("mqtt", "chat, mqtt"):
        assert "\r\nsec-websocket-protocol: mqtt\r\n" in answer(offer), offer
    assert not answer("chat").startswith("http/1.1 101")
