"""Logins with xconn; see `Client` in run.py."""

import os

from wampproto import auth
from wampproto.exception import ApplicationError
from wampproto.serializers import CBORSerializer, JSONSerializer, MsgPackSerializer
from xconn import Client as Connection

import adapter

SERIALIZERS = {"json": JSONSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}
SIGNERS = {"wampcra": auth.WAMPCRAAuthenticator, "cryptosign": auth.CryptoSignAuthenticator}


class Authenticator(auth.IClientAuthenticator):
    """Answers every challenge as xconn's own authenticator answered the first."""

    def __init__(self, method, authid, secret):
        # The other methods send their secret as it is, or get no challenge.
        self.signer, self.proof = SIGNERS.get(method, auth.TicketAuthenticator)(authid, secret), None
        super().__init__(method, authid, self.signer.auth_extra)

    def authenticate(self, challenge):
        self.proof = self.proof or self.signer.authenticate(challenge)
        return self.proof


class Client:
    def log_in(self, url, serializer, realm, method, authid="", secret="", replay=False):
        if not replay:
            self.authenticator = Authenticator(method, authid, secret)
        try:
            session = Connection(self.authenticator, SERIALIZERS[serializer]()).connect(url, realm)
        except ApplicationError as error:
            return error.message
        try:
            return session.call("wamp.session.get", [session._base_session.id]).args[0]
        finally:
            session.leave()


adapter.serve(Client())
# Its reader threads would go on.
os._exit(0)
