"""The agent as a daemon: restarts, reloads, event handlers and its log."""

import json
import os
import pathlib
import re
import signal
import subprocess

import pytest
from agents import CALM, KEY, LIMIT, LINUX, OTHER_KEY, Agent
from conftest import until

pytestmark = LINUX

# A grandchild that ignores SIGTERM.
STUBBORN = "handler = user:hang=trap '' TERM; sleep 200 & echo $! >pid; wait"


def hang(agent):
    agent.run("event", "hang")
    agent.writes("pid", "\n")
    return int(agent.read("pid"))


def is_gone(pid):
    try:
        return ") Z " in pathlib.Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


def ask(agent, topic):
    return agent.json("query", "--timeout", "1m", topic)["Responses"].get("a")


@pytest.mark.slow
def test_the_name_and_the_rotated_keys_survive_a_crash(fleet):
    a = fleet.agent("a", data_dir="data", **CALM)
    b = fleet.agent("b", name=None, seed=a.host, data_dir="data", **CALM)
    a.sees(2)
    name, old = b.json("info")["name"], a.run("keys", "list").split()[0]
    a.run("keys", "install", OTHER_KEY)
    a.run("keys", "use", a.run("keys", "id", OTHER_KEY).strip())
    a.run("keys", "remove", old)
    until(lambda: b.read("data/keyring").splitlines()[1:] == [OTHER_KEY], LIMIT)
    assert (b.path / "data/keyring").stat().st_mode & 0o077 == 0
    b.kill()
    b.start().sees(2)
    assert {member["name"] for member in b.json("members")["members"]} == {"a", name}

    # A newly configured key wins, for example after a leak.
    b.stop()
    b.edit(KEY, third := a.run("keygen").strip())
    assert b.start().json("info")["keys"]["opens"] == [a.run("keys", "id", third).strip()]


@pytest.mark.parametrize("reloads", [False, True])
@pytest.mark.slow
def test_an_edit_from_before_a_rotation_does_not_undo_it(fleet, reloads):
    a = fleet.agent("a", data_dir="data")
    third = a.run("keygen").strip()
    for old, new in (KEY, OTHER_KEY), (OTHER_KEY, third):
        for step in ("install", new), ("use", new), ("remove", old):
            a.run("keys", *step)
        until(lambda old=old: old not in a.read("data/keyring"), LIMIT)
        a.edit(KEY, OTHER_KEY)
    if reloads:
        a.process.send_signal(signal.SIGHUP)
        a.writes("log", "configuration reloaded")
    a.stop()
    assert a.start().json("info")["keys"]["opens"] == [a.run("keys", "id", third).strip()]
    a.writes("log", "superseded")


def test_a_rotation_waits_for_a_member_that_cannot_save_it(fleet):
    a = fleet.agent("a", **CALM)
    b = fleet.agent("b", seed=a.host, data_dir="data", **CALM)
    a.sees(2)
    b.set_disk_full(True)
    a.run("keys", "install", OTHER_KEY)
    until(lambda: b.findings("disk"), LIMIT)
    code, _, error = a.attempt("keys", "use", OTHER_KEY, "--require-all")
    assert code == 1 and "cannot save their keyring" in error


def test_a_reload_changes_only_what_has_changed(fleet):
    a = fleet.agent("a", "meta.state = serving", "meta.gone = x", "meta.version = 1", "handler = query:q=echo 1", "map = m1")
    a.run("tags", "--set", "state=drained", "--delete", "gone")
    for old, new in ("version = 1", "version = 2"), ("echo 1", "echo 2"), ("m1", "m2"):
        a.edit(old, new)
    a.process.send_signal(signal.SIGHUP)
    a.writes("log", "configuration reloaded\n")
    assert a.json("info")["tags"] == {"state": "drained", "version": "2"}
    assert [data["name"] for data in a.json("data")] == ["m2"]

    a.edit("query:q=echo 2", "qeury:q=echo 3")
    a.process.send_signal(signal.SIGHUP)
    a.writes("log", "line 4")
    a.edit("qeury", "query")
    assert ask(a, "q") == "2\n"


def test_slow_failed_and_forking_handlers_block_no_other(fleet):
    fork, fail = "handler = query:fork=sleep 200 & echo $!", "handler = query:fail=echo oops >&2; exit 3"
    a = fleet.agent("a", STUBBORN, fork, fail, "handler = query:long=seq 100000")
    pid = hang(a)
    os.kill(int(ask(a, "fork")), signal.SIGKILL)
    assert ask(a, "fail") is None
    assert ask(a, "long").endswith("[truncated: 588895 bytes exceed query_answer_max]\n")
    for text in "query:fail: oops", "exit status: 3", "truncated":
        a.writes("log", text)
    assert not is_gone(pid)


@pytest.mark.parametrize("end", ["timeout", "stop", "kill"])
@pytest.mark.slow
def test_a_handler_ends_with_all_its_processes(fleet, end):
    a = fleet.agent("a", STUBBORN, handler_grace="100ms", handler_timeout="3s" if end == "timeout" else None)
    pid = hang(a)
    {"timeout": lambda: a.writes("log", "exceeded handler_timeout"), "stop": a.stop, "kill": a.kill}[end]()
    until(lambda: is_gone(pid), LIMIT)


@pytest.mark.slow
def test_a_stopping_agent_lets_its_handler_finish(fleet):
    a = fleet.agent("a", "handler = user=echo $$ >pid; until test -e go; do sleep 0.1; done; echo yes >done", handler_grace="1m")
    hang(a)
    a.run("leave")
    (a.path / "go").touch()
    assert a.process.wait(LIMIT) == 0 and a.read("done")


@pytest.mark.slow
def test_a_full_or_closed_log_stops_nothing(fleet):
    a = Agent(fleet, "a", "handler = query:q=seq 30000 >&2; echo ok", log_format="json").start(stderr=subprocess.PIPE)
    assert ask(a, "q") == "ok\n"
    lost = next(line for line in map(json.loads, a.process.stderr) if "were lost" in line["message"])
    assert lost["level"] == "warn" and re.fullmatch(r"[\d-]{10}T[\d:]{8}\.\d{3}Z", lost["time"])
    a.process.stderr.close()
    assert ask(a, "q") == "ok\n"
    a.stop()


@pytest.mark.slow
def test_config_check_names_the_mistake(fleet):
    a = Agent(fleet, "a", 'log = l keep_time="7d"', quorum="a")
    assert "set data_dir" in a.run("config", "check")
    for text, cause in {
        "map = m\nprobe_interval = soon": "line 2",
        "map = a, b": "one name per line",
        "map = a keep_time=7d": "not an option of a map",
        "bind = 127.0.0.1\ndata_dir = agent.conf": "found a file",
        "name = a": "add one",
    }.items():
        a.config.write_text(text)
        code, _, error = a.attempt("config", "check")
        assert code == 2 and cause in error
