"""A rate counts the events of all members in a window of time."""

from __future__ import annotations

import asyncio
import math

import bruit
import pytest
from conftest import simulated, until


def test_a_rate_counts_the_events_of_all_members(bruit_cluster):
    a, b = bruit_cluster(2)
    assert [a.rate("api", window=60).add() for _ in range(3)] == [1, 2, 3]
    until(lambda: b.rate("api", window=60).add(0) == 3)
    assert b.rate("api", window="1m").add(5) == 8
    until(lambda: a.rate("api", window=60).add(0) == 8)


@simulated(1)
async def test_an_event_counts_for_the_window_and_at_most_a_tenth_longer(cluster):
    rate = cluster.nodes[0].rate("api", window=60)
    await asyncio.sleep(cluster.random.uniform(0, 6))
    rate.add(7)
    await asyncio.sleep(59.999)
    assert rate.add(0) == 7
    await asyncio.sleep(6.002)
    assert rate.add() == 1


def test_each_key_and_each_window_counts_for_itself(node):
    rate = node.rate("api", window=60)
    for key in ("10.0.0.7", "10.0.0.70", b"10.0.0.7", "", "10.0.0.7\0"):
        rate.add(key=key)
    assert [rate.add(0, key=key) for key in ("10.0.0.7", "10.0.0.70", "10.0.0.", "")] == [2, 1, 0, 1]
    assert rate.add(0) == 1 and node.rate("api", window=30).add(0) == 0 and node.rate("other", window=60).add(0) == 0


def test_acquire_counts_only_what_it_admits(bruit_cluster):
    a, b = (node.rate("api", window=3600) for node in bruit_cluster(2))
    first = a.acquire(3, key="ann", limit=5)
    assert (first.allowed, first.remaining, first.retry_after) == (True, 2, 0)
    until(lambda: b.add(0, key="ann") == 3)
    refused = b.acquire(3, key="ann", limit=5)
    assert not refused and refused.remaining == 2 and 3400 < refused.retry_after <= 3960
    assert [b.add(key="ann", limit=5) for _ in range(4)] == [4, 5, 6, 6]
    assert b.acquire(key="ann", limit=2).remaining == 0 and b.acquire(key="ben", limit=1)
    assert b.acquire(6, key="ann", limit=5).retry_after == math.inf
    with pytest.raises(bruit.InvalidError, match="limit = -1"):
        b.acquire(limit=-1)


@simulated(1)
async def test_a_refused_request_fits_after_retry_after(cluster):
    rate = cluster.nodes[0].rate("api", window=10)
    for cost in (1, 2, 3) * 3:
        if not (verdict := rate.acquire(cost, limit=3)):
            await asyncio.sleep(verdict.retry_after)
            assert rate.acquire(cost, limit=3)


def test_what_is_no_rate_is_refused(node):
    for window in (0, None, -1):
        with pytest.raises(bruit.InvalidError, match="window = .*: expected"):
            node.rate("api", window=window)
    with pytest.raises(bruit.InvalidError, match="number = -1: expected 0 to"):
        node.rate("api").add(-1)
    with pytest.raises(TypeError, match="key: expected str or bytes, not int"):
        node.rate("api").add(key=5)
