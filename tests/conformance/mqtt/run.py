"""Runs the MQTT probes against a server on 127.0.0.1. ../run.sh starts one.

    run.py OPEN WEBSOCKET SECURED [WORD...]

The ports are those of a TCP and a WebSocket listener that admit everybody, and of a TCP listener for the user in
scene.py. With words, only the probes run whose file, name or statements hold one.
"""

import concurrent.futures
import contextlib
import pathlib
import sys
import traceback

from scene import Ports, Scene, all_probes

# Probes spend most of their time waiting.
JOBS = 32


def scenes(probe, ports):
    for version in probe.versions:
        yield Scene(ports, version)
        if probe.lasting_too:
            yield Scene(ports, version, is_lasting=True)
    yield Scene(ports, probe.versions[0], is_web=True)


def passes(probe, scene):
    try:
        with contextlib.closing(scene):
            probe.run(scene)
    except Exception as error:  # noqa: BLE001: any exception fails this probe alone
        step = traceback.extract_tb(error.__traceback__)[1]
        place = f"{pathlib.Path(step.filename).name}:{step.lineno}"
        sys.stdout.write(f"FAILED  {place} {probe.run.__name__} ({scene}): {error!r}\n")
        return False
    return True


def main():
    ports, words = Ports(*map(int, sys.argv[1:4])), sys.argv[4:] or [""]
    with concurrent.futures.ThreadPoolExecutor(JOBS) as pool:
        runs = [
            pool.submit(passes, probe, scene)
            for probe in all_probes()
            if any(word in f"{probe.run.__module__} {probe.run.__name__} {probe.statements}" for word in words)
            for scene in scenes(probe, ports)
        ]
    passed = sum(run.result() for run in runs)
    print(f"{passed} passed, {len(runs) - passed} failed")
    sys.exit(not runs or passed < len(runs))


main()
