"""Event logs under faults: a batch is atomic, and a reader gets every event or a gap with a count."""

from __future__ import annotations

import asyncio
import collections
import json
import pathlib
import shutil
import subprocess
import sys

import bruit
import bruit.aio
import bruit.testing
import pytest
from bruit.projections import Projection
from conftest import alone, until
from test_log_store import Store

SAMPLE = pathlib.Path(__file__).parents[2] / "core" / "tests" / "formats" / "1" / "batches"


def numbered(count, start=0, topic=""):
    return [(topic, b"<%d>" % number) for number in range(start, start + count)]


def sizes(events):
    return collections.Counter(event.topic for event in events)


def damage(directory, text):
    """Flips a bit in the data of one event."""
    for path in pathlib.Path(directory).glob("log-*/segment-*"):
        at = path.read_bytes().find(text)
        if at >= 0:
            with path.open("r+b") as file:
                file.seek(at)
                file.write(bytes([text[0] ^ 1]))
            return
    raise AssertionError(f"no record has {text!r}")


def count(total, event):
    return total + 1


# Batches.


@pytest.mark.slow
def test_a_killed_writer_leaves_whole_batches_on_its_disk_and_at_others(bruit_cluster, script, tmp_path):
    nodes = bruit_cluster(1)
    theirs = nodes[0].log("orders")
    program = """
        import itertools, json, sys
        import bruit

        node = bruit.Node(**json.loads(sys.argv[1])).start()
        node.settled(timeout=20)
        orders = node.log("orders")
        # A copy that is killed during its first catch-up cannot be read alone.
        list(orders.read(last=1, timeout=60))
        for call in itertools.count():
            orders.append_all([(f"{sys.argv[2]}/{call}", bytes(20_000))] * 200)
            print("stored", call)
    """
    for run in range(3):
        directory = tmp_path / str(run)
        options = {**nodes.options, "name": f"writer{run}", "seeds": nodes.seeds(), "data_dir": str(directory), "log_level": 0}
        writer = script(program, json.dumps(options), str(run))
        writer.expect("stored 0", 60)
        # The next batch takes several files, and the writer dies when one of them appears.
        files = len(list(directory.glob("log-*/segment-*")))
        until(lambda: len(list(directory.glob("log-*/segment-*"))) > files, 60)  # noqa: B023
        writer.process.kill()
        acknowledged = writer.finish()[1].count("\n")
        with alone("writer", data_dir=directory) as node:
            found = sizes(node.log("orders").read(f"{run}/", timeout=20))
        assert set(found.values()) == {200} and len(found) >= acknowledged
        assert set(sizes(theirs.follow(timeout=0.2)).values()) <= {200}


class Interrupted(Store):
    """Takes `left` more appends, and then only a part of one. `is_dead`: nothing is written after that, as after a crash."""

    left, is_dead, share = None, False, 0.5

    def append(self, position, records):
        if self.left == 0:
            super().append(position, records[: int(len(records) * self.share)])
            self.left = -1
            raise OSError("the disk is gone")
        self.left = self.left and self.left - 1
        super().append(position, records)

    def set(self, name, value):
        if self.left == -1 and self.is_dead:
            raise OSError("the disk is gone")
        super().set(name, value)


