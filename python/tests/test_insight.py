"""What a program learns about its node and the others while it runs."""

from __future__ import annotations

import asyncio

import bruit
import bruit.aio
import pytest
from bruit.testing import cluster
from conftest import until


def test_a_node_tells_what_it_has_exchanged_with_a_member():
    with cluster(2) as (a, b):
        a.send(b.name, b"hello", topic="t", reliable=True)
        found = a.about(b.name)
        assert (found.member, found.messages_sent, found.bytes_sent, found.phi) == (b.name, 1, 6, None)
        assert 0 <= found.reliability <= 100
        until(lambda: a.about(b.name).heard is not None)
        until(lambda: b.about(a.name).messages_received == 1)
        until(lambda: a.about(b.name).bytes_queued == 0)
        with pytest.raises(bruit.NotFoundError):
            a.about("nobody")
        with pytest.raises(TypeError):
            a.about(7)


def test_random_members_are_different_and_match():
    with cluster(4) as nodes:
        first, *others = nodes
        names = {node.name for node in others}
        assert {member.name for member in first.random_members(9)} == names
        drawn = [first.random_members(2) for _ in range(100)]
        assert all(len({member.name for member in two}) == 2 for two in drawn)
        assert {two[0].name for two in drawn} == names
        others[1].meta["role"] = "db"
        until(lambda: [member.name for member in first.random_members(3, tags={"role": "db"})] == [others[1].name])
        assert first.random_members(0) == []
        assert len(first.random_members(2**70)) == 3
        for wrong, error in [(-1, bruit.InvalidError), ("2", TypeError), (True, TypeError)]:
            with pytest.raises(error):
                first.random_members(wrong)


def test_each_frame_is_a_log_line_at_level_trace(caplog):
    caplog.set_level(5, logger="bruit")
    with cluster(2, log_level=5) as (a, b):
        a.ping(b.name, timeout=10)
        lines = [f"to {b.name} at {b.address} by UDP: PING ", f"from {b.name} at {b.address} by UDP: ACK "]
        until(lambda: all(any(line in record.getMessage() for record in caplog.records) for line in lines))
    frames = [record for record in caplog.records if record.name == "bruit.frames"]
    assert frames
    assert {record.levelno for record in frames} == {5}


def test_throughput_is_a_counter_and_a_log_line(caplog):
    caplog.set_level("INFO", logger="bruit")
    with cluster(2, log_stats="10ms") as (a, _):
        until(lambda: a.stats()["bytes_out_peak"] > 0)
        until(lambda: any(record.name == "bruit.stats" and " live=2 " in record.getMessage() for record in caplog.records))
        a.set("log_stats", 0)
        assert a.get("log_stats") == "0"


def test_rounds_and_exchanges_can_be_observed():
    with cluster(2) as (a, b):
        watch = a.watch_gossip(timeout=20)
        a.meta["role"] = "db"
        went = next(event for event in watch if isinstance(event, bruit.GossipRound))
        assert went.members == (b.name,)
        assert went.news > 0
        assert went.bytes > 0
        a.sync(b.name)
        done = next(event for event in watch if isinstance(event, bruit.GossipExchange) and event.error is None)
        assert done.member == b.name
        assert 0 < done.took < 20
    # It ends with the node.
    assert all(isinstance(event, (bruit.GossipRound, bruit.GossipExchange)) for event in watch)


def test_an_event_loop_can_observe_them_as_well():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local") as a:
            watch = a.watch_gossip(timeout=20)
            async with bruit.aio.Node("b", bind="127.0.0.1:0", profile="local", seeds=a.address):
                await a.wait_for(2, timeout=20)
                a.meta["role"] = "db"
                async for event in watch:
                    if isinstance(event, bruit.GossipRound):
                        return event.members

    assert asyncio.run(main()) == ("b",)


def test_an_idle_node_ticks(node):
    ticks = []
    with node.on_tick(lambda: ticks.append(1)):
        until(lambda: len(ticks) >= 3)
    with pytest.raises(TypeError, match="without parameters"):
        node.on_tick(lambda tick: None)


def test_both_sides_report_digests_and_deltas():
    with cluster(2) as (a, b):
        sent, received = a.watch_deltas(timeout=30), b.watch_deltas(timeout=30)
        a.sync(b.name)
        assert bruit.GossipDigest(b.name, True) in sent
        assert bruit.GossipDigest(a.name, False) in received
        a.meta["role"] = "db"
        assert bruit.GossipDelta(b.name, True, (a.name,)) in sent
        assert bruit.GossipDelta(a.name, False, (a.name,)) in received


def test_a_live_member_refutes_a_reported_failure():
    with cluster(2) as (a, b):
        before = b.local.incarnation
        a.suspect(b.name)
        a.wait_for(lambda members: members.get(b.name).incarnation > before and len(members.alive) == 2, timeout=30)
        with pytest.raises(bruit.NotFoundError):
            a.suspect("nobody")
        with pytest.raises(bruit.InvalidError):
            a.suspect(a.name)
        a.shuffle()
        until(lambda: a.neighbours == [b.name])
        assert a.refusal() is None


def test_a_coroutine_can_broadcast_a_batch_at_each_tick():
    async def main():
        async with bruit.aio.Node(bind="127.0.0.1:0") as node:
            inbox = node.messages()
            node.on_tick(lambda: node.broadcast_many([b"1", b"2"], loopback=True))
            assert [(await inbox.anext(30)).data for _ in range(4)] == [b"1", b"2"] * 2

    asyncio.run(main())
