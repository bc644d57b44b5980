"""Stamps order what happens at several members."""

from __future__ import annotations

import time

import pytest
from bruit import HybridClock, InvalidError


def test_an_answer_is_above_its_question():
    a, b = HybridClock(), HybridClock()
    question = a.stamp()
    answer = b.stamp(question)
    assert question < answer < a.stamp(answer)
    assert abs((question >> 16) / 1000 - time.time()) < 60


def test_stamps_rise_over_a_restart_and_follow_no_wrong_clock():
    clock = HybridClock()
    later = clock.stamp() + (3_600_000 << 16)
    with pytest.raises(InvalidError, match="at most a minute ahead"):
        clock.stamp(later)
    assert clock.stamp() < later
    assert HybridClock(after=later).stamp() == later + 1
