"""Other people's MQTT clients with each other, and with Autobahn's WAMP clients.

    run.py SIGNALBOX NODE_MODULES RUST_CLIENTS

Starts a node with the executable SIGNALBOX. The other two are as in ../pairs/run.py, and empty for none. Prints
`passed`, `FAILED` and `skipped` lines for run.sh.
"""

import contextlib
import functools
import itertools
import pathlib
import shutil
import sys
import tempfile
import typing

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent))

import cases  # noqa: E402
from clients import Mosquitto, Paho, Program, Remote, Terms  # noqa: E402
from logins.node import Authority, Node  # noqa: E402
from pairs.run import Adapter, environment, say  # noqa: E402

SCHEMES = ("mqtt", "mqtts", "ws", "wss")
REALMS = """
[[realm]]
name = "realm1"
mqtt_payloads = ["json:json.", "arguments:arguments."]
"""


class Client(typing.NamedTuple):
    """One library with one version of MQTT on one transport."""

    library: str
    version: str
    scheme: str
    connect: typing.Callable

    def __str__(self):
        return f"{self.library} {self.version} {self.scheme}"

    @property
    def level(self):
        """A name that is the same in a topic and in a URI."""
        return str(self).replace(".", "").replace(" ", "_")


class Stage:
    """The node and the clients. `stack` ends their processes."""

    def __init__(self, stack, binary, node_modules, rust_clients):
        self.stack, self.binary, self.node_modules = stack, binary, node_modules
        self.folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.authority, self.numbers = Authority(self.folder, "authority"), itertools.count()
        self.start_node()
        self.clients = []
        script = ["node", HERE / "mqtt_js.js"]
        for library, connect, versions, schemes in [
            ("paho", Paho, ("3.1.1", "5"), SCHEMES),
            ("mqtt.js", node_modules and self.remote(script), ("3.1.1", "5"), SCHEMES),
            ("rumqttc", rust_clients and self.remote([rust_clients, "rumqttc"]), ("3.1.1", "5"), SCHEMES[:1]),
            ("mosquitto", shutil.which("mosquitto_sub") and Mosquitto, ("3.1", "3.1.1", "5"), SCHEMES[:2]),
        ]:
            if connect:
                self.clients += [Client(library, *way, connect) for way in itertools.product(versions, schemes)]
            else:
                say(f"skipped mqtt with {library}: it is not installed")

    def remote(self, command):
        program = Program(command, environment(self.node_modules))
        self.stack.callback(program.stop)
        return functools.partial(Remote, program.ready())

    def start_node(self):
        (self.folder / "data/admin.address").unlink(missing_ok=True)
        self.node = Node(self.binary, self.folder, self.authority, "mqtt = true", REALMS)
        self.stack.callback(self.node.kill, "control", "data")
        self.urls = self.node.await_urls()

    def connect(self, client, id=None, **terms):
        address = self.urls["rss" if client.scheme in ("mqtts", "wss") else "rs"].partition("://")[2]
        url = f"{client.scheme}://{address}{'/mqtt' if client.scheme in ('ws', 'wss') else ''}"
        id = id or f"client{next(self.numbers)}"
        connection = client.connect(Terms(id, url, client.version, self.authority.file, **terms))
        if isinstance(connection, Mosquitto):
            self.stack.callback(connection.drop)
        return connection

    def wamp_clients(self):
        for name, serializer in [("autobahn-python", "cbor"), ("autobahn-js", "json")]:
            if self.node_modules or name == "autobahn-python":
                adapter = Adapter(name, self.urls["ws"], serializer, self.node_modules, "")
                try:
                    yield name.replace("-", "_"), adapter.ready()
                finally:
                    adapter.stop()


def main():
    with contextlib.ExitStack() as stack:
        stage = Stage(stack, *sys.argv[1:])
        for group in cases.GROUPS:
            with cases.case(group.__name__.replace("_", " ")):
                group(stage)


main()
