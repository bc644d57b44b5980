"""Stores of the application for event logs."""

from __future__ import annotations

import pathlib
import runpy
import threading

import bruit
import pytest
from conftest import alone, until

EXAMPLES = pathlib.Path(__file__).parents[2] / "examples" / "python"


class Store(bruit.LogStore):
    """In memory. It outlives the nodes of a test."""

    def __init__(self):
        self.records, self.values, self.end, self.closed, self.full = {}, {}, 0, 0, False

    def range(self):
        return min(self.records, default=self.end), self.end

    def append(self, position, records):
        if self.full:
            raise OSError("the store is full")
        self.records.update(enumerate(records, position))
        self.end = position + len(records)

    def read(self, position):
        for at in sorted(at for at in list(self.records) if at >= position):
            yield at, self.records.get(at)

    def cut(self, before):
        self.remove([at for at in self.records if at < before])

    def remove(self, positions):
        for at in positions:
            self.records.pop(at, None)

    def set(self, name, value):
        self.values[name] = value

    def get(self, name):
        return self.values.get(name) or None

    def close(self):
        self.closed += 1


def test_a_store_keeps_events_over_restarts_and_other_members_get_them(bruit_cluster):
    store = Store()
    with alone("a") as node:
        orders = node.log("orders", store=store)
        orders.append_all([("paid", b"1"), ("sent", b"2"), ("paid", b"3")])
        next(orders.follow("billing")).done()
    until(lambda: store.closed == 1)
    nodes = bruit_cluster(2)
    ours, theirs = nodes[0].log("orders", store=store), nodes[1].log("orders")
    assert ours.follow("billing").next(20).data == b"2"
    assert [event.data for event in theirs.read(timeout=20)] == [b"1", b"2", b"3"]
    theirs.append(b"4").wait("all", timeout=20)
    assert len(ours) == 4 and len(store.records) == 4


def test_an_error_of_the_store_is_one_of_the_call():
    store = Store()
    with alone("a") as node:
        orders = node.log("orders", store=store)
        orders.append(b"1")
        store.full = True
        with pytest.raises(bruit.IoError, match=r"append\(\) of the application's store: OSError: the store is full"):
            orders.append(b"2")
        store.full = False
        with pytest.raises(bruit.IoError, match="until the log is opened again"):
            orders.append(b"3")
        orders.close()
        orders = node.log("orders", store=store)
        orders.append(b"4")
        assert [event.data for event in orders.read()] == [b"1", b"4"]
        with pytest.raises(bruit.IoError, match="has no attribute"):
            node.log("other", store=object())


def test_threads_append_to_a_store_while_others_read():
    store = Store()
    with alone("a") as node:
        orders = node.log("orders", store=store)
        threads = [threading.Thread(target=lambda: [orders.append(b"x") for _ in range(100)]) for _ in range(4)]
        for thread in threads:
            thread.start()
        assert sum(1 for _, _event in zip(range(400), orders.follow(timeout=20))) == 400
        for thread in threads:
            thread.join()


def test_the_check_finds_broken_promises(tmp_path):
    store = Store()
    bruit.testing.check_log_store(lambda: store)
    with pytest.raises(bruit.InvalidError, match="begin with an empty one"):
        bruit.testing.check_log_store(lambda: store)

    class Forgetful(Store):
        def cut(self, before):
            self.records.clear()

    forgetful = Forgetful()
    with pytest.raises(bruit.InvalidError, match="cut"):
        bruit.testing.check_log_store(lambda: forgetful)
    with pytest.raises(bruit.InvalidError, match="it cannot be opened"):
        bruit.testing.check_log_store(lambda: 1 / 0)
    with pytest.raises(TypeError, match="abstract"):
        bruit.LogStore()

    example = runpy.run_path(str(EXAMPLES / "sqlite_log.py"))
    bruit.testing.check_log_store(lambda: example["SqliteStore"](tmp_path / "events.db"))
