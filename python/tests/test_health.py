"""Breaks a cluster in each way, and expects the same finding from every interface."""

import pathlib
import signal
import socket
import subprocess
import time

import bruit
import pytest
from agents import CALM, KEY, LIMIT, LINUX, OTHER_KEY, Agent
from bruit import testing
from conftest import alone, until
from servers import program, reserved_port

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


def is_healthy(node: bruit.Node) -> bool:
    return "\nbruit_healthy 1\n" in node.metrics()


def fails(node: bruit.Node, check: str) -> bool:
    return f'bruit_problem{{check="{check}"}} 1' in node.metrics()


@pytest.mark.slow
def test_short_pauses_leave_a_node_ready(fleet):
    a = fleet.agent("a", **CALM)
    b = fleet.agent("b", seed=a.host, local_health_max=1, stall_threshold="20ms", log_stats="1s", **CALM)
    recovers(b)

    def is_at_worst_after_a_pause() -> bool:
        b.process.send_signal(signal.SIGSTOP)
        time.sleep(0.3)
        b.process.send_signal(signal.SIGCONT)
        return "\nbruit_health_score 1\n" in b.get("/metrics")[1]

    until(is_at_worst_after_a_pause, LIMIT)
    assert b.get("/readyz") == (200, "ok\n")


@pytest.mark.parametrize("membership", ["full", "partial"])
def test_there_is_no_quorum_without_voters(membership):
    with alone(readiness="quorum", membership=membership) as node:
        until(lambda: not fails(node, "joining"), LIMIT)
        assert fails(node, "no_quorum") and not is_healthy(node)


def test_a_node_that_sees_the_voters_but_cannot_reach_them_has_no_quorum():
    options = {"quorum_lease": 1, "readiness": "quorum", **CALM}
    with alone("a", quorum="a", **options) as a, alone("b", seeds=[a.address], **options) as b:
        until(lambda: is_healthy(b), LIMIT)
        testing.cut(a, b)
        until(lambda: fails(b, "no_quorum"), LIMIT)
        assert not is_healthy(b) and len(b.members()) == 2 and is_healthy(a)
        testing.heal(a, b)
        until(lambda: is_healthy(b), LIMIT)


def test_a_node_that_is_cut_off_has_not_joined_unless_it_is_the_only_voter():
    options = {"readiness": "joined", "probe_interval": 0.1, "probe_timeout": 0.04, "probe_indirect_timeout": 0.04}
    options.update(probe_timeout_min=0.04, local_health_max=0, seed_retry_max=1, forget_dead=1, join_timeout=1)
    with alone("a", quorum="a", **options) as a, alone("b", seeds=[a.address], **options) as b:
        until(lambda: is_healthy(b), LIMIT)
        testing.cut(a, b)
        until(lambda: fails(a, "isolated") and fails(b, "isolated"), LIMIT)
        assert is_healthy(a) and not is_healthy(b)
        until(lambda: 'bruit_members{state="dead"} 0' in b.metrics(), LIMIT)
        assert not is_healthy(b)
        testing.heal(a, b)
        until(lambda: is_healthy(b), LIMIT)


def test_the_survivor_of_two_peers_stays_ready():
    with alone("a", edition=2) as a, alone("b", edition=2, seeds=[a.address]) as b:
        b.settled(LIMIT)
        a.stop()
        until(lambda: fails(b, "isolated"), LIMIT)
        assert is_healthy(b)


def test_a_node_recognises_another_of_its_addresses_among_its_seeds(fleet):
    port = reserved_port(fleet)
    # A call to itself would outlast the test.
    options = {"keys": [KEY], "readiness": "joined", "join_timeout": 600, "advertise": f"127.0.0.1:{port}"}
    with bruit.Node(bind=f"0.0.0.0:{port}", seeds=[f"127.0.1.1:{port}"], **options) as node:
        until(lambda: is_healthy(node), LIMIT)


def test_an_identity_that_expires_soon_is_reported(fleet, tmp_path: pathlib.Path):
    authority, file = tmp_path / "authority", tmp_path / "identity"
    trusted = bruit.identity(authority)
    bruit.install_certificate(file, bruit.issue_certificate(authority, bruit.identity(file), name="a", lifetime=5.5 * 86400))
    node, warnings = alone("a", keys=[KEY], identity=file, identity_authority=trusted), []
    node.on_event(lambda event: warnings.append(event.text), kinds=bruit.Warned)
    with node:
        until(lambda: any("identity expires in 5 days" in text for text in warnings) and is_healthy(node), LIMIT)
        assert fails(node, "certificate") and 'expiry_timestamp_seconds{option="identity"}' in node.metrics()


@pytest.mark.slow
def test_a_tls_certificate_is_reported_until_it_is_renewed(fleet, tmp_path: pathlib.Path):
    def issue(days: int) -> None:
        words = f"x509 -req -in request -key key -days {days} -out cert -extfile extensions"
        subprocess.run([program("openssl"), *words.split()], cwd=tmp_path, check=True, capture_output=True)

    words = "req -new -newkey ed25519 -nodes -subj /CN=a -keyout key -out request"
    subprocess.run([program("openssl"), *words.split()], cwd=tmp_path, check=True, capture_output=True)
    (tmp_path / "extensions").write_text("subjectAltName = DNS:localhost")
    issue(0)
    a = fleet.agent("a", websocket=f"{fleet.host('a')}:9101", websocket_cert=tmp_path / "cert", websocket_key=tmp_path / "key")
    a.writes("log", "websocket_cert expired")
    assert "websocket_cert expired" in a.attempt("doctor")[1]
    issue(1)
    assert not a.findings("certificate")


def test_flags_set_what_a_file_can_and_the_log_shows_requests_as_json(fleet):
    a = fleet.agent("a", key=OTHER_KEY, **CALM)
    b = Agent(fleet, "b", **CALM)
    flags = [f"seeds={a.host}, {b.host}", f"key={OTHER_KEY}", "meta.role=db"]
    b.spawn("agent", *(f"--set={flag}" for flag in flags), stderr=subprocess.DEVNULL)
    a.sees(2)
    assert "role=db" in a.run("members", "--name", "b")
    a.run("tags", "--set", "x=y")
    a.writes("log", 'requests {"do":"tags","set":{"x":"y"}')
