"""An authenticator and an authoriser as users of Crossbar.io write them, and tokens of another issuer."""

import asyncio
import base64
import json
import threading
import time

import txaio
from autobahn.asyncio.component import Component
from autobahn.wamp.auth import derive_key, derive_scram_credential
from autobahn.wamp.exception import ApplicationError
from nacl.signing import SigningKey

from node import PATIENCE_S

REALM, ISSUER = "interop.decided", "https://login.example.com"
PASSWORD, KEY, OTHER_KEY = "known to the application", "0a" * 32, "0b" * 32
METHODS = ["ticket", "password", "wampcra", "scram", "cryptosign", "tls"]
SALTING = {"salt": "pepper", "iterations": 100, "keylen": 16}
SIGNER = SigningKey(bytes.fromhex(KEY))
USERS = {
    "dora": {"secret": PASSWORD, "pubkey": SIGNER.verify_key.encode().hex()},
    "salted": {"secret": PASSWORD, **SALTING},
    "derived": {"secret": derive_key(PASSWORD, **SALTING).decode(), **SALTING},
}


def authenticate(_realm, authid, details):
    is_right = authid in USERS and details["ticket"] in (None, PASSWORD)
    if details["authmethod"] == "tls":
        is_right = authid in details["transport"]["peer_certificate"]["names"]
    if not is_right:
        raise ApplicationError("com.example.no_such_user")
    return {"role": "guest", **USERS[authid]}


def authorize(session, uri, action, _options):
    return {"allow": (session["authrole"], uri, action) == ("guest", "wamp.session.get", "call")}


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def token(**claims):
    claims = {"iss": ISSUER, "sub": "tom", "aud": REALM, "exp": time.time() + 3600, **claims}
    signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
    return f"{signed}.{encoded(SIGNER.sign(signed.encode()).signature)}"


def serve(node, url):
    """Creates the realm, and registers both procedures from a thread of their own."""
    USERS["sam"] = derive_scram_credential("sam", PASSWORD)
    key = {"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": encoded(SIGNER.verify_key.encode())}
    node.call("realm.create", {
        "uri": REALM,
        "authmethods": [*METHODS, "jwt"],
        "authenticator": {"procedure": "auth.login", "authmethods": METHODS},
        "authorizer": {"procedure": "auth.permit", "roles": ["guest"]},
        "issuers": [{"issuer": ISSUER, "keys": {"keys": [key]}}],
        "users": [{"username": "backend", "password": PASSWORD}],
        "grants": [{"roles": ["backend"], "permissions": ["wamp.register"], "uri": "auth.", "match": "prefix"}],
    })
    login = {"ticket": {"authid": "backend", "ticket": PASSWORD}}
    component = Component(transports=[{"url": url, "max_retries": 0}], realm=REALM, authentication=login)
    is_registered = threading.Event()

    @component.on_join
    async def register(session, _details):
        # Refusals are expected; the default would log each.
        session.onUserError = lambda _failure, _message: None
        await session.register(authenticate, "auth.login")
        await session.register(authorize, "auth.permit")
        is_registered.set()

    loop = txaio.config.loop = asyncio.new_event_loop()
    loop.call_soon(component.start, loop)
    threading.Thread(target=loop.run_forever, daemon=True).start()
    if not is_registered.wait(PATIENCE_S):
        raise SystemExit("the authenticator could not register")
    return lambda: loop.call_soon_threadsafe(loop.stop)


def cases(authority, welcome, failed):
    """As `cases` in run.py."""
    dora = {"realm": REALM, "authid": "dora", "secret": PASSWORD}
    refused = [("wrong", {"secret": OTHER_KEY}, failed), ("unknown user", {"authid": "nobody"}, failed)]
    replayed = ("replayed", {"replay": True}, failed)
    return {
        "password": (dora, refused),
        "ticket": (dora, [
            *refused,
            ("a token of the issuer", {"authid": "tom", "secret": token()}, welcome),
            ("an expired token", {"authid": "tom", "secret": token(exp=time.time() - 1)}, failed),
            ("a token for another realm", {"authid": "tom", "secret": token(aud="other")}, failed),
        ]),
        "wampcra": (dora, [
            *refused,
            replayed,
            ("salted password", {"authid": "salted"}, welcome),
            ("salted key", {"authid": "derived"}, welcome),
            ("salted and wrong", {"authid": "salted", "secret": OTHER_KEY}, failed),
        ]),
        "scram": ({**dora, "authid": "sam"}, refused[:1]),
        "cryptosign": ({**dora, "secret": KEY}, [*refused, replayed]),
        "tls": ({**dora, "certificate": authority.sign("dora")}, refused[1:]),
    }
