"""Maps of collections: values that are themselves sets, counters, maps, registers or flags."""

from __future__ import annotations

import asyncio

import bruit
import bruit.aio
import pytest
from conftest import until


def test_a_map_of_sets(bruit_cluster):
    a, b = bruit_cluster(2)
    carts, others = a.map_of("carts", "set"), b.map_of("carts", "set").settled(60)
    carts["ann"].add("apple")
    carts["ann"].add("pear").wait(1, timeout=60)
    assert set(others["ann"]) == {"apple", "pear"} and "ann" in others and "ben" not in others
    others["ben"].add("fig").wait(1, timeout=60)
    assert list(carts) == ["ann", "ben"] and len(carts) == 2 and len(carts["ann"]) == 2
    assert {name: sorted(cart) for name, cart in carts.items()} == {"ann": ["apple", "pear"], "ben": ["fig"]}

    del others["ann"]
    until(lambda: list(carts) == ["ben"])
    assert len(carts["ann"]) == 0 and not set(carts["ann"])
    with pytest.raises(KeyError, match="ann"):
        del others["ann"]
    # A plain set has all of it, as a program in another language sees it.
    assert set(a.set("carts")) == {"ben\0fig"}
    assert carts.clear() is not None and carts.clear() is None and not carts


def test_every_kind_of_value(node):
    stock = node.map_of("stock", "counter")
    stock["north"].add(3, key="apple")
    stock["north"].add()
    stock["south"].add(5, key="apple")
    assert dict(stock["north"]) == {"": 1, "apple": 3} and stock["north"]["apple"] == 3 and stock["south"]["apple"] == 5
    stock.delete("north")
    assert stock["north"]["apple"] == 0 and list(stock) == ["south"]

    users = node.map_of("users", "map")
    users["ann"]["mail"] = b"ann@example.org"
    users["ann"].put("phone", "1")
    assert dict(users["ann"]) == {"mail": b"ann@example.org", "phone": b"1"} and users["ann"].entry("phone").key == "phone"
    assert users["ann"].pop("phone") == b"1" and users["ann"].snapshot("m") == {"mail": b"ann@example.org"}
    with users["ann"].watch(timeout=60) as watch:
        users["ben"]["mail"] = b"x"
        users["ann"]["mail"] = b"y"
        assert next(watch).key == "mail"
    users["ann"].clear()
    assert list(users) == ["ben"]

    leaders = node.map_of("leaders", "register")
    leaders["eu"].put("n1")
    assert leaders["eu"].value == b"n1" and leaders["us"].value is None
    switches = node.map_of("switches", "flag")
    switches["dark"].enable()
    assert switches["dark"] and not switches["light"]


def test_keys_may_have_any_bytes(node):
    names = ["", "a", "ab", "a\0", "\0", "\1", "\1\2", "ü", "a\udcff"]
    sets = node.map_of("sets", "set")
    for name in names:
        sets[name].add(name)
    assert sorted(sets) == sorted(names)
    assert all(set(sets[name]) == {name} for name in names)
    assert set(sets[b"a\xff"]) == {"a\udcff"}


def test_two_members_that_cannot_reach_each_other(bruit_cluster):
    """What was added meanwhile survives the deletion."""
    a, b = bruit_cluster(2)
    carts, others = a.map_of("carts", "set"), b.map_of("carts", "set").settled(60)
    carts["ann"].add("apple").wait(1, timeout=60)
    # Neither waits for the other one.
    others["ann"].add("pear")
    carts.delete("ann")
    until(lambda: set(carts["ann"]) == set(others["ann"]) and "apple" not in others["ann"])
    assert set(carts["ann"]) <= {"pear"}


def test_other_kinds_are_refused(node):
    for kind in ("list", "", None, 3):
        with pytest.raises(bruit.InvalidError, match="kind = .*: expected one of 'set'"):
            node.map_of("x", kind)
    with pytest.raises(TypeError, match="key: expected str or bytes, not int"):
        node.map_of("x", "set")[5]


def test_the_same_in_asyncio():
    async def main():
        async with bruit.aio.Node("a", bind="127.0.0.1:0") as node:
            carts = await node.map_of("carts", "set").settled(60)
            await carts["ann"].add("apple").wait(0)
            assert list(carts) == ["ann"] and set(carts["ann"]) == {"apple"}
            await carts.delete("ann").wait(0)
            assert not carts

    asyncio.run(main())
