"""Exchanges with another member, what happens in an event log, and who may read what."""

from __future__ import annotations

import asyncio

import bruit
import bruit.aio
import pytest
from conftest import alone, until


def test_an_exchange_tells_what_came_and_what_went(bruit_cluster):
    nodes = bruit_cluster(2)
    ours, theirs = (node.log("orders") for node in nodes)
    ours.append(b"1")
    theirs.append_all([("", b"2"), ("", b"3")])
    done = ours.exchange("n1", timeout=20)
    assert done.member == "n1" and done.received <= 2 and done.took > 0 and done.error is None
    assert len(ours) == len(theirs) == 3
    for choice in ("any", "robin", "oldest", "reliable"):
        theirs.choose_by(choice)
        assert theirs.exchange(timeout=20).member == "n0"
    with pytest.raises(bruit.InvalidError, match="'reliable'; nothing changed"):
        theirs.choose_by("best")
    with pytest.raises(bruit.NotFoundError):
        ours.exchange("n7", timeout=20)
    with pytest.raises(bruit.TimeoutError):
        ours.exchange("n7", timeout=0)

    ours, theirs = (node.map("flags") for node in nodes)
    ours["dark"] = b"on"
    assert theirs.exchange("n0", timeout=20).member == "n0" and theirs["dark"] == b"on"
    theirs.choose_by("robin")


def test_an_observer_sees_what_happens(bruit_cluster):
    ours, theirs = (node.log("orders") for node in bruit_cluster(2))
    ours.append(b"before")
    with ours.activity(timeout=20) as everything, ours.activity(created=False, exchanged=False, topic="pa") as paid:
        ours.append(b"1", topic="paid")
        theirs.append(b"2", topic="sent")
        theirs.append(b"3", topic="paid")
        received = paid.next(20)
        assert isinstance(received, bruit.EventReceived) and (received.sender, received.event.data) == ("n1", b"3")
        assert received.at >= received.event.created > 0
        got = []
        while len(got) < 3:
            activity = next(everything)
            if isinstance(activity, bruit.EventCreated):
                got.append(("own", activity.event.data))
            elif isinstance(activity, bruit.EventReceived):
                got.append((activity.sender, activity.event.data))
        assert sorted(got) == [("n1", b"2"), ("n1", b"3"), ("own", b"1")]
        theirs.exchange("n0", timeout=20)
        with theirs.activity(member="n0") as of_member:
            assert theirs.exchange("n0", timeout=20) in iter(lambda: of_member.next(20), None)
        assert paid.next(0) is None
        ours.close()
        assert paid.ended


def test_exchanges_and_activity_in_an_event_loop(bruit_cluster):
    async def main():
        options = dict(nodes.options, seeds=nodes.seeds())
        async with bruit.aio.Node("loop", **options) as node:
            await node.settled(timeout=20)
            orders = node.log("orders")
            assert (await orders.exchange("n0", timeout=20)).member == "n0"
            with pytest.raises(bruit.NotFoundError):
                await orders.exchange("n7", timeout=20)
            with pytest.raises(bruit.TimeoutError):
                await orders.exchange("n7", timeout=0)
            async with orders.activity(exchanged=False, timeout=20) as activity:
                await orders.append(b"2")
                created = await activity.__anext__()
                assert isinstance(created, bruit.EventCreated) and created.event.data == b"2"
            flags = node.map("flags")
            assert (await flags.exchange("n0", timeout=20)).member == "n0" and flags["dark"] == b"on"

    nodes = bruit_cluster(1)
    nodes[0].log("orders").append(b"1")
    nodes[0].map("flags")["dark"] = b"on"
    asyncio.run(main())


def test_members_get_only_the_data_that_they_may_read(bruit_cluster):
    nodes = bruit_cluster(3)
    rules = {"salary": ("n0,n1", "n0")}
    logs = [node.log("staff", rules=rules) for node in nodes]
    logs[0].append_all([("news", b"1"), ("salary", b"2"), ("news", b"3")]).wait("all", timeout=20)
    assert [event.data for event in logs[1].read(timeout=20)] == [b"1", b"2", b"3"]
    assert [(event.data, event.missing) for event in logs[2].read(timeout=20)] == [(b"1", 0), (b"3", 0)]
    with pytest.raises(bruit.RefusedError, match="do not let this member write"):
        logs[1].append(b"4", topic="salary")
    with alone("a") as node, pytest.raises(bruit.InvalidError, match="no rule was added"):
        node.log("staff", rules={"a\n": ("*", "*")})
    until(lambda: len(logs[2]) == 3)
