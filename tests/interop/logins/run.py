"""Other people's clients log in by every method that they have.

    run.py SIGNALBOX NODE_MODULES

Starts a node with the executable SIGNALBOX. Each client tries each row of `cases` without TLS and with it,
and again after the control plane was killed. Prints `passed`, `FAILED` and `skipped` lines for run.sh.
"""

import concurrent.futures
import contextlib
import itertools
import pathlib
import subprocess
import sys
import tempfile
import time

from nacl.signing import SigningKey

import deciders
from node import Authority, Node

HERE = pathlib.Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "pairs"))

import run as pairs  # noqa: E402

REALM, OTHER_REALM = "interop.logins", "interop.other"
PASSWORD, OTHER_PASSWORD = "a good secret, \u00e4\u8a9e", "another secret"
KEY, OTHER_KEY, OLD_KEY, DISABLED_KEY = (f"{byte:02x}" * 32 for byte in range(1, 5))
# The cheapest that a node accepts, since Autobahn|JS derives its keys in JavaScript.
PBKDF2 = {"params": {"kdf": "pbkdf2", "iterations": 4096}}
# Autobahn's SCRAM works with Argon2id only, and WAMP-CRA never does, so SCRAM has realms of its own.
SCRAM_REALM, OTHER_SCRAM_REALM = f"{REALM}.scram", f"{OTHER_REALM}.scram"
ARGON2 = {"protocol": "scram", "params": {"kdf": "argon2id13", "iterations": 1, "memory": 64}}

WELCOME = "welcome"
FAILED = "wamp.error.authentication_failed"
NO_METHOD = "wamp.error.no_matching_auth_method"
CLOSED = "closed"

COMMON = {"anonymous", "trust", "password", "ticket", "wampcra", "cryptosign"}
SCHEMES = ["ws", "wss", "rs", "rss"]
# Adapter, methods and transports. Autobahn|JS and xconn take neither client certificates nor headers, and do
# not encrypt RawSocket. None of the clients has `wamp-scram`.
CLIENTS = {
    "autobahn-python": ("autobahn_python.py", COMMON | {"scram", "tls", "cookie"}, SCHEMES),
    "autobahn-js": ("clients.js", COMMON, ["ws", "wss"]),
    "wampy.js": ("clients.js", COMMON | {"tls", "cookie"}, ["ws", "wss"]),
    "xconn": ("xconn_python.py", COMMON, ["ws", "wss", "rs"]),
}
ONLY_OVER = {"tls": ["wss", "rss"], "cookie": ["ws", "wss"]}


