"""The guarantees of the cache, with members in processes of their own."""

from __future__ import annotations

import ast
import concurrent.futures
import contextlib
import itertools
import subprocess
import sys
import threading

import bruit.testing
import pytest
from conftest import alone, until
from processes import pause, resume

KEYS = [f"key{i}" for i in range(300)]

MEMBER = """
import sys, bruit
with bruit.Node(bind="127.0.0.1:0", profile="local", seeds=[sys.argv[1]]) as node:
    cache = node.cache("c", copies=int(sys.argv[2]), timeout=60)
    for line in sys.stdin:
        print(repr(eval(line)), flush=True)
    node.leave(60)
"""


class Members(contextlib.ExitStack):
    """One member in this process, and the others in their own."""

    def __init__(self, copies):
        super().__init__()
        self.node, self.copies, self.others = self.enter_context(alone("here")), copies, []
        self.cache = self.node.cache("c", copies=copies, timeout=60)

    def add(self):
        command = [sys.executable, "-c", MEMBER, self.node.address, str(self.copies)]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.others.append(self.enter_context(process))
        self.callback(self.others[-1].kill)
        self.settle()

    def settle(self):
        condition = f"(stats := cache.stats()).is_settled and stats.members == {len(self.others) + 1}"
        until(lambda: eval(condition, {"cache": self.cache}) and all(ask(other, condition) for other in self.others), 60)


def ask(member, expression, meanwhile=lambda: None):
    print(expression, file=member.stdin, flush=True)
    meanwhile()
    return ast.literal_eval(member.stdout.readline())


@pytest.fixture(params=[1, 2], ids=["one copy", "two copies"])
def members(request):
    with Members(request.param) as members:
        members.add()
        members.add()
        members.cache.set_many(dict.fromkeys(KEYS, b"old"))
        yield members


@pytest.mark.slow
def test_joins_and_leaves_lose_no_entry_and_no_increment(members):
    def count():
        total = 0
        while not done.is_set():
            total += 1
            assert {members.cache.incr(f"counter{i}") for i in range(20)} == {total}

    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(done.set)
        counting = pool.submit(count)
        for _ in range(3):
            leaver = members.others.pop(0)
            leaver.stdin.close()
            members.add()
            assert leaver.wait(60) == 0
    counting.result()
    assert members.cache.get_many(KEYS) == dict.fromkeys(KEYS, b"old")


@pytest.mark.slow
def test_a_crash_costs_entries_only_without_a_backup(members):
    while members.others:
        before, victim = len(members.cache.get_many(KEYS)), members.others.pop()
        share = ask(victim, "cache.stats().entries")
        victim.kill()
        victim.wait()
        assert len(members.cache.get_many(KEYS)) == before - (share if members.copies == 1 else 0)
        members.settle()


@pytest.mark.slow
def test_a_member_that_was_suspended_serves_no_stale_value(members):
    sleeper = members.others[0]
    pause(sleeper.pid)
    until(lambda: members.cache.stats().members == 2, 60)
    members.cache.set_many(dict.fromkeys(KEYS[:200], b"new"))
    members.cache.delete_many(KEYS[200:])
    found = ask(sleeper, f"cache.get_many({KEYS})", lambda: resume(sleeper.pid))
    assert found == dict.fromkeys(KEYS[:200], b"new")


def test_a_healed_partition_leaves_no_stale_value(bruit_cluster):
    a, b = nodes = bruit_cluster(2, heal_interval="1s")
    caches = [node.cache("c", copies=2, timeout=60) for node in nodes]
    caches[0].set_many(dict.fromkeys(KEYS, b"old"))
    bruit.testing.cut(a, b)
    caches[0].set_many(dict.fromkeys(KEYS[:100], b"new"))
    caches[1].delete_many(KEYS[100:])
    bruit.testing.heal(a, b)
    until(lambda: all((stats := cache.stats()).members == 2 and stats.is_settled for cache in caches), 60)
    assert [cache.get_many(KEYS) for cache in caches] == [dict.fromkeys(KEYS[:100], b"new")] * 2
    assert a.stats()["cache_resets"] > 0


@pytest.mark.slow
def test_cutting_off_one_of_three_machines_costs_only_the_keys_that_both_sides_change(bruit_cluster):
    def settle(some):
        until(lambda: all((stats := cache.stats()).members == len(some) and stats.is_settled for cache in some), 60)

    nodes = bruit_cluster(1, heal_interval="1s", cache_machine="a")
    for machine in "abbcc":
        nodes.add(cache_machine=machine)
    settle(caches := [node.cache("c", copies=2, timeout=60) for node in nodes])
    caches[0].set_many(expected := dict.fromkeys(KEYS, b"old"))
    for a, b in itertools.product(nodes[:4], nodes[4:]):
        bruit.testing.cut(a, b)
    settle(caches[:4])
    settle(caches[4:])
    assert caches[0].get_many(KEYS) == expected
    caches[0].set_many(dict.fromkeys(KEYS[:100], b"large"))
    caches[4].set_many(dict.fromkeys(KEYS[50:150], b"small"))
    caches[5].delete_many(KEYS[250:])
    bruit.testing.heal()
    settle(caches)
    kept = {b"large": KEYS[:50], b"small": KEYS[100:150], b"old": KEYS[150:250]}
    assert caches[5].get_many(KEYS) == {key: value for value, keys in kept.items() for key in keys}


@pytest.mark.linux("a second loopback address")
def test_the_two_copies_go_to_different_addresses(bruit_cluster):
    nodes = bruit_cluster(3)
    nodes.add(bind="127.0.0.2:0")
    caches = [node.cache("c", copies=2, timeout=60) for node in nodes]
    until(lambda: all((stats := cache.stats()).members == 4 and stats.is_settled for cache in caches), 60)
    caches[0].set_many(dict.fromkeys(KEYS, b""))
    assert caches[3].stats().entries == sum(cache.stats().entries for cache in caches[:3]) == len(KEYS)


def test_a_value_that_the_backup_cannot_hold_is_refused(bruit_cluster):
    caches = [node.cache("c", copies=2, max_bytes=size, timeout=60) for node, size in zip(bruit_cluster(2), ("64KiB", "8MiB"))]
    until(lambda: all((stats := cache.stats()).members == 2 and stats.is_settled for cache in caches), 60)
    for key in KEYS[:20]:
        with pytest.raises(bruit.TooBigError, match="32768 bytes"):
            caches[1].set(key, bytes(40_000))
