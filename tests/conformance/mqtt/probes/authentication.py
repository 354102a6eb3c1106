"""Enhanced authentication, with SCRAM as RFC 5802 and RFC 7677 define it."""

import base64
import hashlib
import hmac
import secrets

import packets as p
from client import same
from scene import ANN, ONLY_5, shows

METHOD = "SCRAM-SHA-256"
CONTINUE, AGAIN = 0x18, 0x19


class Scram:
    """The client's side of one exchange."""

    def __init__(self, password=ANN["password"]):
        self.password, self.nonce = password, secrets.token_hex(12)
        self.first = f"n,,n={ANN['user']},r={self.nonce}".encode()

    def answer(self, client, code=CONTINUE, method=METHOD):
        """Answers the server's challenge, and works out the `signature` that the server owes."""
        challenge = client.expect(p.AUTH)
        same(challenge.code, CONTINUE)
        data = challenge.properties["data"]
        fields = dict(field.split("=", 1) for field in data.decode().split(","))
        assert fields["r"].startswith(self.nonce) and fields["r"] != self.nonce, fields
        salt, final = base64.b64decode(fields["s"]), f"c=biws,r={fields['r']}".encode()
        salted = hashlib.pbkdf2_hmac("sha256", self.password.encode(), salt, int(fields["i"]))
        transcript, key = b",".join([self.first[3:], data, final]), sign(salted, b"Client Key")
        proof = bytes(a ^ b for a, b in zip(key, sign(hashlib.sha256(key).digest(), transcript)))
        self.signature = b"v=" + base64.b64encode(sign(sign(salted, b"Server Key"), transcript))
        client.send(client.build.auth(code, method=method, data=final + b",p=" + base64.b64encode(proof)))


def sign(key, message):
    return hmac.digest(key, message, "sha256")


def begin(s, scram, **terms):
    return s.open(secured=True).start(s.name(), method=METHOD, data=scram.first, **terms)


def log_in(s, **terms):
    scram = Scram()
    client = begin(s, scram, session_expiry=600 * s.is_lasting, **terms)
    scram.answer(client)
    connack = client.expect(p.CONNACK)
    same((connack.code, connack.properties.get("data")), (0, scram.signature))
    return client


@shows("4.12.0-1", ONLY_5)
def unknown_method(s):
    for secured in (False, True):
        s.open(secured).start(s.name(), method="unknown").is_refused(0x8C, p.NOT_AUTHORIZED)


@shows("3.15.2-1 4.12.0-2 4.12.0-5 4.12.1-1", ONLY_5, lasting_too=True)
def scram_admits_and_can_be_repeated(s):
    client, scram = log_in(s).subscribe(s.topic, 1), Scram()
    client.send(s.build.auth(AGAIN, method=METHOD, data=scram.first))
    client.publish(s.topic, "during")
    client.gets("during")
    scram.answer(client)
    success = client.expect(p.AUTH)
    same((success.code, success.properties["data"]), (0, scram.signature))
    client.publish(s.topic, "after")
    client.gets("after")


@shows("4.12.0-3 4.12.0-4 4.12.0-5", ONLY_5)
def wrong_answer_is_refused(s):
    for scram, fault in [(Scram("wrong"), {}), (Scram(), {"code": AGAIN}), (Scram(), {"method": "other"})]:
        client = begin(s, scram)
        scram.answer(client, **fault)
        client.is_refused(p.PROTOCOL_ERROR, 0x86, p.NOT_AUTHORIZED, 0x8C)


@shows("3.1.2-30", ONLY_5)
def nothing_passes_during_the_login(s):
    subscriber, client = s.subscriber(**ANN), begin(s, Scram())
    client.expect(p.AUTH)
    client.publish(s.topic, "smuggled", 0)
    client.is_refused()
    subscriber.gets_nothing()


@shows("4.12.1-1 4.12.1-2", ONLY_5)
def failed_repeat_ends_the_connection(s):
    client, scram = log_in(s), Scram("wrong")
    client.send(s.build.auth(AGAIN, method=METHOD, data=scram.first))
    scram.answer(client)
    client.ends(p.NOT_AUTHORIZED)
    client = log_in(s)
    client.send(s.build.auth(AGAIN, method="other", data=scram.first))
    client.ends(p.PROTOCOL_ERROR, 0x8C)


@shows("4.12.0-7")
def auth_without_a_method(s):
    s.rejects(s.build.auth(AGAIN, method=METHOD, data=Scram().first))


@shows("3.15.1-1", ONLY_5)
def reserved_flags_of_auth(s):
    for bit in (1, 2, 4, 8):
        client = log_in(s)
        client.send(p.u8(p.AUTH | bit), s.build.auth(AGAIN, method=METHOD, data=Scram().first)[1:])
        client.ends(p.MALFORMED)


@shows("3.15.2-2 3.15.2-3", ONLY_5)
def challenge_fits(s):
    data = begin(s, Scram()).expect(p.AUTH).properties["data"]
    size = len(s.build.auth(CONTINUE, method=METHOD, data=data))
    same(begin(s, Scram(), packet_max=size).expect(p.AUTH).size, size)
