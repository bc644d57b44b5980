"""Runs the runbook's commands on agents with the packaged configuration. The test stands in for systemctl."""

import pathlib
import re
import shlex
import signal
import subprocess

import pytest
from agents import CLI, KEY, LIMIT, LINUX, Agent
from conftest import until

pytestmark = LINUX

ROOT = pathlib.Path(__file__).parents[2]


def member(fleet, name):
    packaged = (ROOT / "packaging/systemd/agent.conf").read_text().replace("/var/lib/bruit", str(fleet.path / name))
    seeds = ", ".join(map(fleet.host, "abc"))
    # On a busy machine the local health score stays high, and `doctor` would keep reporting it.
    options = {"seeds": seeds, "quorum_lease": "3s", "local_health_max": "0"}
    return Agent(fleet, name, packaged.replace("#quorum", "quorum"), **options).start()


@pytest.fixture
def agents(fleet):
    agents = {name: member(fleet, name) for name in "abc"}
    for agent in agents.values():
        agent.run("health", "--strict", "--wait", "1m")
    write(agents["a"], "before")
    return agents


def write(agent, value):
    for command in "kv put config k", "log append events", "agreed put config k":
        agent.run(*command.split(), value)


def works(agent):
    agent.run("lock", "nightly", "--timeout", "1m", "--", "true")
    for command in "kv get config k", "log list events --count 1", "agreed get config k":
        until(lambda command=command: agent.attempt(*command.split())[1].strip().endswith("before"), LIMIT)


def follow(agents, title, blocks=slice(None)):
    section = (ROOT / "docs/operations/runbook.md").read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    for names, block in re.findall(r"```sh\n# on (.*?)\n(.*?)```", section, re.DOTALL)[blocks]:
        for agent in map(agents.get, names.split(", ")):
            for part in re.split(r"systemctl (\w+) bruit\n", block.replace("/var/lib/bruit", str(agent.path))):
                if steps := {"stop": [agent.stop], "start": [agent.start], "restart": [agent.stop, agent.start]}.get(part):
                    for step in steps:
                        step()
                else:
                    shell = f'bruit() {{ {shlex.join(CLI)} "$@"; }}\n{part}'
                    subprocess.run(["sh", "-exc", shell], cwd=agent.path, env=agent.env, check=True, timeout=2 * LIMIT)


@pytest.mark.slow
def test_key_rotation_and_upgrade(agents):
    follow(agents, "Rotate the key")
    follow(agents, "Upgrade")
    works(agents["c"])
    assert agents["c"].run("keys", "id", KEY).strip() not in agents["c"].run("keys")


@pytest.mark.parametrize(("title", "lost", "new"), [("A voter is lost", "c", "d"), ("A majority is lost", "bc", "de")])
@pytest.mark.slow
def test_lost_voters(fleet, agents, title, lost, new):
    # A list waits until this voter has the write.
    agents["a"].run("agreed", "list", "config")
    for name in lost:
        agents[name].kill()
    for name in lost:
        agents["a"].sees_failed(name)
    agents.update({name: member(fleet, name) for name in new})
    follow(agents, title)
    works(agents["d"])
    until(lambda: agents["a"].attempt("doctor")[0] == 0, LIMIT)


@pytest.mark.slow
def test_an_agent_becomes_a_store_although_it_opened_its_data_after_it_had_heard_of_the_stores(fleet, agents):
    d = fleet.agent("d", "# data", edition="2", data_dir=fleet.path / "d/data", seeds=fleet.host("a"))
    until(lambda: d.attempt("stores")[0] == 0, LIMIT)
    d.edit("# data", "map = config\nlog = events keep_bytes=256MiB")
    d.process.send_signal(signal.SIGHUP)
    until(lambda: [*d.path.glob("data/log-events-*")], LIMIT)
    agents["a"].run("stores", "set", "a", "d")
    works(d)


@pytest.mark.slow
def test_a_full_disk(agents):
    a = agents["a"]
    a.set_disk_full(True)
    a.run("kv", "put", "config", "other", "x")
    agents["b"].run("agreed", "put", "config", "other", "x", "--timeout", "1m")
    assert a.attempt("log", "append", "events", "refused")[0] == 1
    until(lambda: all(store in a.findings("disk") for store in ("Raft", "config", "events")), LIMIT)
    follow(agents, "A disk is full", slice(1))
    a.set_disk_full(False)
    follow(agents, "A disk is full", slice(1, None))
    works(a)
    assert a.run("kv", "get", "config", "other") == "x"


@pytest.mark.slow
def test_backup_and_restore(agents):
    until(lambda: any(b"before" in file.read_bytes() for file in agents["a"].path.glob("data/map-*.bruit")), LIMIT)
    follow(agents, "Back up")
    write(agents["b"], "after")
    follow(agents, "Rotate the key")
    keys = agents["a"].run("keys", "list").split()[0]
    (revocations := agents["b"].path / "data/revocations").write_text("made after the backup")
    # The second restore finds the directories that the first has set aside.
    follow(agents, "Restore")
    revocations.write_text(revocations.read_text() + ", and later")
    follow(agents, "Restore")
    assert (agents["c"].run("keys", "list").split()[0], revocations.read_text()) == (keys, "made after the backup, and later")
    works(agents["c"])
    assert "after" not in agents["c"].run("log", "list", "events")
