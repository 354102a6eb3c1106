"""Byte streams to the server: TCP, and WebSocket on top of it."""

import contextlib
import select
import socket

PATIENCE_S = 20
TEXT, BINARY, CLOSE, PING, PONG = 1, 2, 8, 9, 10


class Tcp:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, data):
        # The next read shows that the server has closed the connection.
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(data)

    def read(self, count):
        """Returns fewer bytes only at the end of the connection."""
        data = b""
        with contextlib.suppress(ConnectionError):
            while len(data) < count and (more := self.socket.recv(count - len(data))):
                data += more
        return data

    def has_input(self, seconds):
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return bool(poll.poll(seconds * 1000))

    def close(self):
        self.socket.close()


class WebSocket(Tcp):
    def __init__(self, port, offer="mqtt"):
        super().__init__(port)
        self.unread, self.answer = b"", ""
        super().send(
            "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n"
            f"Sec-WebSocket-Protocol: {offer}\r\n\r\n".encode()
        )
        while not self.answer.endswith("\r\n\r\n") and (byte := super().read(1)):
            self.answer += byte.decode().lower()

    def send(self, data, opcode=BINARY, is_last=True):
        size, mask = len(data), b"mask"
        short, width = (size, 0) if size < 126 else (126, 2) if size < 1 << 16 else (127, 8)
        head = bytes([is_last << 7 | opcode, 0x80 | short]) + (size.to_bytes(width, "big") if width else b"")
        masked = int.from_bytes(data, "big") ^ int.from_bytes((mask * (size // 4 + 1))[:size], "big")
        super().send(head + mask + masked.to_bytes(size, "big"))

    def read(self, count):
        while len(self.unread) < count and (head := super().read(2)):
            opcode, size = head[0] & 0x0F, head[1]
            if size >= 126:
                size = int.from_bytes(super().read(2 if size == 126 else 8), "big")
            data = super().read(size)
            assert opcode != TEXT, "a text frame"
            if opcode in (CLOSE, PING):
                self.send(data, PONG if opcode == PING else CLOSE)
            else:
                self.unread += data
        data, self.unread = self.unread[:count], self.unread[count:]
        return data

    def has_input(self, seconds):
        return bool(self.unread) or super().has_input(seconds)
