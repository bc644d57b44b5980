"""Maps, sets, counters, registers and flags: for a program they are Python's, and all members share them."""

from __future__ import annotations

import collections
import copy
import gc
import pickle
import threading
import time
import weakref
from collections.abc import Mapping, MutableMapping, MutableSet

import bruit
import bruit.aio
import pytest
from conftest import alone, until

# Maps.


def test_a_map_is_a_dict_that_all_members_share(bruit_cluster):
    nodes = bruit_cluster(3)
    a, b, c = (node.map("flags") for node in nodes)
    assert isinstance(a, MutableMapping) and a == {} and not a
    a["dark"] = b"1"
    assert a["dark"] == b"1", "own writes are read back at once"
    b.update({"beta": b"0", "banner": b"hello"})
    expected = {"banner": b"hello", "beta": b"0", "dark": b"1"}
    until(lambda: a == b == c == expected)
    assert list(c) == sorted(expected) and list(c.items()) == sorted(expected.items()) and len(c) == 3
    assert c.entry("dark").member == "n0" and c.entry("dark") == a.entry("dark") and c.entry("light") is None
    del c["dark"]
    assert "dark" not in c
    until(lambda: "dark" not in a and "dark" not in b)


def test_it_does_what_a_dict_does(node):
    shared, plain = node.map("m"), {}

    def outcome(call, *arguments):
        try:
            return call(*arguments)
        except KeyError as error:
            return KeyError, error.args

    steps = [
        lambda m: m.__setitem__("a", b"1"),
        lambda m: m["a"],
        lambda m: m["b"],
        lambda m: m.setdefault("b", b"2"),
        lambda m: m.setdefault("b", b"3"),
        lambda m: m.get("b"),
        lambda m: m.get("x"),
        lambda m: m.get("x", "default"),
        lambda m: m.pop("b"),
        lambda m: m.pop("b"),
        lambda m: m.pop("b", None),
        lambda m: m.pop("b", 5),
        lambda m: m.__delitem__("b"),
        lambda m: m.update(c=b"4", d=b"5"),
        lambda m: sorted(m),
        lambda m: ("c", b"4") in m.items() and b"5" in m.values() and "c" in m.keys(),
        lambda m: sorted(m.popitem() for _ in range(3)),
        lambda m: m.update(e=b"6", f=b"7"),
        lambda m: m.clear(),
        lambda m: list(m),
        lambda m: outcome(m.popitem)[0],
    ]
    for number, step in enumerate(steps):
        assert outcome(step, shared) == outcome(step, plain), number
        assert shared == plain and len(shared) == len(plain), number


def test_keys_are_read_as_text_and_values_as_bytes_however_they_were_written(node):
    shared = node.map("m")
    shared[b"caf\xc3\xa9"] = "grüezi"
    shared["café"] += b"!"
    assert dict(shared) == {"café": "grüezi!".encode()}
    assert shared[b"caf\xc3\xa9"] == shared["café"] and b"caf\xc3\xa9" in shared
    shared["café"] = bytearray(b"\0\xff")
    assert shared["café"] == b"\0\xff"
    shared["café"] = memoryview(b"view")
    assert shared["café"] == b"view" and type(shared["café"]) is bytes
    shared.clear()
    shared[b"\xff\0"] = b""
    (key,) = shared
    assert key == "\udcff\0" and shared[key] == b"" and key.encode(errors="surrogateescape") == b"\xff\0"
    del shared[key]
    assert not shared


def test_a_snapshot_has_the_keys_with_a_prefix(node):
    shared = node.map("m")
    shared.update({"user/2": b"b", "user/1": b"a", "users": b"2", "user": b"-"})
    assert shared.snapshot("user/") == {"user/1": b"a", "user/2": b"b"} == shared.snapshot(b"user/")
    assert shared.snapshot() == dict(shared)


def test_a_value_can_expire(bruit_cluster):
    a, b = (node.map("m") for node in bruit_cluster(2))
    a.put("short", b"1", ttl="300ms")
    a.put("long", b"2", ttl=60)
    until(lambda: "long" in b)
    until(lambda: set(a) == set(b) == {"long"})
    assert "short" not in a and a.get("short") is None and b.entry("short") is None
    with pytest.raises(bruit.InvalidError, match="ttl = 0: expected more than 0, or None"):
        a.put("k", b"", ttl=0)


