"""Retention is exact for readers, and bounds the disk."""

from __future__ import annotations

import contextlib

import bruit
import bruit.testing
import pytest
from conftest import alone, until


def stored(directory):
    """The contents of a log's files, which may be removed meanwhile."""
    contents = b""
    for path in directory.glob("log-*/*"):
        with contextlib.suppress(FileNotFoundError):
            contents += path.read_bytes()
    return contents


def test_a_quiet_log_expires_and_leaves_the_disk(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        node.log("visits").append_all([("", b"personal")] * 5)
        next(node.log("visits").follow("slow")).done()
    with alone("a", data_dir=tmp_path, keep_time="100ms") as node:
        visits = node.log("visits")
        until(lambda: len(visits) == 0 and b"personal" not in stored(tmp_path), 20)
        assert list(visits.read(timeout=20)) == []
    with alone("a", data_dir=tmp_path) as node:
        node.log("visits").append(b"new")
        assert node.log("visits").follow("slow").next(20).missing == 4


@pytest.mark.parametrize(("size", "batch"), [(0, 5_000), (1_000, 1_000), (40_000, 1)])
def test_files_take_at_most_twice_keep_bytes_and_a_mebibyte(tmp_path, size, batch):
    with alone("a", data_dir=tmp_path) as node:
        log = node.log("readings", keep_bytes=200_000)
        for _ in range(3_000_000 // (batch * (size + 64)) + 1):
            log.append_all([("", bytes(size))] * batch)
        assert 150_000 <= len(list(log.read(timeout=20))) * max(size, 64) <= 200_000
        until(lambda: len(stored(tmp_path)) <= 400_000 + 2**20, 20)


def test_an_option_at_opening_overrides_only_itself():
    with alone("a", keep_events=2) as node:
        logs = [node.log("inherits", keep_time=3600), node.log("own", keep_events=3), node.log("all", keep_events=0)]
        for log in logs:
            log.append_all([("", b"")] * 5)
        assert [len(list(log.read(timeout=20))) for log in logs] == [2, 3, 5]


def test_compaction_keeps_the_same_of_two_concurrent_events(bruit_cluster):
    nodes = bruit_cluster(2, keep_of_topic=1)
    logs = [node.log("prices") for node in nodes]
    bruit.testing.cut(*nodes)
    try:
        writes = [log.append(node.name.encode(), topic="apple") for node, log in zip(nodes, logs)]
    finally:
        bruit.testing.heal()
    for write in writes:
        write.wait(1, timeout=60)
    ours, theirs = ([event.data for event in log.read(timeout=20)] for log in logs)
    assert ours == theirs and len(ours) == 1


def test_a_reader_from_the_end_gets_no_earlier_gap(bruit_cluster, tmp_path):
    nodes = bruit_cluster(1)
    options, log = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}, nodes[0].log("orders", keep_events=3)
    with bruit.Node("b", **options) as node:
        node.log("orders")
        log.append(b"first").wait(1, timeout=30)
    log.append_all([("", bytes(1000))] * 600)
    until(lambda: nodes[0].stats()["event_log_records"] < 300)
    with bruit.Node("b", **options) as node:
        assert any([event.missing for event in node.log("orders").read(timeout=30)])
        reader = node.log("orders").follow(start="end", timeout=30)
        log.append(b"new")
        event = next(reader)
        assert (event.data, event.missing) == (b"new", 0)


def data_of(log, **selection):
    return [event.data for event in log.read(timeout=30, **selection)]


def test_compacted_events_stay_gone_when_compaction_is_turned_off(bruit_cluster, tmp_path):
    nodes = bruit_cluster(1)
    options, log = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}, nodes[0].log("log")
    with bruit.Node("b", **options) as node:
        copy = node.log("log", keep_of_topic=1)
        log.append_all([("other", b"first")] + [("t", b"old")] * 5).wait(1, timeout=30)
        copy.append(b"new", topic="t")
        until(lambda: node.stats()["event_log_records"] == 2, 30)
    with bruit.Node("b", **options) as node:
        assert data_of(node.log("log")) == [b"first", b"new"]


def test_two_compaction_limits_keep_the_same_events_at_a_late_joiner(bruit_cluster):
    (a, late), limits = bruit_cluster(2), {"keep_of_topic": 1, "keep_of_member": 2}
    log = a.log("log", **limits)
    log.append_all([(topic, b"%d" % i) for i, topic in enumerate("wzzzz")])
    until(lambda: 0 < a.stats()["event_log_records"] < 5, 30)
    copy = late.log("log", **limits)
    # A reader that begins during the catch-up can get whatever is stored.
    until(lambda: copy.is_complete and len(copy) > 0, 30)
    assert data_of(log) == data_of(copy) == [b"4"]


def test_a_repaired_event_is_compacted_in_total_order(bruit_cluster, tmp_path):
    nodes = bruit_cluster(1, quorum="n0", one_order=True, keep_of_topic=1)
    options, log = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}, nodes[0].log("log")
    log.append_all([("a", b"first"), ("b", b"damaged"), ("c", b"third")])
    with bruit.Node("b", **options) as node:
        until(lambda: len(data_of(node.log("log"))) == 3, 30)
        node.log("log").follow("reader").next(30).done()
    [segment] = [file for file in tmp_path.glob("log*/seg*") if b"damaged" in file.read_bytes()]
    segment.write_bytes(segment.read_bytes().replace(b"damaged", b"dAmaged"))
    with bruit.Node("b", **options) as node:
        copy = node.log("log")
        assert b"damaged" in data_of(copy)
        copy.append(b"new", topic="b")
        until(lambda: data_of(copy) == [b"first", b"third", b"new"], 30)
        assert copy.readers()[0].lag == 2


def test_an_event_that_arrived_early_is_kept_for_its_late_position(bruit_cluster):
    a, b = bruit_cluster(2, quorum="n0", one_order=True, keep_events=5000)
    ours, theirs = a.log("log"), b.log("log")
    theirs.append(b"first")
    assert data_of(theirs) == [b"first"]
    bruit.testing.cut(a, b)
    theirs.append(b"early")
    for count in 4200, 5300:
        ours.append_all([("", b"x")] * count)
        assert data_of(ours, last=1) == [b"x"]
    bruit.testing.heal(a, b)
    # The voter cuts off its first span, in which the other member has its own event.
    until(lambda: data_of(ours)[-1] == b"early" and a.stats()["event_log_records"] < 9000, 60)
    until(lambda: data_of(theirs) == data_of(ours), 60)


def test_a_restart_keeps_the_limit_of_a_compacted_log_exact(tmp_path):
    for count in range(0, 100, 20):
        with bruit.Node("a", bind="127.0.0.1:0", profile="local", data_dir=tmp_path) as node:
            log = node.log("orders", keep_events=12, keep_of_topic=5)
            assert [int(event.data) for event in log.read(timeout=30)] == list(range(count))[-12:]
            for number in range(count, count + 20):
                log.append(b"%60000d" % number, topic=str(number % 3))
            until(lambda: node.stats()["event_log_records"] < 20, 30)
