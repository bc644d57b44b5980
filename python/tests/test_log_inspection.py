"""Selecting events, statistics, purges, and what a log costs as it grows."""

from __future__ import annotations

import os
import threading
import time
from datetime import datetime, timezone

import pytest
from conftest import alone, until
from test_log_store import Store

in_both_orders = pytest.mark.parametrize("order", [{}, {"quorum": "n0", "one_order": True}], ids=["causal", "total"])


def fill(log, numbers):
    return log.append_all([("", b"%d" % number) for number in numbers])


def read(log, **selection):
    events = list(log.read(timeout=60, **selection))
    assert not any(event.missing for event in events)
    return [int(event.data) for event in events]


@in_both_orders
@pytest.mark.slow
def test_selections(bruit_cluster, order):
    a, b, late = bruit_cluster(3, **order)
    log, other = a.log("log"), b.log("log")
    fill(log, range(15_000)).wait(1, 30)
    [last] = log.read(last=1, timeout=60)
    until(lambda: time.time() > last.created + 0.002)
    now = datetime.now(timezone.utc)
    fill(other, [-1, -2]).wait(1, 30)
    assert read(other, since=now) == read(other, member="n1") == [-1, -2]
    assert read(other, until=now) == list(range(15_000))
    assert read(other, writer=last.writer, after=last.number - 2) == [14_998, 14_999]
    assert (other.get(last.id).data, other.get(f"{last.writer}:99999")) == (b"14999", None)

    followers = [node.log("log").follow("tail", start="end") for node in (b, late)]
    assert read(late.log("log"), last=3) == [14_999, -1, -2]
    fill(log, [-3])
    assert [(event.data, event.missing) for event in (one.next(60) for one in followers)] == [(b"-3", 0)] * 2


