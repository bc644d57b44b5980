"""The last in-memory replica finds a member that keeps its data, or reports the loss."""

from __future__ import annotations

import contextlib
import logging
import threading
from concurrent.futures import ThreadPoolExecutor

import bruit
import pytest
from conftest import alone, until
from servers import reserved_port

OPTIONS = {"cluster": "last-copy"}

# Writes once and prints its length whenever that changes. SIGTERM makes it leave.
PEER = """
    import signal, sys, time, bruit
    name, kind, bind, *seeds = sys.argv[1:]
    signals, last = set(), None
    signal.signal(signal.SIGTERM, lambda number, _: signals.add(number))
    with bruit.Node(name, bind=bind, seeds=seeds, profile="local", cluster="last-copy", leave_timeout=30) as node:
        data = getattr(node, kind)("data")
        written = data.put(str(time.time()), "") if kind == "map" else data.append(b"")
        written.wait(len(seeds), timeout=20)
        print("address", node.address)
        while not signals:
            if last != (last := len(data)):
                print("has", last)
            time.sleep(0.01)
"""

both_kinds = pytest.mark.parametrize("kind", ["map", "log"])


@pytest.fixture
def peer(script):
    def start(kind, *seeds, name="peer", bind="127.0.0.1:0"):
        process = script(PEER, name, kind, bind, *seeds)
        process.address = process.expect("address")
        return process

    return start


@pytest.fixture
def fixed_address():
    with contextlib.ExitStack() as stack:
        yield f"127.0.0.1:{reserved_port(stack)}"


def write(node, kind, key="key"):
    return node.map("data").put(key, "") if kind == "map" else node.log("data").append(b"")


def loss_report(caplog, node):
    def reports():
        return [one for one in caplog.records if "may be lost" in one.getMessage() and one.bruit_node == node.name]

    until(reports)
    [report] = reports()
    return report


@both_kinds
def test_stop_delivers_the_last_write_or_warns(kind, caplog):
    with alone(**OPTIONS) as keeper:
        data = getattr(keeper, kind)("data")
        for count in range(1, 6):
            with alone(f"writer-{count}", seeds=[keeper.address], **OPTIONS) as writer:
                writer.settled(timeout=20)
                write(writer, kind, str(count))
                writer.stop()
            until(lambda count=count: len(data) == count or "has confirmed this node's last writes" in caplog.text)


@both_kinds
@pytest.mark.parametrize("timeout", [None, 0.001])
def test_stop_warns_of_a_write_that_no_replica_confirms(peer, kind, timeout, caplog):
    with alone(**OPTIONS) as node:
        getattr(node, kind)("data")
        peer(kind, node.address).pause()
        write(node, kind)
        with contextlib.suppress(bruit.TimeoutError):
            node.stop(timeout)
        assert loss_report(caplog, node).levelno == logging.WARNING


@both_kinds
@pytest.mark.parametrize("own_write", ["none", "confirmed", "unconfirmed"])
@pytest.mark.parametrize("fate", ["left", "killed", "dead", "forgotten"])
def test_a_seed_reports_that_it_drops_the_last_copy(peer, kind, own_write, fate, caplog):
    with alone(**OPTIONS) as node:
        getattr(node, kind)("data")
        other = peer(kind, node.address)
        if own_write == "confirmed":
            write(node, kind).wait(1, timeout=20)
        if fate == "left":
            other.process.terminate()
            other.succeed(60)
        else:
            other.kill()
        if fate in ("dead", "forgotten"):
            until(lambda: any(str(member.state) == "dead" for member in node.members()), 30)
        if fate == "forgotten":
            node.forget("peer")
        if own_write == "unconfirmed":
            write(node, kind)
        node.leave(20)
        assert node.stats()["hand_overs_failed"] == 1
    report = loss_report(caplog, node)
    assert report.levelno == (logging.WARNING if fate == "left" else logging.ERROR)
    assert ("last writes" if own_write == "unconfirmed" else "last reachable copy") in report.getMessage()


