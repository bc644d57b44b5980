"""Groups of members, and rings that say who owns a key."""

from __future__ import annotations

import asyncio
import pathlib
import threading

import bruit
import pytest
from bruit.testing import cluster
from conftest import alone, until

VECTORS = pathlib.Path(__file__).parents[2] / "tests" / "vectors" / "rings.txt"


def names(members):
    return [member.name for member in members]


# Rings.


def recorded(text):
    name, state, age = text.split("/") if "/" in text else (text, "alive", "0")
    return bruit.Member(name, state=state, state_age=int(age) / 1000)


def test_keys_have_their_recorded_owners():
    ring, checked = None, 0
    for line in VECTORS.read_text(encoding="utf-8").splitlines():
        if line.startswith("members "):
            ring = bruit.Ring(recorded(text) for text in line.split()[1:])
        elif line and not line.startswith("#"):
            key, _, order = line.partition("\t")
            assert names(ring.owners(key, 100)) == order.split(), (key, ring.members)
            assert names(ring.owners(key.encode(), 2)) == order.split()[:2]
            owner = ring.owner(key)
            assert (owner and owner.name) == (order.split() or [None])[0]
            checked += 1
    assert checked > 100


def test_all_members_agree():
    with cluster(3, meta={"role": "cache"}) as nodes:
        for node in nodes:
            node.wait_for(lambda members: len(members.tagged("role=cache")) == 3, timeout=20)
        for key in ("user:42", "user:43", b"\xff"):
            assert len({node.ring({"role": "cache"}).owner(key) for node in nodes}) == 1
        mine = [key for key in map(str, range(100)) if nodes[0].ring("role=cache").owner(key).is_local]
        assert 10 < len(mine) < 60


def test_a_ring_follows_the_metadata_and_says_what_has_moved(node):
    before = node.ring("role=cache")
    assert len(before) == 0 and before.owner("k") is None and before.owners("k", 2) == [] and before.members == []
    node.meta["role"] = "cache"
    now = node.ring("role=cache")
    assert now.owner("k") == node.local and now.moved(before, ["k", "l"]) == ["k", "l"] and now.moved(now, ["k"]) == []
    assert node.ring("role=cache") is now, "it is made once"
    assert len(before) == 0, "a ring never changes"
    assert len(node.ring("role*=ach")) == 1 and len(node.ring("role*=db")) == 0
    for number in range(200):
        node.ring(f"tag{number}")


def test_wrong_arguments_of_a_ring(node):
    with pytest.raises(bruit.InvalidError, match='expected "key", "key=value"'):
        node.ring("=cache")
    with pytest.raises(TypeError, match="tags"):
        node.ring([1])
    with pytest.raises(TypeError, match="key: expected"):
        node.ring().owner(42)
    with pytest.raises(bruit.InvalidError, match="count = -1"):
        node.ring().owners("k", -1)
    with pytest.raises(bruit.InvalidError, match='once, and "a"'):
        bruit.Ring([bruit.Member("a"), bruit.Member("a")])
    with alone("partial", membership="partial") as other, pytest.raises(bruit.UnsupportedError, match="partial"):
        other.ring()
    with pytest.raises(bruit.StateError):
        alone("new").ring()


# Groups.


class Connection:
    def __init__(self, member):
        self.name, self.is_open = member.name, True

    def close(self):
        self.is_open = False


def test_a_group_keeps_an_object_for_each_member():
    with cluster(2, meta={"role": "db"}) as (a, b):
        a.wait_for(lambda members: len(members.tagged("role=db")) == 2, timeout=20)
        pool = a.group({"role": "db"}, joined=Connection, left=Connection.close)
        assert sorted(pool) == sorted([a.name, b.name]) and len(pool) == 2, "those that are there have joined already"
        first, own = pool[b.name], pool[a.name]
        assert first.is_open and first.name == b.name and b.name in pool and "x" not in pool
        b.meta["load"] = "3"
        until(lambda: a.member(b.name).meta.get("load") == "3")
        assert pool[b.name] is first
        b.meta["role"] = "web"
        until(lambda: not first.is_open)
        assert list(pool) == [a.name]
        a.meta["role"] = "web"
        until(lambda: not own.is_open)
        b.meta["role"] = "db"
        until(lambda: b.name in pool)
        assert pool[b.name] is not first and pool[b.name].is_open
        pool.close()
        b.meta["role"] = "web"
        a.wait_for(lambda members: not members.tagged("role=db"), timeout=20)
        assert pool[b.name].is_open


