"""Breaks a cluster in each way, and expects the same finding from every interface."""

import signal
import socket

import pytest
from agents import LIMIT, LINUX, OTHER_KEY, Agent
from conftest import until

pytestmark = LINUX


def expect(agent, check, text, ready):
    until(lambda: text in agent.findings(check), LIMIT)
    until(lambda: f'bruit_problem{{check="{check}"}} 1' in agent.get("/metrics")[1], LIMIT)
    until(lambda: text in agent.get("/status")[1], LIMIT)
    until(lambda: (done := agent.attempt("doctor"))[0] == 1 and text in done[1], LIMIT)
    until(lambda: agent.get("/readyz")[0] == (200 if ready else 503), LIMIT)
    # An election can interrupt readiness.
    until(lambda: agent.attempt("health")[0] == (0 if ready else 1), LIMIT)
    assert agent.get("/livez")[0] == 200


def recovers(agent):
    agent.run("health", "--strict", "--wait", "1m")


@pytest.mark.slow
def test_a_node_is_unready_until_its_seed_starts(fleet):
    b = fleet.agent("b", seed=fleet.host("a"), seed_retry_max="1s")
    expect(b, "never_joined", "no process listens", ready=False)
    assert b.get("/healthz") == (200, "ok\n")
    b.edit("seed =", "readiness = joined\nseed =")
    b.process.send_signal(signal.SIGHUP)
    until(lambda: b.get("/healthz")[0] == 503 and "\nbruit_healthy 0" in b.get("/metrics")[1], LIMIT)
    fleet.agent("a")
    recovers(b)


@pytest.mark.slow
def test_the_first_member_is_ready_but_not_one_with_a_wrong_key_or_name(fleet):
    seeds = ", ".join(map(fleet.host, "abc"))
    a = fleet.agent("a", seeds=seeds)
    recovers(a)
    expect(fleet.agent("b", seeds=seeds, key=OTHER_KEY), "wrong_key", a.host, ready=False)
    expect(fleet.agent("c", seed=a.host, name="a"), "refused", "name in use", ready=False)


@pytest.mark.slow
def test_lost_voters_stall_the_order(fleet):
    options = {"seed": fleet.host("a"), "quorum": "a,b,c", "readiness": "quorum", "quorum_lease": "2s"}
    a, b, c = (fleet.agent(name, "log = orders one_order=true", **options) for name in "abc")
    recovers(a)
    recovers(b)
    c.kill()
    expect(a, "voter_down", "down: c", ready=True)
    b.kill()
    until(lambda: a.findings("no_quorum"), LIMIT)
    a.run("log", "append", "orders", "x")
    expect(a, "no_quorum", "1 of 3 voters", ready=False)
    expect(a, "isolated", "lost contact", ready=False)
    expect(a, "order_stalled", "no quorum of the voters answers", ready=False)


@pytest.mark.slow
def test_a_full_disk_causes_lag(fleet):
    a = fleet.agent("a", "map = m", "log = l")
    b = fleet.agent("b", "map = m", "log = l", seed=a.host, data_dir="data", health_patience="2s")
    recovers(b)
    b.set_disk_full(True)
    a.run("kv", "put", "m", "k", "v")
    expect(b, "disk", "cannot be written to data_dir", ready=False)
    a.run("log", "append", "l", "x")
    expect(b, "disk", "segment-", ready=False)
    a.run("log", "append", "l", "y")
    expect(b, "replication_lag", "writes of other members", ready=False)
    b.set_disk_full(False)
    b.run("health", "--wait", "1m")


@pytest.mark.slow
def test_a_script_that_holds_up_events_is_named(fleet):
    a = fleet.agent("a", "handler = user:x=until test -e go; do sleep 0.1; done", health_patience="1s")
    a.run("event", "x")
    a.run("event", "x")
    expect(a, "handlers_blocked", "user:x", ready=True)
    (a.path / "go").touch()
    recovers(a)


def test_systemd_gets_the_finding_instead_of_ready(fleet):
    b = Agent(fleet, "b", seed=fleet.host("a"), readiness="joined", seed_retry_max="1s")
    manager = fleet.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
    manager.bind(f"\0{b.host}")
    manager.settimeout(LIMIT)
    b.env.update(NOTIFY_SOCKET=f"@{b.host}", WATCHDOG_USEC="8000000")
    b.start()
    said = (message.decode() for message in iter(lambda: manager.recv(4096), b""))
    assert (first := next(said)).startswith("STATUS=") and "never joined" in first
    fleet.agent("a")
    assert any(message.startswith("READY=1") for message in said) and "WATCHDOG=1" in said
    b.process.send_signal(signal.SIGHUP)
    assert any(message.startswith("RELOADING=1\nMONOTONIC_USEC=") for message in said) and next(said) == "READY=1"