@pytest.mark.parametrize("closes", [False, True], ids=["open", "closed"])
def test_a_reader_logs_an_error_if_its_peer_is_silent_but_not_yet_dead(peer, closes, caplog):
    seed = peer("map")
    with alone(seeds=[seed.address], profile="wan", **OPTIONS) as node:
        until(lambda: len(node.map("data")) == 1, 20)
        seed.pause()
        if closes:
            node.map("data").close()
        with contextlib.suppress(bruit.TimeoutError):
            node.leave(2)
    assert loss_report(caplog, node).levelno == logging.ERROR


def test_leave_succeeds_when_all_other_members_have_just_crashed(peer):
    with alone(profile="lan", **OPTIONS) as node:
        node.map("data")
        for other in [peer("map", node.address, name=name) for name in "abc"]:
            other.kill()
        node.leave(20)
        assert node.stats()["hand_overs_failed"] == 1


def test_a_bystander_parks_the_data_without_waiting_for_crashed_replicas(peer):
    with alone(profile="lan", **OPTIONS) as node, alone(seeds=[node.address], profile="wan", **OPTIONS) as bystander:
        node.map("data")
        others = [peer("map", node.address, name=name) for name in "abc"]
        bystander.wait_for(5, timeout=20)
        until(lambda: len(node.map("data")) == 3, 20)
        for other in others:
            other.kill()
        node.leave(20)
        assert node.stats()["hand_overs_failed"] == 0 and len(bystander.map("data")) == 3


@both_kinds
@pytest.mark.parametrize("kind_before", ["map", "log"])
def test_leave_finds_a_seed_that_has_just_restarted(peer, fixed_address, kind, kind_before):
    seed, was_replica = peer(kind_before, bind=fixed_address), int(kind == kind_before)
    with alone(seeds=[seed.address], profile="wan", **OPTIONS) as node:
        write(node, kind).wait("all", timeout=20)
        until(lambda: len(getattr(node, kind)("data")) == 1 + was_replica, 20)
        seed.kill()
        seed = peer(kind, bind=seed.address)
        node.leave(60)
        assert node.stats()["hand_overs_failed"] == 0
    seed.expect(f"has {2 + was_replica}")


@pytest.mark.parametrize("reopens_at_once", [False, True])
def test_replicas_that_close_together_keep_the_data(reopens_at_once):
    def close_and_reopen(node, name):
        together.wait(20)
        node.map(name).close()
        if not reopens_at_once:
            until(lambda: any(member.stats()["collections_parked"] for member in (a, b)), 20)
            together.wait(20)
        until(lambda: len(node.map(name)) == 1, 20)

    together = threading.Barrier(2)
    with alone(profile="lan", **OPTIONS) as a, alone(seeds=[a.address], profile="lan", **OPTIONS) as b:
        for name in "abcdef":
            b.map(name)
            a.map(name).put("key", "").wait(1, timeout=20)
            with ThreadPoolExecutor(2) as pool:
                list(pool.map(close_and_reopen, (a, b), (name, name)))
        assert [node.stats()["hand_overs_failed"] for node in (a, b)] == [0, 0]


def test_a_member_parks_the_data_of_a_replica_that_left_before_its_first_view():
    with alone(profile="wan", **OPTIONS) as node:
        data = node.map("data")
        with alone(seeds=[node.address], **OPTIONS) as other:
            write(other, "map").wait(1, timeout=20)
        data.close()
        until(lambda: node.stats()["collections_parked"] == 1, 20)
        assert len(node.map("data")) == 1


@pytest.mark.parametrize("end", ["reopens", "leaves", "expires"])
def test_the_only_remaining_member_parks_what_it_closes(peer, end):
    with alone(park_time="1s" if end == "expires" else "10m", **OPTIONS) as node:
        data = node.map("data")
        other = peer("map", node.address)
        other.process.terminate()
        other.succeed(60)
        data.close()
        if end == "expires":
            until(lambda: node.stats()["hand_overs_failed"] == 1 and node.stats()["collections_parked"] == 0, 30)
            return
        until(lambda: node.stats()["collections_parked"] == 1, 20)
        if end == "reopens":
            write(node, "map").wait("all", timeout=20)
            assert len(node.map("data")) == 2
        assert node.stats()["hand_overs_failed"] == 0
    assert node.stats()["hand_overs_failed"] == 1
