"""A rate counts the events of all members in a window of time."""

from __future__ import annotations

import time

import bruit
import pytest
from conftest import until


def test_a_rate_counts_the_events_of_all_members(bruit_cluster):
    a, b = bruit_cluster(2)
    assert [a.rate("api", window=60).add() for _ in range(3)] == [1, 2, 3]
    until(lambda: b.rate("api", window=60).add(0) == 3)
    assert b.rate("api", window="1m").add(5) == 8
    until(lambda: a.rate("api", window=60).add(0) == 8)


def test_each_key_and_each_window_counts_for_itself(node):
    rate = node.rate("api", window=60)
    for key in ("10.0.0.7", "10.0.0.70", b"10.0.0.7", "", "10.0.0.7\0"):
        rate.add(key=key)
    assert [rate.add(0, key=key) for key in ("10.0.0.7", "10.0.0.70", "10.0.0.", "")] == [2, 1, 0, 1]
    assert rate.add(0) == 1 and node.rate("api", window=30).add(0) == 0 and node.rate("other", window=60).add(0) == 0


def test_what_is_no_rate_is_refused(node):
    for window in (0, None, -1):
        with pytest.raises(bruit.InvalidError, match="window = .*: expected"):
            node.rate("api", window=window)
    with pytest.raises(bruit.InvalidError, match="number = -1: expected 0 to"):
        node.rate("api").add(-1)
    with pytest.raises(TypeError, match="key: expected str or bytes, not int"):
        node.rate("api").add(key=5)
