"""A valve that reports its state and takes commands: valve.py NAME."""

import sys

from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.reasoncodes import ReasonCode


class Valve:
    def __init__(self, name: str) -> None:
        self.topic, self.state = f"valves/{name}", b"closed"
        # The session is persistent, so commands wait while the valve is offline.
        self.client = Client(CallbackAPIVersion.VERSION2, client_id=name, clean_session=False)
        self.client.tls_set("keys/ca.pem", f"keys/{name}.pem", f"keys/{name}.key")
        self.client.will_set(f"{self.topic}/state", "offline", qos=1, retain=True)
        self.client.on_connect, self.client.on_message = self.connected, self.commanded

    def run(self) -> None:
        self.client.connect_async("localhost", 28883)
        self.client.loop_forever(retry_first_connection=True)

    def connected(self, client: Client, _data: object, _flags: object, reason: ReasonCode, _properties: object) -> None:
        if reason.is_failure:
            sys.exit(f"{self.topic} was refused: {reason}")
        client.subscribe(f"{self.topic}/command", qos=1)
        self.report()

    def commanded(self, _client: Client, _data: object, message: MQTTMessage) -> None:
        if message.payload in (b"open", b"closed"):
            self.state = message.payload
            self.report()

    def report(self) -> None:
        self.client.publish(f"{self.topic}/state", self.state, qos=1, retain=True)


Valve(sys.argv[1]).run()
