"""Damage to one copy of a log costs nothing, and a transient error fails one call."""

from __future__ import annotations

import json
import os
import random
import subprocess

import bruit
import pytest
from agents import CLI
from conftest import alone, until

EVENTS = 1_200


def erase(path, at, size):
    with path.open("r+b") as file:
        file.seek(at)
        file.write(bytes(size))


def remove_segment(log, number):
    (log / f"segment-{number:08}").unlink()


def is_intact(data_dir):
    return subprocess.run([*CLI, "store", "verify", data_dir], timeout=60).returncode == 0


HARMS = {
    "first sector": lambda log: erase(log / "segment-00000001", 0, 4096),
    "64 KiB": lambda log: erase(log / "segment-00000002", 1000, 64 << 10),
    "first segment": lambda log: remove_segment(log, 1),
    "truncation": lambda log: os.truncate(log / "segment-00000002", 50_000),
}


@pytest.mark.parametrize("harm", HARMS)
def test_lost_records_come_back_without_a_reader_and_stay(bruit_cluster, tmp_path, harm):
    nodes = bruit_cluster(1)
    options = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}
    nodes[0].log("orders")
    with bruit.Node("b", **options) as node:
        for _ in range(EVENTS // 100):
            node.log("orders").append_all([("", bytes(1000))] * 100).wait(1, timeout=30)
        before = [(event.number, event.position, 0) for event in node.log("orders").read(timeout=30)]
    HARMS[harm](*tmp_path.glob("log-*"))
    for is_first in True, False:
        with bruit.Node("b", **options) as node:
            orders = node.log("orders")
            if is_first:
                until(lambda: node.stats()["event_log_mended"] > 0, 30)  # noqa: B023
            assert [(event.number, event.position, event.missing) for event in orders.read(timeout=30)] == before
            assert (node.stats()["event_log_mended"] > 0) == is_first


@pytest.mark.parametrize("limits", [{}, {"keep_events": 1000}, {"keep_of_topic": 1}])
def test_a_hole_before_a_lost_tail_is_repaired_in_causal_order(bruit_cluster, tmp_path, limits):
    nodes = bruit_cluster(2)
    options = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}
    logs = [node.log("orders", **limits) for node in nodes]
    topics = [f"order {number:02}" for number in range(40)]
    with bruit.Node("b", **options) as node:
        node.log("orders", **limits)
        for number, topic in enumerate(topics):
            logs[number // 20].append_all([(topic, b"x" * 500)]).wait(2, timeout=30)
    (segment,) = tmp_path.glob("log-*/segment-00000001")
    first, last, end = (segment.read_bytes().index(topics[number].encode()) for number in (15, 25, 35))
    erase(segment, first, last - first)
    os.truncate(segment, end)
    for _ in range(2):
        with bruit.Node("b", **options) as node:
            assert [event.topic for event in node.log("orders", **limits).read(timeout=30)] == topics


@pytest.mark.parametrize("count", [300, 600, 700])
@pytest.mark.parametrize("harm", [(0, 4096), (5_000, 400), (1_000, 64 << 10)])
def test_damage_among_expired_events_hides_no_others(tmp_path, count, harm):
    with alone("a", data_dir=tmp_path, keep_events=3) as node:
        for first in range(0, count, 100):
            node.log("orders").append_all([("", b"%1000d" % number) for number in range(first, first + 100)])
        until(lambda: 0 < node.stats()["event_log_records"] <= 300)
    erase(min(tmp_path.glob("log-*/segment-*")), *harm)
    with alone("a", data_dir=tmp_path, keep_events=3) as node:
        assert [int(event.data) for event in node.log("orders").read(timeout=30)] == [count - 3, count - 2, count - 1]


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.slow
def test_a_compacted_log_is_repaired_without_a_gap(bruit_cluster, tmp_path, harm):
    nodes = bruit_cluster(1, keep_of_topic=1)
    options = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}
    nodes[0].log("orders")
    with bruit.Node("b", **options) as node:
        for first in range(0, EVENTS, 100):
            topics = [str(number) if number % 5 else "often" for number in range(first, first + 100)]
            node.log("orders").append_all([(topic, bytes(1000)) for topic in topics]).wait(1, timeout=30)
        until(lambda: 0 < node.stats()["event_log_records"] < EVENTS * 0.81)
        before = [(event.number, 0) for event in node.log("orders").read(timeout=30)]
    HARMS[harm](*tmp_path.glob("log-*"))
    for _ in range(2):
        with bruit.Node("b", **options) as node:
            assert [(event.number, event.missing) for event in node.log("orders").read(timeout=60)] == before