@in_both_orders
@pytest.mark.parametrize("limit", [{}, {"keep_events": 100}], ids=["all", "100"])
@pytest.mark.slow
def test_counts_leave_out_compacted_events(bruit_cluster, order, limit):
    logs = [node.log("log", keep_of_topic=2, **limit) for node in bruit_cluster(2, **order)]
    events = [(f"t{i % 7 if i % 5 else i + 10}", b"%d" % i) for i in range(600)]
    for write in [logs[at // 10 % 2].append_all(events[at : at + 10]) for at in range(0, 600, 10)]:
        write.wait(1, 30)
    count = limit.get("keep_events", 134)
    for log in logs:
        # A read waits until this member's own events are ordered, and the exchange until the other member has those cuts.
        list(log.read(timeout=60))
        log.exchange(timeout=30)
    for log in logs:
        until(lambda log=log: sum(1 for _ in log.read(timeout=60)) == count, 30)
        kept = read(log)
        assert len(kept) == log.stats().events
        for last in 1, 7, 50:
            assert read(log, last=last) == kept[-last:]


@in_both_orders
def test_last_counts_events_after_compaction_is_turned_off(tmp_path, order):
    with alone("n0", data_dir=tmp_path, **order) as node:
        log = node.log("log", keep_of_topic=1)
        log.append_all([(f"t{0 if i % 5 else i}", b"%3000d" % i) for i in range(600)])
        until(lambda: 0 < node.stats()["event_log_records"] < 200, 30)
    with alone("n0", data_dir=tmp_path, **order) as node:
        assert read(node.log("log"), last=50) == read(node.log("log"))[-50:]


def test_last_gets_a_gap_only_if_it_reaches_a_lost_head(tmp_path):
    with alone("n0", data_dir=tmp_path) as node:
        log = node.log("log", keep_bytes=300_000)
        for at in range(0, 600, 10):
            log.append_all([("", b"%3000d" % i) for i in range(at, at + 10)])
        until(lambda: 0 < node.stats()["event_log_records"] < 200, 30)
    for values in list(tmp_path.glob("log*/values*")):
        values.unlink()
    with alone("n0", data_dir=tmp_path) as node:
        assert read(node.log("log"), last=5) == list(range(595, 600))
        assert next(node.log("log").read(last=600, timeout=60)).missing


@in_both_orders
def test_statistics_and_lag_survive_a_restart(tmp_path, order):
    with alone("n0", data_dir=tmp_path, keep_events=8, **order) as node:
        log = node.log("log")
        assert (log.stats().events, log.stats().oldest, log.readers()) == (0, None, [])
        fill(log, range(10))
        events = list(log.read(timeout=60))
        log.follow("reader").next(30).done()
        log.consume("group").next(30).ack()
    with alone("n0", data_dir=tmp_path, keep_events=8, **order) as node:
        stats = node.log("log").stats()
        assert (stats.events, stats.writers, stats.oldest, stats.newest) == (8, 1, events[0].created, events[-1].created)
        assert [(one.name, one.lag) for one in node.log("log").readers()] == [("reader", 7), ("group", 9)]


@in_both_orders
def test_a_purge_reaches_a_member_that_was_down(tmp_path, order):
    with alone("n0", **order) as a:
        log = a.log("log")
        with alone("b", seeds=[a.address], data_dir=tmp_path, **order) as b:
            log.append_all([("", b"secret")] * 5)
            b.log("log").follow("reader").next(60).done()
        log.purge()
        fill(log, [1])
        assert read(log) == [1]
        with alone("b", seeds=[a.address], data_dir=tmp_path, **order) as b:
            until(lambda: b.log("log").stats().events == 1, 30)
            event = b.log("log").follow("reader").next(60)
            assert (event.data, event.missing) == (b"1", 4)
            assert b.log("log").consume("group").next(60).data == b"1"


def test_a_purge_that_cannot_be_saved_says_so_and_is_saved_later():
    class Failing(Store):
        def set(self, name, value):
            if self.full:
                raise OSError("the store is full")
            super().set(name, value)

    store = Failing()
    with alone("a") as node:
        log = node.log("log", store=store)
        fill(log, [1, 2])
        store.full = True
        with pytest.raises(OSError, match="the purge has taken effect"):
            log.purge()
        store.full = False
        assert read(log) == []
    until(lambda: store.closed == 1)
    with alone("a") as node:
        assert node.log("log", store=store).stats().events == 0


def test_a_purge_erases_the_files(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        node.log("log").append(b"secret")
        node.log("log").purge()
    assert not any(b"secret" in path.read_bytes() for path in tmp_path.glob("log-*/*"))


@pytest.mark.slow
def test_the_size_of_an_event_does_not_grow_with_past_writers(tmp_path):
    sizes = []
    with alone("a", data_dir=tmp_path) as node:
        for number in range(150):
            with node.log("log") as log:
                fill(log, [number])
                sizes.append(log.stats().bytes)
        log = node.log("log")
        events = list(log.read(timeout=30))
        assert (log.compare(events[50], events[-1]), log.compare(events[-1], events[0])) == ("before", "after")
    assert sizes[-1] - sizes[-101] <= 100 * sizes[0]


@pytest.mark.linux("/proc")
def test_an_idle_log_takes_three_descriptors_and_less_than_a_mebibyte(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        for number in range(20):
            fill(node.log(str(number)), [1])

        def descriptors():
            return sum(f"{tmp_path}/log-" in os.path.realpath(link.path) for link in list(os.scandir("/proc/self/fd")))

        until(lambda: descriptors() <= 3 * 20)
    assert sum(path.stat().st_size for path in tmp_path.glob("log-*/*")) < 20 << 20


def test_a_blocked_store_delays_no_other_log(bruit_cluster):
    is_blocked, may_continue = threading.Event(), threading.Event()

    class Blocked(Store):
        def append(self, *arguments):
            is_blocked.set()
            may_continue.wait()
            return super().append(*arguments)

    a, b = bruit_cluster(2)
    b.log("slow", store=Blocked())
    try:
        fill(a.log("slow"), [1])
        assert is_blocked.wait(30)
        fill(a.log("fast"), [2])
        assert b.log("fast").follow().next(30).data == b"2"
    finally:
        may_continue.set()
