"""Vector clocks tell what happened before what."""

from __future__ import annotations

import copy
import json
import pickle

import pytest
from bruit import InvalidError, LimitError, VectorClock


def test_a_clock_is_after_all_that_was_merged_into_it():
    a, b = VectorClock(), VectorClock()
    assert a.compare(b) == "equal" and a == b and not len(a)
    assert a.increment("a") == 1 and b.increment("b") == 1
    assert a.compare(b) == "concurrent" and not (a < b or a > b or a <= b or a >= b) and a != b
    b.merge(a)
    assert (a.compare(b), b.compare(a)) == ("before", "after") and a < b and b >= a
    assert b["a"] == 1 and b["c"] == 0 and b.items() == [("a", 1), ("b", 1)]
    b.merge(b)
    assert a != "a clock" and b == VectorClock({"b": 1, "a": 1}) == VectorClock([("a", 1), ("b", 1), ("c", 0)])


def test_clocks_are_stored_and_sent():
    clock = VectorClock({"b": 300, 'é "x"\\': 1})
    assert json.loads(clock.to_json()) == dict(clock.items())
    for same in (
        VectorClock.from_json(json.dumps(dict(clock.items()), indent=2)),
        VectorClock.from_bytes(clock.to_bytes()),
        pickle.loads(pickle.dumps(clock)),
        copy.deepcopy(clock),
        clock.copy(),
    ):
        assert same == clock and same.to_bytes() == clock.to_bytes() and same is not clock
    copied = clock.copy()
    copied.increment("b")
    assert clock < copied
    assert repr(VectorClock({"a": 1})) == 'VectorClock({"a":1})'


def test_bad_input_changes_nothing():
    clock = VectorClock({"a": 1 << 62})
    with pytest.raises(LimitError):
        clock.increment("a")
    with pytest.raises(InvalidError, match="1 to 255 bytes"):
        clock.increment("")
    for wrong in (b"", b"\x01", clock.to_bytes() + b"x"):
        with pytest.raises(InvalidError):
            VectorClock.from_bytes(wrong)
    with pytest.raises(InvalidError, match="wrong at byte 5"):
        VectorClock.from_json('{"a":-1}')
    with pytest.raises(OverflowError):
        VectorClock({"a": -1})
    with pytest.raises(TypeError):
        VectorClock({1: 1})
    with pytest.raises(TypeError, match="unhashable"):
        hash(clock)
    with pytest.raises(TypeError):
        clock.compare({"a": 1})
    assert clock.items() == [("a", 1 << 62)]