@pytest.mark.parametrize("limits", [{}, {"keep_of_topic": 1}], ids=["plain", "compacted"])
@pytest.mark.parametrize("harm", [HARMS["first sector"], lambda log: remove_segment(log, 2)], ids=["header", "segment"])
@pytest.mark.slow
def test_verify_accepts_a_repaired_log_until_it_loses_more(bruit_cluster, tmp_path, harm, limits):
    nodes = bruit_cluster(1, **limits)
    options = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path}
    nodes[0].log("orders")
    with bruit.Node("b", **options) as node:
        for first in range(0, 2 * EVENTS, 100):
            topics = [str(number) if number % 5 < 4 else "often" for number in range(first, first + 100)]
            node.log("orders").append_all([(topic, bytes(1000)) for topic in topics]).wait(1, timeout=30)
        until(lambda: not limits or 0 < node.stats()["event_log_records"] < 2 * EVENTS * 0.81)
    (log,) = tmp_path.glob("log-*")
    harm(log)
    assert not is_intact(tmp_path)
    with bruit.Node("b", **options) as node:
        assert not any(event.missing for event in node.log("orders").read(timeout=60))
    assert is_intact(tmp_path)
    remove_segment(log, 3)
    assert not is_intact(tmp_path)


@pytest.mark.parametrize("one_order", [False, True], ids=["causal order", "total order"])
@pytest.mark.slow
def test_an_open_log_repairs_a_rewritten_segment_twice(tmp_path, one_order):
    rng, current = random.Random(1), {}
    options = {"bind": "127.0.0.1:0", "quorum": "a", "keep_of_topic": 1}

    def read(node):
        return [(int(event.data), event.missing) for event in node.log("orders", one_order=one_order).read(timeout=60)]

    with bruit.Node("a", **options) as a:
        orders = a.log("orders", one_order=one_order)
        with bruit.Node("b", seeds=[a.address], data_dir=tmp_path, **options) as b:
            b.log("orders", one_order=one_order)
            for first in range(0, 1_400, 20):
                events = [(str(rng.randrange(600)), number) for number in range(first, first + 20)]
                current.update(events)
                orders.append_all([(topic, b"%600d" % number) for topic, number in events]).wait(1, timeout=30)
            expected = [(number, 0) for number in sorted(current.values())]
            until(lambda: read(b) == expected and not list(tmp_path.glob("log-*/segment-00000002")), 60)
            (segment,) = tmp_path.glob("log-*/segment-00000002*")
            erase(segment, 20_000, 20_000)
            assert read(b) == expected
            mended = b.stats()["event_log_mended"]
            os.truncate(segment, 60_003)
            assert read(b) == expected
            assert 0 < mended < b.stats()["event_log_mended"]
        with bruit.Node("b", seeds=[a.address], data_dir=tmp_path, **options) as b:
            assert read(b) == expected
            assert b.stats()["event_log_mended"] == b.stats()["event_log_gaps"] == 0