def cases(tickets, authority, stranger):
    """By method: the right login, and rows of name, difference to the right login, and outcome."""
    elsewhere = {"realm": OTHER_REALM}
    replayed = ("replayed", {"replay": True}, FAILED)
    unknown = ("unknown user", {"authid": "nobody"}, FAILED)

    def by_password(other_realm=OTHER_REALM):
        return [
            ("wrong", {"secret": OTHER_PASSWORD}, FAILED),
            ("replaced", {"authid": "renewed"}, FAILED),
            ("disabled user", {"authid": "disabled"}, FAILED),
            ("for another realm", {"realm": other_realm}, FAILED),
            ("right in the other realm", {"realm": other_realm, "secret": OTHER_PASSWORD}, WELCOME),
            unknown,
        ]

    def cookie(ticket, realm=REALM):
        return {"realm": realm, "headers": {"Cookie": f"theme=dark; signalbox_ticket_{realm}={ticket}"}}

    forged = f"{tickets['right'].rpartition('.')[0]}.{tickets['other'].rpartition('.')[2]}"
    return {
        "anonymous": ({}, [("for another realm", elsewhere, NO_METHOD)]),
        "trust": ({"authid": "near"}, [
            ("from another address", {"authid": "far"}, NO_METHOD),
            ("without a source", {"authid": "ann"}, NO_METHOD),
            ("for another realm", elsewhere, NO_METHOD),
        ]),
        "password": ({"authid": "ann", "secret": PASSWORD}, by_password()),
        "wampcra": ({"authid": "ann", "secret": PASSWORD}, [*by_password(), replayed]),
        "scram": ({"realm": SCRAM_REALM, "authid": "ann", "secret": PASSWORD}, [
            *by_password(OTHER_SCRAM_REALM),
            replayed,
        ]),
        "ticket": ({"authid": "ann", "secret": tickets["right"]}, [
            ("the password", {"secret": PASSWORD}, WELCOME),
            ("a wrong password", {"secret": OTHER_PASSWORD}, FAILED),
            ("wrong signature", {"secret": forged}, FAILED),
            ("expired", {"secret": tickets["expired"]}, FAILED),
            # A ticket is a bearer token: it may be used again until it is revoked.
            ("replayed", {"replay": True}, WELCOME),
            ("revoked", {"secret": tickets["revoked"]}, FAILED),
            ("older than the password", {"authid": "renewed", "secret": tickets["renewed"]}, FAILED),
            ("disabled user", {"authid": "disabled", "secret": tickets["disabled"]}, FAILED),
            ("of another user", {"authid": "carl"}, FAILED),
            ("for another realm", elsewhere, FAILED),
            ("right in the other realm", {**elsewhere, "secret": tickets["other"]}, WELCOME),
            unknown,
        ]),
        "cookie": ({"authid": "ann", **cookie(tickets["right"])}, [
            ("without a cookie", {"headers": {}}, NO_METHOD),
            ("wrong signature", cookie(forged), FAILED),
            ("expired", cookie(tickets["expired"]), FAILED),
            ("revoked", cookie(tickets["revoked"]), FAILED),
            ("of another user", {"authid": "carl"}, FAILED),
            ("for another realm", cookie(tickets["right"], OTHER_REALM), FAILED),
            ("right in the other realm", cookie(tickets["other"], OTHER_REALM), WELCOME),
        ]),
        "cryptosign": ({"authid": "ann", "secret": KEY}, [
            ("wrong", {"secret": OTHER_KEY}, FAILED),
            ("replaced", {"authid": "renewed", "secret": OLD_KEY}, FAILED),
            ("disabled user", {"authid": "disabled", "secret": DISABLED_KEY}, FAILED),
            ("for another realm", elsewhere, FAILED),
            ("right in the other realm", {**elsewhere, "secret": OTHER_KEY}, WELCOME),
            replayed,
            unknown,
        ]),
        "tls": ({"authid": "carl", "certificate": authority.sign("carl")}, [
            ("without a certificate", {"certificate": None}, NO_METHOD),
            ("wrong authority", {"certificate": stranger.sign("carl")}, CLOSED),
            ("expired", {"certificate": authority.sign("carl", days_left=-1)}, CLOSED),
            ("disabled user", {"authid": "disabled", "certificate": authority.sign("disabled")}, NO_METHOD),
            ("of another user", {"authid": "ann"}, NO_METHOD),
            ("for another realm", elsewhere, NO_METHOD),
        ]),
    }


def populate(node):
    """Creates the realms with their users. Returns tickets by name."""

    def user(name, password, key):
        public = SigningKey(bytes.fromhex(key)).verify_key.encode().hex()
        return {"username": name, "password": password, "authorized_keys": [public]}

    own = [
        user("ann", PASSWORD, KEY),
        user("renewed", PASSWORD, OLD_KEY),
        user("disabled", PASSWORD, DISABLED_KEY),
        *({"username": name} for name in ("carl", "near", "far")),
    ]
    others = [user("ann", OTHER_PASSWORD, OTHER_KEY), {"username": "near"}]
    for uri, methods, options, users in [
        (REALM, [*COMMON, "tls", "cookie"], PBKDF2, own),
        (OTHER_REALM, [*(COMMON - {"anonymous"}), "tls", "cookie"], PBKDF2, others),
        (SCRAM_REALM, ["scram"], ARGON2, own),
        (OTHER_SCRAM_REALM, ["scram"], ARGON2, others),
    ]:
        node.call("realm.create", {"uri": uri, "authmethods": sorted(methods), "password_opts": options})
        for one in users:
            node.call("user.add", uri, one)
    for name, cidr in [("near", "127.0.0.0/8"), ("far", "192.0.2.0/24")]:
        node.call("source.add", REALM, {"usernames": [name], "cidr": cidr, "authmethod": "trust"})
    issued = {
        "expired": node.call("ticket.issue", REALM, "ann", expiry_time_secs=1),
        "revoked": node.call("ticket.issue", REALM, "ann"),
        "renewed": node.call("ticket.issue", REALM, "renewed"),
        "disabled": node.call("ticket.issue", REALM, "disabled"),
        "other": node.call("ticket.issue", OTHER_REALM, "ann"),
    }
    node.call("ticket.revoke", REALM, issued["revoked"]["ticket"])
    issued["right"] = node.call("ticket.issue", REALM, "ann")
    for realm in (REALM, SCRAM_REALM):
        node.call("user.change_password", realm, "renewed", OTHER_PASSWORD)
        node.call("user.disable", realm, "disabled")
    node.call("user.update", REALM, "renewed", {"authorized_keys": []})
    # `expires_at` is rounded down to seconds.
    time.sleep(max(0, issued["expired"]["expires_at"] + 1 - time.time()))
    return {name: answer["ticket"] for name, answer in issued.items()}


