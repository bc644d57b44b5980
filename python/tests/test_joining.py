"""How a node joins, why it may be refused, and how dead members are removed from the list."""

from __future__ import annotations

import asyncio
import logging
import threading

import bruit
import bruit.aio
import pytest
from bruit.testing import cluster
from conftest import alone
from test_aio import run


def test_a_settled_node_lists_all_members():
    """The first complete view has all members, not only the first ones that the node met."""
    with cluster(6) as nodes:
        options = {**nodes.options, "seeds": [nodes[0].address]}

        async def also():
            async with bruit.aio.Node("async", **options) as node:
                return len((await node.settled(timeout=20)).alive)

        with bruit.Node("new", **options) as node:
            assert len(node.settled(timeout=20).alive) == 7
            assert asyncio.run(also()) == 8
        with pytest.raises(bruit.StateError):
            node.settled()


def test_waits_of_a_refused_node_say_why():
    """This happens in a notebook whose cell is run twice."""
    with alone("seed") as seed, alone("me", seeds=[seed.address]) as first:
        first.wait_for(2, timeout=20)
        second = alone("me", seeds=[seed.address]).start()
        with pytest.raises(bruit.RefusedError, match="me"):
            second.settled(timeout=20)
        with pytest.raises(bruit.TimeoutError, match="refuses this node: .*me"):
            second.wait_for(2, timeout=0.1)
        second.stop()

        @run
        async def also():
            node = await bruit.aio.Node("me", bind="127.0.0.1:0", profile="local", seeds=[seed.address]).start()
            with pytest.raises(bruit.RefusedError, match="me"):
                await node.settled(timeout=20)
            with pytest.raises(bruit.TimeoutError, match="refuses this node: .*me"):
                await node.wait_for(2, timeout=0.1)
            await node.stop()

        also()


def test_the_dead_can_be_forgotten_at_once(outsider):
    with cluster(2) as nodes:
        a, b = nodes
        other = outsider(nodes, "other")
        with pytest.raises(bruit.StateError):
            a.forget("other")
        with pytest.raises(bruit.NotFoundError):
            a.forget("nobody")
        other.kill()
        a.wait_for(lambda members: members.get("other").state == "dead", timeout=20)
        a.forget("other")
        for node in (a, b):
            node.wait_for(lambda members: members.get("other") is None, timeout=20)


def test_the_application_may_refuse_a_joiner(caplog):
    with alone("gate") as gate:
        asked = []

        @gate.on_join
        def admit(member):
            asked.append(member.name)
            if member.meta.get("env") == "broken":
                raise ZeroDivisionError
            if member.meta.get("env") != "staging":
                raise bruit.Refuse("staging only")

        @gate.on_join
        def polite(member):
            return member.name != "rude"

        for name, env, reason in (
            ("good", "staging", None),
            ("stray", "production", "staging only"),
            ("broken", "broken", "ZeroDivisionError"),
            ("rude", "staging", "refused"),
        ):
            with alone(name, seeds=[gate.address], meta={"env": env}, leave_timeout=1) as node:
                if reason is None:
                    assert len(node.settled(timeout=20)) == 2
                else:
                    with pytest.raises(bruit.RefusedError, match=reason):
                        node.settled(timeout=20)
        assert set(asked) == {"good", "stray", "broken", "rude"}
        assert ZeroDivisionError in {record.exc_info[0] for record in caplog.records if record.exc_info}
        # Without a handler every joiner is accepted.
        admit.cancel()
        polite.cancel()
        with alone("late", seeds=[gate.address]) as node:
            assert node.settled(timeout=20).get("gate")


def test_a_coroutine_may_judge_joiners(caplog):
    @run
    async def test():
        options = {"bind": "127.0.0.1:0", "profile": "local"}
        async with bruit.aio.Node("gate", **options) as gate:

            @gate.on_join
            async def admit(member):
                await asyncio.sleep(0)
                if member.name == "stray":
                    raise bruit.Refuse("not you")
                return member.name != "rude"

            for name, reason in (("good", None), ("stray", "not you"), ("rude", "refused")):
                async with bruit.aio.Node(name, seeds=[gate.address], leave_timeout=1, **options) as node:
                    if reason is None:
                        assert len(await node.settled(timeout=20)) == 2
                    else:
                        with pytest.raises(bruit.RefusedError, match=reason):
                            await node.settled(timeout=20)
            admit.cancel()
            async with bruit.aio.Node("late", seeds=[gate.address], **options) as node:
                assert (await node.settled(timeout=20)).get("gate")

    test()
    errors = [record.getMessage() for record in caplog.records if record.levelno >= logging.ERROR]
    assert len(errors) == 2 and all("refused this node: " in text for text in errors), errors


def test_a_joiner_without_a_verdict_does_not_hold_up_a_stop():
    gate, inside, go_on = alone("gate").start(), threading.Event(), threading.Event()

    @gate.on_join
    def admit(member):
        inside.set()
        go_on.wait(30)

    with alone("new", seeds=[gate.address], leave_timeout=0.1):
        assert inside.wait(20)
        with pytest.raises(bruit.TimeoutError):
            gate.stop(timeout=0.1)
        go_on.set()
        gate.stop(timeout=20)
    assert gate.state == "stopped"


@pytest.mark.parametrize("size", [None, 100, 300, 5_000, 60_000])
@pytest.mark.parametrize("has_identity", [False, True])
def test_a_join_handler_sees_all_metadata(size, has_identity, tmp_path):
    def node(name):
        return bruit.Node(
            name, bind="127.0.0.1:0", meta_max="64KiB", keys=[key], **({"identity": tmp_path / name} if has_identity else {})
        )

    seen, key = [], bruit.generate_key()
    with node("a") as a, node("b") as b:
        b.meta["filler"] = "x" * (size or 1)
        if size is None:
            del b.meta["filler"]
        a.on_join(lambda joiner: seen.append(dict(joiner.meta)))
        b.join(a.address, timeout=20)
        assert seen == [{"filler": "x" * size} if size else {}]


@pytest.mark.linux("a second loopback address")
def test_large_metadata_may_arrive_from_another_address_of_the_joiner():
    seen = []
    with bruit.Node("a", bind="127.0.0.1:0") as a, bruit.Node("b", bind="127.0.0.2:0") as b:
        b.meta["filler"] = "x" * 3000
        a.on_join(lambda joiner: seen.append(len(joiner.meta["filler"])))
        b.join(a.address, timeout=20)
    assert seen == [3000]
