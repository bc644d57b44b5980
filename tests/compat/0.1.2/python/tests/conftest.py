"""Helpers of the frozen tests of release 0.1.2."""

import json
import os
import subprocess
import sys
import time

import bruit
import pytest

SOON = 60
HOUR = 3600
# A busy machine must not make members declare each other dead.
OPTIONS = {"bind": "127.0.0.1:0", "profile": "local", "suspicion_mult": 100}


@pytest.fixture(autouse=True)
def private_directory(tmp_path, monkeypatch):
    """Run each test in a directory of its own, without the user's umask and CLI settings."""
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith(("BRUIT_", "SERF_"))]:
        monkeypatch.delenv(name)
    umask = os.umask(0o077)
    yield
    os.umask(umask)


@pytest.fixture
def start(private_directory, tmp_path, monkeypatch):
    """Starts nodes with a key that only this test and its CLI commands have. `join` lists the nodes to use as seeds."""
    nodes, key = [], bruit.generate_key()
    (tmp_path / "cluster.key").write_text(key)
    monkeypatch.setenv("BRUIT_KEY_FILE", str(tmp_path / "cluster.key"))

    def start(name, *join, **options):
        nodes.append(bruit.Node(name, **{"keys": [key], "seeds": [node.address for node in join], **OPTIONS, **options}).start())
        return nodes[-1]

    yield start
    for node in nodes:
        node.stop(timeout=SOON)


def until(condition):
    deadline = time.monotonic() + SOON
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


def take(iterator, count):
    return [next(iterator) for _ in range(count)]


def leased(scenario):
    """Return `scenario(name)`. A busy machine can stall a holder for a whole lease; it then runs again, with another name."""
    for attempt in range(10):
        try:
            return scenario(f"attempt-{attempt}")
        except (bruit.LostError, bruit.NoQuorumError):
            if attempt == 9:
                raise


def cli(line, *more, code=0):
    command = [sys.executable, "-m", "bruit", *line.split(), *map(str, more)]
    for _ in range(5):
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", timeout=2 * SOON)
        if done.returncode != 3:  # "No response": a busy machine can exceed the timeout of the handshake.
            break
    assert done.returncode == code, done
    return done.stdout.strip()


def cli_json(line, *more):
    return json.loads(cli(line, *more, "--format", "json"))