def test_a_write_can_wait_for_other_members(bruit_cluster):
    a, b, c = (node.map("m") for node in bruit_cluster(3))
    a.put("k", b"1").wait(2, timeout=20)
    assert b["k"] == c["k"] == b"1"
    a.put("k", b"2").wait(timeout="20s")
    assert b"2" in (b["k"], c["k"])
    a.put("k", b"3").wait("all", timeout=20)
    assert b["k"] == c["k"] == b"3"
    a.delete("k").wait("all", timeout=20)
    assert "k" not in b and "k" not in c
    with pytest.raises(TimeoutError) as caught:
        a.put("k", b"4").wait(3, timeout=0.01)
    assert isinstance(caught.value, bruit.TimeoutError) and a["k"] == b"4", "the write stays"
    for wrong in (-1, "most", None, 1.5, True):
        with pytest.raises(ValueError, match="others = .*: expected 'majority', 'all'"):
            a.put("k", b"4").wait(wrong)


def test_a_value_can_be_written_only_if_it_is_still_the_same_here(node):
    shared = node.map("m")
    shared.put("k", b"1", if_local_version=0)
    with pytest.raises(bruit.ChangedError, match="version .* nothing changed"):
        shared.put("k", b"2", if_local_version=0)
    entry = shared.entry("k")
    assert (entry.key, entry.value, entry.member) == ("k", b"1", "a")
    shared.put("k", b"2", if_local_version=entry.version)
    assert shared.entry("k").version > entry.version
    with pytest.raises(bruit.ChangedError):
        shared.put("k", b"3", if_local_version=entry.version)
    assert shared["k"] == b"2"


def test_a_newcomer_waits_until_it_has_everything(bruit_cluster):
    nodes = bruit_cluster(1)
    nodes[0].map("m").update({f"key {number}": b"x" * 100 for number in range(2_000)})
    late = nodes.add("late").map("m").settled(timeout=20)
    assert len(late) == 2_000 and late.is_complete and isinstance(late, bruit.Map)


def test_a_node_has_one_map_of_a_name_until_it_is_closed(bruit_cluster):
    a, b = bruit_cluster(2)
    a.map("m")["k"] = b"1"
    assert a.map("m")["k"] == b"1", "it stays open without an object"
    until(lambda: b.map("m").get("k") == b"1")
    with b.map("m") as shared:
        other, watch = b.map("m"), shared.watch()
    for call in (lambda: shared["k"], lambda: other.get("k"), lambda: len(other), lambda: other.update(k=b"2"), other.watch):
        with pytest.raises(bruit.StateError, match='"m" is closed'):
            call()
    assert list(watch) == []
    shared.close()
    assert a.map("m")["k"] == b"1", "the other members keep theirs"
    assert b.map("m").settled(20)["k"] == b"1"


def test_with_a_directory_a_map_survives_the_end_of_all_members(tmp_path):
    for number in range(3):
        with alone("a", data_dir=tmp_path) as node:
            shared = node.map("m").settled(timeout=20)
            assert shared == {f"{n}": b"x" for n in range(number)}
            shared[f"{number}"] = b"x"


def test_a_map_keeps_its_node(recwarn):
    node = alone("a").start()
    shared, gone = node.map("m"), weakref.ref(node)
    del node
    gc.collect()
    shared["k"] = b"1"
    assert gone().state == "running" and not recwarn.list
    gone().stop()
    assert shared["k"] == b"1", "what was there can still be read"
    with pytest.raises(bruit.StateError):
        shared["k"] = b"2"


# Watches.