@pytest.mark.parametrize("has_copy", [True, False], ids=["another copy", "the only copy"])
@pytest.mark.slow
def test_an_ordered_reader_does_not_end_before_a_lost_tail(tmp_path, has_copy):
    def member(name, *seeds):
        return bruit.Node(name, bind="127.0.0.1:0", quorum="a", seeds=seeds, data_dir=tmp_path / name)

    def read(node, timeout):
        return list(node.log("orders", one_order=True).read(timeout=timeout))

    with member("a") as a, member("b", a.address) as b:
        writer = (a if has_copy else b).log("orders", one_order=True)
        writer.append_all([("", bytes(300))] * 400)
        until(lambda: len(read(b, 60)) == 400, 60)
    os.truncate(*tmp_path.glob("b/log-*/segment-00000001"), 60_000)
    with member("b") as b:
        with pytest.raises(TimeoutError):
            read(b, 2)
        with member("a", b.address) as a:
            if has_copy:
                assert len(read(a, 60)) == len(read(b, 60)) == 400
            else:
                with pytest.raises(bruit.LostError):
                    read(b, 60)


def test_damaged_metadata_is_rebuilt(tmp_path, caplog):
    for _ in range(2):
        with alone("a", data_dir=tmp_path) as node:
            node.log("orders").append(b"event")
    erase(*tmp_path.glob("log-*/values"), 0, 512)
    with alone("a", data_dir=tmp_path) as node:
        reader = node.log("orders").follow("billing")
        assert [reader.next(20).missing for _ in range(2)] == [0, 0]
        until(lambda: "metadata was damaged" in caplog.text)


@pytest.mark.parametrize("damage", ["last index", "all values", "backup, then all values"])
def test_damaged_metadata_brings_no_expired_event_back(bruit_cluster, tmp_path, caplog, damage):
    nodes = bruit_cluster(2)
    options = {**nodes.options, "seeds": nodes.seeds(), "data_dir": tmp_path, "keep_events": 3}
    busy, quiet = (node.log("orders") for node in nodes)

    def topics():
        return [event.topic for event in node.log("orders").read(timeout=30)]

    def check_reopened():
        with bruit.Node("b", **options) as node:
            events = [(event.topic, event.missing) for event in node.log("orders").read(timeout=30)]
            assert events == [("37", 0), ("38", 0), ("39", 0)]

    with bruit.Node("b", **options) as node:
        assert topics() == []
        for count in 12, 40:
            quiet.append(b"", topic="expired").wait(2, timeout=30)
            busy.append_all([(str(number), bytes(100_000)) for number in range(count)])
            until(lambda last=str(count - 1): last in topics() and node.stats()["event_log_records"] < 12, 30)
    (values,) = tmp_path.glob("log-*/values")
    if damage.startswith("backup"):
        values.with_suffix(".backup").unlink()
        check_reopened()
    # The file has two copies of each value.
    os.truncate(values, len(values.read_bytes().rsplit(b"index", 2)[0]) if damage == "last index" else 0)
    check_reopened()
    until(lambda: "metadata was damaged" in caplog.text)
    check_reopened()


@pytest.mark.parametrize("damage", ["deleted", "truncated", "older copy"])
def test_a_named_reader_keeps_its_position_and_its_gap_after_damage_to_the_metadata(tmp_path, damage):
    with alone("a", data_dir=tmp_path, keep_events=10) as node:
        orders = node.log("orders")
        orders.append_all([("", b"read")] * 5)
        (values,) = tmp_path.glob("log-*/values")
        older = values.read_bytes()
        with orders.follow("billing") as reader:
            for _ in range(5):
                reader.next(20).done()
        orders.append_all([("", b"unread")] * 55)
    if damage == "deleted":
        values.unlink()
    else:
        values.write_bytes(older[:48] if damage == "truncated" else older)
    with alone("a", data_dir=tmp_path, keep_events=10) as node:
        assert node.log("orders").follow("billing").next(20).missing == 45


