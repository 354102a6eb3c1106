"""Logins with Autobahn|Python; see `Client` in run.py."""

import asyncio
import ssl
import urllib.parse

import txaio
from autobahn.asyncio.rawsocket import WampRawSocketClientFactory
from autobahn.asyncio.wamp import Session
from autobahn.asyncio.websocket import WampWebSocketClientFactory
from autobahn.wamp.auth import create_authenticator
from autobahn.wamp.serializer import CBORSerializer, JsonSerializer, MsgPackSerializer
from autobahn.wamp.types import ComponentConfig

import adapter

SERIALIZERS = {"json": JsonSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}
SECRET_NAMES = {"ticket": "ticket", "wampcra": "secret", "scram": "password", "cryptosign": "privkey"}


def authenticator_of(method, authid, secret):
    if method == "anonymous":
        return create_authenticator(method)
    if method in SECRET_NAMES:
        return create_authenticator(method, authid=authid, **{SECRET_NAMES[method]: secret})
    # The other methods send their secret as it is, or get no challenge.
    authenticator = create_authenticator("ticket", authid=authid, ticket=secret)
    authenticator.name, authenticator.on_challenge = method, lambda _session, _challenge: secret
    return authenticator


class Login(Session):
    def __init__(self, realm, authenticator, proof=None):
        super().__init__(ComponentConfig(realm))
        self.authenticator, self.proof, self.outcome = authenticator, proof, "closed"
        self.add_authenticator(authenticator)

    def onChallenge(self, challenge):
        if self.proof is None:
            self.proof = super().onChallenge(challenge)
        return self.proof

    async def on_join(self, details):
        self.outcome = "joined, but the call failed"
        try:
            self.outcome = await self.call("wamp.session.get", details.session)
        finally:
            self.leave()

    def on_leave(self, details):
        if self.outcome == "closed":
            self.outcome = details.reason
        self.disconnect()

    async def run(self, url, serializer, certificate=None, headers=None):
        serializer = SERIALIZERS[serializer]()
        target, tls = urllib.parse.urlparse(url), None
        if target.scheme in ("wss", "rss"):
            tls = ssl.create_default_context()
            if certificate:
                tls.load_cert_chain(certificate["cert"], certificate["key"])
        if target.scheme in ("ws", "wss"):
            factory = WampWebSocketClientFactory(lambda: self, url, serializers=[serializer], headers=headers)
        else:
            factory = WampRawSocketClientFactory(lambda: self, serializer=serializer)
        loop = asyncio.get_running_loop()
        _, protocol = await loop.create_connection(factory, target.hostname, target.port, ssl=tls)
        await asyncio.wait_for(protocol.is_closed, adapter.PATIENCE_S)
        return self.outcome


class Client:
    def __init__(self):
        self.last = None
        self.loop = txaio.config.loop = asyncio.new_event_loop()
        asyncio.set_event_loop(self.loop)

    def log_in(self, realm, method, authid=None, secret="", replay=False, **transport):
        if replay:
            # The authenticator keeps the nonce of SCRAM.
            self.last = Login(realm, self.last.authenticator, self.last.proof)
        else:
            self.last = Login(realm, authenticator_of(method, authid, secret))
        return self.loop.run_until_complete(self.last.run(**transport))


adapter.serve(Client())