def test_a_watch_tells_what_is_there_and_then_each_change(bruit_cluster):
    a, b = (node.map("m") for node in bruit_cluster(2))
    a.update({"user/1": b"ann", "other": b"-"})
    until(lambda: len(b) == 2)
    with b.watch("user/", timeout=20) as watch:
        first = next(watch)
        assert first == a.entry("user/1") and (first.value, first.member) == (b"ann", "n0") and first.version > 0
        a["user/2"] = b"bo"
        assert next(watch).value == b"bo"
        del a["user/1"]
        assert next(watch) == bruit.Entry("user/1", None, 0, None)
        assert watch.next(timeout=0) is None
    assert list(watch) == [] and watch.ended


def test_a_slow_reader_gets_the_newest_value_of_each_key(node):
    shared = node.map("m")
    watch = shared.watch(timeout=0)
    for number in range(1_000):
        shared[f"k{number % 3}"] = str(number)
    assert sorted((change.key, change.value) for change in watch) == [("k0", b"999"), ("k1", b"997"), ("k2", b"998")]


def test_a_watch_goes_on_from_a_position(node):
    shared = node.map("m")
    shared.update(a=b"1", b=b"1")
    first = shared.watch(timeout=0)
    assert first.position is None and next(first).key == "a"
    assert first.position is None, "b was not read"
    assert [change.key for change in first] == ["b"]
    position = first.position
    first.close()
    shared.update(c=b"1", d=b"1")
    again = shared.watch(position=position, timeout=0)
    assert again.position == position
    told = [change.key for change in again]
    assert told[-2:] == ["c", "d"] and "a" not in told
    assert again.position > position
    for number in range(5_000):
        shared[f"{number}"] = b""
    with pytest.raises(bruit.LostError, match="position: .*watch without a position"):
        shared.watch(position=position)
    with pytest.raises(LookupError):
        node.map("other").watch(position=again.position)


def test_a_watch_ends_with_its_node_or_collection(bruit_cluster):
    a, b = bruit_cluster(2)
    for node, end in ((a, a.map("m").close), (b, b.stop)):
        seen = []
        threads = [threading.Thread(target=seen.extend, args=(node.map("m").watch(),)) for _ in range(2)]
        for thread in threads:
            thread.start()
        node.map("m")["k"] = b"1"
        until(lambda seen=seen: len(seen) >= 2)
        end()
        for thread in threads:
            thread.join(10)
            assert not thread.is_alive()


@pytest.mark.unix("signals between processes")
def test_ctrl_c_ends_every_wait(script):
    for wait in ("list(shared.watch())", "shared.put('k', b'').wait(1)"):
        program = f"""
        import bruit
        node = bruit.Node(bind="127.0.0.1:0", profile="local").start()
        shared = node.map("m")
        print("ready")
        try:
            {wait}
        except KeyboardInterrupt:
            print("interrupted")
        """
        running = script(program)
        running.expect("ready")
        running.until_it_waits()
        running.send(2)
        assert "interrupted" in running.succeed()


# Sets, counters, registers and flags.


def test_a_set_is_shared_and_does_what_a_set_does(bruit_cluster):
    a, b = (node.set("bans") for node in bruit_cluster(2))
    assert isinstance(a, MutableSet) and a == set()
    a.add("10.0.0.7").wait(1, timeout=20)
    assert "10.0.0.7" in b and b"10.0.0.7" in b and list(b) == ["10.0.0.7"]
    b |= {"x", "y"}
    until(lambda: a == b == {"10.0.0.7", "x", "y"})
    assert a & {"x", "z"} == {"x"} and a - {"x"} == {"10.0.0.7", "y"} and type(a | {"z"}) is set
    assert a.snapshot("10.") == {"10.0.0.7"} and a.isdisjoint({"z"}) and {"x"} < a
    a.remove("x").wait("all", timeout=20)
    assert a.discard("x") is None and "x" not in b
    with pytest.raises(KeyError):
        a.remove("x")
    popped = {a.pop(), a.pop()}
    assert popped == {"10.0.0.7", "y"} and not a
    with pytest.raises(KeyError):
        a.pop()
    a.add("short", ttl="300ms")
    a.add("long", ttl=60)
    until(lambda: set(a) == set(b) == {"long"})
    a.clear()
    until(lambda: not b)