def test_a_new_reader_survives_a_crash_and_damage_to_the_metadata(script, tmp_path):
    program = """
        import pathlib, shutil, sys, threading, time
        import bruit

        orders = bruit.Node("a", bind="127.0.0.1:0", data_dir=sys.argv[1]).start().log("orders")
        orders.append(b"skipped")
        (values,) = pathlib.Path(sys.argv[1]).glob("log-*/values")
        shutil.copy(values, values.with_suffix(".older"))
        reader = orders.follow("billing", start="end")
        orders.append(b"read")
        reader.next(20).done()
        while b"billing" not in values.with_suffix(".backup").read_bytes():
            time.sleep(0.01)
        orders.append(b"unread")
        print("stored", flush=True)
        threading.Event().wait()
    """
    writer = script(program, str(tmp_path))
    writer.expect("stored", 60)
    writer.process.kill()
    writer.process.wait()
    (older,) = tmp_path.glob("log-*/values.older")
    older.replace(older.with_suffix(""))
    with alone("a", data_dir=tmp_path) as node:
        reader = node.log("orders").follow("billing", start="end")
        assert reader.next(20).data in (b"read", b"unread")


@pytest.mark.unix("setrlimit")
@pytest.mark.parametrize("written", [0, 4], ids=["nothing written", "a part written"])
def test_an_append_without_a_free_descriptor_fails_alone(script, tmp_path, written):
    program = """
        import resource, signal, sys
        import bruit

        orders = bruit.Node("a", bind="127.0.0.1:0", data_dir=sys.argv[1]).start().log("orders")
        for _ in range(1 + int(sys.argv[2])):
            orders.append(bytes(200_000), topic="kept")
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        try:
            orders.append_all([("failed", bytes(100_000))] * 60)
        except bruit.IoError:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            orders.append(b"", topic="kept")
            print("goes on")
        signal.pause()
    """
    writer = script(program, str(tmp_path), str(written))
    writer.expect("goes on", 60)
    writer.process.kill()
    writer.process.wait()
    with alone("a", data_dir=tmp_path) as node:
        events = [(event.topic, event.number, event.missing) for event in node.log("orders").read(timeout=20)]
    assert events == [("kept", number, 0) for number in range(1, written + 3)]


def test_verify_notices_a_loss_that_looks_like_compaction(tmp_path):
    with alone("a", data_dir=tmp_path, keep_of_topic=1) as node:
        for first in range(0, EVENTS, 100):
            node.log("orders").append_all([(str(number), bytes(1000)) for number in range(first, first + 100)])
    assert is_intact(tmp_path)
    remove_segment(*tmp_path.glob("log-*"), 1)
    assert not is_intact(tmp_path)
    # The next checkpoint counts only what is left.
    with alone("a", data_dir=tmp_path, keep_of_topic=1) as node:
        node.log("orders").append(b"")
    assert not is_intact(tmp_path)


@pytest.mark.parametrize("limits", [{}, {"keep_of_topic": 1}], ids=["plain", "compacted"])
@pytest.mark.parametrize("earlier", [0, 10], ids=["first opening", "second opening"])
@pytest.mark.parametrize("lost", [1, 2], ids=["first segment", "second segment"])
@pytest.mark.parametrize("has_copy", [True, False], ids=["another copy", "the only copy"])
@pytest.mark.slow
def test_a_segment_lost_after_an_early_crash_is_noticed(bruit_cluster, script, tmp_path, caplog, limits, earlier, lost, has_copy):
    program = """
        import json, os, sys
        import bruit

        options = json.loads(sys.argv[1])
        orders = bruit.Node("b", **options).start().log("orders")
        for first in range(0, 1200, 100):
            write = orders.append_all([(f"new {number}", bytes(1000)) for number in range(first, first + 100)])
        write.wait(len(options["seeds"]), timeout=30)
        os._exit(0)
    """
    nodes = bruit_cluster(1, **limits)
    options = {**nodes.options, "seeds": nodes.seeds() if has_copy else [], "data_dir": str(tmp_path)}
    nodes[0].log("orders")
    topics = [f"old {number}" for number in range(earlier)]
    if topics:
        with bruit.Node("b", **options) as node:
            node.log("orders").append_all([(topic, b"") for topic in topics]).wait(int(has_copy), timeout=30)
    assert script(program, json.dumps(options)).process.wait(60) == 0
    topics += [f"new {number}" for number in range(1200)]
    sorted(path for path in tmp_path.glob("log-*/segment-*") if b"new " in path.read_bytes())[lost - 1].unlink()
    for _ in range(2):
        with bruit.Node("b", **options) as node:
            events = list(node.log("orders").read(timeout=60))
        if has_copy:
            assert [(event.topic, event.missing) for event in events] == [(topic, 0) for topic in topics]
        else:
            # A compacted log cannot count what it has lost.
            assert sum(event.missing for event in events) == (-1 if limits else len(topics) - len(events))
            assert ("missed an unknown number" in caplog.text) == bool(limits)


