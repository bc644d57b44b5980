"""The CLI with few links, relays, frozen nodes, binary values and every kind of shared data."""

import signal
import subprocess

import pytest
from agents import CALM, KEY, LIMIT, LINUX, OTHER_KEY
from conftest import until

pytestmark = LINUX


@pytest.mark.slow
def test_link_eviction_spares_locks_and_relayed_streams(fleet):
    a = fleet.agent("a", max_links=2, quorum="a", quorum_lease="5s", **CALM)
    b = fleet.agent("b", "map = m", seed=a.host, **CALM)
    others = [fleet.node(f"n{number}", a, **CALM) for number in range(8)]
    a.sees(10)
    until(lambda: a.attempt("kv", "put", "m", "k", "1")[0] == 0, LIMIT)
    watch = a.spawn("kv", "watch", "m", stdout=subprocess.PIPE)
    holder = a.spawn("lock", "l", "--", "sh", "-c", "echo yes >held; until test -e go; do sleep 0.1; done")
    a.writes("held", "yes")
    assert watch.stdout.readline() == b"k = 1\n"
    assert a.json("why", "b")["silent"] == []
    for node in others:
        # These requests only force evictions. One that begins amid them may lose its response, and says to try again.
        until(lambda name=node.name: a.attempt("info", name)[0] == 0, LIMIT)
    assert a.json("info", "--stats")["links_evicted"] > 0
    b.run("kv", "put", "m", "k", "2")
    assert watch.stdout.readline() == b"k = 2\n"
    (a.path / "go").touch()
    assert holder.wait(LIMIT) == 0


def test_a_member_at_max_links_answers_a_relayed_request(fleet):
    a = fleet.agent("a", **CALM)
    sink = fleet.node("sink", a, **CALM)
    sink.on_message("large", lambda message: b"")
    for number in range(5):
        node = fleet.node(f"n{number}", a, max_links=1, **CALM)
        for one in node, sink:
            one.wait_for(number + 3, timeout=LIMIT)
        node.request("sink", bytes(10_000), topic="large", timeout=LIMIT)
        assert node.name in a.run("info", node.name)


@pytest.mark.slow
def test_a_member_behind_a_relay_answers(fleet):
    gateway = fleet.agent("gateway", **CALM)
    b = fleet.agent("b", seed=gateway.host, **CALM)
    x = fleet.agent("x", "map = m", seed=gateway.host, transport="tcp", reachable="false", advertise=fleet.host("wall"), **CALM)
    b.sees(3)
    x.sees(3)
    x.run("kv", "put", "m", "k", "-", data=b"v" * 200_000)
    assert b.json("info", "x")["name"] == "x" and x.json("info", "b")["name"] == "b"
    assert b.run("data", "read", "m") == f"k = {'v' * 200_000}\n"
    until(lambda: b.attempt("doctor")[0] == 0, LIMIT)


@pytest.mark.slow
def test_a_stream_reports_a_frozen_node_and_continues(fleet):
    a = fleet.agent("a", "map = m")
    a.run("kv", "put", "m", "k", "1")
    watch = a.spawn("kv", "watch", "m", stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    watch.stdout.readline()
    a.process.send_signal(signal.SIGSTOP)
    assert b"frozen" in watch.stderr.readline()
    a.process.send_signal(signal.SIGCONT)
    a.run("kv", "put", "m", "k", "2")
    assert b"responds again" in watch.stderr.readline() and watch.stdout.readline() == b"k = 2\n"


@pytest.mark.slow
def test_every_kind_of_data_is_listed_and_read(fleet):
    kinds = "open = map:m, set:s, counter:c, rate:1h:r, text:t, log:l"
    a = fleet.agent("a", quorum="a", quorum_lease="4s", **CALM)
    fleet.agent("b", kinds, "cache = p", "handler = query=printf '\\351'", seed=a.host, **CALM)
    node = fleet.node("n", a, quorum="a", quorum_lease="4s", **CALM)
    node.wait_for(3, timeout=LIMIT)
    m, s, c, r, t = node.map("m"), node.set("s"), node.counter("c"), node.rate("r", window=3600), node.text("t")
    log, cache = node.log("l"), node.cache("p")
    m.put("k", b"\xe9")
    s.add("element")
    c.add(7, key="k")
    r.acquire(key="k", limit=5)
    t.insert(0, "prose")
    log.append(b"\xe9", topic="paid")
    cache.set("k", b"cached")
    for namespace in "n1", "n2":
        a.run("agreed", "put", namespace, "k", "agreed", "--timeout", "1m")
    shown = {"m": "k = ", "s": "element", "c": "k = 7", "r": "k = 1", "t": "prose", "l": "paid", "p k": "cached", "n2": "agreed"}
    for words, text in shown.items():
        until(lambda words=words, text=text: text in a.attempt("data", "read", *words.split())[1], LIMIT)
    assert [data["kind"] for data in a.json("data")] == "counter log map agreed agreed cache rate set text".split()

    for command in "kv get m k", "log list l", "data read m":
        assert a.json(*command.split())["value_base64"] == "6Q=="
    assert a.json("request", "b", "q")["data_base64"] == "6Q=="
    assert a.json("query", "--timeout", "1m", "q")["ResponsesBase64"] == {"b": "6Q=="}
    node.meta["secret"] = b"\xe9"
    until(lambda: "6Q==" in a.run("members", "--format=json"), LIMIT)
    assert "6Q==" not in a.run("report", "--output", "-")
    with node.agreed("jobs").lock("nightly", timeout=LIMIT):
        assert a.run("leader", "jobs", "nightly") == "n\n"


@pytest.mark.slow
def test_keys_warns_of_a_member_that_has_left(fleet):
    a, b = fleet.agent("a"), fleet.agent("b", join_commands="true", join_timeout="10s")
    assert "E_REFUSED" in b.attempt("join", "exec:true")[2]
    b.run("join", a.host)
    b.run("leave")
    assert b.process.wait(LIMIT) == 0
    a.run("keys", "install", OTHER_KEY)
    assert "still use it: b." in a.attempt("keys", "use", OTHER_KEY)[2]
    assert a.attempt("keys", "remove", KEY, "--require-all")[0] == a.attempt("keys", "remove", "0" * 16)[0] == 1
    assert len(a.json("keys")["keys"]) == 2
