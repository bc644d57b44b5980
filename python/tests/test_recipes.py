"""The agent configurations in packaging/, through what their service managers do to them."""

from __future__ import annotations

import pathlib
import re
import signal
import subprocess
import textwrap

import pytest
from agents import LINUX, Agent, Fleet

pytestmark = LINUX

PACKAGING = pathlib.Path(__file__).parents[2] / "packaging"
DOCKER = (PACKAGING / "docker/agent.conf").read_text(encoding="utf-8")
SYSTEMD = (PACKAGING / "systemd/agent.conf").read_text(encoding="utf-8")
MANIFEST = (PACKAGING / "kubernetes/bruit.yaml").read_text(encoding="utf-8")
KUBERNETES = textwrap.dedent(MANIFEST.split("agent.conf: |\n")[1].split("---")[0])
PODS = ["bruit-0", "bruit-1", "bruit-2"]


def settings(config: str) -> list[str]:
    """Those that do not depend on the network."""
    return [line for line in config.splitlines() if not re.match("#|seeds|http|$", line)]


def pod(fleet: Fleet, name: str, generation: int) -> Agent:
    """Each generation has new addresses, and the same volumes."""
    volume = fleet.path / name
    volume.mkdir(exist_ok=True)
    seeds = ", ".join(fleet.host(f"{other}.{generation}") for other in PODS)
    lines = [line.replace("/var/lib/bruit", str(volume)) for line in settings(KUBERNETES)]
    return Agent(fleet, f"{name}.{generation}", *lines, name=name, seeds=seeds, identity=volume / "identity", quorum_lease="3s")


def test_docker_and_kubernetes_run_the_same_cluster() -> None:
    assert settings(DOCKER) == settings(KUBERNETES)


def test_the_packaged_agent_runs_alone_on_loopback_without_a_key(fleet: Fleet) -> None:
    agent = fleet.agent("a", SYSTEMD.replace("/var/lib/bruit", str(fleet.path / "a")), key="")
    agent.run("health", "--wait", "1m")
    agent.run("kv", "put", "config", "k", "v")
    assert agent.run("kv", "get", "config", "k") == "v"
    agent.stop()


def test_the_first_voter_handles_signals_while_it_waits_for_the_others(fleet: Fleet) -> None:
    first = pod(fleet, PODS[0], 0).start()
    first.process.send_signal(signal.SIGHUP)
    first.writes("log", "configuration reloaded")
    assert (first.get("/livez")[0], first.get("/readyz")[0]) == (200, 503)
    first.stop()


@pytest.mark.slow
def test_pods_return_at_new_addresses_after_fs_group_has_changed_their_volumes(fleet: Fleet) -> None:
    pods = [pod(fleet, name, 0).start() for name in PODS]
    for member in pods:
        member.run("health", "--wait", "1m")
    assert all(name in pods[0].run("stores") for name in PODS)
    pods[0].run("lock", "nightly", "--timeout", "1m", "--", "true")
    for command in "kv put config k", "log append events", "agreed put config k":
        pods[0].run(*command.split(), "before")
    key = pods[0].run("keygen").encode()
    pods[0].run("keys", "install", "-", data=key)
    pods[0].run("keys", "use", "-", "--require-all", data=key)
    primary = pods[0].run("keys", "list").split()[0]
    for name, member in zip(PODS, pods):
        member.stop()
        subprocess.run("chmod -R ug+rwX . && find . -type d -exec chmod g+s {} +", shell=True, cwd=fleet.path / name, check=True)

    pods = [pod(fleet, name, 1).start() for name in PODS]
    for member in pods:
        member.run("health", "--wait", "1m")
    pods[2].run("lock", "nightly", "--timeout", "1m", "--", "true")
    for command in "kv get config k", "log list events --count 1", "agreed get config k":
        assert pods[2].run(*command.split()).strip().endswith("before")
    assert pods[2].run("keys", "list").split()[0] == primary