def test_the_last_segment_is_missed_after_a_crash(script, tmp_path):
    program = """
        import os, sys
        import bruit

        orders = bruit.Node("a", bind="127.0.0.1:0", data_dir=sys.argv[1]).start().log("orders")
        for _ in range(30):
            orders.append(bytes(40_000), topic="an order")
        os._exit(0)
    """
    assert script(program, str(tmp_path)).process.wait(60) == 0
    max(path for path in tmp_path.glob("log-*/segment-*") if b"an order" in path.read_bytes()).unlink()
    assert not is_intact(tmp_path)
    with alone("a", data_dir=tmp_path) as node, pytest.raises(bruit.LostError):
        list(node.log("orders").read(timeout=30))


@pytest.mark.parametrize(
    "harm",
    [HARMS["first segment"], lambda log: erase(log / "segment-00000001", 9000, 1)],
    ids=["segment", "byte"],
)
@pytest.mark.parametrize("has_copy", [True, False], ids=["another copy", "the only copy"])
@pytest.mark.slow
def test_a_new_group_tells_loss_from_compaction(bruit_cluster, tmp_path, caplog, harm, has_copy):
    nodes = bruit_cluster(1, keep_of_topic=1)
    options = {**nodes.options, "seeds": nodes.seeds() if has_copy else [], "data_dir": tmp_path}
    nodes[0].log("orders")
    with bruit.Node("b", **options) as node:
        for number in range(40):
            node.log("orders").append(b"x" * 40_000, topic=str(min(number, 29))).wait(int(has_copy), timeout=30)
        until(lambda: 0 < node.stats()["event_log_records"] < 40)
    harm(*tmp_path.glob("log-*"))
    with bruit.Node("b", **options) as node:
        orders, topics = node.log("orders"), set()
        with orders.consume("billing") as jobs:

            def is_drained():
                if job := jobs.next(0.1):
                    topics.add(job.topic)
                    job.ack()
                return "29" in topics and not any(reader.lag for reader in orders.readers())

            until(is_drained, 30)
            if has_copy:
                assert (len(topics), node.stats()["event_log_missed"]) == (30, 0)
            else:
                until(lambda: "skipped" in caplog.text and node.stats()["event_log_missed"] >= 30 - len(topics) > 0)


def test_a_lost_tail_is_reported_at_once_and_to_a_group_that_starts_after_new_appends(script, tmp_path):
    program = """
        import sys, bruit

        with bruit.Node("a", bind="127.0.0.1:0", data_dir=sys.argv[1]) as node:
            node.log("orders").append_all([("", b"")] * int(sys.argv[2]))
    """
    script(program, str(tmp_path), "40").succeed(60)
    for segment in tmp_path.glob("log-*/segment-*"):
        segment.unlink()
    for is_first in True, False:
        *_, errors = script(program, str(tmp_path), "1").finish(60)
        assert ("has lost its last 40 events" in errors) == is_first
        with alone("a", data_dir=tmp_path) as node, node.log("orders").consume("render") as consumer:
            job = consumer.next(30)
            assert job.missing == (40 if is_first else 0)
            job.ack()