class Client(pairs.Adapter):
    """An adapter (see ../pairs/adapter.py) with the one command `log_in`.

    It takes `url`, `serializer`, `realm`, `method` and, as needed, `authid`, `secret`, `certificate` and
    `headers`. With `replay` it sends the HELLO and AUTHENTICATE of its previous login again. It answers the
    result of `wamp.session.get` for the new session, the reason of ABORT, or "closed".
    """

    def __init__(self, name, node_modules, authority):
        file, self.methods, self.schemes = CLIENTS[name]
        self.name = name
        is_python = file.endswith(".py")
        program = [sys.executable] if is_python else ["node", "--no-deprecation", *pairs.NODE_FLAGS]
        self.process = subprocess.Popen(
            [*program, str(HERE / file), name],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={
                **pairs.environment(node_modules),
                "PYTHONPATH": str(HERE.parent / "pairs"),
                "SSL_CERT_FILE": authority.file,
                "NODE_EXTRA_CA_CERTS": authority.file,
            },
            text=True,
            bufsize=1,
        )

    def check(self, login, wanted):
        if login.get("replay"):
            self.check({**login, "replay": False}, WELCOME)
        outcome = self.do("log_in", **login)
        if wanted == WELCOME and isinstance(outcome, dict):
            pairs.expect(outcome["authmethod"], login["method"], "the method")
            if "authid" in login:
                pairs.expect(outcome["authid"], login["authid"], "the user")
        else:
            pairs.expect(outcome, wanted, "the outcome")

    def check_all(self, table, urls, circumstance):
        serializers = itertools.cycle(pairs.SERIALIZERS)
        for scheme, (method, (right, rows)) in itertools.product(self.schemes, table.items()):
            if method not in self.methods or scheme not in ONLY_OVER.get(method, SCHEMES):
                continue
            for name, difference, wanted in [("right", {}, WELCOME), *rows]:
                serializer = next(serializers)
                login = {"url": urls[scheme], "serializer": serializer, "realm": REALM, "method": method}
                what = f"logins: {self.name} over {scheme} with {serializer}{circumstance}: {method}, {name}"
                try:
                    self.check({**login, **right, **difference}, wanted)
                except pairs.Wrong as wrong:
                    pairs.say(f"FAILED  {what}: {wrong}")
                else:
                    pairs.say(f"passed  {what}")


def check_all(clients, *arguments):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda client: client.check_all(*arguments), clients))


def main(binary, node_modules):
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        authority, stranger = Authority(folder, "authority"), Authority(folder, "stranger")
        clients = []
        for name in CLIENTS:
            if pairs.is_installed(name, node_modules, None):
                clients.append(Client(name, node_modules, authority))
                stack.callback(clients[-1].stop)
            else:
                pairs.say(f"skipped logins: {name} is not installed")
        node = Node(binary, folder, authority)
        stack.callback(node.kill, "control", "data")
        urls = node.await_urls()
        table = cases(populate(node), authority, stranger)
        check_all([client.ready() for client in clients], table, urls, "")
        stack.callback(deciders.serve(node, urls["ws"]))
        node.kill("control")
        check_all(clients, table, urls, ", control plane away")
        check_all(clients, deciders.cases(authority, WELCOME, FAILED), urls, ", procedures decide")


if __name__ == "__main__":
    main(*sys.argv[1:])
