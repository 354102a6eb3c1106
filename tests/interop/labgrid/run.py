"""labgrid 23, which was written for Crossbar.io, against a node that has imported a configuration of that router.

Usage: run.py SIGNALBOX NODE_CONFIG WS_URL, with labgrid on PYTHONPATH. It secures the node's realm1.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PATIENCE_S = 60
PERMISSION = {
    "uri": "*",
    "allow": dict.fromkeys(["call", "register", "publish", "subscribe"], True),
    "disclose": {"caller": True, "publisher": True},
}
ROUTER = {
    "type": "router",
    "realms": [{"name": "realm1", "roles": [{"name": "lab", "permissions": [PERMISSION]}]}],
    "transports": [
        {
            "type": "websocket",
            "endpoint": {"type": "tcp", "port": 20408},
            "auth": {"anonymous": {"type": "static", "role": "lab"}},
        }
    ],
}


class Lab:
    """The programs of labgrid, each with its log in one folder."""

    def __init__(self, folder, url):
        self.folder, self.running = folder, []
        self.environment = {**os.environ, "WS": url, "LG_CROSSBAR": url, "LG_HOSTNAME": "desk", "LG_USERNAME": "ann"}

    def start(self, name, *arguments):
        with (self.folder / f"{name}.log").open("w") as log:
            command = [sys.executable, "-u", "-m", f"labgrid.remote.{name}", *arguments]
            process = subprocess.Popen(command, cwd=self.folder, env=self.environment, stdout=log, stderr=log)
        self.running.append(process)
        return process

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def await_coordinator(self, text):
        until = time.monotonic() + PATIENCE_S
        while text not in self.log("coordinator"):
            assert time.monotonic() < until, f"the coordinator did not say {text!r}"
            time.sleep(0.05)

    def client(self, *arguments):
        assert self.start("client", *arguments).wait(PATIENCE_S) == 0, f"labgrid-client {arguments} has failed"
        return self.log("client")

    def stop(self):
        for process in self.running:
            process.kill()
            process.wait()


def acquire_a_place(lab):
    lab.start("coordinator")
    lab.await_coordinator("Coordinator ready")
    (lab.folder / "exports.yaml").write_text("board:\n  NetworkSerialPort: {host: localhost, port: 4000}\n")
    exporter = lab.start("exporter", "--name", "rack", "exports.yaml")
    lab.await_coordinator("NetworkSerialPort")
    for arguments in (["create"], ["add-match", "rack/board/*"], ["acquire"]):
        lab.client("-p", "bench", *arguments)
    shown = lab.client("-p", "bench", "show")
    assert "acquired: desk/ann" in shown and "rack/board/NetworkSerialPort" in shown, shown
    exporter.kill()
    until = time.monotonic() + PATIENCE_S
    while "rack/board" in lab.client("resources"):
        assert time.monotonic() < until, "the resources of an exporter that has left are still listed"
    assert "Traceback" not in lab.log("coordinator"), "a handler of the coordinator has failed"


def main():
    binary, config, url = sys.argv[1:]
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "crossbar.json").write_text(json.dumps({"version": 2, "workers": [ROUTER]}))
        command = [binary, "--config", config, "import", "crossbar", folder / "crossbar.json"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        lab = Lab(folder, url)
        try:
            acquire_a_place(lab)
        except AssertionError as error:
            print(f"FAILED  labgrid: {error}")
            for log in sorted(folder.glob("*.log")):
                print(f"--- {log.name} ends:\n{log.read_text()[-2000:]}")
            return 1
        finally:
            lab.stop()
    print("passed  labgrid: a client acquires the place of an exporter, whose resources leave with it")
    return 0


if __name__ == "__main__":
    sys.exit(main())