def test_who_looks_for_something_else_than_text_in_a_set_is_told_so(node):
    bans = node.set("bans")
    with pytest.raises(TypeError, match="key: expected str or bytes, not tuple"):
        ("10.0.0.7", 80) in bans  # noqa: B015
    with pytest.raises(TypeError, match='not int; write key="5"'):
        bans.add(5)


def test_a_set_tells_its_changes(node):
    bans = node.set("bans")
    bans.add("old")
    watch = bans.watch(timeout=0)
    assert [(change.key, change.value, change.member) for change in watch] == [("old", True, "a")]
    bans.add("new")
    bans.discard("old")
    assert [(change.key, change.value) for change in watch] == [("new", True), ("old", None)]


@pytest.mark.slow
def test_a_counter_adds_up_what_all_members_add(bruit_cluster):
    nodes = bruit_cluster(3)

    def add(node):
        for _ in range(1_000):
            node.counter("hits").add()
            node.counter("pages").add(2, key="/index")

    threads = [threading.Thread(target=add, args=(node,)) for node in nodes for _ in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for node in nodes:
        until(lambda node=node: node.counter("hits").value == 6_000)
        until(lambda node=node: dict(node.counter("pages")) == {"/index": 12_000})


def test_a_counter_with_keys_is_a_mapping(node):
    pages = node.counter("pages")
    assert isinstance(pages, Mapping) and pages["/"] == 0 and "/" not in pages and pages.get("/") is None
    pages.add(key="/a")
    pages.add(-5, key=b"/b")
    assert pages == collections.Counter({"/a": 1, "/b": -5}) and pages.get("/b", 7) == -5 and pages.get("/c", 7) == 7
    assert max(pages, key=pages.get) == "/a" and pages.snapshot("/b") == {"/b": -5} and sum(pages.values()) == -4
    assert (pages.value, list(pages.items())) == (0, [("/a", 1), ("/b", -5)])
    assert [(change.key, change.value) for change in pages.watch(timeout=0)] == [("/a", 1), ("/b", -5)]
    with pytest.raises(bruit.LimitError, match="64 bits; nothing changed"):
        pages.add(-(2**63), key="/b")
    with pytest.raises(TypeError):
        pages["/a"] = 7


def test_a_register_has_the_last_value_and_those_written_at_the_same_time():
    with alone("a") as one, alone("b") as two:
        a, b = one.register("leader"), two.register("leader")
        assert a.value is None and a.values == [] and a.delete() is None
        # Neither can see the other's write.
        a.put("first")
        b.put("second")
        two.join([one.address], timeout=20)
        until(lambda: len(a.values) == 2 and a.values == b.values)
        assert sorted(a.values) == [b"first", b"second"] and a.value == a.values[0]
        a.put("both").wait(1, timeout=20)
        assert b.values == [b"both"]
        a.delete().wait(1, timeout=20)
        assert b.value is None


def test_what_members_did_while_they_were_apart_is_combined():
    with alone("a") as one, alone("b") as two:
        for node in (one, two):
            node.set("s").add("x")
            node.flag("f").enable()
            node.counter("c").add(5)
        one.set("s").discard("x")
        one.flag("f").disable()
        one.map("m").update(k=b"1", a=b"1")
        two.map("m").update(k=b"2", b=b"2")
        two.join([one.address], timeout=20)
        until(lambda: len(one.map("m")) == 3 and one.map("m") == two.map("m"))
        for node in (one, two):
            until(lambda node=node: node.counter("c").value == 10)
            until(lambda node=node: node.set("s") == {"x"} and node.flag("f"))


def test_a_flag_is_true_while_it_is_enabled(bruit_cluster):
    a, b = (node.flag("maintenance") for node in bruit_cluster(2))
    assert not a and a.disable() is None
    a.enable().wait(1, timeout=20)
    assert a and b
    b.disable().wait("all", timeout=20)
    assert not a and not b
    b.enable(ttl="300ms")
    until(lambda: not b)


# Errors and processes.


def test_calls_that_cannot_be_say_why_and_change_nothing(node):
    shared = node.map("m")
    for key, value, words in [
        (5, b"", 'key: expected str or bytes, not int; write key="5"; nothing changed'),
        (None, b"", "key: expected str or bytes, not NoneType"),
        ("k", 5, 'value: expected str or bytes, not int; write value="5"'),
        ("k", None, "value: .* not NoneType; use del to delete a key"),
    ]:
        with pytest.raises(TypeError, match=words):
            shared[key] = value
    for key, value in (("k" * 5_000, b""), ("k", b"v" * 300_000)):
        with pytest.raises(bruit.TooBigError, match="nothing changed"):
            shared[key] = value
    for call in (lambda: shared["x"], lambda: shared.delete("x"), lambda: shared.pop("x")):
        with pytest.raises(KeyError, match="'x'"):
            call()
    assert shared == {}
    with pytest.raises(bruit.StateError, match='"m" is open here as a map, not as a set'):
        node.set("m")
    for name in ("", "x" * 256, "a\nb"):
        with pytest.raises(bruit.InvalidError, match="collection name"):
            node.map(name)
    with pytest.raises(TypeError, match="name: expected a str, not 5"):
        node.map(5)
    with pytest.raises(bruit.StateError, match="not started"):
        alone().map("m")
    for what in (copy.copy, copy.deepcopy, pickle.dumps):
        with pytest.raises(TypeError, match="a Map cannot be copied or pickled"):
            what(shared)


def test_set_with_a_value_still_changes_an_option(node):
    assert node.set("probe_interval", "2s") is None and node.get("probe_interval") == "2s"


def test_a_node_that_lists_only_its_neighbours_has_no_collections():
    with alone(membership="partial") as node, pytest.raises(NotImplementedError):
        node.map("m")


@pytest.mark.unix("fork")
def test_a_forked_child_gets_an_error_and_leaves_the_parent_alone(script):
    program = """
    import os
    import bruit

    def alone():
        return bruit.Node(bind="127.0.0.1:0", profile="local")

    with alone() as node:
        shared, bans, hits, watch = node.map("m"), node.set("s"), node.counter("c"), node.map("m").watch(timeout=0)
        write = shared.put("k", b"1")
        if os.fork() == 0:
            calls = [lambda: shared["k"], lambda: shared.get("k"), lambda: len(shared), lambda: "k" in shared, shared.clear,
                     lambda: shared.update(k=b"2"), lambda: write.wait(1), lambda: next(watch), lambda: node.map("m"),
                     lambda: bans.add("x"), lambda: "x" in bans, hits.add, lambda: hits.value, lambda: list(shared),
                     lambda: shared.watch(), lambda: node.rate("r"), shared.settled]
            for number, call in enumerate(calls):
                try:
                    call()
                except bruit.ForkedError:
                    continue
                print("no error from", number)
            shared.close()
            del shared, bans, hits, watch, write, calls, call
            with alone() as own:
                own.map("m")["k"] = b"2"
                assert own.map("m") == {"k": b"2"}
            os._exit(0)
        assert os.wait()[1] == 0
        assert shared == {"k": b"1"} and [change.key for change in watch] == ["k"]
    """
    assert script(program).succeed() == ""


def test_threads_read_while_others_write(node):
    shared, stop = node.map("m"), time.monotonic() + 1
    failed = []

    def run(step):
        try:
            while time.monotonic() < stop:
                step()
        except BaseException as error:
            failed.append(error)
            raise

    def write(number=0):
        for number in range(50):
            shared[f"{number}"] = b"x"
        for number in range(50):
            shared.pop(f"{number}", None)

    def read():
        assert all(value == b"x" for _, value in shared.items())
        assert all(shared.get(key) in (b"x", None) for key in shared)

    threads = [threading.Thread(target=run, args=(step,)) for step in (write, write, read, read, shared.clear)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert failed == []


def test_concurrent_values_of_a_key_are_siblings():
    with alone("a") as a, alone("b") as b:
        ours, theirs = (node.map("m").settled(timeout=30) for node in (a, b))
        ours["k"], theirs["k"] = "1", "2"
        a.join([b.address], timeout=30)
        until(lambda: sorted(ours.siblings("k")) == [b"1", b"2"], 30)
        ours["k"] = "3"
        assert (ours.siblings("k"), ours.siblings("absent")) == ([b"3"], [])
