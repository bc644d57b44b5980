"""Total order across kills, lost voters, failed stores and many writers."""

from __future__ import annotations

import json

import bruit
import pytest
from bruit.projections import Projection
from conftest import alone, simulated, until
from test_log_store import Store

VOTER = {"quorum": "a", "quorum_lease": "1s"}

# Keeps five of its own events in flight, and notes every event that its named reader gets.
MEMBER = """
    import itertools, json, sys
    import bruit

    node, run, numbers = bruit.Node(**json.loads(sys.argv[1])).start(), sys.argv[2], itertools.count()
    node.settled(timeout=60)
    orders = node.log("orders", one_order=True)
    orders.append_all([(run, b"%d" % next(numbers)) for _ in range(5)])
    with open(sys.argv[3], "a", buffering=1) as history:
        for event in orders.follow("history"):
            history.write(f"{event.position} {event.topic}/{int(event.data)}\\n")
            event.done()
            if event.topic == run:
                orders.append(b"%d" % next(numbers), topic=run)
                # More output would fill the pipe, which the test stops reading.
                if event.data == b"10":
                    print("ordered 10")
"""


@pytest.mark.slow
def test_all_members_read_one_order_although_each_is_killed_in_turn(bruit_cluster, script, tmp_path):
    voter, names = bruit_cluster(1, quorum="n0", quorum_lease="2s"), "abc"

    def start(name, run):
        options = {**voter.options, "name": name, "seeds": voter.seeds(), "data_dir": str(tmp_path / name), "log_level": 0}
        return script(MEMBER, json.dumps(options), f"{name}{run}", str(tmp_path / f"{name}.txt"))

    def history(name):
        """Without the events that were delivered again after a crash, provided that they kept their positions."""
        lines = (tmp_path / f"{name}.txt").read_text().split("\n")[:-1]
        return [line.split() for line in dict.fromkeys(lines)]

    members = [start(name, 0) for name in names]
    for member in members:
        member.expect("ordered 10", 60)
    # One of them is the sequencer.
    for name, member in zip(names, members):
        member.process.kill()
        member.process.wait()
        start(name, 1).expect("ordered 10", 60)

    expected = history("c")
    until(lambda: all(len(history(name)) >= len(expected) for name in names), 60)
    assert all(history(name)[: len(expected)] == expected for name in names)
    positions = [int(position) for position, _ in expected]
    assert positions == sorted(set(positions))
    for run in ["a0", "b0", "c0", "a1", "b1", "c1"]:
        numbers = [int(event[3:]) for _, event in expected if event.startswith(run)]
        assert len(numbers) > 10 and numbers == list(range(len(numbers))), run


def positions(events):
    return [(event.position, event.data) for event in events]


@pytest.mark.slow
def test_the_order_survives_kills_that_cost_the_voter_its_state(script, tmp_path):
    options = {**VOTER, "name": "a", "bind": "127.0.0.1:0", "data_dir": str(tmp_path / "a"), "log_level": 0}
    for run in "xyz":
        member = script(MEMBER, json.dumps(options), run, str(tmp_path / "history"))
        member.expect("ordered 10", 60)
        member.process.kill()
        member.process.wait()
        (tmp_path / "a" / "raft").unlink()
    lines = dict.fromkeys((tmp_path / "history").read_text().splitlines())
    assert [int(line.split()[0]) for line in lines] == list(range(1, len(lines) + 1))


def test_read_includes_own_events_and_a_projection_misses_none():
    with alone("a", **VOTER) as node:
        orders = node.log("orders", one_order=True)
        for number in range(1, 6):
            orders.append(b"%d" % number)
            assert positions(orders.read(timeout=30))[-1] == (number, b"%d" % number)
        total = Projection(orders, int, lambda count, _: count + 1).catch_up(30)
        assert (total.state, total.missing, len(orders)) == (5, 0, 5)


@pytest.mark.parametrize(("keep", "missing"), [(0, 0), (1, 2)])
def test_a_named_reader_keeps_its_place_when_the_order_is_turned_on(tmp_path, keep, missing):
    with alone("a", data_dir=tmp_path, **VOTER) as node:
        with node.log("orders") as orders:
            orders.append_all([("", b"")] * 4)
            next(orders.follow("billing")).done()
        orders = node.log("orders", one_order=True, keep_events=keep)
        assert orders.follow().next(30)
        event = orders.follow("billing").next(30)
        assert (event.position, event.missing) == (2 + missing, missing)


def test_a_late_joiner_gets_the_same_positions_behind_retention(bruit_cluster):
    nodes = bruit_cluster(2, quorum="n0", quorum_lease="2s", one_order=True, keep_events=3)
    orders = nodes[0].log("orders")
    orders.append_all([("", b"%d" % number) for number in range(1, 5_001)])
    expected = [(number, b"%d" % number) for number in range(4_998, 5_001)]
    assert positions(orders.read(timeout=30)) == expected
    until(lambda: nodes[0].stats()["event_log_records"] < 5_000, 20)
    assert positions(nodes[1].log("orders").read(timeout=30)) == expected


def test_a_sequencer_whose_store_fails_resigns(bruit_cluster):
    (voter, failing), store = bruit_cluster(2, quorum="n0", quorum_lease="2s", one_order=True), Store()
    failing.log("orders", store=store).append(b"before")
    assert failing.log("orders").follow().next(30)
    orders = voter.log("orders")
    assert len(list(orders.read(timeout=30))) == 1
    store.full = True
    orders.append(b"after")
    assert positions(orders.read(timeout=30)) == [(1, b"before"), (2, b"after")]


def test_a_stall_is_reported_with_its_cause(caplog):
    with alone("a", quorum="a,b,c") as node:
        node.log("orders", one_order=True).append(b"")
        until(lambda: node.stats()["event_logs_stalled"] == 1 and "no new events: no quorum" in caplog.text, 60)
        with pytest.raises(bruit.TimeoutError):
            list(node.log("orders").read(timeout=0.01))


@simulated(1, quorum="n0", quorum_lease="60s")
async def test_the_startup_lease_of_the_voters_is_no_stall(cluster):
    (node,) = cluster.nodes
    await node.log("orders", one_order=True).append(b"first")
    reader = node.log("orders").follow()
    while (event := await reader.anext(0.5)) is None:
        assert node.stats()["event_logs_stalled"] == 0
    assert positions([event]) == [(1, b"first")]