@pytest.mark.parametrize(("appends", "share", "is_dead"), [(0, 0.5, True), (2, 0, True), (2, 1, False), (0, 0.5, False)])
def test_a_batch_that_failed_in_a_store_of_the_application_never_appears(bruit_cluster, appends, share, is_dead):
    nodes, store = bruit_cluster(2), Interrupted()
    orders = nodes[0].log("orders", store=store)
    orders.append_all(numbered(3, topic="before"))
    store.left, store.share, store.is_dead = appends, share, is_dead
    with pytest.raises(bruit.IoError, match="the disk is gone"):
        orders.append_all([("failed", bytes(100_000))] * 18)
    assert len(store.records) > 3, "a part of the batch has reached the store"
    theirs = nodes[1].log("orders")
    until(lambda: len(theirs) >= 3, 20)
    assert sizes(orders.read(timeout=20)) == sizes(theirs.read(timeout=20)) == {"before": 3}
    orders.close()
    store.left = None
    orders = nodes[0].log("orders", store=store)
    orders.append(b"", topic="after")
    until(lambda: len(theirs) >= 4, 20)
    for log in (orders, theirs):
        assert [(event.topic, event.missing) for event in log.read(timeout=20)] == [("before", 0)] * 3 + [("after", 0)]
    assert len(store.records) == 4 and nodes[0].stats()["event_log_rolled_back"] > 0


def test_the_stored_sample_with_a_torn_batch_opens(tmp_path):
    """Two openings wrote 5,000 events each, retention passed the reader "slow", and a crash tore a third batch."""
    with alone("a", data_dir=shutil.copytree(SAMPLE, tmp_path / "data")) as node:
        events = list(node.log("orders").follow("slow", timeout=0.2))
        assert events[0].missing > 5000 and 1 + events[0].missing + len(events) == 10_000
        assert events[-1].data == b"<9999>" and node.stats()["event_log_rolled_back"] > 0


# Damage.


@pytest.mark.parametrize("which", [0, 50, 99])
def test_a_reader_waits_for_the_repair_of_a_damaged_record(bruit_cluster, tmp_path, which):
    nodes = bruit_cluster(1)
    nodes[0].log("orders").append_all(numbered(100))
    for is_damaged in (False, True):
        if is_damaged:
            damage(tmp_path, b"<%d>" % which)
        with bruit.Node("b", seeds=nodes.seeds(), data_dir=tmp_path, **nodes.options) as node:
            events = list(node.log("orders").read(timeout=20))
            assert [("", event.data) for event in events if event.missing == 0] == numbered(100)
            until(lambda: node.stats()["event_log_mended"] == is_damaged)  # noqa: B023