def test_a_group_tells_of_restarts_and_updates(outsider):
    with cluster(1) as nodes:
        seen = []
        group = nodes[0].group(
            "role",
            joined=lambda member: seen.append(("joined", member.epoch)),
            left=lambda member: seen.append(("left", member.epoch)),
            updated=lambda member, value: seen.append(("updated", member.meta["role"], value.epoch)),
        )
        assert not group
        first = outsider(nodes, "x", meta={"role": "db"})
        until(lambda: seen == [("joined", first.epoch)])
        assert isinstance(group["x"], bruit.Member)
        first.kill()
        second = outsider(nodes, "x", meta={"role": "db"})
        until(lambda: len(seen) >= 3, 30)
        assert seen == [("joined", first.epoch), ("left", first.epoch), ("joined", second.epoch)]
        nodes[0].meta["role"] = "a"
        until(lambda: len(seen) == 4)
        nodes[0].configure(meta={"role": "b"})
        until(lambda: len(seen) == 5)
        assert seen[3:] == [("joined", nodes[0].local.epoch), ("updated", "b", nodes[0].local.epoch)]
        second.leave()
        until(lambda: seen[5:] == [("left", second.epoch)])


def test_a_member_whose_handler_fails_is_not_in_the_group(node, caplog):
    def joined(member):
        raise RuntimeError("no connection")

    left = []
    group = node.group(joined=joined, left=left.append)
    assert len(group) == 0 and "no connection" in caplog.text
    with node.group("role", updated=lambda member, _: 1 / 0) as other:
        node.meta["role"] = "db"
        until(lambda: node.name in other)
        node.meta["role"] = "web"
        until(lambda: "ZeroDivisionError" in caplog.text)
        assert other[node.name].meta["role"] == "web"
    del node.meta["role"]
    assert left == [] and len(other) == 1


def test_a_handler_may_change_what_the_group_depends_on(node):
    """Each change is told after the call that made it, by one thread at a time."""
    lock, seen = threading.Lock(), []

    def joined(member):
        with lock:
            seen.append("joined")
            node.meta["seen"] = "yes"

    with node.group("role", joined=joined, updated=lambda *_: seen.append("updated")):
        with lock:
            node.meta["role"] = "db"  # `joined` waits for the lock, on its own thread.
        until(lambda: seen == ["joined", "updated"])


def test_states_and_wrong_arguments_of_a_group(node):
    assert len(node.group(states=["dead", bruit.MemberState.LEFT])) == 0
    assert list(node.group(states=[bruit.MemberState.ALIVE])) == [node.name]
    with pytest.raises(bruit.InvalidError, match="alive, suspect, dead, left, not 'gone'"):
        node.group(states=["gone"])
    with pytest.raises(TypeError, match=r"states=\['alive'\]"):
        node.group(states="alive")
    with pytest.raises(TypeError, match="joined: expected a callable"):
        node.group(joined=3)

    async def joined(_):
        pass

    with pytest.raises(TypeError, match="coroutine"):
        node.group(joined=joined)
    with pytest.raises(bruit.StateError):
        alone("new").group()


def test_groups_and_rings_in_asyncio():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0", profile="local") as a:
            async with bruit.aio.Node("b", bind="127.0.0.1:0", profile="local", seeds=[a.address], meta={"role": "db"}) as b:
                await a.wait_for(lambda members: members.tagged("role=db"), timeout=20)
                left = asyncio.Queue()

                async def joined(member):
                    await asyncio.sleep(0)
                    return Connection(member)

                pool = await a.group("role=db", joined=joined, left=left.put)
                assert list(pool) == ["b"] and a.ring("role=db").owner("k").name == "b"
                first = pool["b"]
                a.meta["role"] = "db"
                while "a" not in pool:
                    await asyncio.sleep(0.005)
                await b.leave()
                assert await asyncio.wait_for(left.get(), 20) is first
                assert list(pool) == ["a"]
                pool.close()
                pool.close()

    asyncio.run(main())


def test_a_tag_means_the_same_in_every_call():
    with cluster(3) as (a, b, c):
        b.meta["zone"], c.meta["zone"] = "eu-1", "us-1"
        for other in b, c:
            other.on_message("t", lambda message: b"here")
        a.wait_for(lambda members: len(members.tagged("zone")) == 2, timeout=30)
        calls = [
            lambda tag: [member.name for member in a.ring(tag).members],
            lambda tag: [member.name for member in a.random_members(3, tag)],
            lambda tag: [member.name for member in a.members().tagged(tag)],
            lambda tag: a.send_each(b"", tag=tag, topic="t"),
            lambda tag: [reply.sender for reply in a.query(b"", topic="t", tags=tag, timeout=30)],
        ]
        for call in calls:
            for tag, meant in ("zone*=eu", [b]), ("zone*=-1", [b, c]), ("zone*=ap", []), ("zone=eu", []), ("zone=us-1", [c]):
                assert sorted(call(tag)) == [node.name for node in meant]
            for malformed in "=eu", "*=eu":
                with pytest.raises(bruit.InvalidError):
                    call(malformed)


@pytest.mark.parametrize(("value", "text"), [(True, "true"), (b"db", "db"), (1e16, "1e16"), (5, "5")])
def test_a_typed_tag_matches_its_text_form(value, text):
    with bruit.Node(bind="127.0.0.1:0", meta={"t": text}) as node:
        assert len(node.ring(tags={"t": value})) == 1