def test_events_that_nobody_has_are_a_gap_even_at_the_end(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        node.log("orders").append_all(numbered(10))
    for number in (4, 8, 9):
        damage(tmp_path, b"<%d>" % number)

    async def read(orders):
        return [event async for event in orders.read(timeout=20)]

    with alone("a", data_dir=tmp_path) as node:
        orders, missing = node.log("orders"), []
        with pytest.raises(bruit.LostError, match="the last 2 events are missing") as gap:
            missing.extend(event.missing for event in orders.read(timeout=20))
        assert (missing, gap.value.missing) == ([0, 0, 0, 0, 1, 0, 0], 2)
        assert list(orders.read(position=gap.value.position)) == []
        with pytest.raises(bruit.LostError):
            asyncio.run(read(orders))
        with pytest.raises(bruit.LostError):
            list(orders.follow(timeout=0.05))
        total = Projection(orders, int, count).catch_up(20)
        assert (total.state, total.missing) == (7, 3)

        handled = []
        orders.on_event(lambda event: handled.append(event.missing))
        orders.append(b"")
        until(lambda: handled == [0, 0, 0, 0, 1, 0, 0, 2])
        assert (total.catch_up(20).state, total.missing) == (8, 3)
        assert node.stats()["event_log_missed"] >= 3


class Damaged(Store):
    damaged = None

    def read(self, position):
        return ((at, None if at == self.damaged else record) for at, record in super().read(position))

    def mend(self, position, record):
        is_right = self.records[position] == record
        self.damaged = None if is_right else self.damaged
        return is_right


def test_a_timeout_or_a_close_during_a_repair_is_an_error(bruit_cluster):
    nodes, store = bruit_cluster(2), Damaged()
    ours, theirs = nodes[0].log("orders", store=store), nodes[1].log("orders")
    ours.append_all(numbered(5)).wait(1, timeout=20)
    assert len(list(ours.read(timeout=20))) == len(theirs) == 5
    bruit.testing.cut(nodes[0], nodes[1])
    try:
        store.damaged = sorted(store.records)[2]
        readers = [ours.read(timeout=0.05), ours.follow(timeout=0.05)]
        for reader in readers:
            assert [next(reader).number, next(reader).number] == [1, 2]
            with pytest.raises(bruit.TimeoutError, match="damaged"):
                next(reader)
        with pytest.raises(bruit.TimeoutError):
            Projection(ours, int, count).catch_up(0.05)
    finally:
        bruit.testing.heal()
    assert [readers[0].next(60).number for _ in range(3)] == [3, 4, 5]

    bruit.testing.cut(nodes[0], nodes[1])
    try:
        store.damaged = min(store.records)
        reader = ours.read()
        assert reader.next(0) is None
        ours.close()
        with pytest.raises((bruit.CanceledError, bruit.IoError)):
            list(reader)
    finally:
        bruit.testing.heal()


def test_a_damaged_record_waits_for_a_replica_that_was_down_at_the_start(tmp_path):
    quick = {"gossip_interval": "5ms"}
    with alone("a", data_dir=tmp_path / "a", **quick) as a:
        with alone("b", data_dir=tmp_path / "b", seeds=[a.address], **quick) as b:
            b.log("orders")
            a.log("orders").append_all(numbered(20)).wait(1, timeout=20)
            a.stop()
    damage(tmp_path / "a", b"<7>")
    with alone("a", data_dir=tmp_path / "a", **quick) as a:
        # Without b, the search would end after three rounds of 50 ms.
        with pytest.raises(bruit.TimeoutError, match="damaged"):
            list(a.log("orders").read(timeout=1))
        with alone("b", data_dir=tmp_path / "b", seeds=[a.address], **quick) as b:
            b.log("orders")
            assert [event.missing for event in a.log("orders").read(timeout=30)] == [0] * 20


def test_a_late_joiner_gets_a_gap_for_history_that_a_missing_replica_may_have(tmp_path):
    with alone("a") as a:
        orders = a.log("orders", keep_events=10)
        with alone("b", seeds=[a.address]) as b:
            b.log("orders")
            for _ in range(10):
                orders.append_all([("", bytes(2000))] * 100).wait(1, timeout=20)
            b.stop()
        until(lambda: a.stats()["event_log_records"] < 1000)
        with alone("late", seeds=[a.address], data_dir=tmp_path) as late:
            events = list(late.log("orders").read(timeout=30))
            assert events[0].missing == 1000 - len(events) > 0


def test_a_reader_fails_instead_of_ending_early_once_its_store_drops_events(bruit_cluster):
    writer, failing = bruit_cluster(2)
    store = Interrupted()
    theirs, orders = failing.log("orders", store=store), writer.log("orders")
    orders.append(b"stored").wait(1, timeout=20)
    reader = theirs.follow(timeout=60)
    assert next(reader).data == b"stored"
    store.left, store.share = 0, 0
    orders.append(b"dropped")
    with pytest.raises(bruit.IoError, match="the disk is gone.*until the log is opened again"):
        next(reader)
    reader = theirs.read(timeout=20)
    assert next(reader).data == b"stored"
    with pytest.raises(bruit.IoError):
        next(reader)


def test_a_log_whose_directory_was_removed_takes_no_more_events(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        orders = node.log("orders")
        orders.append(b"before")
        (directory,) = tmp_path.glob("log-*")
        directory.rename(tmp_path / "elsewhere")
        with pytest.raises(bruit.IoError, match="was removed"):
            orders.append(b"after")


def test_a_missing_segment_file_is_a_gap(tmp_path):
    with alone("a", data_dir=tmp_path) as node:
        for _ in range(8):
            node.log("orders").append_all([("", bytes(10_000))] * 50)
    sorted(tmp_path.glob("log-*/segment-*"))[0].unlink()
    with alone("a", data_dir=tmp_path) as node:
        events = list(node.log("orders").read(timeout=20))
    assert 0 < events[0].missing == 400 - len(events)


def test_the_tool_fails_if_the_member_stops_before_the_log_is_listed(bruit_cluster, tmp_path):
    nodes, store = bruit_cluster(2), Damaged()
    ours, theirs = nodes[0].log("orders", store=store), nodes[1].log("orders")
    ours.append_all(numbered(5)).wait(1, timeout=20)
    assert len(list(ours.read(timeout=20))) == len(theirs) == 5
    bruit.testing.cut(nodes[0], nodes[1])
    store.damaged = sorted(store.records)[1]
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(nodes.options["keys"][0])
    where = ["--address", nodes[0].address, "--key-file", str(key), "--cluster", nodes.options["cluster"]]
    command = [sys.executable, "-m", "bruit", "log", "list", "orders", *where]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as tool:
        try:
            assert "<0>" in tool.stdout.readline(), tool.stderr.read()
            nodes[0].stop()
            assert tool.wait(50) != 0
            assert "closed" in tool.stderr.read(), "the log or the connection, whichever ends first"
        finally:
            tool.kill()
            bruit.testing.heal()


def write_segments(node, **keep):
    for call in range(7):
        node.log("orders", **keep).append_all([(f"{call}/{number}", bytes(10_000)) for number in range(50)])


@pytest.mark.parametrize("keep", [{"keep_of_topic": 1}, {"keep_of_member": 1_000}, {}], ids=["topic", "member", "released"])
@pytest.mark.slow
def test_a_missing_segment_file_is_not_taken_for_compaction(bruit_cluster, tmp_path, keep):
    with alone("a", data_dir=tmp_path) as node:
        write_segments(node, **keep)
    sorted(tmp_path.glob("log-*/segment-*"))[0].unlink()
    if not keep:
        # Earlier releases keep no values for a log of this size.
        for values in list(tmp_path.glob("log-*/values*")):
            values.unlink()
    nodes = bruit_cluster(1)
    with bruit.Node("b", seeds=nodes.seeds(), data_dir=tmp_path, **nodes.options) as node:
        ours = node.log("orders", **keep)
        events = list(ours.read(timeout=20))
        assert events[0].missing == -1 and len(events) < 350
        with pytest.raises(bruit.LostError, match="an unknown number"):
            list(ours.read("0/0", timeout=20))
        theirs = nodes[0].log("orders", **keep)
        until(lambda: len(theirs) >= len(events), 30)
        assert [event.missing for event in theirs.read(timeout=20)] == [350 - len(events)] + [0] * (len(events) - 1)


# Retention.


def test_a_member_that_keeps_everything_is_told_what_was_compacted_while_it_was_away(bruit_cluster, tmp_path):
    nodes = bruit_cluster(1)
    theirs = nodes[0].log("orders", keep_of_member=10)
    for total, batch in [(5, numbered(5)), (105, numbered(100, 5)), (105, [])]:
        if batch:
            theirs.append_all(batch)
        until(lambda: nodes[0].stats()["event_log_records"] < 20, 20)
        with bruit.Node("b", seeds=nodes.seeds(), data_dir=tmp_path, **nodes.options) as node:
            node.settled(timeout=20)
            events = list(node.log("orders").read(timeout=20))
        assert len(events) < 20 and len(events) + sum(event.missing for event in events) == total


def test_a_reader_that_resumes_in_total_order_is_told_of_compaction():
    with alone("a", quorum="a", quorum_lease="1s") as node:
        orders = node.log("orders", one_order=True, keep_of_topic=1)
        orders.append_all([(topic, b"old") for topic in "abcdef"])
        reader = orders.follow(timeout=20)
        position = [next(reader) for _ in range(3)][-1].position
        orders.append_all([(topic, b"new") for topic in "be"])
        until(lambda: [event.data for event in orders.read("e", timeout=20)] == [b"new"], 20)
        until(lambda: (b"old", "e") not in [(event.data, event.topic) for event in orders.read(position=position)], 20)
        events = list(orders.read(position=position, timeout=20))
        assert [(event.topic, event.missing) for event in events] == [("d", 0), ("f", 1), ("b", 0), ("e", 0)]


@pytest.mark.parametrize("keep", [{"keep_events": 100}, {"keep_bytes": 10_000}, {"keep_of_member": 5}])
def test_readers_that_retention_overtakes_are_told_how_many_they_missed(node, keep):
    orders = node.log("orders", **keep)
    orders.append(b"", topic="paid")
    slow, filtered = orders.follow("billing"), orders.follow(topic="paid")
    first = next(slow)
    first.done()
    next(filtered)
    orders.append_all(numbered(9_000, topic="paid"))
    until(lambda: node.stats()["event_log_records"] < 1_000, 20)
    until(lambda: next(orders.follow()).number > 1_000 or "keep_of_member" in keep, 20)
    for reader in (slow, filtered, orders.follow("billing"), orders.follow(position=first.position)):
        number = 1
        while number < 9_001:
            event = reader.next(20)
            assert event.missing == event.number - number - 1
            number = event.number


def test_a_position_counts_missed_events_over_restarts_and_is_foreign_to_an_older_backup(tmp_path):
    def run(directory, events):
        with alone("a", data_dir=tmp_path / directory, keep_events=100) as node:
            orders = node.log("orders")
            orders.append_all(events)
            until(lambda: node.stats()["event_log_records"] < 4_200, 20)
            return list(orders.read(timeout=20))[-1].position

    early = run("data", numbered(10))
    run("data", numbered(5_000, 10))
    run("data", numbered(5_000, 5_010))
    shutil.copytree(tmp_path / "data", tmp_path / "backup")
    late = run("data", numbered(10, 10_010))
    run("backup", numbered(20, 10_010))
    with alone("a", data_dir=tmp_path / "backup") as node:
        event = next(node.log("orders").follow(position=early))
        assert event.data == b"<%d>" % (10 + event.missing) and event.missing > 5_000
        assert next(node.log("orders").follow(position=late)).missing == -1


def test_a_reader_in_total_order_is_told_of_retention():
    with alone("a", quorum="a", quorum_lease="1s") as node:
        orders = node.log("orders", one_order=True, keep_events=6_000)
        orders.append(b"")
        slow, fast = orders.follow("billing", timeout=20), orders.follow(timeout=20)
        next(slow).done()
        next(fast)
        for _ in range(12):
            orders.append_all(numbered(1_000))
            assert sum(next(fast).missing for _ in range(1_000)) == 0
        until(lambda: node.stats()["event_log_records"] < 9_000, 20)
        orders.append(b"last")
        for reader in (slow, orders.follow("billing", timeout=20)):
            events = []
            while not events or events[-1].data != b"last":
                events.append(next(reader))
            assert sum(event.missing for event in events) == 12_001 - len(events)


# Closing.


class Forgetful(Store):
    refusals = 0

    def set(self, name, value):
        if name.startswith("reader/") and self.full:
            self.refusals += 1
            raise OSError("the store is full")
        super().set(name, value)


@pytest.mark.parametrize("end", ["close", "stop"])
def test_closing_saves_positions_or_says_that_it_could_not(end):
    for stays_full in (False, True):
        node, store = alone("a").start(), Forgetful()
        orders = node.log("orders", store=store)
        orders.append(b"")
        store.full = True
        next(orders.follow("billing")).done()
        until(lambda: store.refusals > 0)  # noqa: B023
        store.full = stays_full
        finish = orders.close if end == "close" else node.stop
        if stays_full:
            with pytest.raises(bruit.IoError, match="the position of reader .billing. is not saved"):
                finish()
        else:
            finish()
        assert ("reader/billing" in store.values) != stays_full
        node.stop()
